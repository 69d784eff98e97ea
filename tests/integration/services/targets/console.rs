//! The console for real JetStream servers that have the same stream names, one of which is down at first.

mod selection;

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trimtab_console::{Grade, new_token};
use trimtab_tests::browser::{Driver, SessionOptions, axe};
use trimtab_tests::eventually;
use trimtab_tests::http::percent_encoded;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::streams::{StreamServer, let_messages_expire};
use trimtab_tests::trimtab::start;

use super::Setup;
use crate::console::browser::{DESKTOP, PHONE, picture};

const S0: &str = "jetstream://$G/S0";
const S1: &str = "jetstream://$G/S1";

/// A process that serves a console, and a user of it.
struct Served {
    process: Process,
    port: Port,
    client: reqwest::blocking::Client,
    cookie: String,
}

impl Served {
    fn start(setup: &Setup, args: &[&str]) -> Served {
        // Fails only if another test has installed the provider.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let port = Port::take().unwrap();
        let address = port.address();
        let args = [args, &["--config", &setup.file, "--http", &address]].concat();
        let process = start("console", setup.folder.path(), &args, &[]).unwrap();
        let client = reqwest::blocking::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
        let served = Served { process, port, client, cookie: String::new() };
        let listens = || served.client.get(served.url("/livez")).send().is_ok();
        eventually!("the server listens", (listens(), served.process.tail()), |(listens, _)| *listens);
        served
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.port.address())
    }

    fn get(&self, path: &str) -> (u16, String) {
        let response = self.client.get(self.url(path)).header("cookie", &self.cookie).send().unwrap();
        (response.status().as_u16(), response.text().unwrap())
    }

    fn api(&self, target: &str, path: &str) -> Value {
        let (status, body) = self.get(&format!("/targets/{target}/api/v1/{path}"));
        assert_eq!(status, 200, "{target} {path}: {body}");
        serde_json::from_str(&body).unwrap()
    }

    fn await_targets(&self, what: &str, accept: impl Fn(&Value) -> bool) -> Value {
        eventually!(what, serde_json::from_str::<Value>(&self.get("/api/v1/targets").1).unwrap(), |all| accept(all))
    }

    fn send_form(&self, path: &str, fields: &[(&str, &str)]) -> reqwest::blocking::Response {
        let body: Vec<_> = fields.iter().map(|(name, value)| format!("{name}={}", percent_encoded(value))).collect();
        let post = self.client.post(self.url(path)).header("content-type", "application/x-www-form-urlencoded");
        post.header("cookie", &self.cookie).body(body.join("&")).send().unwrap()
    }

    /// Submits a form of `target`, and returns the status. A redirect must stay with that target.
    fn submit(&self, target: &str, path: &str, fields: &[(&str, &str)]) -> u16 {
        let page = self.get(&format!("/targets/{target}/marks")).1;
        let fields = [&[("form", field(&page, "form"))], fields].concat();
        let response = self.send_form(&format!("/targets/{target}{path}"), &fields);
        if let Some(location) = response.headers().get("location") {
            assert!(location.to_str().unwrap().starts_with(&format!("/targets/{target}/")), "{location:?}");
        }
        response.status().as_u16()
    }

    /// The kinds of the steps in a timeline.
    fn steps(&self, target: &str, about: &str) -> Vec<String> {
        let timeline = self.api(target, &format!("stories?about={}", percent_encoded(about)));
        timeline["steps"].as_array().unwrap().iter().map(|step| step["step"].as_str().unwrap().to_owned()).collect()
    }

    /// Follows every link in the content of a target's pages. No link or form may lead to another target.
    fn assert_links_stay_with(&self, target: &str) {
        let base = format!("/targets/{target}/");
        let (mut open, mut seen) = (vec![base.clone()], BTreeSet::new());
        while let Some(path) = open.pop() {
            let (status, page) = self.get(&path);
            assert_eq!(status, 200, "{path}: {page}");
            let (pages, rest) = page.split_once("aria-label=\"Pages\"").unwrap().1.split_once("</nav>").unwrap();
            let (switcher, content) = rest.split_once("<main").unwrap();
            assert!(switcher.contains("aria-label=\"Targets\""), "{path}");
            let content = format!("{pages}{content}");
            for attribute in ["href=\"", "action=\"", "name=\"back\" value=\""] {
                for rest in content.split(attribute).skip(1) {
                    let link = rest.split('"').next().unwrap().replace("&amp;", "&");
                    assert!(link.starts_with(&base), "{path} leads to {link}");
                    if attribute != "action=\"" && !link.contains("/plan/file") && seen.insert(link.clone()) {
                        open.push(link);
                    }
                }
            }
        }
        assert!(["story", "plan/item", "plan/approve"].iter().all(|page| seen.iter().any(|link| link.contains(page))));
    }
}

