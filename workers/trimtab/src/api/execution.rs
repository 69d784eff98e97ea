//! Checks a plan, records its approval and executes its actions.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;
use serde_json::{Value, json};
use tracing::{Instrument, Span};
use trimtab_events::internal::shared_backlog::{SharedBacklogs, awaited_subjects, complete};
use trimtab_events::{Decision, PlanDocument, PlanNotes, Proposed, ScanRef, Status};
use trimtab_executor::Executor;
use trimtab_executor::apply::{execute, plan_span};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_scanner::internal::view::Actions;
use trimtab_scanner::internal::{Excess, PlanDigest, find_excess};
use trimtab_scanner::plan::exceeded_limit;
use trimtab_target_api::internal::is_address;
use trimtab_targets::Inventory;
use uuid::Uuid;

use super::Client;
use super::client::other_cluster;
use crate::config::{ProcessConfig, RunMode};
use crate::error::{Interrupted, LimitExceeded, Usage, unless_stopped};
use crate::process::Process;
use crate::wiring::{self, ConnectedTarget};

/// `Failure::Later` means that the action was cancelled before it started.
pub(crate) type Executed = Result<trimtab_events::Outcome, Failure>;

/// How an operator accepted one plan.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Consent {
    Prompt,
    Digest,
}

/// What the audit log records about an approval, besides the plan's totals.
#[derive(Debug, Default)]
pub(crate) struct Approval {
    /// `None` for a plan that is in no file.
    pub(crate) digest: Option<PlanDigest>,
    /// The exceeded limits that the operator accepted.
    pub(crate) over_limit: Option<(String, Consent)>,
}

impl Approval {
    pub(crate) fn add_to(&self, mut body: Value) -> Value {
        self.digest.iter().for_each(|digest| body["digest"] = json!(digest));
        if let Some((limit, consent)) = &self.over_limit {
            body["exceeded_limit"] = json!(limit);
            body["approved_with"] = json!(consent);
        }
        body
    }
}

/// What the limits count. In an edited file, the totals can be lower than the sum of the items.
pub(crate) fn limited_totals(document: &PlanDocument, actions: &Actions) -> Proposed {
    let (stated, summed) = (document.plan.totals.proposed, actions.proposed);
    Proposed { acts: stated.acts.max(summed.acts), bytes: stated.bytes.max(summed.bytes), ..stated }
}

/// A plan that has not expired and is for the connected cluster.
pub(crate) struct CheckedPlan<'a> {
    client: &'a Client,
    document: &'a PlanDocument,
    actions: &'a Actions,
    scan: ScanRef,
    config: ProcessConfig,
    journal: Arc<Journal>,
    live: ConnectedTarget,
}

impl Client {
    /// Returns `None` if the plan has no actions. `name` is what messages call it.
    pub(crate) async fn check<'a>(
        &'a self,
        document: &'a PlanDocument,
        name: &str,
        actions: &'a Actions,
    ) -> anyhow::Result<Option<CheckedPlan<'a>>> {
        let mut config = ProcessConfig::clone(&self.config);
        // Naming a reviewed plan enables actions.
        config.mode = RunMode::Apply;
        check_target(&document.plan, &config)?;
        let Some(scan) = actions.scan else { return Ok(None) };
        if document.notes.nats_store && config.nats.url.is_none() {
            let why =
                "was made with the protections stored on NATS; give the same --nats or --config as to `trimtab plan`";
            anyhow::bail!(Usage(format!("{name} {why}")));
        }
        let journal = wiring::open_audit_log(&config, "executor", Clock::system())?;
        let live = unless_stopped(&self.stop, wiring::connect_target(&config, Some(journal.clone()))).await?;
        check_cluster(document, name, live.inventory.as_ref()).await?;
        document.notes.warnings.iter().for_each(crate::terminal::warn);
        Ok(Some(CheckedPlan { client: self, document, actions, scan, config, journal, live }))
    }
}

