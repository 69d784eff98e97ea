//! What must still hold after an action has waited: its scan's gate, the protections, and the clock.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_events::{Candidate, Decision, LedgerCandidate, ScanRef};
use trimtab_policy::internal::load::may_load;
use trimtab_policy::{Context, PROTECTED, Policy, forbids_loading};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::Activity;
use trimtab_state::caps::Caps;
use trimtab_state::internal::scans::{Approvals, Clearance};
use trimtab_state::scans::{Scans, check_clock_skew};
use trimtab_target_api::internal::last_check::{Check, NextRequest, Purpose};
use trimtab_target_api::{Class, Skipped};

use crate::conclusion::EXPIRED;
use crate::executor::Executor;
use crate::load::{TopicFacts, forbids_preloading, skipped};
use crate::revalidate::{decide_again, with_protections};
use crate::stop::TargetStop;

/// The delays before a failed read of the store is repeated. They are short, because a subscriber may be locked out.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(100), Duration::from_millis(400)];

fn refusal(rule: &'static str, message: impl Into<String>) -> Skipped {
    Skipped { rule, says: message.into(), alive: false }
}

async fn read_store<T, F: Future<Output = Result<T, Failure>>>(read: impl Fn() -> F) -> Result<T, Skipped> {
    let mut delays = RETRY_DELAYS.into_iter();
    loop {
        match (read().await, delays.next()) {
            (Ok(value), _) => return Ok(value),
            (Err(Failure::Failed { class: Class::Transient, .. }), Some(delay)) => tokio::time::sleep(delay).await,
            (Err(e), _) => {
                let message = format!(
                    "cannot check the protections and the gate: {e}; run the action again when the store is back"
                );
                return Err(refusal("unknown", message));
            }
        }
    }
}

/// The protections of one scan's target.
pub(crate) struct Protections {
    /// Reads the stored ones.
    pub(crate) activity: Activity,
    /// Has the configured ones.
    pub(crate) policy: Policy,
    /// Name of the target.
    pub(crate) target: String,
    /// The scan of the action.
    pub(crate) scan: ScanRef,
    /// The clock.
    pub(crate) clock: Clock,
}

impl Protections {
    fn context(&self, now_ms: i64) -> Context<'_> {
        Context { scan: self.scan, target: &self.target, now_ms }
    }
}

/// The last check of an undo or a clean-up, which can do harm only by loading this topic.
pub(crate) struct LoadCheck(pub(crate) Option<(Protections, LedgerCandidate, Option<TopicFacts>)>);

impl Check for LoadCheck {
    fn check<'a>(&'a self, next: NextRequest<'a>) -> BoxFuture<'a, Result<(), Skipped>> {
        async move {
            // Once a subscription has been moved back, the undo must verify it.
            let Some((protections, topic, facts)) = self.0.as_ref().filter(|_| !next.sent.any_change()) else {
                return Ok(());
            };
            let policy = read_store(|| with_protections(&protections.policy, &protections.activity)).await?;
            let context = protections.context(protections.clock.now_ms());
            match facts {
                Some(facts) => facts.effects(topic, None, &policy, &context).map(drop),
                None => {
                    forbids_loading(topic, &policy, &context).map_or(Ok(()), |why| Err(refusal(PROTECTED, why.says)))
                }
            }
        }
        .boxed()
    }
}

/// The last check of a request to a bookie, which no protection names. It refuses while protections may be lost.
pub(crate) struct StoreCheck(pub(crate) Activity);

impl Check for StoreCheck {
    fn check<'a>(&'a self, _: NextRequest<'a>) -> BoxFuture<'a, Result<(), Skipped>> {
        async move { read_store(|| self.0.load_protections()).await.map(drop) }.boxed()
    }
}

/// The last check of a decision.
pub(crate) struct ActionCheck {
    protections: Protections,
    scans: Scans,
    approvals: Approvals,
    target_stop: TargetStop,
    caps: Caps,
    decision: Decision,
    facts: Option<TopicFacts>,
    /// The metadata and the time of the revalidation. `None` until it has ended.
    revalidated: Option<(Candidate, i64)>,
}

