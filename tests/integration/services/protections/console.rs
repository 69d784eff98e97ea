//! A long-running trimtab process and an HTTP client for its console and webhooks.

use serde_json::Value;
use trimtab_tests::eventually;
use trimtab_tests::http::{Reply, percent_encoded, request};
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::trimtab::start;

use super::cli::Cli;

pub(crate) struct Console {
    process: Process,
    port: Port,
}

impl Console {
    /// Starts `console` or `run --every` and waits for its first plan.
    pub(crate) fn start(cli: &Cli, args: &[&str]) -> Console {
        let port = Port::take().unwrap();
        let (address, config) = (port.address(), cli.config_file());
        let args = [args, &["--http", &address, "--config", &config]].concat();
        let mut process = start("console", &cli.state(), &args, &[]).unwrap();
        let url = format!("http://{address}/api/v1/plan");
        process.wait_until(|| request("GET", &url, None, None).is_ok_and(|reply| reply.status == 200)).unwrap();
        Console { process, port }
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.port.address())
    }

    pub(crate) fn get(&self, path: &str) -> Reply {
        request("GET", &self.url(path), None, None).unwrap().ok().unwrap()
    }

    pub(crate) fn post_json(&self, path: &str, body: &Value) -> Reply {
        request("POST", &self.url(path), None, Some(&body.to_string())).unwrap()
    }

    fn submit_form(&self, path: &str, fields: &[(&str, &str)]) {
        // Fails only if another test has installed the provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = reqwest::blocking::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
        let body: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={}", percent_encoded(value))).collect();
        let post = client.post(self.url(path)).header("content-type", "application/x-www-form-urlencoded");
        let response = post.body(body.join("&")).send().unwrap();
        assert_eq!(response.status().as_u16(), 303, "{path} {fields:?}: {}", response.text().unwrap());
    }

    /// Approves the whole plan and waits until every item has an outcome.
    pub(crate) fn approve_plan(&mut self) {
        // `scan --wait` returns just before the scan is marked as ended. Until then the page offers no approval.
        let page = eventually!("an approval form", self.get("/plan/approve").body, |page| {
            page.contains("name=\"digest\"")
        });
        self.submit_form("/plan/approve", &["form", "plan", "digest"].map(|name| (name, form_field(&page, name))));
        let (url, id) = (self.url("/api/v1/limits"), form_field(&page, "plan"));
        let finished = || {
            let limits = request("GET", &url, None, None).unwrap().json().unwrap();
            limits["scans"].as_array().unwrap().iter().any(|scan| scan["id"] == id && scan["state"] == "finished")
        };
        self.process.wait_until(finished).unwrap();
    }

    pub(crate) fn protect(&self, name: &str) {
        let page = self.get("/marks").body;
        self.submit_form("/protect", &[("form", form_field(&page, "form")), ("subject", name), ("until", "")]);
    }

    /// Leaves the plan's first action out of the approval.
    pub(crate) fn exclude_first_action(&self) {
        let id = self.get("/api/v1/plan/items?acts=true").json().unwrap()["items"][0]["id"].to_string();
        let page = self.get("/plan").body;
        let [form, plan] = ["form", "plan"].map(|name| (name, form_field(&page, name)));
        self.submit_form("/plan/choose", &[form, plan, ("shown", &id)]);
    }

    /// Shuts the process down, which completes the actions in flight.
    pub(crate) fn stop(mut self) {
        assert!(self.process.stop().unwrap().success(), "{}", self.process.tail());
    }
}

fn form_field<'a>(page: &'a str, name: &str) -> &'a str {
    let (_, rest) =
        page.split_once(&format!("name=\"{name}\" value=\"")).unwrap_or_else(|| panic!("no {name}: {page}"));
    rest.split('"').next().unwrap()
}
