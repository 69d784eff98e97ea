//! Runs trimtab against a cluster and reads its plans, outcomes and audit log.

use std::collections::BTreeMap;
use std::fs;

use serde_json::Value;
use tempfile::TempDir;
use trimtab_events::{Decision, Outcome, Status};
use trimtab_tests::trimtab::{CommandOutput, Running, run, spawn};

/// A state directory, and the options that select a cluster.
pub struct Cli {
    state: TempDir,
    options: Vec<String>,
}

/// A saved plan.
#[derive(Debug)]
pub struct Plan {
    pub code: i32,
    pub document: Value,
    /// The actions by `namespace/topic`.
    pub actions: BTreeMap<String, Decision>,
    pub file: String,
}

/// Outcomes by `namespace/topic`.
pub type Outcomes = BTreeMap<String, Outcome>;

impl Cli {
    pub fn new(options: &[&str]) -> Self {
        Self { state: tempfile::tempdir().unwrap(), options: options.iter().map(|&option| option.into()).collect() }
    }

    /// Adds an option whose value is a file with this content.
    pub fn with_file(mut self, option: &str, content: &str) -> Self {
        let path = self.state.path().join(option.trim_start_matches('-'));
        fs::write(&path, content).unwrap();
        self.options.extend([option.into(), path.display().to_string()]);
        self
    }

    pub fn run(&self, args: &[&str]) -> CommandOutput {
        let ended = self.spawn(args).wait();
        // Warnings often explain a check that fails later.
        ended
            .err
            .lines()
            .filter(|line| !line.contains(r#""level":"INFO""#) || line.contains("did not release"))
            .for_each(|line| eprintln!("trimtab: {line}"));
        ended
    }

    pub fn spawn(&self, args: &[&str]) -> Running {
        let options = self.options.iter().map(String::as_str);
        spawn(self.state.path(), &args.iter().copied().chain(options).collect::<Vec<_>>(), &[])
    }

    pub fn protect(&self, topic: &str) {
        self.protect_name(&subject(topic));
    }

    pub fn protect_name(&self, name: &str) {
        let _ = run(self.state.path(), &["protect", name, "--by", "legal"]).exits(0);
    }

    pub fn plan(&self, args: &[&str]) -> Plan {
        let file = self.state.path().join(format!("{}.json", fastrand::u64(..))).display().to_string();
        let ended =
            self.run(&[&["plan", "--explain", "--detailed-exitcode", "--output", "json", "-o", &file], args].concat());
        let document = ended.json();
        let decisions = document["items"].as_array().unwrap().iter().filter_map(|item| item.get("decision"));
        let decisions = decisions.map(|decision| serde_json::from_value::<Decision>(decision.clone()).unwrap());
        let actions = decisions.map(|decision| (topic_of(&decision.subject), decision)).collect();
        Plan { code: ended.code, document, actions, file }
    }

    /// Applies a plan. Every action must have an outcome, and the exit code must be 0 only if all are done.
    pub fn apply(&self, plan: &Plan) -> Outcomes {
        let (outcomes, ended) = self.try_apply(plan);
        assert!(outcomes.keys().eq(plan.actions.keys()), "planned {:?}: {ended:?}", plan.actions.keys());
        assert_eq!(ended.code == 0, outcomes.values().all(|outcome| outcome.status == Status::Done), "{ended:?}");
        outcomes
    }

    pub fn try_apply(&self, plan: &Plan) -> (Outcomes, CommandOutput) {
        let ended = self.run(&["apply", &plan.file, "--max-share", "1", "--output", "json"]);
        let outcomes = ended.out.lines().map(|line| serde_json::from_str::<Outcome>(line).expect(line));
        (outcomes.map(|outcome| (topic_of(&outcome.subject), outcome)).collect(), ended)
    }

    /// The audit records of one subject.
    pub fn audit(&self, subject: &str) -> Vec<Value> {
        let shown = run(self.state.path(), &["audit", "show", subject, "--output", "json"]).exits(0);
        shown.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

impl Plan {
    /// The items whose subject contains `text`.
    pub fn items(&self, text: &str) -> Vec<&Value> {
        let items = self.document["items"].as_array().unwrap().iter();
        items.filter(|item| item["subject"].as_str().unwrap().contains(text)).collect()
    }
}

pub fn subject(topic: &str) -> String {
    format!("persistent://shop/{topic}")
}

pub fn topic_of(subject: &str) -> String {
    subject.trim_start_matches("persistent://shop/").split('?').next().unwrap().into()
}

/// Whether an action was skipped with this reason code, and a message that contains `text`.
pub fn is_skipped(outcome: &Outcome, code: &str, text: &str) -> bool {
    outcome.status == Status::Skipped
        && outcome.reasons.iter().any(|reason| reason.rule == code && reason.says.contains(text))
}

/// Failed checks. A boot is slow, so a test reports all of them instead of the first.
#[derive(Default)]
pub struct Failures(pub usize);

impl Failures {
    pub fn assert_none(self) {
        assert_eq!(self.0, 0, "checks failed; see the output above");
    }
}

/// As `assert!`, but counts the failure and continues.
macro_rules! check {
    ($failures:expr, $condition:expr, $($message:tt)+) => {
        let passed: bool = $condition;
        if !passed {
            eprintln!("FAILED {}:{}: {}", file!(), line!(), format_args!($($message)+));
            $failures.0 += 1;
        }
    };
}
pub(super) use check;
