//! Takes decisions from the bus and checks their signature, their target and their scan's gate.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tracing::warn;
use trimtab_bus::Role;
use trimtab_events::{Body, Decision, Event};
use trimtab_policy::mutant;
use trimtab_runtime::worker::{Failure, Publisher, Worker, source};
use trimtab_state::internal::scans::Clearance;
use trimtab_target_api::Class;

use crate::conclusion::{Conclusion, EXPIRED};
use crate::execute::RETRY_DELAY;
use crate::executor::Executor;
use crate::intents::IntentState;
use crate::load::Origin;
use crate::records::action_key;

/// The delay for a decision at which the executor pauses. It is taken again only after the pause.
const PAUSE_DELAY: Duration = Duration::from_millis(500);

/// What to do with a decision whose action has not started.
enum Admission {
    Execute(Origin),
    Skip(&'static str, String),
    /// Its scan is stopped. That is in the audit log once, and not for each decision.
    Discard,
}

impl Executor {
    /// Checks the gate, and limits the decision to its approval. Defers a decision that must wait for its gate.
    async fn admit(&self, origin: Origin, decision: &mut Decision) -> Result<Admission, Failure> {
        let (scans, scan) = (&self.parts.scans, decision.scan);
        let gate = scans.gate(scan.id).await?;
        // Ignore a gate with an older fencing token: its limit check did not cover this decision.
        let closed = match gate.as_ref().filter(|gate| gate.scan.fence >= scan.fence) {
            Some(gate) => match self.approvals.clearance(gate, decision).await? {
                Clearance::Open => return Ok(Admission::Execute(origin)),
                Clearance::Approved(approval) => {
                    approval.apply(decision);
                    return Ok(Admission::Execute(Origin::Approval(approval.totals)));
                }
                Clearance::Unapproved => return Ok(Admission::Discard),
                Clearance::Closed(why) => Some(why),
            },
            // Skip it here: by the time of revalidation, the clock may have been set back.
            None if self.now_ms() > decision.expires_ms => return Ok(Admission::Skip("expired", EXPIRED.to_owned())),
            None => None,
        };
        let after = match (scans.leader(&self.parts.target).await?, closed) {
            (Some(leader), closed) if leader.scan.id == scan.id && (closed.is_some() || self.is_running(&leader)) => {
                self.intake.lock().wait_for(scan.id, gate);
                PAUSE_DELAY
            }
            (_, Some(why)) => return Ok(Admission::Skip("caps", why)),
            _ if scans.gate(scan.id).await? != gate => Duration::ZERO,
            // Until it expires, the decision would keep newer ones for its resource out of the queue.
            (Some(leader), None) if leader.scan.id != scan.id && (1..leader.scan.fence).contains(&scan.fence) => {
                let message = format!("scan {} was replaced by a later scan, which decides again", scan.id);
                return Ok(Admission::Skip("expired", message));
            }
            _ => RETRY_DELAY,
        };
        Err(Failure::Later { after, why: format!("scan {} has not ended or is stopped", scan.id) })
    }

    async fn handle_decision(
        &self,
        origin: Origin,
        mut decision: Decision,
        publisher: &Publisher,
    ) -> Result<(), Failure> {
        let doubt = self.intake.lock().doubt_about(decision.scan);
        let conclusion = match self.admit(origin, &mut decision).await? {
            Admission::Execute(origin) if doubt.is_none() => {
                return self.execute_from(origin, &decision, publisher).await.map(drop);
            }
            Admission::Execute(_) => doubt.map(|why| Conclusion::skipped("caps", why)),
            Admission::Skip(rule, message) => Some(Conclusion::skipped(rule, message)),
            Admission::Discard => None,
        };
        match (self.intents.get(&action_key(&decision)).await?, conclusion) {
            (None, None) => Ok(()),
            (None, Some(skipped)) => self.finish_action(&decision, skipped, self.now_ms(), publisher).await.map(drop),
            (Some(IntentState::Claimed), _) => {
                let why = format!("the decision on {} is being revalidated", decision.subject);
                Err(Failure::Later { after: RETRY_DELAY, why })
            }
            // An action that has started must get its outcome.
            (Some(IntentState::Open | IntentState::Running | IntentState::Closed), _) => {
                self.execute_from(origin, &decision, publisher).await.map(drop)
            }
        }
    }
}

impl Worker for Executor {
    fn role(&self) -> Role {
        Role::Executor
    }

    fn ready<'a>(&'a self, publisher: &'a Publisher) -> BoxFuture<'a, bool> {
        async move {
            if self.audit_log_failed.load(Ordering::Relaxed) {
                tokio::time::sleep(Duration::from_secs(5)).await;
                self.audit_log_failed.store(false, Ordering::Relaxed);
            }
            // Do not rely on redelivery: another executor may get that decision and find nothing left to do.
            if self.intents.left_open.swap(false, Ordering::Relaxed)
                && !mutant!(AbandonOpenIntent)
                && let Err(e) = self.close_open_intents(publisher).await
            {
                warn!(error = %e, "cannot record the outcome of an interrupted action; retrying");
                self.intents.left_open.store(true, Ordering::Relaxed);
                return false;
            }
            self.may_take_decisions().await.unwrap_or_else(|e| {
                warn!(error = %e, "cannot check whether a scan is running");
                false
            })
        }
        .boxed()
    }

    fn handle<'a>(
        &'a self,
        event: &'a Event,
        body: Body,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            let Body::Decision(decision) = body else {
                return Err(Failure::new(Class::Invalid, "an executor accepts only decisions"));
            };
            if !mutant!(SkipSignature) {
                self.parts.trusted.check(event).map_err(|e| Failure::new(Class::Refused, e))?;
            }
            if decision.target != self.parts.target {
                let why = format!(
                    "this executor serves target {:?}, but the decision is for {:?}",
                    self.parts.target, decision.target
                );
                return Err(Failure::new(Class::Invalid, why));
            }
            let origin = if event.source.starts_with(&source("decider", "")) { Origin::Decider } else { Origin::Plan };
            let scan = decision.scan;
            self.handle_decision(origin, decision, publisher).await?;
            self.intake.lock().note_finished(scan);
            Ok(())
        }
        .boxed()
    }
}
