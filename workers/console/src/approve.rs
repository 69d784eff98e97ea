//! Plan approval. Exactly the decisions that the user reviewed are passed to the code that `trimtab apply` and the
//! executors run. This module never calls the target itself.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use axum::extract::State as Extracted;
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, response::IntoResponse};
use futures::FutureExt;
use futures::StreamExt;
use tracing::{Instrument, info, warn};
use trimtab_bus::Published;
use trimtab_events::{Event, Proposed};
use trimtab_target_api::Class;
use uuid::Uuid;

use super::access::User;
use super::audit_index::{IN_PROGRESS, ScanOutcomes};
use super::commands::Fields;
use super::plan_index::{PlanIndex, Selection};
use super::views::ApprovedView;
use super::{Console, HttpError};
use trimtab_executor::Executor;
use trimtab_executor::apply::{action_span, execute, plan_span};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::journal::{Entry, Record, RecordKind};
use trimtab_runtime::sign::Signer;
use trimtab_runtime::telemetry;
use trimtab_runtime::worker::source;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_scanner::plan::exceeded_limit;
use trimtab_state::caps::Caps;
use trimtab_state::scans::Gate;

/// How an approved plan is executed.
pub enum PlanDispatcher {
    /// Plans cannot be approved. The text gives the reason and an alternative.
    None(String),
    /// This process's executor runs the decisions.
    Executor {
        /// The executor.
        executor: Arc<Executor>,
        /// Publishes the outcomes.
        out: Publisher,
        /// The maximum number of concurrent actions.
        at_once: usize,
    },
    /// Decisions are signed and published for remote executors that trust the key.
    Signed {
        /// The signing key.
        signer: Box<Signer>,
        /// Publishes the decisions.
        out: Publisher,
        /// Name of this process.
        instance: String,
    },
}

/// The number of decisions that are signed and published together.
const BATCH_SIZE: usize = 64;

/// An approved plan, without the outcomes that the audit log holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Approved {
    plan: Uuid,
    by: String,
    at_ms: i64,
    decisions: u64,
    /// No action of the plan starts after this time.
    expires_ms: i64,
    /// Counts by status of the decisions that the audit log lacks: dispatched to remote executors, or not started.
    unrecorded: BTreeMap<String, u64>,
    /// This process has dispatched every decision, or another process approved the plan.
    dispatched: bool,
}

/// The status of a decision that was sent to remote executors, which record its outcome. Released API value.
const DISPATCHED: &str = "handed on";

impl Approved {
    /// Reads an approval record.
    fn from_record(record: &Record) -> Option<Approved> {
        let Record { at_ms, id, body, .. } = record;
        let number = |name: &str| body[name].as_u64().unwrap_or(0);
        Some(Approved {
            plan: id.parse().ok()?,
            by: body["by"].as_str().unwrap_or_default().to_owned(),
            at_ms: *at_ms,
            decisions: number("acts") + number("marks"),
            expires_ms: body["expires_ms"].as_i64().unwrap_or(0),
            unrecorded: BTreeMap::new(),
            dispatched: true,
        })
    }

    /// Adds the plan's outcomes. `remote` is true if remote executors run the plan.
    fn view(self, came: &ScanOutcomes, remote: bool, now_ms: i64) -> ApprovedView {
        let Approved { plan, by, at_ms, decisions, expires_ms, mut unrecorded, dispatched } = self;
        let handed = unrecorded.remove(DISPATCHED);
        let ended = came.statuses.iter().filter(|(status, _)| *status != IN_PROGRESS).map(|(_, n)| n).sum::<u64>();
        let begun: u64 = came.statuses.values().sum();
        // A decision that was sent to a remote executor may still run until it has an outcome or expires.
        let settled = ended + unrecorded.values().sum::<u64>() >= decisions;
        let ended = dispatched && (settled || !remote || now_ms > expires_ms);
        let mut all = came.statuses.clone();
        unrecorded.into_iter().for_each(|(what, n)| *all.entry(what).or_default() += n);
        if let Some(waiting) = handed.map(|n| n.saturating_sub(begun)).filter(|n| *n > 0) {
            all.insert(DISPATCHED.to_owned(), waiting);
        }
        ApprovedView { plan, by, at_ms, decisions, came: all, freed_bytes: came.bytes, ended }
    }
}

/// The most recently approved plan.
#[derive(Default)]
pub(super) struct State(Mutex<Option<Approved>>);

