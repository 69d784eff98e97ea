//! Plan approval. Exactly the decisions that the user reviewed are passed to the code that `trimtab apply` and the
//! executors run. This module never calls the target itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::response::Redirect;
use futures::FutureExt;
use futures::StreamExt;
use tracing::{Instrument, info, warn};
use trimtab_bus::Published;
use trimtab_events::Event;
use trimtab_target_api::Class;

use super::commands::Fields;
use super::plan_index::{PlanIndex, Selection};
use super::site::Caller;
use super::views::approvals::{Approved, DISPATCHED};
use super::{Console, HttpError, PlanDispatcher};
use trimtab_executor::Executor;
use trimtab_executor::apply::{action_span, execute, plan_span};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::journal::{Entry, RecordKind};
use trimtab_runtime::sign::Signer;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::source;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_scanner::internal::{Excess, find_excess};
use trimtab_state::caps::Caps;
use trimtab_state::internal::scans::{ScanRecord, TargetScans};
use trimtab_state::scans::Gate;

/// The number of decisions that are signed and published together.
const BATCH_SIZE: usize = 64;

/// What prevents the approval of a selection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Obstacles {
    /// The reason why the selection cannot be approved.
    pub(super) blocker: Option<String>,
    /// An exceeded safety limit that the user may override.
    pub(super) limit: Option<String>,
}

impl Console {
    /// Checks whether the selection can be approved now.
    pub(super) async fn obstacles(&self, index: &PlanIndex, selection: &Selection) -> Result<Obstacles, Failure> {
        let (head, caps) = (&index.head, &self.parts.caps);
        let blocker = |why: String| Ok(Obstacles { blocker: Some(why), limit: None });
        if let PlanDispatcher::None(why) = &self.parts.hands {
            return blocker(why.clone());
        }
        if self.parts.stop.is_cancelled() {
            return blocker("the console is shutting down; approve a new plan after it has restarted".to_owned());
        }
        if let Err(e) = self.parts.activity.load_protections().await {
            return blocker(e.to_string());
        }
        if let Some((name, why)) = self.audit_index.damaged() {
            return blocker(format!(
                "the audit log failed verification ({name}: {why}). Find out who changed the file, move it away \
                     and restart the console"
            ));
        }
        if selection.proposed.acts + selection.marks == 0 {
            return blocker("the plan contains no actions".to_owned());
        }
        if self.parts.clock.now_ms() > head.expires_ms {
            return blocker(format!("the plan expired at {}; refresh the plan", timestamp(head.expires_ms)));
        }
        if let Some(gate) = self.parts.scans.gate(index.scan.id).await? {
            let by = gate.confirmed_by.unwrap_or_else(|| "another user".to_owned());
            return blocker(format!("{by} already approved this plan; refresh the plan to create a new one"));
        }
        // Executors enforce `max_acts` and `max_bytes` even for an approved plan.
        let bounds = Caps { max_share: 1.0, ..*caps };
        match self.excess(index, selection, &bounds) {
            Some(Excess::Limit(why)) => return blocker(format!("{why}; exclude some items, or apply the plan file")),
            Some(Excess::Stop(why)) => return blocker(why),
            None => {}
        }
        if let PlanDispatcher::Signed { .. } = &self.parts.hands {
            let leader = self.parts.scans.leader(&self.parts.target).await?;
            let Some(leader) = leader.filter(|leader| leader.ended) else {
                return blocker(
                    "executors accept no decisions until the current or first scan has finished; wait for it"
                        .to_owned(),
                );
            };
            let of_target = TargetScans { scans: &self.parts.scans, target: &self.parts.target };
            if let Some((scan, why)) = of_target.doubtful_scan().await? {
                return blocker(format!("executors accept no plan while scan {} is stopped: {why}", scan.id));
            }
            // Executors discard the decisions of a scan that a confirmation would repeat.
            let review = ScanRecord::read(&self.parts.scans, leader.scan.id).await?.and_then(|record| record.review);
            if let Some(why) = self.parts.scans.gate(leader.scan.id).await?.as_ref().and_then(Gate::closed)
                && !review.is_some_and(|review| review.rescans && review.why == why)
            {
                return blocker(format!("executors accept no decisions because the last scan is stopped: {why}"));
            }
        }
        let limit = self.excess(index, selection, caps).map(|(Excess::Limit(why) | Excess::Stop(why))| why);
        Ok(Obstacles { blocker: None, limit })
    }

