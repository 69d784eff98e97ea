//! The result of planning one target, and the parts of it that `plan` and a dry run both print.

use trimtab_events::internal::count;
use trimtab_events::{Accounting, PlanNotes, ScanReport};
use trimtab_scanner::has_read_errors;
use trimtab_scanner::plan::{Backlogs, PlanSummary};
use trimtab_state::caps::Caps;
use trimtab_state::internal::sufficient_caps;
use trimtab_state::scans::{check_caps, check_ledger_ids};

use crate::cli::table::{self, Groups};
use crate::config::{ProcessConfig, System};

/// The result of a scan, without its items.
pub(crate) struct Findings {
    pub(crate) planned: PlanSummary,
    pub(crate) notes: PlanNotes,
    pub(crate) groups: Groups,
    pub(crate) backlogs: Backlogs,
    pub(crate) accounting: Accounting,
    /// The fingerprint of the cluster.
    pub(crate) fingerprint: Vec<String>,
}

impl Findings {
    pub(crate) fn has_read_errors(&self) -> bool {
        has_read_errors(&self.planned.report, &self.accounting)
    }

    /// `prefix` names the target if the command has several.
    pub(crate) fn print_warnings(&self, prefix: &str) {
        self.notes.warnings.iter().for_each(|warning| eprintln!("{prefix}warning: {warning}"));
    }

    pub(crate) fn print_problems(&self, prefix: &str) {
        self.planned.problems.iter().for_each(|problem| eprintln!("{prefix}incomplete: {problem}"));
    }

    /// Prints the first paragraph of the output.
    pub(crate) fn print_result(&self, config: &ProcessConfig) {
        let has_findings = !self.groups.is_empty() || self.backlogs.subscribers.count + self.backlogs.streams.count > 0;
        let over_limit = self.exceeded_limit(config).is_some();
        println!("{}", table::headline(&self.planned.report, has_findings, over_limit, config.system));
        let unknown = self.notes.accounting.as_ref().map_or(0, |all| all.possibly_freed_ledgers);
        if unknown > 0 {
            println!(
                "{} may also be freed, size unknown. No figure or byte limit includes that.",
                count(unknown, "last ledger")
            );
        }
        table::print_planned_storage(self.notes.storage.as_ref());
        if let Some(more) = self.notes.side_effects.filter(|more| more.ledgers > unknown) {
            let (ledgers, size) = (count(more.ledgers - unknown, "more ledger"), table::size(more.bytes));
            println!("Brokers may delete {ledgers} ({size}) by their own policies. That counts towards the limits.");
        }
    }

    pub(crate) fn print_groups(&self, system: System) {
        self.groups.print(system);
        self.groups.print_protected();
    }

    pub(crate) fn print_totals(&self, config: &ProcessConfig) {
        let system = config.system;
        let report = &self.planned.report;
        self.groups.print_purge_warning();
        table::print_backlogs(&self.backlogs, config);
        table::print_accounting(&self.accounting, system);
        println!("\n{}", table::totals(report, system));
        if let Some(survey) = &report.survey {
            println!("\n{}", table::survey(survey, report.proposed.acts));
        }
    }

    /// Starts the last paragraph, which gives the next steps.
    pub(crate) fn print_limit_warning(&self, config: &ProcessConfig) {
        println!();
        if let Some(why) = self.exceeded_limit(config) {
            println!("A safety limit would stop this plan: {why}.");
        }
    }

    /// The check that `apply` makes, with the configured limits. It only informs here.
    pub(crate) fn exceeded_limit(&self, config: &ProcessConfig) -> Option<String> {
        check_ledger_ids(&self.planned.problems)
            .or_else(|| check_caps(&self.with_side_effects(), self.planned.user_topics, None, &config.caps))
    }

    /// The lowest limits from `caps` upwards under which `apply` accepts the plan.
    pub(crate) fn sufficient_caps(&self, caps: &Caps) -> Caps {
        sufficient_caps(&self.with_side_effects(), self.planned.user_topics, caps)
    }

    fn with_side_effects(&self) -> ScanReport {
        let proposed = self.planned.report.proposed.and(self.notes.side_effects.unwrap_or_default());
        ScanReport { proposed, ..self.planned.report.clone() }
    }
}