impl State {
    /// The user who approved `plan`, if it is the most recently approved one.
    pub(super) fn approver_of(&self, plan: Uuid) -> Option<String> {
        self.last().filter(|last| last.plan == plan).map(|last| last.by)
    }

    fn last(&self) -> Option<Approved> {
        self.last_or(None)
    }

    fn last_or(&self, recorded: Option<&Approved>) -> Option<Approved> {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // An approval that was read while the log was still being indexed may not be the last one.
        let is_outdated = |last: &Approved| {
            let is_fully_recorded = last.dispatched && last.unrecorded.is_empty();
            is_fully_recorded
                && recorded.is_some_and(|recorded| recorded.plan != last.plan && recorded.at_ms > last.at_ms)
        };
        if last.as_ref().is_none_or(is_outdated) {
            *last = recorded.cloned();
        }
        last.clone()
    }

    fn change(&self, plan: Uuid, by: impl FnOnce(&mut Approved)) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(last) = last.as_mut().filter(|last| last.plan == plan) {
            by(last);
        }
    }
}

/// What prevents the approval of a selection.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Obstacles {
    /// The reason why the selection cannot be approved.
    pub(super) blocker: Option<String>,
    /// An exceeded safety limit that the user may override.
    pub(super) limit: Option<String>,
}

impl Console {
    /// Approved plans with their outcomes, newest first.
    pub(super) async fn approved(&self, most: usize) -> Result<Vec<ApprovedView>, Failure> {
        let (records, filter) = (self.audit_index.clone(), self.filter.clone());
        let found = self.blocking(move || records.last(filter.as_ref(), RecordKind::Approve, most)).await?;
        let mut known: Vec<_> = found.iter().rev().filter_map(|(record, _)| Approved::from_record(record)).collect();
        // After a restart only the audit log knows the last approval. A very recent approval is not indexed yet.
        let last = self.last_approval.last_or(known.first());
        known.retain(|one| last.as_ref().is_none_or(|last| last.plan != one.plan));
        known.splice(0..0, last);
        known.truncate(most);
        let records = self.audit_index.clone();
        let with_came = move |one: Approved| Ok((records.outcomes(&one.plan.to_string())?, one));
        let all: Vec<_> =
            self.blocking(move || known.into_iter().map(with_came).collect::<Result<_, Failure>>()).await?;
        Ok(all.into_iter().map(|(came, one)| self.approved_view(one, &came)).collect())
    }

    /// The most recently approved plan, if `came` has outcomes for it. Does not block.
    pub(super) fn approved_now(&self, came: &BTreeMap<String, ScanOutcomes>) -> Option<ApprovedView> {
        let last = self.last_approval.last()?;
        let came = came.get(&last.plan.to_string())?;
        Some(self.approved_view(last, came))
    }

    fn approved_view(&self, approved: Approved, came: &ScanOutcomes) -> ApprovedView {
        let remote = matches!(self.parts.hands, PlanDispatcher::Signed { .. });
        approved.view(came, remote, self.parts.clock.now_ms())
    }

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
        if let Some(why) = exceeded_limit(head, &index.notes_of(selection), selection.proposed, index.scan, &bounds) {
            return blocker(format!("{why}; or exclude some items"));
        }
        if let PlanDispatcher::Signed { .. } = &self.parts.hands {
            let leader = self.parts.scans.leader(&self.parts.target).await?;
            let Some(leader) = leader.filter(|leader| leader.ended) else {
                return blocker(
                    "executors accept no decisions until the current or first scan has finished; wait for it"
                        .to_owned(),
                );
            };
            if let Some(why) = self.parts.scans.gate(leader.scan.id).await?.as_ref().and_then(Gate::closed) {
                return blocker(format!("executors accept no decisions because the last scan is stopped: {why}"));
            }
        }
        Ok(Obstacles {
            blocker: None,
            limit: exceeded_limit(head, &index.notes_of(selection), selection.proposed, index.scan, caps),
        })
    }
}

