//! Takes decisions from the bus and checks their signature, their target and their scan's gate.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tracing::warn;
use trimtab_bus::Role;
use trimtab_events::{Body, Event};
use trimtab_policy::mutant;
use trimtab_runtime::worker::{Failure, Publisher, Worker, source};
use trimtab_state::scans::LEADER_SILENCE_MS;
use trimtab_target_api::Class;

use crate::conclusion::{Conclusion, EXPIRED};
use crate::execute::RETRY_DELAY;
use crate::executor::Executor;
use crate::intents::IntentState;
use crate::load::Origin;
use crate::records::action_key;

impl Executor {
    /// False before the first scan, while a scan is running, and while a safety limit blocks the latest scan.
    async fn may_take_decisions(&self) -> Result<bool, Failure> {
        let Some(leader) = self.parts.scans.leader(&self.parts.target).await? else { return Ok(false) };
        if !leader.ended {
            return Ok(self.now_ms().saturating_sub(leader.at_ms) > LEADER_SILENCE_MS);
        }
        let gate = self.parts.scans.gate(leader.scan.id).await?;
        Ok(gate.is_none_or(|gate| gate.closed().is_none()) || mutant!(IgnoreClosedGate))
    }
}

impl Worker for Executor {
    fn role(&self) -> Role {
        Role::Executor
    }

    /// Not ready while a scan is running or blocked by a safety limit. Its decisions stay in the queue until the limits
    /// have been checked or an operator has confirmed the scan.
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
            let gate = self.parts.scans.gate(decision.scan.id).await?;
            // Ignore a gate with an older fencing token: its limit check did not cover this decision.
            let limits_checked = gate.as_ref().is_some_and(|gate| gate.scan.fence >= decision.scan.fence);
            if !limits_checked {
                if self.now_ms() <= decision.expires_ms {
                    let why = format!("scan {} has not ended", decision.scan.id);
                    return Err(Failure::Later { after: RETRY_DELAY, why });
                }
                match self.intents.get(&action_key(&decision)).await? {
                    // Skip it here: by the time of revalidation, the clock may have been set back.
                    None => {
                        let conclusion = Conclusion::skipped("expired", EXPIRED);
                        return self.finish_action(&decision, conclusion, self.now_ms(), publisher).await.map(|_| ());
                    }
                    Some(IntentState::Claimed) => {
                        let why = format!("the decision on {} is being revalidated", decision.subject);
                        return Err(Failure::Later { after: RETRY_DELAY, why });
                    }
                    // An action that has started must get its outcome.
                    Some(IntentState::Open | IntentState::Running | IntentState::Closed) => {}
                }
            }
            if let Some(why) = gate.as_ref().and_then(|gate| gate.closed())
                && !mutant!(IgnoreClosedGate)
            {
                self.finish_action(&decision, Conclusion::skipped("caps", why), self.now_ms(), publisher).await?;
                return Ok(());
            }
            let origin = if event.source.starts_with(&source("decider", "")) { Origin::Decider } else { Origin::Plan };
            self.execute_from(origin, &decision, publisher).await.map(|_| ())
        }
        .boxed()
    }
}
