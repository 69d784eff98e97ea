//! Scans without publishing events, for `plan` and for a dry run.

mod findings;
mod totals;

use std::sync::Arc;

use anyhow::Context as _;
use tokio_util::sync::CancellationToken;
use trimtab_events::{PlanItem, ScanRef, Scope};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::plan::{Planner, Spool};
use trimtab_state::internal::wakes::Wakes;
use trimtab_targets::Inventory;
use uuid::Uuid;

pub(super) use self::findings::Findings;
pub(super) use self::totals::{TargetRow, Total, print_target_heading, print_totals};
use super::progress::PlanProgress;
use super::table::Groups;
use crate::config::ProcessConfig;
use crate::error::unless_stopped;
use crate::process::Process;
use crate::wiring::{self, ConnectedTarget, StoreAccess};

/// Opens the audit log for the evidence of targets that query their brokers, if there are any.
pub(super) fn open_evidence_log(configs: &[ProcessConfig]) -> anyhow::Result<Option<Arc<Journal>>> {
    let asking = configs.iter().find(|config| config.pulsar.ask_brokers);
    asking.map(|config| wiring::open_audit_log(config, "plan", Clock::system())).transpose()
}

/// Connects to a target. `evidence_log` is the result of [`open_evidence_log`].
pub(super) async fn connect(
    config: &ProcessConfig,
    evidence_log: Option<&Arc<Journal>>,
) -> anyhow::Result<ConnectedTarget> {
    wiring::connect_target(config, evidence_log.filter(|_| config.pulsar.ask_brokers).cloned()).await
}

/// What a dry run of these live targets did to them.
pub(super) fn describe_changes(configs: &[ProcessConfig]) -> &'static str {
    let consents = |config: &ProcessConfig| config.rules.iter().any(|rule| rule.allow_namespace_load);
    match configs.iter().any(|config| config.wakes_namespaces() && consents(config)) {
        true => "No action ran, but brokers may have applied their policies where allow_namespace_load is set.",
        false if configs.iter().any(ProcessConfig::wakes_namespaces) => {
            "No user topic was changed, but asking brokers can split one bundle per namespace; see docs/pulsar-loading.md."
        }
        false => "Nothing was changed.",
    }
}

/// What to scan on one target.
pub(super) struct ScanRequest<'a> {
    pub(super) config: &'a ProcessConfig,
    pub(super) inventory: Arc<dyn Inventory>,
    /// `None` for a snapshot.
    pub(super) live: Option<&'a ConnectedTarget>,
    pub(super) scope: &'a Scope,
    pub(super) now_ms: i64,
    /// Whether resources that are kept become items too.
    pub(super) explain: bool,
    /// Receives the items.
    pub(super) spool: Option<&'a mut Spool>,
    /// Whether the scan may use the terminal's one progress line.
    pub(super) shows_progress: bool,
}

/// The store and the rate limit quotas that the scans of one command share.
pub(super) struct PlanSession {
    root: Process,
    remember: bool,
    writes_history: bool,
    pub(super) stop: CancellationToken,
}

impl PlanSession {
    /// With `remember`, scans are added to the history if the store can be locked.
    pub(super) async fn open(
        configs: &[ProcessConfig],
        remember: bool,
        stop: &CancellationToken,
    ) -> anyhow::Result<PlanSession> {
        // The store records what a scan wakes, for a release after a crash.
        if configs.iter().any(ProcessConfig::wakes_namespaces)
            && let Err(e) = wiring::create_local_store(&configs[0])
        {
            eprintln!("warning: if this scan is killed, the namespace that it reads is not released: {e:#}");
        }
        let (root, writes_history) = open_store(&configs[0], remember).await.context("cannot read the protections")?;
        Ok(PlanSession { root, remember, writes_history, stop: stop.clone() })
    }

    /// Scans one target, and also returns the planner that did so. Several scans can run concurrently.
    pub(super) async fn scan(&self, request: ScanRequest<'_>) -> anyhow::Result<(Findings, Planner)> {
        let ScanRequest { config, inventory, live, scope, now_ms, explain, mut spool, shows_progress } = request;
        let (mut process, _quotas) = self.root.for_target(config.clone()).with_own_quotas();
        let mut planner = unless_stopped(&self.stop, self.prepare_planner(&mut process, inventory, live)).await?;
        let progress = shows_progress.then(|| PlanProgress::attach(&mut planner, config.system));
        let mut groups = Groups::default();
        let mut each = |item: PlanItem| {
            groups.add(&item);
            spool.iter_mut().for_each(|spool| spool.push(&item));
        };
        let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
        let planning =
            process.while_store_answers(Box::pin(planner.plan_with_notes(scan, scope, now_ms, explain, &mut each)));
        let planning = unless_stopped(&self.stop, planning);
        let planned = match progress {
            Some(progress) => progress.show_during(planning).await,
            None => planning.await,
        };
        if let Some(loading) = planner.inventory.loading().filter(|_| self.stop.is_cancelled()) {
            Wakes::of(&process.activity()).release_and_confirm(loading).await;
        }
        let (planned, notes, backlogs) = planned??;
        let accounting = notes.accounting.clone().unwrap_or_default();
        Ok((Findings { planned, notes, groups, backlogs, accounting, fingerprint: process.fingerprint }, planner))
    }

    async fn prepare_planner(
        &self,
        process: &mut Process,
        inventory: Arc<dyn Inventory>,
        live: Option<&ConnectedTarget>,
    ) -> anyhow::Result<Planner> {
        // The quota comes first: a repeated dry run returned it after the previous scan, and cannot read without it.
        if let Some(live) = live.filter(|_| process.config.has_shared_store()) {
            process.lease_quotas(live, "plan", process.config.pulsar.scan_calls_brokers()).await?;
        }
        process.select_cluster(inventory.as_ref(), self.writes_history).await?;
        let mut planner = process.planner(inventory, self.writes_history)?;
        if live.is_none() && !self.remember {
            // A snapshot may be older than the history, so only the protections apply.
            planner.policy = planner.policy.with_stored(process.activity().load_protections().await?);
            planner.store = None;
        }
        Ok(planner)
    }

    /// Releases the quotas and the store.
    pub(super) async fn close(self) {
        self.root.shut_down().await;
    }
}

/// Also returns whether history may be written.
async fn open_store(config: &ProcessConfig, remember: bool) -> anyhow::Result<(Process, bool)> {
    let open = |access| Process::open_store(config.clone(), access);
    if remember {
        match open(StoreAccess::Exclusive).await {
            Err(e) if !config.has_shared_store() => eprintln!("warning: this scan is not added to the history: {e:#}"),
            opened => return Ok((opened?, true)),
        }
    }
    Ok((open(StoreAccess::ReadOnly).await?, false))
}
