//! Drives headless Chromium through chromedriver and the WebDriver protocol.
//!
//! Chromium comes from the system's packages (Debian: `chromium` and `chromium-driver`). The accessibility checks use
//! axe-core from npm.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, bail};
use base64::Engine;
use serde_json::{Value, json};

use crate::cache;
use crate::eventually;
use crate::ports::Port;
use crate::process::{Process, Spec};

/// The axe-core version.
pub const AXE: &str = "4.14.1";

/// Returns the source of axe-core.
///
/// # Errors
/// If it cannot be downloaded.
pub fn axe() -> Result<String> {
    let name = format!("npm/axe-core-{AXE}");
    let file = "package/axe.min.js";
    let entry = cache::entry(
        &name,
        |path| path.join(file).is_file(),
        |path| {
            let need = "install Node.js with npm, which downloads axe-core";
            cache::run(
                Command::new("npm").args(["pack", "--silent", &format!("axe-core@{AXE}")]).current_dir(path),
                need,
            )?;
            let packed = format!("axe-core-{AXE}.tgz");
            cache::run(Command::new("tar").args(["xzf", &packed]).current_dir(path), "tar")?;
            Ok(())
        },
    )?;
    std::fs::read_to_string(entry.join(file)).context("reading axe-core")
}

/// The console pages that need only a plan.
pub const PAGES: [&str; 11] = [
    "/",
    "/plan",
    "/plan?acts=true",
    "/plan/item/1",
    "/plan/approve",
    "/acts",
    "/disks",
    "/limits",
    "/marks",
    "/dead",
    "/recovery",
];

/// A running chromedriver.
#[derive(Debug)]
pub struct Driver {
    base: String,
    client: reqwest::Client,
    _process: Process,
    _port: Port,
    dir: tempfile::TempDir,
}

/// The settings of a browser session.
#[derive(Debug, Clone, Copy)]
pub struct SessionOptions {
    /// Whether the browser prefers the dark colour scheme.
    pub dark: bool,
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// Whether JavaScript is disabled.
    pub no_script: bool,
}

/// One browser window.
#[derive(Debug)]
pub struct Session<'a> {
    driver: &'a Driver,
    id: String,
}

impl Driver {
    /// Starts the driver.
    ///
    /// # Errors
    /// If it is not installed or does not start.
    pub async fn start() -> Result<Driver> {
        let dir = tempfile::tempdir().context("creating the browser's directory")?;
        let program = std::env::var_os("CHROMEDRIVER").map_or_else(|| PathBuf::from("chromedriver"), PathBuf::from);
        let port = Port::take()?;
        let spec = Spec {
            name: "chromedriver".to_owned(),
            program,
            args: vec![format!("--port={}", port.number())],
            env: Vec::new(),
            folder: dir.path().to_owned(),
            log: dir.path().join("chromedriver.log"),
        };
        let process =
            Process::start(&spec).context("starting chromedriver (Debian packages chromium and chromium-driver)")?;
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client =
            reqwest::Client::builder().timeout(eventually::LIMIT).build().context("creating the HTTP client")?;
        let base = format!("http://{}", port.address());
        let driver = Driver { base, client, _process: process, _port: port, dir };
        let status = format!("{}/status", driver.base);
        eventually!(async "chromedriver answers", driver.client.get(&status).send().await, |reply| reply.is_ok())?;
        Ok(driver)
    }

    /// Opens a window with an empty browser profile.
    ///
    /// # Errors
    /// If the browser does not start.
    pub async fn open(&self, options: SessionOptions) -> Result<Session<'_>> {
        let profile = tempfile::tempdir_in(self.dir.path()).context("creating a browser profile")?.keep();
        let mut args = vec![
            "--headless".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-quic".to_owned(),
            "--disable-dev-shm-usage".to_owned(),
            "--no-first-run".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--disable-sync".to_owned(),
            "--hide-scrollbars".to_owned(),
            // Each of these starts renderers or frames that no test uses.
            "--disable-features=BackForwardCache,RenderDocument,SpareRendererForSitePerProcess,WebUIOmniboxPopup,WebUIOmniboxAimPopup,InitialWebUI,PreloadTopChromeWebUI".to_owned(),
            format!("--user-data-dir={}", profile.display()),
            format!("--window-size={},{}", options.width, options.height),
        ];
        if rustix::process::geteuid().is_root() {
            // Chromium's sandbox does not start as root.
            args.push("--no-sandbox".to_owned());
        }
        let mut chrome_options = json!({"args": args});
        if options.no_script {
            chrome_options["prefs"] = json!({"profile.managed_default_content_settings.javascript": 2});
        }
        if let Some(binary) = std::env::var_os("CHROMIUM") {
            chrome_options["binary"] = json!(binary.to_string_lossy());
        }
        let capabilities = json!({"capabilities": {"alwaysMatch": {"browserName": "chrome", "goog:chromeOptions": chrome_options, "unhandledPromptBehavior": "ignore", "timeouts": {"script": null}}}});
        let answer = self.call("POST", "/session", Some(capabilities)).await?;
        let id = answer["sessionId"].as_str().context("the response has no session id")?.to_owned();
        let session = Session { driver: self, id };
        let size = json!({"width": options.width, "height": options.height, "deviceScaleFactor": 1, "mobile": options.width < 600});
        session.devtools("Emulation.setDeviceMetricsOverride", size).await?;
        let scheme = json!({"features": [{"name": "prefers-color-scheme", "value": if options.dark { "dark" } else { "light" }}]});
        session.devtools("Emulation.setEmulatedMedia", scheme).await?;
        Ok(session)
    }

    async fn call(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value> {
        let url = format!("{}{path}", self.base);
        let method = method.parse().context("parsing the HTTP method")?;
        let mut request = self.client.request(method, &url);
        if let Some(body) = body {
            request = request.json(&body);
        }
        let response = request.send().await.with_context(|| format!("calling {url}"))?;
        let status = response.status();
        let answer: Value = response.json().await.with_context(|| format!("reading the response of {url}"))?;
        if !status.is_success() {
            bail!("{path}: {}: {}", answer["value"]["error"], answer["value"]["message"]);
        }
        Ok(answer["value"].clone())
    }
}

