//! Runs the binary with its own state directory and configuration file, and parses its output.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::{CommandOutput, run};

/// Disables the share limit, since most test resources are due.
pub(crate) const ANY_SHARE: &str = "[caps]\nmax_share = 1.0\n";

const LIMITS: &str =
    "[limits]\nmetadata_rate = 0.0\nbroker_rate = 1000.0\nbroker_concurrency = 32\nacts_at_once = 32\n";

/// Where protections, history and marks are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Store {
    Sqlite,
    NatsKv,
}

/// One installation of trimtab.
pub(crate) struct Cli {
    /// The server behind `nats.url`, for [`Store::NatsKv`].
    pub(crate) bus: Option<NatsRig>,
    directory: TempDir,
}

impl Cli {
    pub(crate) fn new(store: Store, config: &str) -> Cli {
        let bus = (store == Store::NatsKv).then(|| NatsRig::builder().sync_interval("2m").start().unwrap());
        let cli = Cli { bus, directory: tempfile::tempdir().unwrap() };
        std::fs::create_dir(cli.state()).unwrap();
        cli.configure(config);
        if cli.bus.is_some() {
            cli.succeed(&["nats", "setup"]);
        }
        cli
    }

    /// Replaces the configuration. The store and the rate limits are appended.
    pub(crate) fn configure(&self, config: &str) {
        let nats = self.bus.as_ref().map(|bus| format!("[nats]\nurl = {:?}\n", bus.url())).unwrap_or_default();
        std::fs::write(self.config_file(), format!("{config}\n{LIMITS}{nats}")).unwrap();
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(crate) fn state(&self) -> PathBuf {
        self.path("state").into()
    }

    pub(crate) fn config_file(&self) -> String {
        self.path("config.toml")
    }

    /// Runs a command with JSON output.
    pub(crate) fn run(&self, args: &[&str]) -> CommandOutput {
        run(&self.state(), &[args, &["--config", &self.config_file(), "--output", "json"]].concat())
    }

    #[track_caller]
    pub(crate) fn expect_exit(&self, code: i32, args: &[&str]) -> CommandOutput {
        let ended = self.run(args);
        assert_eq!(ended.code, code, "{args:?}\n{}\n{}", ended.out, ended.err);
        ended
    }

    #[track_caller]
    pub(crate) fn succeed(&self, args: &[&str]) -> CommandOutput {
        self.expect_exit(0, args)
    }

    #[track_caller]
    pub(crate) fn protect(&self, name: &str) {
        self.succeed(&["protect", name, "--by", "legal"]);
    }

    /// The subjects in the `protected` or `marked` list of `protect --list`.
    pub(crate) fn list_stored(&self, list: &str) -> BTreeSet<String> {
        self.succeed(&["protect", "--list"]).json()[list].as_array().unwrap().iter().map(subject).collect()
    }

    /// Saves a plan for [`Cli::apply`] and returns it.
    #[track_caller]
    pub(crate) fn plan(&self, args: &[&str]) -> Value {
        self.succeed(&[&["plan", "-o", &self.path("plan.json")], args].concat()).json()
    }

    /// Records scans until exactly `count` actions are due, and saves that plan.
    #[track_caller]
    pub(crate) fn plan_until_due(&self, count: usize, args: &[&str]) -> Value {
        let scan = || {
            // Longer than the TTL of the purge rule, so that no plan covers only part of a seeded stream.
            let_pass(Duration::from_millis(1100));
            self.plan(&[&["--remember"], args].concat())
        };
        eventually!(format!("{count} due actions"), scan(), |plan| actions(plan).len() == count)
    }

    /// Applies the last saved plan.
    pub(crate) fn apply(&self, args: &[&str]) -> CommandOutput {
        self.run(&[&["apply", &self.path("plan.json")], args].concat())
    }
}

pub(crate) fn subject(item: &Value) -> String {
    item["subject"].as_str().unwrap().to_owned()
}

pub(crate) fn items(plan: &Value) -> &[Value] {
    plan["items"].as_array().unwrap()
}

/// The items that `apply` would execute.
pub(crate) fn actions(plan: &Value) -> Vec<&Value> {
    items(plan).iter().filter(|item| item["decision"].is_object()).collect()
}

/// The verdict and first reason code of a plan item.
#[track_caller]
pub(crate) fn verdict<'a>(plan: &'a Value, name: &str) -> (&'a str, &'a str) {
    let Some(item) = items(plan).iter().find(|item| item["subject"] == name) else { panic!("no {name} in {plan}") };
    (item["verdict"].as_str().unwrap(), item["reasons"][0]["rule"].as_str().unwrap())
}

pub(crate) fn json_lines(ended: &CommandOutput) -> Vec<Value> {
    ended.out.lines().map(|line| serde_json::from_str(line).unwrap_or_else(|e| panic!("{e}: {ended:?}"))).collect()
}

/// The status that `apply` printed for an item. A skip includes its first reason code: `skipped/repeated`.
#[track_caller]
pub(crate) fn outcome(applied: &CommandOutput, name: &str) -> String {
    let Some(line) = json_lines(applied).into_iter().find(|line| line["subject"] == name) else {
        panic!("no outcome for {name}: {applied:?}")
    };
    match line["status"].as_str().unwrap() {
        "skipped" => format!("skipped/{}", line["reasons"][0]["rule"].as_str().unwrap()),
        status => status.to_owned(),
    }
}
