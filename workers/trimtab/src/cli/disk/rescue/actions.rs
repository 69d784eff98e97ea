//! Plans and executes the actions of a rescue, as `plan` and `apply` do.

use std::cell::{Cell, OnceCell, RefCell};

use anyhow::Context as _;
use futures::future::{FutureExt, LocalBoxFuture};
use futures::{StreamExt, stream};
use tokio_util::sync::CancellationToken;
use trimtab_events::internal::bookies::is_broker_refusal;
use trimtab_events::internal::count;
use trimtab_events::{Decision, Outcome, PlanItem, Scope};
use trimtab_executor::internal::rescue::{Actions, PlannedActions};
use trimtab_runtime::worker::Failure;
use trimtab_state::caps::Caps;
use trimtab_target_api::internal::loading::Loading;

use crate::api::execution::Execution;
use crate::api::planning::{History, PlanInput, PlanSession, ScanRequest, open_evidence_log};
use crate::api::{Client, Plan};
use crate::cli::disk::local_files::to_failure;
use crate::cli::planning::Findings;
use crate::config::ProcessConfig;
use crate::error::unless_stopped;

pub(super) struct PlanActions<'a> {
    config: &'a ProcessConfig,
    scope: Scope,
    stop: &'a CancellationToken,
    plan: RefCell<Option<Plan>>,
    sufficient_caps: Cell<Caps>,
    execution: OnceCell<Execution>,
}

impl<'a> PlanActions<'a> {
    pub(super) fn new(config: &'a ProcessConfig, scope: Scope, stop: &'a CancellationToken) -> PlanActions<'a> {
        let (plan, execution) = Default::default();
        PlanActions { config, scope, stop, plan, sufficient_caps: Cell::new(config.caps), execution }
    }

    /// Releases the namespaces and the store. Returns safety limits that accept the plan.
    pub(super) async fn finish(self) -> Caps {
        if let Some(execution) = self.execution.into_inner() {
            execution.finish().await;
        }
        self.sufficient_caps.get()
    }

    async fn create_plan(&self) -> anyhow::Result<PlannedActions> {
        let (config, configs) = (self.config, std::slice::from_ref(self.config));
        let evidence_log = open_evidence_log(configs)?;
        let input = unless_stopped(self.stop, PlanInput::connect(config, evidence_log.as_ref())).await?;
        let session = PlanSession::open(configs, History::Read, self.stop).await?;
        let mut items = Vec::new();
        let mut keep_action = |item: PlanItem| items.extend(item.decision.is_some().then_some(item));
        let request = ScanRequest { is_saved: true, ..ScanRequest::new(config, &input, &self.scope) };
        let scanned = Box::pin(session.scan(request, &mut keep_action)).await;
        session.close().await;
        let findings = Findings { scanned: scanned?, items: Default::default() };
        self.sufficient_caps.set(with_margin(findings.sufficient_caps(&config.caps), &config.caps));
        let exceeded_limit = findings.exceeded_limit(config);
        let mut document = findings.scanned.head;
        let unknown = document.plan.totals.unknown;
        document.plan.items = items;
        let plan = Plan::of(document);
        let mut warnings: Vec<String> = plan.warnings().collect();
        if unknown > 0 {
            let next = if config.pulsar.ask_brokers { "" } else { "; topic policies need --ask-brokers" };
            warnings.push(format!("{} not evaluated; `trimtab plan` shows why{next}", count(unknown, "resource")));
        }
        let decisions = unless_stopped(self.stop, self.add_ensembles(&plan)).await?;
        let lacks_bookies = warnings.iter().any(|warning| is_broker_refusal(warning));
        let is_partial = !plan.totals().is_complete();
        self.plan.replace(Some(plan));
        Ok(PlannedActions { decisions, exceeded_limit, is_partial, lacks_bookies, warnings })
    }

    /// Uses a new connection, because the scan has returned its quota.
    async fn add_ensembles(&self, plan: &Plan) -> anyhow::Result<Vec<(Decision, Option<usize>)>> {
        let mut config = self.config.clone();
        config.pulsar.ask_brokers = false;
        let live = crate::wiring::connect_target(&config, None).await?;
        let read = async |decision: &Decision| (decision.clone(), ensemble_of(live.act.loading(), decision).await);
        Ok(stream::iter(plan.decisions()).map(read).buffered(config.limits.window.max(1)).collect().await)
    }

    async fn start_or_reopen(&self) -> anyhow::Result<()> {
        if let Some(execution) = self.execution.get() {
            return Ok(execution.reopen_unfinished().await?);
        }
        let (plan, client) =
            (self.plan.take().context("there is no plan")?, Client::of(self.config.clone(), self.stop));
        if let Some(execution) = client.start(&plan, &crate::wiring::user_name()).await? {
            self.execution.get_or_init(|| execution);
        }
        Ok(())
    }
}

/// The next run plans again, and more data can be due by then.
fn with_margin(needed: Caps, current: &Caps) -> Caps {
    let raise =
        |needed: u64, current: u64| if needed > current { needed.saturating_add(needed.div_ceil(50)) } else { needed };
    let share = (needed.max_share * 102.0).ceil().min(100.0) / 100.0;
    Caps {
        max_acts: raise(needed.max_acts, current.max_acts),
        max_bytes: raise(needed.max_bytes, current.max_bytes),
        max_share: if needed.max_share > current.max_share { share } else { needed.max_share },
        ..needed
    }
}

async fn ensemble_of(loading: Option<&dyn Loading>, decision: &Decision) -> Option<usize> {
    loading?.ensemble_size(decision.consume.as_ref().map_or(&decision.subject, |consume| &consume.log)).await.ok()?
}

impl Actions for PlanActions<'_> {
    fn plan(&self) -> LocalBoxFuture<'_, Result<PlannedActions, Failure>> {
        async { self.create_plan().await.map_err(to_failure) }.boxed_local()
    }

    fn prepare(&self) -> LocalBoxFuture<'_, Result<(), Failure>> {
        async { self.start_or_reopen().await.map_err(to_failure) }.boxed_local()
    }

    fn execute<'a>(&'a self, decision: &'a Decision) -> LocalBoxFuture<'a, Result<Result<Outcome, Failure>, Failure>> {
        let run = async { self.execution.get().context("the executor has not started")?.execute(decision).await };
        async { run.await.map_err(to_failure) }.boxed_local()
    }
}
