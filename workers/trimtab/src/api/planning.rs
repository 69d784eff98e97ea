//! Scans without publishing events, for [`Client::plan`](super::Client::plan), the `plan` command and a dry run.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use tokio_util::sync::CancellationToken;
use trimtab_events::{PlanDocument, PlanItem, PlanNotes, ScanRef, Scope};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::has_read_errors;
use trimtab_scanner::plan::{Backlogs, PlanSummary, Planner};
use trimtab_state::internal::wakes::Wakes;
use trimtab_targets::Inventory;
use uuid::Uuid;

use super::Client;
use crate::config::ProcessConfig;
use crate::error::{describe_error, unless_stopped};
use crate::process::Process;
use crate::terminal;
use crate::wiring::systems::target_for;
use crate::wiring::{self, ConnectedTarget, StoreAccess};

/// A live target or a snapshot.
pub(crate) struct PlanInput {
    pub(crate) inventory: Arc<dyn Inventory>,
    live: Option<ConnectedTarget>,
    /// The time that ages are measured from, if it is not the present.
    pub(crate) now_ms: Option<i64>,
    /// Read first, so that losing the server during the scan loses only the unread shards and not the whole plan.
    identity: String,
}

impl PlanInput {
    /// `evidence_log` is the result of [`open_evidence_log`].
    pub(crate) async fn connect(
        config: &ProcessConfig,
        evidence_log: Option<&Arc<Journal>>,
    ) -> anyhow::Result<PlanInput> {
        let live = wiring::connect_target(config, evidence_log.filter(|_| config.pulsar.ask_brokers).cloned()).await?;
        let identity = live.inventory.identity().await?;
        Ok(PlanInput { inventory: live.inventory.clone(), live: Some(live), now_ms: None, identity })
    }

    pub(crate) async fn snapshot(
        config: &ProcessConfig,
        file: &Path,
        now_ms: Option<i64>,
    ) -> anyhow::Result<PlanInput> {
        let (inventory, now_ms) = target_for(config).open_snapshot(config, file, now_ms)?;
        Ok(PlanInput { identity: inventory.identity().await?, inventory, live: None, now_ms })
    }
}

/// What to scan on one target.
pub(crate) struct ScanRequest<'a> {
    pub(crate) config: &'a ProcessConfig,
    pub(crate) input: &'a PlanInput,
    /// The input's inventory, or one that observes it.
    pub(crate) inventory: Arc<dyn Inventory>,
    pub(crate) scope: &'a Scope,
    /// Whether resources that are kept become items too.
    pub(crate) explain: bool,
    /// Whether the plan may be applied later.
    pub(crate) is_saved: bool,
}

impl<'a> ScanRequest<'a> {
    pub(crate) fn new(config: &'a ProcessConfig, input: &'a PlanInput, scope: &'a Scope) -> Self {
        ScanRequest { config, input, inventory: input.inventory.clone(), scope, explain: false, is_saved: false }
    }
}

/// The result of a scan, without its items.
pub(crate) struct Scanned {
    pub(crate) head: PlanDocument,
    pub(crate) planned: PlanSummary,
    pub(crate) backlogs: Backlogs,
}

impl Scanned {
    pub(crate) fn has_read_errors(&self) -> bool {
        has_read_errors(&self.planned.report, &self.head.notes.accounting.clone().unwrap_or_default())
    }
}

impl Client {
    /// Plans the live target in a session of its own.
    pub(crate) async fn scan(
        &self,
        scope: &Scope,
        remember: bool,
        explain: bool,
        each: &mut dyn FnMut(PlanItem),
    ) -> anyhow::Result<Scanned> {
        let configs = std::slice::from_ref(&*self.config);
        let evidence_log = open_evidence_log(configs)?;
        let history = if remember { History::Record } else { History::Read };
        let session = PlanSession::open(configs, history, &self.stop).await?;
        let scanned = async {
            let input = unless_stopped(&self.stop, PlanInput::connect(&self.config, evidence_log.as_ref())).await?;
            session
                .scan(ScanRequest { explain, is_saved: true, ..ScanRequest::new(&self.config, &input, scope) }, each)
                .await
        }
        .await;
        session.close().await;
        scanned
    }
}

/// Opens the audit log for the evidence of targets that query their brokers, if there are any.
pub(crate) fn open_evidence_log(configs: &[ProcessConfig]) -> anyhow::Result<Option<Arc<Journal>>> {
    let asking = configs.iter().find(|config| config.pulsar.ask_brokers);
    asking.map(|config| wiring::open_audit_log(config, "plan", Clock::system())).transpose()
}

