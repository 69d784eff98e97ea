//! Executes a plan's actions, largest topics first, and repeats those that lacked a writable bookie.

use std::cmp::Reverse;
use std::collections::HashMap;

use futures::{StreamExt, stream};
use trimtab_events::internal::bookies::BOOKIES;
use trimtab_events::internal::shared_backlog::{SharedBacklogs, awaited_subjects};
use trimtab_events::{Decision, Outcome, Reason, Status, Verdict};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Skipped;

use super::report::{ActionsReport, Event, ListedAction};
use super::window::Windows;
use super::{PlannedActions, Rescue};
use crate::compaction::report::StepStatus;
use crate::conclusion::reason;
use crate::stop::is_stop;

/// Each disk check interrupts the actions that are loading their topic.
const MAX_ATTEMPTS: u32 = 5;
/// An interrupted action is repeated after at most this many smaller ones.
const BATCH: usize = 32;
const MAX_REPLANS: u32 = 2;
const LISTED: usize = 5;

pub(super) struct Action {
    pub(super) decision: Decision,
    /// The number of writable bookies that it needs, if that is known.
    pub(super) ensemble: Option<usize>,
    attempts: u32,
    /// The attempts outside a window that found too few bookies.
    shortages: u32,
    /// A number of writable bookies that has proved too low.
    too_few: usize,
    is_finished: bool,
}

impl Action {
    pub(super) fn can_run_with(&self, writable: usize) -> bool {
        writable >= self.needs()
    }

    fn needs(&self) -> usize {
        self.ensemble.unwrap_or(self.too_few + 1)
    }
}

/// The actions that have no final result, in order.
#[derive(Default)]
pub(super) struct Queue {
    pub(super) actions: Vec<Action>,
    /// The actions whose topic changed after the plan. Even a load that a disk check interrupts does that.
    changed: Vec<Decision>,
    replans: u32,
    /// Why none of them may run.
    pub(super) refusal: Option<Reason>,
    pub(super) is_partial: bool,
    pub(super) lacks_bookies: bool,
    /// The largest ensemble in the plan.
    pub(super) ensemble: usize,
    /// Whether an action has ended without being done.
    has_failure: bool,
    shared: SharedBacklogs<()>,
    /// Those that are not reported yet.
    warnings: Vec<String>,
}

fn topic_of(decision: &Decision) -> &str {
    decision.consume.as_ref().map_or(&decision.subject, |consume| &consume.log)
}

fn bytes_of(decision: &Decision) -> u64 {
    u64::try_from(decision.bytes).unwrap_or(0)
}

/// Whether an action deletes no more than an approved one. The ledgers of both are the oldest of the topic.
fn is_part_of(new: &Decision, approved: &Decision) -> bool {
    matches!(new.verdict, Verdict::Trim | Verdict::ExpireThenTrim)
        && new.seen.created_zxid == approved.seen.created_zxid
        && new.ledgers.last() <= approved.ledgers.last()
        && new.expire.iter().all(|expire| approved.expire.contains(expire))
}

fn has_reason(outcome: &Outcome, code: &str) -> bool {
    outcome.reasons.iter().any(|reason| reason.rule == code)
}