impl Executor {
    pub(crate) fn protections(&self, decision: &Decision) -> Protections {
        let parts = &self.parts;
        Protections {
            activity: parts.activity.clone(),
            policy: parts.policy.clone(),
            target: parts.target.clone(),
            scan: decision.scan,
            clock: parts.clock.clone(),
        }
    }

    pub(crate) fn action_check(
        &self,
        decision: &Decision,
        facts: Option<TopicFacts>,
        revalidated: Option<(Candidate, i64)>,
    ) -> ActionCheck {
        let (protections, scans) = (self.protections(decision), self.parts.scans.clone());
        let (target_stop, caps) = (self.target_stop.clone(), self.parts.caps);
        let approvals = self.approvals.clone();
        ActionCheck { protections, scans, approvals, target_stop, caps, decision: decision.clone(), facts, revalidated }
    }
}

impl ActionCheck {
    async fn read(&self) -> Result<(Clearance, Policy), Failure> {
        let clearance = match self.scans.gate(self.decision.scan.id).await? {
            Some(gate) => self.approvals.clearance(&gate, &self.decision).await?,
            None => Clearance::Open,
        };
        // Read last, so that no other wait follows.
        Ok((clearance, with_protections(&self.protections.policy, &self.protections.activity).await?))
    }

    fn check_protections(&self, policy: &Policy, purpose: Purpose<'_>) -> Result<(), Skipped> {
        if let Purpose::Preload(topics) = purpose {
            let (wake, now) = (self.facts.as_ref().map(|facts| &facts.wake), self.protections.clock.now_ms());
            for topic in topics {
                if let Some(why) = forbids_preloading(topic, wake, policy, &self.protections.context(now)) {
                    let message = format!(
                        "a broker could preload {} ({why}); retry while clients use the namespace",
                        topic.subject
                    );
                    return Err(refusal(Skipped::PRELOAD, message));
                }
            }
            if let Some(wake) = wake {
                may_load(wake, None, policy, &self.protections.context(now)).map_err(skipped)?;
            }
        }
        let Some((seen, at_ms)) = &self.revalidated else { return Ok(()) };
        // With the same metadata and time, only a change of the protections can change the decision.
        let context = self.protections.context(*at_ms);
        let conclusion = match (decide_again(&self.decision, seen, policy, &context), &self.facts, seen.topic()) {
            (Ok(action), Some(facts), Some(topic)) => {
                return facts.effects(topic, Some(&action), policy, &context).map(drop);
            }
            (Ok(_), ..) => return Ok(()),
            (Err(conclusion), ..) => conclusion,
        };
        let why = conclusion.reasons.into_iter().next();
        let rule = if why.as_ref().is_some_and(|why| why.rule == PROTECTED) { PROTECTED } else { "changed" };
        Err(refusal(rule, why.map(|why| why.says).unwrap_or_default()))
    }

    fn check_clock(&self, next: NextRequest<'_>) -> Result<(), Skipped> {
        let (decision, now_ms) = (&self.decision, self.protections.clock.now_ms());
        if now_ms > decision.expires_ms && !next.sent.any_change() {
            return Err(refusal("expired", EXPIRED));
        }
        // Without a reading, the time of the node's last write is a lower bound.
        let server = next.server_time.map_or(decision.seen.modified_ms..=i64::MAX, |time| time.now_ms());
        let skew = check_clock_skew(*server.start(), now_ms.saturating_sub(*server.end()), now_ms, &self.caps);
        skew.map_or(Ok(()), |why| Err(refusal("clock", why)))
    }
}

impl Check for ActionCheck {
    fn check<'a>(&'a self, next: NextRequest<'a>) -> BoxFuture<'a, Result<(), Skipped>> {
        async move {
            if !next.sent.any_change() {
                read_store(|| self.target_stop.refusal()).await?.map_or(Ok(()), Err)?;
            }
            let (clearance, policy) = read_store(|| self.read()).await?;
            self.check_protections(&policy, next.purpose)?;
            let why = match &clearance {
                Clearance::Open | Clearance::Approved(_) => return self.check_clock(next),
                Clearance::Unapproved => "the approval of the action has ended",
                Clearance::Closed(why) => why,
            };
            Err(refusal("caps", format!("{why}; a new scan or plan decides again")))
        }
        .boxed()
    }
}