/// Approves the selection whose digest the user submitted.
pub(super) async fn approve(
    Extracted(console): Extracted<Arc<Console>>,
    Extension(user): Extension<User>,
    fields: Fields,
) -> Result<Response, HttpError> {
    let (plan, digest) = (fields.required("plan")?.to_owned(), fields.required("digest")?.to_owned());
    let confirmed = fields.optional("although") == Some("yes");
    let conflict = |says: &str| HttpError::new(StatusCode::CONFLICT, says);
    let index = console.plan_runner.latest().filter(|index| index.scan.id.to_string() == plan);
    let Some(index) = index else {
        return Err(conflict("a newer plan has replaced the one you reviewed; reload the plan. Nothing was executed"));
    };
    let of = index.clone();
    let selection = console.blocking(move || of.selection()).await?;
    if selection.digest != digest {
        return Err(conflict(
            "the plan or its excluded items changed after you reviewed it; review it again. Nothing was \
                 executed",
        ));
    }
    // The approval relies on the audit log, so verify all of it before appending.
    console.verify_audit_log().await?;
    let obstacles = console.obstacles(&index, &selection).await?;
    if let Some(why) = obstacles.blocker {
        return Err(conflict(&format!("{why}. Nothing was executed")));
    }
    if let Some(why) = obstacles.limit.as_ref().filter(|_| !confirmed) {
        return Err(conflict(&format!(
            "the plan exceeds a safety limit: {why}. Override the limit or exclude some items"
        )));
    }
    if let Some(identity) = console.plan_runner.other_cluster(&index.head.cluster, &index.notes.fingerprint).await? {
        let cluster = &index.head.cluster;
        return Err(conflict(&format!(
            "the plan is for cluster {cluster:?}, but the console is connected to {identity:?}. Nothing was \
             executed"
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
        decisions: selection.ids.len() as u64,
        expires_ms: index.head.expires_ms,
        unrecorded: BTreeMap::new(),
        dispatched: false,
    };
    *console.last_approval.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(approved);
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
    Ok(console.redirect_to("/acts?done=approved").into_response())
}

impl Console {
    /// Executes or publishes the decisions of these plan items.
    async fn dispatch(&self, index: &Arc<PlanIndex>, ids: Vec<i64>) {
        match &self.parts.hands {
            PlanDispatcher::None(_) => {}
            PlanDispatcher::Executor { executor, out, at_once } => {
                let each = |id| self.execute_decision(index, id, executor, out);
                futures::stream::iter(ids).for_each_concurrent((*at_once).max(1), each).await;
            }
            PlanDispatcher::Signed { signer, out, instance } => {
                let source = source("console", instance);
                for some in ids.chunks(BATCH_SIZE) {
                    if self.parts.stop.is_cancelled() {
                        self.count_unrecorded(index, "not begun", some.len() as u64);
                        continue;
                    }
                    let sent = self.send(index, some, signer, &source, out).await;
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

    async fn execute_decision(&self, index: &Arc<PlanIndex>, id: i64, executor: &Executor, out: &Publisher) {
        if self.parts.stop.is_cancelled() {
            return self.count_unrecorded(index, "not begun", 1);
        }
        let carried = async {
            // A user may have stopped the plan in the meantime.
            match self.parts.scans.gate(index.scan.id).await? {
                Some(gate) if gate.closed().is_none() => {}
                _ => return Ok(false),
            }
            let decision = self.decision(index, id).await?;
            if self.parts.stop.is_cancelled() {
                return Ok(false);
            }
            execute(executor, &decision, out).await.map(|_| true)
        };
        match carried.await {
            Ok(true) => {}
            Ok(false) | Err(Failure::Later { .. }) => self.count_unrecorded(index, "not begun", 1),
            Err(e) => {
                let e: Failure = e;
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
        out: &Publisher,
    ) -> Result<(), Failure> {
        let mut events = Vec::with_capacity(ids.len());
        for id in ids {
            let decision = self.decision(index, *id).await?;
            let (trace, now) = (telemetry::trace_of(&action_span(&decision)), timestamp(self.parts.clock.now_ms()));
            events.push(Event::new(decision.id.to_string(), source, &self.parts.target, now, trace, decision)?);
        }
        signer.sign_all(&mut events).map_err(|e| Failure::new(Class::Bug, e))?;
        for published in out.emit_all(&events).await? {
            self.count_unrecorded(
                index,
                if published == Published::Outstanding { "another outstanding" } else { DISPATCHED },
                1,
            );
        }
        Ok(())
    }
}

/// The numbers of actions, ledgers and bytes, for display.
pub(super) fn totals(proposed: Proposed) -> (u64, u64, i64) {
    (proposed.acts, proposed.ledgers, i64::try_from(proposed.bytes).unwrap_or(i64::MAX))
}