impl Queue {
    fn of(plan: PlannedActions) -> Queue {
        let PlannedActions { mut decisions, exceeded_limit, is_partial, lacks_bookies, warnings } = plan;
        // These only start a period, and free nothing now.
        decisions.retain(|(decision, _)| !matches!(decision.verdict, Verdict::Mark | Verdict::StartClock));
        let mut sizes: HashMap<String, u64> = HashMap::new();
        for (decision, _) in &decisions {
            *sizes.entry(topic_of(decision).to_owned()).or_default() += bytes_of(decision);
        }
        // The sort is stable, so the actions on one topic keep the plan's order.
        decisions.sort_by_cached_key(|(decision, _)| Reverse(sizes[topic_of(decision)]));
        let ensemble = decisions.iter().filter_map(|(_, ensemble)| *ensemble).max().unwrap_or(0);
        let refusal = exceeded_limit.filter(|_| !decisions.is_empty()).map(|why| reason("caps", why));
        let action = |(decision, ensemble)| Action {
            decision,
            ensemble,
            attempts: 0,
            shortages: 0,
            too_few: 0,
            is_finished: false,
        };
        let actions = decisions.into_iter().map(action).collect();
        Queue { actions, refusal, is_partial, lacks_bookies, ensemble, warnings, ..Queue::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.actions.len()
    }

    pub(super) fn has_runnable(&self, writable: usize) -> bool {
        self.actions.iter().any(|action| action.can_run_with(writable))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.actions.is_empty()
            && self.refusal.is_none()
            && self.changed.is_empty()
            && !self.has_failure
            && !self.shared.has_waiting()
    }

    fn add_released(&mut self, outcome: &Outcome) {
        match awaited_subjects(&outcome.reasons) {
            Some(awaited) => self.shared.add_waiting(&outcome.subject, &awaited, ()),
            None => self.shared.add_done(&outcome.subject),
        };
    }

    /// Describes the actions that can run with this many writable bookies.
    pub(super) fn describe(&mut self, writable: usize, status: StepStatus, reasons: Vec<Reason>) -> ActionsReport {
        let decisions = || self.actions.iter().filter(|one| one.can_run_with(writable)).map(|one| &one.decision);
        let list = |one: &Decision| ListedAction {
            subject: one.subject.clone(),
            verdict: one.verdict.name(),
            bytes: bytes_of(one),
        };
        ActionsReport {
            status,
            count: decisions().count(),
            discarding: decisions().filter(|decision| decision.verdict != Verdict::Trim).count(),
            bytes: decisions().map(bytes_of).sum(),
            largest: decisions().take(LISTED).map(list).collect(),
            reasons,
            warnings: std::mem::take(&mut self.warnings),
        }
    }
}

impl Rescue<'_> {
    pub(super) async fn plan(&self) -> Queue {
        self.parts.actions.plan().await.map_or_else(
            |e| Queue { refusal: Some(reason("unknown", format!("cannot plan the actions: {e}"))), ..Queue::default() },
            Queue::of,
        )
    }

    /// Once the queue is empty, adds what is left of the actions on changed topics. A loaded topic is left to its broker.
    pub(super) async fn plan_changed_again(&self, queue: &mut Queue) {
        if queue.len() > 0 || queue.changed.is_empty() || queue.replans == MAX_REPLANS || self.is_stopped() {
            return;
        }
        queue.replans += 1;
        let Ok(mut plan) = self.parts.actions.plan().await else { return };
        if plan.is_partial {
            queue.is_partial = true;
            queue.warnings.append(&mut plan.warnings);
        }
        let changed: HashMap<String, Decision> =
            queue.changed.drain(..).map(|old| (old.subject.clone(), old)).collect();
        queue.has_failure |= plan.lacks_bookies;
        for mut action in Queue::of(plan).actions {
            match changed.get(&action.decision.subject) {
                Some(approved) if is_part_of(&action.decision, approved) => {
                    // The approved plan's budget applies, and the executor allows only the side effects that it lists.
                    action.decision.scan = approved.scan;
                    action.decision.reasons.clone_from(&approved.reasons);
                    queue.actions.push(action);
                }
                other => queue.has_failure |= other.is_some(),
            }
        }
    }

    /// Returns whether there are actions that may run.
    pub(super) async fn prepare(&self, queue: &mut Queue) -> bool {
        if self.is_stopped() || queue.actions.is_empty() || queue.refusal.is_some() {
            return false;
        }
        queue.refusal = self.parts.actions.prepare().await.err().map(|e| reason("executor", e.to_string()));
        queue.refusal.is_none()
    }