fn field<'a>(page: &'a str, name: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("name=\"{name}\" value=\"")).unwrap_or_else(|| panic!("{name}: {page}"));
    rest.split('"').next().unwrap()
}

#[test]
#[ignore = "needs nats-server"]
fn approvals_and_protections_change_only_their_own_target() {
    let [east, mut late, west] = [3, 1, 3].map(StreamServer::start);
    let (users, (token, line)) = (tempfile::NamedTempFile::new().unwrap(), new_token("ann", Grade::Operator).unwrap());
    std::fs::write(users.path(), line).unwrap();
    let login = format!("console.tokens_file = {:?}\n", users.path());
    let sections = [login, east.section("east", &[0, 1]), late.section("late", &[0]), west.section("west", &[0, 1, 2])];
    let setup = Setup::new(&sections.concat());
    late.rig.stop(0).unwrap();
    let_messages_expire();
    let mut console = Served::start(&setup, &["console", "--apply"]);

    let anonymous = ["/", "/targets/late/", "/api/v1/targets", "/targets/east/api/v1/plan", "/targets/late/login"];
    assert_eq!(anonymous.map(|path| console.get(path).0), [303, 303, 401, 401, 404]);
    let cookie = console.send_form("/login", &[("token", &token)]).headers()["set-cookie"].clone();
    console.cookie = cookie.to_str().unwrap().split(';').next().unwrap().to_owned();

    let has_failed = |target: &Value| target["cause"].as_str().is_some_and(|cause| cause.contains("NATS"));
    let all = console.await_targets("two plans", |all| all["total"]["actions"] == 5 && has_failed(&all["targets"][1]));
    let stream_bytes = all["targets"][0]["plan"]["bytes"].as_i64().unwrap() / 2;
    assert_eq!(all["total"], json!({ "actions": 5, "bytes": 5 * stream_bytes, "freed_bytes": 0, "partial": ["late"] }));
    let unknown = &all["targets"][1];
    assert!(unknown["state"] == "unknown" && unknown["plan"].is_null() && unknown["freed_bytes"].is_null(), "{all}");
    let document = trimtab_console::openapi();
    let schema = json!({ "$ref": "#/components/schemas/TargetsView", "components": document["components"] });
    jsonschema::draft202012::validate(&schema, &all).unwrap();
    assert_eq!(["/targets/late/plan", "/targets/north/", "/plan"].map(|path| console.get(path).0), [503, 404, 404]);

    // A name without a scheme is stored for this target only, unless it may be meant for another.
    assert_eq!(console.submit("east", "/protect", &[("subject", "acme/orders")]), 400);
    assert_eq!(console.submit("east", "/protect", &[("subject", "$G/S1")]), 303);
    assert_eq!(console.submit("east", "/protect", &[("subject", S1)]), 303);
    assert_eq!(console.submit("west", "/protect", &[("subject", S1), ("remove", "yes")]), 303);
    assert_eq!(console.api("east", "marks")["protections"][0]["subject"], S1);
    assert_eq!(console.api("west", "marks")["protections"], json!([]));

    let review = |target: &str| console.get(&format!("/targets/{target}/plan/approve")).1;
    let (east_page, west_page) = (review("east"), review("west"));
    let [east_form, west_form] =
        [&east_page, &west_page].map(|page| ["plan", "digest"].map(|name| (name, field(page, name))));
    assert_eq!(console.submit("west", "/plan/approve", &east_form), 409);
    assert_eq!(console.submit("east", "/plan/approve", &east_form), 303);
    eventually!("east's plan", console.api("east", "limits"), |limits| limits["scans"][0]["state"] == "finished");
    let all = console.await_targets("east's action", |all| all["total"]["freed_bytes"] == stream_bytes);
    assert_eq!((east.purged(), west.purged()), (vec![0], vec![]));
    assert_eq!([&all["targets"][0]["freed_bytes"], &all["targets"][2]["freed_bytes"]], [stream_bytes, 0]);
    assert_eq!([&console.api("west", "acts")["acts"], &console.api("west", "limits")["scans"]], [&json!([]); 2]);
    assert!(!console.get("/targets/west/acts").1.contains("Plan approved by"));
    for about in [S0, S1, field(&east_page, "plan")] {
        assert_ne!(console.steps("east", about), [""; 0], "{about}");
        assert_eq!(console.steps("west", about), [""; 0], "{about}");
    }

    let east_steps = console.steps("east", S0);
    assert_eq!(console.submit("west", "/plan/approve", &west_form), 303);
    let all = console.await_targets("west's actions", |all| all["total"]["freed_bytes"] == 4 * stream_bytes);
    assert_eq!((east.purged(), west.purged()), (vec![0], vec![0, 1, 2]));
    assert_eq!(all["targets"][0]["freed_bytes"], stream_bytes);
    assert_eq!([console.steps("east", S0), console.steps("west", S0)], [east_steps.clone(), east_steps]);
    console.assert_links_stay_with("east");

    late.rig.start(0).unwrap();
    let all = console.await_targets("the late target", |all| all["total"]["partial"] == json!([]));
    assert_eq!((&all["targets"][1]["plan"]["actions"], late.purged()), (&json!(1), vec![]));
    assert!(console.process.stop().unwrap().success(), "{}", console.process.tail());
}

