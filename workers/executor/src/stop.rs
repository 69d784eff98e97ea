//! Stops a target after an action that had an effect which its decision did not list.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use trimtab_events::{Decision, LedgerCandidate, Reason};
use trimtab_policy::internal::{Change, Circumstances, compare_topic};
use trimtab_runtime::worker::Failure;
use trimtab_state::internal::{Stop, Stops};
use trimtab_state::scans::Scans;
use trimtab_target_api::Skipped;
use trimtab_target_api::internal::last_check::STOPPED;
use uuid::Uuid;

use crate::conclusion::{Conclusion, reason};
use crate::executor::Executor;
use crate::revalidate::with_protections;
use crate::verify::excess_reason;

/// The reason code in the outcome of the action that has stopped its target.
const UNPLANNED: &str = "unplanned";

/// The most changes that a message names.
const MAX_SHOWN: usize = 5;

/// Whether a reason of an outcome reports that the target is stopped.
pub fn is_stop(reason: &Reason) -> bool {
    reason.rule == UNPLANNED || reason.rule == STOPPED
}

/// Whether one target is stopped.
#[derive(Clone)]
pub(crate) struct TargetStop {
    scans: Scans,
    target: String,
    /// By decision. These bind this process until they are in the store.
    unsaved: Arc<Mutex<BTreeMap<Uuid, Stop>>>,
}

impl TargetStop {
    pub(crate) fn new(scans: Scans, target: String) -> TargetStop {
        TargetStop { scans, target, unsaved: Arc::default() }
    }

    /// Why no action may start, if the target is stopped.
    pub(crate) async fn refusal(&self) -> Result<Option<Skipped>, Failure> {
        let unsaved = self.unsaved.lock().values().next().cloned();
        let stop = if unsaved.is_some() { unsaved } else { Stops(&self.scans).latest(&self.target).await? };
        Ok(stop.map(|stop| Skipped { rule: STOPPED, says: stop.to_string(), alive: false }))
    }

    /// Stops this process at once. [`TargetStop::save`] stops the others.
    pub(crate) fn raise(&self, decision: &Decision, found: String) {
        let stop =
            Stop { target: self.target.clone(), decision: decision.id, subject: decision.subject.clone(), found };
        tracing::error!("{stop}");
        self.unsaved.lock().insert(decision.id, stop);
    }

    /// Stores the stop that an action has raised, if any, and adds it to the conclusion. Call it before the outcome is
    /// recorded: after an error or a crash, the open intent then has the action verified again.
    pub(crate) async fn save(&self, decision: &Decision, conclusion: &mut Conclusion) -> Result<(), Failure> {
        let Some(stop) = self.unsaved.lock().get(&decision.id).cloned() else { return Ok(()) };
        Stops(&self.scans).add(&stop).await?;
        self.unsaved.lock().remove(&decision.id);
        conclusion.reasons.insert(0, reason(UNPLANNED, stop.to_string()));
        Ok(())
    }
}

fn describe(changes: &[Change]) -> String {
    let more = (changes.len() > MAX_SHOWN).then(|| format!("and {} more", changes.len() - MAX_SHOWN));
    changes.iter().take(MAX_SHOWN).map(ToString::to_string).chain(more).collect::<Vec<_>>().join(", ")
}

impl Executor {
    /// Raises a stop if a Pulsar topic has an unplanned change. Returns the other reasons for the outcome.
    pub(crate) async fn review_topic(
        &self,
        decision: &Decision,
        before: &LedgerCandidate,
        after: Option<&LedgerCandidate>,
        circumstances: Circumstances,
    ) -> Vec<Reason> {
        let parts = &self.parts;
        let skew_ms = i64::try_from(parts.caps.max_clock_skew.as_millis()).unwrap_or(i64::MAX);
        let (circumstances, context) = (Circumstances { skew_ms, ..circumstances }, self.context(decision));
        let mut found = compare_topic(decision, before, after, circumstances, &parts.policy, &context);
        // No other action can explain the change of a protected subscription.
        if !found.explained.is_empty() {
            match with_protections(&parts.policy, &parts.activity).await {
                Ok(policy) => found = compare_topic(decision, before, after, circumstances, &policy, &context),
                Err(_) => found.incomplete = true,
            }
        }
        if !found.unplanned.is_empty() {
            self.target_stop.raise(decision, describe(&found.unplanned));
        }
        let mut reasons = Vec::new();
        for change in found.unplanned.iter().chain(&found.explained) {
            if let Change::LedgersDeleted(ids) = change {
                reasons.push(excess_reason(ids));
            }
        }
        if !found.explained.is_empty() {
            let changes = describe(&found.explained);
            let message = format!("{changes}; a client, another action or the broker's policies account for that");
            reasons.push(reason("verify", message));
        }
        if found.incomplete {
            let message =
                "unplanned changes are unknown, because the ledgers, cursors or protections could not be read";
            reasons.push(reason("verify", message));
        }
        reasons
    }
}