    /// Executes the actions that can run with this many writable bookies, which include those of `windows`.
    pub(super) async fn execute(&self, queue: &mut Queue, writable: usize, windows: Option<&Windows>) {
        if queue.has_runnable(writable) {
            (self.each)(Event::Actions(queue.describe(writable, StepStatus::Planned, Vec::new())));
        }
        let attempt = async |action: &mut Action| {
            let is_open = match windows {
                Some(windows) => windows.wait_until_open().await,
                None => true,
            };
            if !is_open || self.is_stopped() {
                return None;
            }
            Some(match self.parts.actions.execute(&action.decision).await {
                Ok(result) => self.conclude(action, result, windows.is_some()),
                Err(e) => Attempt::Fatal(reason("executor", e.to_string())),
            })
        };
        loop {
            let batch = queue.actions.iter_mut().filter(|action| action.can_run_with(writable)).take(BATCH);
            let attempts = stream::iter(batch).map(&attempt).buffer_unordered(self.parts.concurrency.max(1));
            let attempts: Vec<Attempt> = attempts.filter_map(std::future::ready).collect().await;
            queue.actions.retain(|action| !action.is_finished);
            for attempt in &attempts {
                match attempt {
                    Attempt::Gone | Attempt::Repeat => {}
                    Attempt::Released(outcome) => queue.add_released(outcome),
                    Attempt::Changed(decision) => queue.changed.push(Decision::clone(decision)),
                    Attempt::Failed => queue.has_failure = true,
                    Attempt::Fatal(reason) => queue.refusal = Some(reason.clone()),
                }
            }
            let repeats = attempts.iter().any(|attempt| matches!(attempt, Attempt::Repeat));
            if attempts.is_empty() || queue.refusal.is_some() || (repeats && !self.prepare(queue).await) {
                return;
            }
            if repeats {
                tokio::time::sleep(self.run.parts.options.poll_interval).await;
            }
            if repeats && windows.is_none() {
                // Producers can fill a bookie again that has only just become writable.
                if self.count_writable().await.is_ok_and(|now| now < writable) {
                    return queue.actions.iter_mut().for_each(|action| action.shortages = 0);
                }
                // These topics need more bookies than the plan knew of.
                for action in queue.actions.iter_mut().filter(|action| action.shortages > 1) {
                    (action.ensemble, action.too_few, action.shortages) = (None, writable, 0);
                }
            }
        }
    }

    fn conclude(&self, action: &mut Action, result: Result<Outcome, Failure>, in_window: bool) -> Attempt {
        action.attempts += 1;
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(Failure::Later { .. }) if self.is_stopped() => return Attempt::Repeat,
            Err(e) => {
                action.is_finished = true;
                let message = format!("the action on {} failed: {e}; run the command again", action.decision.subject);
                self.ask_operator(None, None, vec![reason("call", message)]);
                return Attempt::Failed;
            }
        };
        let is_interrupted = outcome.status == Status::Failed || has_reason(&outcome, Skipped::UNCONFIRMED);
        let can_succeed = has_reason(&outcome, BOOKIES) || (is_interrupted && in_window);
        let attempt = match (outcome.reasons.iter().find(|reason| is_stop(reason)), outcome.status) {
            (Some(stop), _) => {
                self.is_target_stopped.set(true);
                Attempt::Fatal(stop.clone())
            }
            (None, status) if status == Status::Done || awaited_subjects(&outcome.reasons).is_some() => {
                Attempt::Released(outcome.clone().into())
            }
            (None, Status::Failed | Status::Skipped) if can_succeed && action.attempts < MAX_ATTEMPTS => {
                action.shortages += u32::from(!in_window);
                return Attempt::Repeat;
            }
            (None, Status::Skipped) if has_reason(&outcome, "changed") => {
                Attempt::Changed(action.decision.clone().into())
            }
            (None, Status::Skipped) if has_reason(&outcome, "gone") => Attempt::Gone,
            (None, _) => Attempt::Failed,
        };
        action.is_finished = true;
        (self.each)(Event::Action(Box::new(outcome)));
        attempt
    }

    /// Reports the actions that cannot run, and the warnings of a plan without actions.
    pub(super) fn report_left(&self, queue: &mut Queue, writable: usize) {
        let mut reasons = Vec::from_iter(queue.refusal.clone());
        let blocked = queue.actions.iter().filter(|action| !action.can_run_with(writable));
        if let Some(needed) = blocked.map(Action::needs).max().filter(|_| reasons.is_empty() || self.log.is_none()) {
            let message = format!(
                "too few bookies are writable to load these topics ({writable}, but {needed} needed); follow the other steps, \
                 or start another bookie"
            );
            reasons.push(reason(BOOKIES, message));
        }
        let attempted = queue.actions.iter().filter(|action| action.attempts > 0).count();
        if attempted > 0 {
            queue
                .warnings
                .push(format!("{attempted} of them had started, and are in the audit log as failed or skipped"));
        }
        let status = match reasons.is_empty() {
            true if queue.lacks_bookies && self.log.is_none() => StepStatus::Planned,
            true => StepStatus::Unneeded,
            false => StepStatus::Refused,
        };
        if !(self.is_stopped() || reasons.is_empty() && queue.warnings.is_empty()) {
            (self.each)(Event::Actions(queue.describe(usize::MAX, status, reasons)));
        }
    }
}

enum Attempt {
    /// Done, or waiting for the other actions on a shared backlog.
    Released(Box<Outcome>),
    Gone,
    Repeat,
    Changed(Box<Decision>),
    Failed,
    Fatal(Reason),
}