impl CheckedPlan<'_> {
    pub(crate) fn excess(&self) -> Option<Excess> {
        let (PlanDocument { plan, notes }, config) = (self.document, &self.config);
        find_excess(plan, notes, limited_totals(self.document, self.actions), config.system, &config.caps)
    }

    /// Checks the limits, starts an executor and records the approval.
    pub(crate) async fn start(self, by: &str, approval: &Approval) -> anyhow::Result<Execution> {
        let CheckedPlan { client, document, actions, scan, mut config, journal, live } = self;
        let (PlanDocument { notes, plan }, proposed) = (document, limited_totals(document, actions));
        // The plan can have expired while the operator read it.
        check_target(plan, &config)?;
        if approval.over_limit.is_some() {
            // As for a confirmed scan, the limits still bound what revalidation and retries add.
            let (caps, approved) = (&mut config.caps, proposed.and(notes.side_effects.unwrap_or_default()));
            caps.max_acts = caps.max_acts.saturating_add(approved.acts);
            caps.max_bytes = caps.max_bytes.saturating_add(approved.bytes);
            caps.max_share = 1.0;
        }
        if let Some(why) = exceeded_limit(plan, notes, proposed, scan, &config.caps) {
            anyhow::bail!(LimitExceeded(why));
        }
        let opened = Process::open_store(config, wiring::StoreAccess::Exclusive).await;
        let mut process = opened.context("cannot read the protections, so no action runs")?;
        process.forward_records(&journal, "apply");
        process.stop = client.stop.child_token();
        process.exclusions.clone_from(&plan.scope.exclude);
        let Proposed { acts, ledgers, bytes } = actions.proposed;
        let body = approval.add_to(json!({
            "by": by, "target": plan.target, "cluster": plan.cluster, "policy": plan.policy, "acts": acts,
            "ledgers": ledgers, "bytes": bytes, "marks": actions.marks, "expires_ms": plan.expires_ms,
        }));
        let result = async {
            let (executor, publisher) = prepare_executor(&mut process, &live, &journal, notes).await?;
            executor.reopen_unfinished(scan.id).await?;
            let span = plan_span(scan.id);
            span.record("trimtab.by", by);
            let (id, trace_id) = (scan.id.to_string(), telemetry::trace_id(&span));
            let entry = Entry { kind: RecordKind::Approve, id, subject: String::new(), trace_id, body };
            journal.write(entry).instrument(span.clone()).await?;
            Ok((executor, publisher, span))
        };
        match result.await {
            Ok((executor, publisher, span)) => {
                Ok(Execution { process, executor, publisher, span, scan: scan.id, _live: live })
            }
            Err(e) => {
                process.shut_down().await;
                Err(e)
            }
        }
    }
}

/// The executor of an approved plan.
pub(crate) struct Execution {
    process: Process,
    executor: Arc<Executor>,
    publisher: Publisher,
    span: Span,
    scan: Uuid,
    _live: ConnectedTarget,
}

impl Execution {
    /// Executes the decisions concurrently, takes the next one only when there is capacity, and finishes. An action
    /// on a shared backlog is reported when that is freed, or else at the end.
    pub(crate) async fn run(
        self,
        decisions: &mut dyn Iterator<Item = anyhow::Result<Decision>>,
        report: &mut dyn FnMut(&Decision, Executed),
    ) -> anyhow::Result<()> {
        let run = async |decision: anyhow::Result<Decision>| {
            let decision = decision?;
            anyhow::Ok((self.execute(&decision).await?, decision))
        };
        let concurrency = self.process.config.limits.acts_at_once.max(1);
        let results = futures::stream::iter(decisions.map(run)).buffer_unordered(concurrency);
        let mut shared = SharedBacklogs::default();
        let reported = results.map_ok(|(result, decision)| report_if_final(&mut shared, decision, result, report));
        let result = reported.try_collect().await;
        shared.into_waiting().for_each(|(decision, outcome)| report(&decision, Ok(outcome)));
        self.finish().await;
        result
    }

