//! Adds the protections of a set of cases and drives one entry point until all its actions have an outcome.

use trimtab_tests::eventually;
use trimtab_tests::roles::{Role, Settings, WorkerSet};
use trimtab_tests::trimtab::CommandOutput;

use super::cases::Case;
use super::cli::{Cli, Store, items, outcome, verdict};
use super::console::Console;

#[derive(Debug, Clone, Copy)]
pub(crate) enum EntryPoint {
    ProtectPlanApply,
    PlanProtectApply,
    Run,
    Console,
    Roles,
}

/// Separate roles need NATS, so they have no SQLite variant.
pub(crate) const COMBINATIONS: [(EntryPoint, Store); 9] = [
    (EntryPoint::ProtectPlanApply, Store::Sqlite),
    (EntryPoint::ProtectPlanApply, Store::NatsKv),
    (EntryPoint::PlanProtectApply, Store::Sqlite),
    (EntryPoint::PlanProtectApply, Store::NatsKv),
    (EntryPoint::Run, Store::Sqlite),
    (EntryPoint::Run, Store::NatsKv),
    (EntryPoint::Console, Store::Sqlite),
    (EntryPoint::Console, Store::NatsKv),
    (EntryPoint::Roles, Store::NatsKv),
];

fn check_exit(ended: &CommandOutput, expected: i32) -> Option<String> {
    let messages: Vec<_> = ended.err.lines().filter(|line| !line.contains(r#""level":"INFO""#)).collect();
    (ended.code != expected).then(|| format!("exit code {} instead of {expected}: {}", ended.code, messages.join("\n")))
}

/// A seeded target.
pub(crate) struct Scenario<'a> {
    /// The target's address, as for `--from`.
    pub(crate) from: String,
    /// The configuration without rules.
    pub(crate) config: String,
    pub(crate) cases: &'a [Case],
}

impl Scenario<'_> {
    /// Returns the errors in the commands' output. The caller checks the target and reports both together.
    pub(crate) fn execute(&self, entry: EntryPoint, store: Store) -> Vec<String> {
        let cli = Cli::new(store, &self.config_with(Case::deleting_rule));
        self.wait_until_all_are_due(&cli);
        let exclusions: Vec<String> = self.cases.iter().filter_map(Case::exclusion).collect();
        let scope: Vec<&str> = exclusions.iter().flat_map(|name| ["--exclude", name]).collect();
        let mut errors = Vec::new();
        match entry {
            EntryPoint::ProtectPlanApply => {
                errors.extend(self.protect(&cli));
                errors.extend(self.check_plan(&cli, &scope));
                errors.extend(check_exit(&cli.apply(&[]), 0));
            }
            EntryPoint::PlanProtectApply => {
                cli.plan(&scope);
                errors.extend(self.protect(&cli));
                errors.extend(self.check_skipped_items(&cli));
            }
            EntryPoint::Run => {
                errors.extend(self.protect(&cli));
                errors.extend(check_exit(&cli.run(&[&["run", "--apply"], &scope[..]].concat()), 0));
            }
            EntryPoint::Console => errors.extend(self.approve_in_console(&cli, &scope)),
            EntryPoint::Roles => {
                errors.extend(self.protect(&cli));
                let roles = self.start_roles(&cli).unwrap();
                let gate = cli.succeed(&[&["scan", "--wait"], &scope[..]].concat()).json();
                let proposed = gate["proposed"]["acts"].as_u64().unwrap();
                let outcomes = || roles.action_records("outcome", &[(Role::Executor, "one")]).len() as u64;
                eventually!("every proposed action has an outcome", outcomes(), |count| *count >= proposed);
            }
        }
        errors
    }

    fn config_with(&self, rules: fn(&Case) -> String) -> String {
        self.config.clone() + &self.cases.iter().map(rules).collect::<String>()
    }

    /// Builds up history, and proves that each resource would get its action if it were not protected.
    fn wait_until_all_are_due(&self, cli: &Cli) {
        let plan = cli.plan_until_due(self.cases.iter().map(|case| 2 * case.subjects.len()).sum(), &[]);
        for case in self.cases {
            for subject in &case.subjects {
                assert_eq!(verdict(&plan, subject).0, case.action.verdict(), "{subject}");
            }
        }
    }

    fn protect(&self, cli: &Cli) -> Vec<String> {
        cli.configure(&self.config_with(Case::all_rules));
        let permanent = self.cases.iter().filter_map(Case::stored_protection).map(|name| (name, None));
        let expired = self.cases.iter().flat_map(Case::expired_protections);
        let all = permanent.chain(expired.map(|name| (name, Some("--until=2020-01-01T00:00:00Z"))));
        all.filter_map(|(name, until)| {
            let ended = cli.run(&[&["protect", &name, "--by", "legal"], until.as_slice()].concat());
            check_exit(&ended, 0).map(|error| format!("protect {name}: {error}"))
        })
        .collect()
    }

    fn check_plan(&self, cli: &Cli, scope: &[&str]) -> Vec<String> {
        let plan = cli.plan(scope);
        let subjects = self.cases.iter().filter(|case| case.is_listed_as_protected()).flat_map(|case| &case.subjects);
        let check = |subject: &String| {
            let found = items(&plan).iter().any(|item| item["subject"] == *subject).then(|| verdict(&plan, subject));
            (found != Some(("keep", "protected"))).then(|| format!("{subject} is planned as {found:?}"))
        };
        // Every rule, exclusion and protection matches a resource.
        let warnings = plan["warnings"].as_array().into_iter().flatten().map(|text| format!("false warning: {text}"));
        subjects.filter_map(check).chain(warnings).collect()
    }

    fn check_skipped_items(&self, cli: &Cli) -> Vec<String> {
        let applied = cli.apply(&[]);
        let subjects = self.cases.iter().filter(|case| case.exclusion().is_none()).flat_map(|case| &case.subjects);
        let check = |subject: &String| match outcome(&applied, subject).as_str() {
            "skipped/protected" | "skipped/changed" => None,
            other => Some(format!("{subject} has the outcome {other}")),
        };
        subjects.filter_map(check).chain(check_exit(&applied, 4)).collect()
    }

    fn start_roles(&self, cli: &Cli) -> Option<WorkerSet> {
        let nats = cli.bus.as_ref()?.url();
        let settings =
            Settings { nats, from: self.from.clone(), config: Some(cli.config_file()), ..Settings::default() };
        Some(WorkerSet::start_one_of_each(cli.path("roles").as_ref(), settings))
    }

    /// Rules are read at startup. Stored protections are added after the console has made its plan.
    fn approve_in_console(&self, cli: &Cli, scope: &[&str]) -> Vec<String> {
        cli.configure(&self.config_with(Case::all_rules));
        let roles = self.start_roles(cli);
        let args = [&["console", "--apply"], scope].concat();
        let mut console = if roles.is_some() {
            // Separate executors accept an approved plan only after a scan has ended. This scan selects nothing.
            cli.succeed(&["scan", "--wait", "--include", "absent/**"]);
            let executor = cli.succeed(&["keys", "public", &cli.path("roles/executor.seed")]).out;
            let keys = ["--seed-file", &cli.path("roles/decider.seed"), "--trust-executor", executor.trim()];
            Console::start(cli, &[&args[..], &keys].concat())
        } else {
            Console::start(cli, &args)
        };
        let errors = self.protect(cli);
        console.approve_plan();
        console.stop();
        errors
    }
}