/// Whether scans are added to the history.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum History {
    Read,
    /// Only warns if a local store cannot be locked.
    RecordIfPossible,
    Record,
}

/// The store and the rate limit quotas that the scans of one command share.
pub(crate) struct PlanSession {
    root: Process,
    history: History,
    writes_history: bool,
    pub(crate) stop: CancellationToken,
}

impl PlanSession {
    pub(crate) async fn open(
        configs: &[ProcessConfig],
        history: History,
        stop: &CancellationToken,
    ) -> anyhow::Result<PlanSession> {
        // The store records what a scan wakes, for a release after a crash.
        if configs.iter().any(ProcessConfig::wakes_namespaces)
            && let Err(e) = wiring::create_local_store(&configs[0])
        {
            terminal::warn(format!(
                "if this scan is killed, the namespace that it reads is not released: {}",
                describe_error(&e)
            ));
        }
        let (root, writes_history) = open_store(&configs[0], history).await?;
        Ok(PlanSession { root, history, writes_history, stop: stop.clone() })
    }

    /// Scans one target, and passes the items to `each`. Several scans can run concurrently.
    pub(crate) async fn scan(
        &self,
        request: ScanRequest<'_>,
        each: &mut dyn FnMut(PlanItem),
    ) -> anyhow::Result<Scanned> {
        let ScanRequest { config, input, inventory, scope, explain, is_saved } = request;
        let (live, now_ms) = (input.live.as_ref(), input.now_ms.unwrap_or_else(|| Clock::system().now_ms()));
        let (mut process, _quotas) = self.root.for_target(config.clone()).with_own_quotas();
        let planner = unless_stopped(&self.stop, self.prepare_planner(&mut process, inventory, live)).await?;

        let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
        let planning =
            process.while_store_answers(Box::pin(planner.plan_with_notes(scan, scope, now_ms, explain, each)));
        let planned = unless_stopped(&self.stop, planning).await;
        if let Some(loading) = planner.inventory.loading().filter(|_| self.stop.is_cancelled()) {
            Wakes::of(&process.activity()).release_and_confirm(loading).await;
        }
        let (planned, mut notes, backlogs) = planned??;
        record_origin(&mut notes, config, &process.fingerprint, is_saved)?;
        let plan = planner.head(input.identity.clone(), scope.clone(), now_ms, &planned);
        Ok(Scanned { head: PlanDocument { notes, plan }, planned, backlogs })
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
        if live.is_none() && self.history == History::Read {
            // A snapshot may be older than the history, so only the protections apply.
            planner.policy = planner.policy.with_stored(process.activity().load_protections().await?);
            planner.store = None;
        }
        Ok(planner)
    }

    /// Releases the quotas and the store.
    pub(crate) async fn close(self) {
        self.root.shut_down().await;
    }
}

/// Also returns whether the store is open for writing.
async fn open_store(config: &ProcessConfig, history: History) -> anyhow::Result<(Process, bool)> {
    const UNREADABLE: &str = "cannot read the protections";
    let open = |access| Process::open_store(config.clone(), access);
    if history != History::Read {
        match open(StoreAccess::Exclusive).await {
            Ok(process) => return Ok((process, true)),
            Err(e) if config.has_shared_store() => return Err(e.context(UNREADABLE)),
            Err(e) if history == History::Record => return Err(e.context("cannot add the scan to the history")),
            Err(e) => terminal::warn(format!("this scan is not added to the history: {}", describe_error(&e))),
        }
    }
    Ok((open(StoreAccess::ReadOnly).await.context(UNREADABLE)?, false))
}

/// Adds what `apply` verifies before its first action. Only a plan that `is_saved` names a local directory.
pub(crate) fn record_origin(
    notes: &mut PlanNotes,
    config: &ProcessConfig,
    fingerprint: &[String],
    is_saved: bool,
) -> std::io::Result<()> {
    notes.nats_store = config.nats.url.is_some();
    if let Some(directory) = config.state_dir().ok().filter(|_| is_saved && !notes.nats_store) {
        notes.state_dir = Some(std::path::absolute(directory)?.display().to_string());
    }
    if fingerprint.len() > 1 || wiring::unique_identity(config, fingerprint).is_none() {
        notes.fingerprint = fingerprint.to_vec();
    }
    Ok(())
}