    /// Fails if a shared store is lost.
    pub(crate) async fn execute(&self, decision: &Decision) -> anyhow::Result<Executed> {
        if self.process.stop.is_cancelled() {
            return Ok(Err(Failure::Later { after: Duration::ZERO, why: Interrupted.to_string() }));
        }
        let action = Box::pin(execute(&self.executor, decision, &self.publisher)).instrument(self.span.clone());
        self.process.while_store_answers(action).await
    }

    pub(crate) async fn reopen_unfinished(&self) -> Result<(), Failure> {
        self.executor.reopen_unfinished(self.scan).await
    }

    pub(crate) async fn finish(self) {
        drop((self.executor, self.publisher, self.span));
        self.process.shut_down().await;
    }
}

fn report_if_final(
    shared: &mut SharedBacklogs<(Decision, trimtab_events::Outcome)>,
    decision: Decision,
    result: Executed,
    report: &mut dyn FnMut(&Decision, Executed),
) {
    let Ok(outcome) = &result else { return report(&decision, result) };
    let completed = match awaited_subjects(&outcome.reasons) {
        Some(awaited) => shared.add_waiting(&outcome.subject, &awaited, (decision, outcome.clone())),
        None => {
            let is_done = outcome.status == Status::Done;
            report(&decision, result);
            if is_done { shared.add_done(&decision.subject) } else { Vec::new() }
        }
    };
    for (decision, mut outcome) in completed {
        complete(&mut outcome);
        report(&decision, Ok(outcome));
    }
}

async fn prepare_executor(
    process: &mut Process,
    live: &ConnectedTarget,
    journal: &Arc<Journal>,
    notes: &PlanNotes,
) -> anyhow::Result<(Arc<Executor>, Publisher)> {
    if let Some(directory) = &notes.state_dir {
        process.require_protections_of(Path::new(directory)).await?;
    }
    process.select_cluster(live.inventory.as_ref(), true).await?;
    if process.config.has_shared_store() {
        process.lease_quotas(live, "apply", true).await?;
    }
    let audit = process.build_audit(journal.clone(), false, Trusted::default())?;
    let publisher = process.publisher().delivering_to(Arc::new(audit));
    let executor = process.build_executor(live, journal.clone(), Trusted::default(), Signer::ephemeral(), &publisher);
    Ok((executor.await?, publisher))
}

fn check_target(plan: &trimtab_events::Plan, config: &ProcessConfig) -> anyhow::Result<()> {
    if Clock::system().now_ms() > plan.expires_ms {
        anyhow::bail!(Usage(format!(
            "the plan expired at {}; create a new one with `trimtab plan`",
            timestamp(plan.expires_ms)
        )));
    }
    if plan.target != config.target() {
        anyhow::bail!(Usage(format!(
            "the plan is for target {:?}, but this command uses {:?}; give the --from and --config that the plan \
             was made with",
            plan.target,
            config.target()
        )));
    }
    Ok(())
}

async fn check_cluster(document: &PlanDocument, name: &str, inventory: &dyn Inventory) -> anyhow::Result<()> {
    let (cluster, fingerprint) = (&document.plan.cluster, &document.notes.fingerprint);
    let recorded = cluster.strip_prefix("snapshot of ").unwrap_or(cluster);
    if let Some(other) = other_cluster(inventory, recorded, fingerprint).await? {
        let why =
            format!("the plan is for cluster {cluster:?}, but this is {other}; nothing was changed; check --from");
        anyhow::bail!(Usage(why));
    }
    if !is_address(recorded) && !fingerprint.is_empty() && !inventory.has_fingerprint(fingerprint).await? {
        let why = "is for another cluster, or its streams were recreated; nothing was changed; check --from, or \
                       create a new plan";
        anyhow::bail!(Usage(format!("{name} {why}")));
    }
    Ok(())
}