    pub(super) fn excess(&self, index: &PlanIndex, selection: &Selection, caps: &Caps) -> Option<Excess> {
        find_excess(&index.head, &index.notes_of(selection), selection.proposed, self.terms.system(), caps)
    }
}

/// Approves the selection whose digest the user submitted.
pub(super) async fn approve(Caller(console, user): Caller, fields: Fields) -> Result<Redirect, HttpError> {
    let (plan, digest) = (fields.required("plan")?.to_owned(), fields.required("digest")?.to_owned());
    let confirmed = fields.optional("although") == Some("yes");
    let conflict = |why: &str| HttpError::conflict(format!("{why}. Nothing was executed"));
    let index = console.plan_runner.latest().filter(|index| index.scan.id.to_string() == plan);
    let Some(index) = index else {
        return Err(conflict("a newer plan has replaced the one you reviewed; reload the plan"));
    };
    let of = index.clone();
    let selection = console.blocking(move || of.selection()).await?;
    if selection.digest != digest {
        return Err(conflict("the plan or its excluded items changed after you reviewed it; review it again"));
    }
    // The approval relies on the audit log, so verify all of it before appending.
    console.verify_audit_log().await?;
    let obstacles = console.obstacles(&index, &selection).await?;
    if let Some(why) = obstacles.blocker {
        return Err(conflict(&why));
    }
    if let Some(why) = obstacles.limit.as_ref().filter(|_| !confirmed) {
        return Err(HttpError::conflict(format!(
            "the plan exceeds a safety limit: {why}. Override the limit or exclude some items"
        )));
    }
    if let Some(identity) = console.plan_runner.other_cluster(&index.head.cluster, &index.notes.fingerprint).await? {
        let cluster = &index.head.cluster;
        return Err(conflict(&format!(
            "the plan is for cluster {cluster:?}, but the console is connected to {identity:?}"
        )));
    }
    let span = plan_span(index.scan.id);
    span.record("trimtab.by", &user.name);
    let entry = Entry {
        kind: RecordKind::Approve,
        id: plan,
        subject: String::new(),
        trace_id: telemetry::trace_id(&span),
        body: serde_json::json!({
            "by": user.name, "target": console.parts.target, "cluster": index.head.cluster, "policy": index.head.policy,
            "digest": digest, "acts": selection.proposed.acts, "ledgers": selection.proposed.ledgers,
            "bytes": selection.proposed.bytes,
            "marks": selection.marks, "left_out": selection.left_out, "confirmed": obstacles.limit,
            "expires_ms": index.head.expires_ms,
        }),
    };
    // Write the audit record first. Of two concurrent approvals, one then fails to create the gate.
    console.parts.journal.write(entry).await.map_err(Failure::from)?;
    let gate = Gate {
        scan: index.scan,
        proposed: selection.proposed,
        stopped: obstacles.limit,
        confirmed_by: Some(user.name.clone()),
        incomplete: !index.head.complete,
    };
    console.parts.scans.approve(&gate).await?;
    let approved = Approved {
        plan: index.scan.id,
        by: user.name.clone(),
        at_ms: console.parts.clock.now_ms(),
        decisions: Some(selection.ids.len() as u64),
        expires_ms: Some(index.head.expires_ms),
        unrecorded: BTreeMap::new(),
        dispatched: false,
    };
    *console.last_approval.0.lock() = Some(approved);
    info!(plan = %index.scan.id, by = user.name, acts = selection.proposed.acts, "a plan was approved");
    let work = console.clone();
    console.parts.tasks.spawn(
        async move {
            let plan = index.scan.id;
            work.dispatch(&index, selection.ids).await;
            work.last_approval.change(plan, |approved| approved.dispatched = true);
            let records = work.audit_index.clone();
            if let Err(e) = work.blocking(move || records.publish_scan_change(&plan.to_string())).await {
                warn!(error = %e, "cannot notify open pages that the approved plan has finished");
            }
        }
        .instrument(span)
        .boxed(),
    );
    Ok(console.redirect_to("/acts?done=approved"))
}