#[test]
#[ignore = "needs nats-server and Chromium"]
fn a_stopped_scan_is_listed_and_confirmed_only_on_its_own_target() {
    let [capped, mut down, west] = [3, 1, 3].map(StreamServer::start);
    let limited = capped.section("capped", &[0, 1]).replace("max_share = 1.0", "max_share = 0.1");
    let setup = Setup::new(&[limited, down.section("down", &[0]), west.section("west", &[1])].concat());
    down.rig.stop(0).unwrap();
    let_messages_expire();
    let mut console = Served::start(&setup, &["run", "--apply", "--every", "1h"]);
    console.await_targets("one stopped scan and one action", |all| {
        all["targets"][0]["attention"]["stopped"] == true && all["targets"][2]["freed_bytes"].as_i64() > Some(0)
    });
    let scans = console.api("capped", "limits")["scans"].take();
    let [scan] = scans.as_array().unwrap().as_slice() else { panic!("{scans}") };
    let form = [("id", scan["id"].as_str().unwrap()), ("why", scan["stopped"].as_str().unwrap())];
    assert!(!console.api("west", "limits").to_string().contains(form[0].1));
    assert_eq!(console.api("west", "overview")["attention"]["stopped"], false);
    assert_eq!(["/scans/confirm", "/scans/stop"].map(|path| console.submit("west", path, &form)), [404, 404]);
    assert_eq!((capped.purged(), west.purged()), (vec![], vec![1]));

    tokio::runtime::Runtime::new().unwrap().block_on(confirm_in_browser(&console.url("")));
    eventually!("the confirmed actions", capped.purged(), |purged| *purged == [0, 1]);
    assert_eq!(west.purged(), [1]);
    assert!(console.process.stop().unwrap().success(), "{}", console.process.tail());
}

/// Checks the accessibility of the pages, and confirms the scan of `capped` through the target switcher.
async fn confirm_in_browser(url: &str) {
    let (driver, axe) = (Driver::start().await.unwrap(), axe().unwrap());
    let views = [
        ("targets", "/", "The last scan is stopped"),
        ("target", "/targets/west/", "Live: new actions appear automatically."),
        ("target-down", "/targets/down/", "target down is unavailable"),
    ];
    for (name, look) in [("light", DESKTOP), ("dark", SessionOptions { dark: true, ..DESKTOP }), ("phone", PHONE)] {
        let session = driver.open(look).await.unwrap();
        for (view, path, expected) in views {
            session.navigate(&format!("{url}{path}")).await.unwrap();
            session.wait_for_text(expected).await.unwrap();
            let overflow = "return document.documentElement.scrollWidth - document.documentElement.clientWidth";
            assert_eq!(session.run(overflow).await.unwrap(), 0, "{view} is wider than its window ({name})");
            assert_eq!(session.axe(&axe).await.unwrap(), [""; 0], "{view}, {name}");
            picture(&session, &format!("{view}-{name}")).await;
        }
        session.close().await.unwrap();
    }
    let session = driver.open(DESKTOP).await.unwrap();
    session.navigate(&format!("{url}/targets/west/limits")).await.unwrap();
    session.click("nav.targets a[href='/targets/capped/limits']").await.unwrap();
    session.wait_for_text("Confirm and execute").await.unwrap();
    session.click("form[action='/targets/capped/scans/confirm'] button").await.unwrap();
    session.answer_dialog(true).await.unwrap();
    session.wait_for_text("Confirmed: the scan's decisions may now be executed.").await.unwrap();
    session.close().await.unwrap();
}
