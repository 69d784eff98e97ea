//! The result of planning one target, and the parts of it that `plan` and a dry run both print.

use trimtab_events::internal::bookies::WaitingActions;
use trimtab_events::{PlanDocument, PlanItem, ScanReport};
use trimtab_scanner::internal::view::{Detail, ItemSummary, PlanView, describe_backlogs};
use trimtab_scanner::internal::{Excess, find_excess};
use trimtab_scanner::plan::Spool;
use trimtab_state::caps::Caps;
use trimtab_state::internal::scans::{Resources, check_volume};
use trimtab_state::internal::sufficient_caps;
use trimtab_state::scans::check_ledger_ids;

use crate::api::planning::{PlanSession, ScanRequest, Scanned};
use crate::cli::progress::PlanProgress;
use crate::cli::table;
use crate::config::ProcessConfig;

/// The result of a scan, without its items.
pub(crate) struct Findings {
    pub(crate) scanned: Scanned,
    pub(crate) items: ItemSummary,
}

impl Findings {
    /// `spool` receives the items. Only one scan at a time may show its progress.
    pub(crate) async fn scan(
        session: &PlanSession,
        mut request: ScanRequest<'_>,
        mut spool: Option<&mut Spool>,
        shows_progress: bool,
    ) -> anyhow::Result<Findings> {
        let progress = PlanProgress::attach(&mut request.inventory, request.config.system, shows_progress);
        let mut items = ItemSummary::default();
        let mut each = |item: PlanItem| {
            items.add(&item);
            spool.iter_mut().for_each(|spool| spool.push(&item));
        };
        let scanned = progress.show_during(Box::pin(session.scan(request, &mut each))).await?;
        Ok(Findings { scanned, items })
    }

    /// `prefix` names the target if the command has several.
    pub(crate) fn print_warnings(&self, prefix: &str) {
        self.scanned.head.notes.warnings.iter().for_each(|warning| eprintln!("{prefix}warning: {warning}"));
    }

    pub(crate) fn print_problems(&self, prefix: &str) {
        self.scanned.planned.problems.iter().for_each(|problem| eprintln!("{prefix}incomplete: {problem}"));
    }

    pub(crate) fn print_view(&self, config: &ProcessConfig, detail: Detail) {
        let (PlanDocument { plan, notes }, system) = (&self.scanned.head, config.system);
        let backlogs = &describe_backlogs(&self.scanned.backlogs, system, config.section_name(), detail);
        let view = PlanView { plan, notes, items: &self.items, backlogs, system, detail };
        table::print_view(&view, self.excess(config).as_ref());
    }

    pub(crate) fn excess(&self, config: &ProcessConfig) -> Option<Excess> {
        let PlanDocument { plan, notes } = &self.scanned.head;
        find_excess(plan, notes, plan.totals.proposed, config.system, &config.caps)
    }

    /// Whether applying the plan would do anything, including marking a resource.
    pub(crate) fn has_actions(&self) -> bool {
        self.items.actions.count() > 0
    }

    pub(crate) fn waiting_actions(&self) -> Option<WaitingActions> {
        WaitingActions::of(&self.scanned.head.notes)
    }

    /// [`Findings::excess`] for a command without approvals: the message names the flags that raise the limits.
    pub(crate) fn exceeded_limit(&self, config: &ProcessConfig) -> Option<String> {
        check_ledger_ids(&self.scanned.planned.problems)
            .or_else(|| check_volume(&self.with_side_effects(), self.resources(), &config.caps))
    }

    /// The lowest limits from `caps` upwards under which `apply` accepts the plan.
    pub(crate) fn sufficient_caps(&self, caps: &Caps) -> Caps {
        sufficient_caps(&self.with_side_effects(), self.resources(), caps)
    }

    fn resources(&self) -> Resources {
        Resources { total: self.scanned.planned.user_topics, by_kind: self.scanned.head.notes.shares }
    }

    fn with_side_effects(&self) -> ScanReport {
        let proposed =
            self.scanned.planned.report.proposed.and(self.scanned.head.notes.side_effects.unwrap_or_default());
        ScanReport { proposed, ..self.scanned.planned.report.clone() }
    }
}