impl Console {
    /// Executes or publishes the decisions of these plan items.
    async fn dispatch(&self, index: &Arc<PlanIndex>, ids: Vec<i64>) {
        match &self.parts.hands {
            PlanDispatcher::None(_) => {}
            PlanDispatcher::Executor { executor, out: publisher, at_once } => {
                let each = |id| self.execute_decision(index, id, executor, publisher);
                futures::stream::iter(ids).for_each_concurrent((*at_once).max(1), each).await;
            }
            PlanDispatcher::Signed { signer, out: publisher, instance } => {
                let source = source("console", instance);
                for some in ids.chunks(BATCH_SIZE) {
                    if self.parts.stop.is_cancelled() {
                        self.count_unrecorded(index, "not begun", some.len() as u64);
                        continue;
                    }
                    let sent = self.send(index, some, signer, &source, publisher).await;
                    if let Err(e) = sent {
                        warn!(error = %e, "cannot send decisions of an approved plan to the executors");
                        self.count_unrecorded(index, "not sent", some.len() as u64);
                    }
                }
            }
        }
    }

    fn count_unrecorded(&self, index: &PlanIndex, what: &str, count: u64) {
        self.last_approval
            .change(index.scan.id, |approved| *approved.unrecorded.entry(what.to_owned()).or_default() += count);
    }

    async fn decision(&self, index: &Arc<PlanIndex>, id: i64) -> Result<trimtab_events::Decision, Failure> {
        let index = index.clone();
        self.blocking(move || index.decision(id)).await
    }

    async fn execute_decision(&self, index: &Arc<PlanIndex>, id: i64, executor: &Executor, publisher: &Publisher) {
        if self.parts.stop.is_cancelled() {
            return self.count_unrecorded(index, "not begun", 1);
        }
        let executed = async {
            // A user may have stopped the plan in the meantime.
            match self.parts.scans.gate(index.scan.id).await? {
                Some(gate) if gate.closed().is_none() => {}
                _ => return Ok(false),
            }
            let decision = self.decision(index, id).await?;
            if self.parts.stop.is_cancelled() {
                return Ok(false);
            }
            execute(executor, &decision, publisher).await.map(|_| true)
        };
        match executed.await {
            Ok(true) => {}
            Ok(false) | Err(Failure::Later { .. }) => self.count_unrecorded(index, "not begun", 1),
            Err(e) => {
                warn!(error = %e, "a decision of an approved plan failed before execution");
                self.count_unrecorded(index, "failed", 1);
            }
        }
    }

    async fn send(
        &self,
        index: &Arc<PlanIndex>,
        ids: &[i64],
        signer: &Signer,
        source: &str,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        let mut events = Vec::with_capacity(ids.len());
        for id in ids {
            let decision = self.decision(index, *id).await?;
            let (trace, now) = (telemetry::trace_of(&action_span(&decision)), timestamp(self.parts.clock.now_ms()));
            events.push(Event::new(decision.id.to_string(), source, &self.parts.target, now, trace, decision)?);
        }
        signer.sign_all(&mut events).map_err(|e| Failure::new(Class::Bug, e))?;
        for published in publisher.emit_all(&events).await? {
            let status = if published == Published::Outstanding { "another outstanding" } else { DISPATCHED };
            self.count_unrecorded(index, status, 1);
        }
        Ok(())
    }
}