impl Session<'_> {
    async fn call(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value> {
        self.driver.call(method, &format!("/session/{}{path}", self.id), body).await
    }

    async fn devtools(&self, name: &str, params: Value) -> Result<Value> {
        self.call("POST", "/goog/cdp/execute", Some(json!({"cmd": name, "params": params}))).await
    }

    /// Opens a page and waits until it is loaded.
    ///
    /// # Errors
    /// If it cannot be loaded.
    pub async fn navigate(&self, url: &str) -> Result<()> {
        self.call("POST", "/url", Some(json!({"url": url}))).await.map(|_| ())
    }

    /// Runs a script and returns its result.
    ///
    /// # Errors
    /// If the script fails.
    pub async fn run(&self, script: &str) -> Result<Value> {
        self.call("POST", "/execute/sync", Some(json!({"script": script, "args": []}))).await
    }

    /// Runs an asynchronous script and returns the value that it passes to its callback, the last argument.
    ///
    /// # Errors
    /// If the script fails.
    pub async fn run_async(&self, script: &str) -> Result<Value> {
        self.call("POST", "/execute/async", Some(json!({"script": script, "args": []}))).await
    }

    /// Returns the visible text of the page.
    ///
    /// # Errors
    /// If the page has no body.
    pub async fn text(&self) -> Result<String> {
        let body = self.find("body").await?;
        let text = self.call("GET", &format!("/element/{body}/text"), None).await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    async fn find(&self, css: &str) -> Result<String> {
        let found = self.call("POST", "/element", Some(json!({"using": "css selector", "value": css}))).await?;
        let id = found.as_object().and_then(|object| object.values().next()).and_then(Value::as_str);
        id.map(str::to_owned).with_context(|| format!("no element {css}"))
    }

    /// Clicks an element as a user would.
    ///
    /// # Errors
    /// If the element is missing, hidden or covered.
    pub async fn click(&self, css: &str) -> Result<()> {
        let element = self.find(css).await?;
        self.call("POST", &format!("/element/{element}/click"), Some(json!({}))).await.map(|_| ())
    }

    /// Types into a field.
    ///
    /// # Errors
    /// If the field does not exist.
    pub async fn send_keys(&self, css: &str, text: &str) -> Result<()> {
        let element = self.find(css).await?;
        self.call("POST", &format!("/element/{element}/value"), Some(json!({"text": text}))).await.map(|_| ())
    }

    /// Accepts or dismisses the open dialog and returns its text.
    ///
    /// # Errors
    /// If no dialog is open.
    pub async fn answer_dialog(&self, yes: bool) -> Result<String> {
        let text = self.call("GET", "/alert/text", None).await?;
        let path = if yes { "/alert/accept" } else { "/alert/dismiss" };
        self.call("POST", path, Some(json!({}))).await?;
        Ok(text.as_str().unwrap_or_default().to_owned())
    }

    /// Waits until the page contains `text`.
    ///
    /// # Panics
    /// If it does not within [`LIMIT`](crate::eventually::LIMIT).
    pub async fn wait_for_text(&self, text: &str) -> Result<()> {
        // Reading the text fails during navigation.
        eventually!(
            async format!("the page shows {text:?}"),
            self.text().await,
            |page| page.as_ref().is_ok_and(|page| page.contains(text))
        )?;
        Ok(())
    }

    /// Returns a PNG screenshot of the window.
    ///
    /// # Errors
    /// If the browser returns none.
    pub async fn screenshot(&self) -> Result<Vec<u8>> {
        let data = self.call("GET", "/screenshot", None).await?;
        base64::engine::general_purpose::STANDARD
            .decode(data.as_str().unwrap_or_default())
            .context("decoding the screenshot")
    }

    /// Runs axe-core and returns each violated rule with its elements.
    ///
    /// # Errors
    /// If the script cannot be run.
    pub async fn axe(&self, axe: &str) -> Result<Vec<String>> {
        self.run(axe).await?;
        let script = "const done = arguments[arguments.length - 1];
            axe.run(document, {runOnly: ['wcag2a', 'wcag2aa', 'wcag21a', 'wcag21aa', 'wcag22aa', 'best-practice']}).then(
                (found) => done(found.violations.map((wrong) => wrong.id + ': ' + wrong.nodes.map((node) => node.target + ' ' + node.failureSummary).join('; '))),
                (why) => done(['failed: ' + why]))";
        let found = self.run_async(script).await?;
        Ok(found
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|violation| violation.as_str().map(str::to_owned))
            .collect())
    }

    /// Closes the window.
    ///
    /// # Errors
    /// If it is already closed.
    pub async fn close(self) -> Result<()> {
        self.call("DELETE", "", None).await.map(|_| ())
    }
}
