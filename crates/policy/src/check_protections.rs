//! Checks that a decision respects protections and the `retention` and `size` of rules.
//!
//! This shares the name lookup with the rules, but works out from the decision alone which data the action releases.

use trimtab_events::{
    Candidate, Consume, Decision, JetStreamStream, LedgerCandidate, Log, Reason, SubscriberCandidate, Verdict,
};

use crate::check::{Violation, bytes_of, close_time_of, is_non_empty};
use crate::config::Rule;
use crate::policy::Policy;

/// The data that an action releases. `None` means unknown.
struct Released {
    /// The minimum age of that data, in milliseconds.
    age_ms: Option<i64>,
    /// The minimum number of bytes that remain.
    remaining: Option<i64>,
}

impl Released {
    fn check(&self, rule: Option<&Rule>) -> Result<(), Violation> {
        let Some(rule) = rule else { return Ok(()) };
        if rule.retention_s > Some(0) && self.age_ms < rule.retention_s.map(|seconds| seconds.saturating_mul(1000)) {
            return Err(Violation(format!("the action releases data within the retention of {}", rule.label())));
        }
        if rule.retention_bytes > Some(0) && self.remaining < rule.retention_bytes {
            return Err(Violation(format!("the action leaves less than the size of {}", rule.label())));
        }
        Ok(())
    }

    fn up_to_ledger(topic: &LedgerCandidate, highest: i64, now_ms: i64) -> Released {
        let ledgers = || topic.ledgers.present().into_iter().flatten().filter(|info| is_non_empty(topic, info));
        let ages = ledgers()
            .filter(|info| info.id <= highest)
            .map(|info| Some(now_ms.saturating_sub(close_time_of(topic, info)?)));
        let sizes = ledgers().filter(|info| info.id > highest).map(|info| bytes_of(topic, info));
        Released { age_ms: ages.min().unwrap_or(Some(i64::MAX)), remaining: Some(sizes.fold(0, i64::saturating_add)) }
    }

    fn by_subscriber(log: &SubscriberCandidate, decision: &Decision, consume: &Consume, now_ms: i64) -> Released {
        let deletes = decision.verdict == Verdict::DeleteSubscription;
        match &log.log {
            Log::Pulsar(topic) => {
                Released::up_to_ledger(topic, if deletes { i64::MAX } else { consume.to.ledger }, now_ms)
            }
            Log::Hedwig(topic) => Released {
                age_ms: topic.seen.present().map(|seen| now_ms.saturating_sub(seen.modified_ms)),
                remaining: None,
            },
            Log::JetStream(stream) => {
                let to = if deletes { stream.last } else { consume.to.entry.unsigned_abs() };
                let removed = to.saturating_add(1).saturating_sub(stream.first);
                let by_bytes = stream.bytes.saturating_sub(removed.saturating_mul(stream.largest));
                let by_count =
                    stream.messages.saturating_sub(removed).saturating_mul(JetStreamStream::SMALLEST_MESSAGE);
                let by_steps = decision.bytes_to_keep().filter(|_| consume.subscription.is_empty()).unwrap_or(0);
                Released {
                    age_ms: stream
                        .aged
                        .filter(|aged| to < aged.first_younger)
                        .map(|aged| aged.age_s.saturating_mul(1000)),
                    remaining: i64::try_from(by_bytes.max(by_count).max(by_steps)).ok(),
                }
            }
        }
    }
}

fn require_unprotected(protection: Option<Reason>) -> Result<(), Violation> {
    protection.map_or(Ok(()), |why| Err(Violation(format!("the action affects a protected resource: {}", why.says))))
}

pub(crate) fn check_protections(
    decision: &Decision,
    candidate: &Candidate,
    policy: &Policy,
    now_ms: i64,
) -> Result<(), Violation> {
    if !decision.verdict.acts() {
        return Ok(());
    }
    let target = decision.target.as_str();
    match candidate {
        Candidate::Ledger(topic) => {
            let holds = policy.topic_holds(target, topic, now_ms);
            require_unprotected(holds.reason(None))?;
            let Some(highest) = decision.ledgers.last().copied().or(decision.expire.first().map(|_| -1)) else {
                return Ok(());
            };
            let trimmed = Released::up_to_ledger(topic, highest, now_ms);
            for expire in &decision.expire {
                let name = Some(expire.subscription.as_str());
                require_unprotected(holds.reason(name))?;
                let expired = Released { age_ms: Some(expire.ttl_s.saturating_mul(1000)), ..trimmed };
                expired.check(policy.topic_rule(target, topic, name).as_deref())?;
            }
            trimmed.check(policy.topic_rule(target, topic, None).as_deref())
        }
        Candidate::Subscriber(log) => {
            let holds = policy.log_holds(target, log, now_ms);
            require_unprotected(holds.reason(None))?;
            let Some(consume) = &decision.consume else { return Ok(()) };
            let released = Released::by_subscriber(log, decision, consume, now_ms);
            let rule = |name| policy.effective_rule(target, &log.subject, log.parent_subject() != log.subject, name);
            for name in consume.stale.iter().map(|stale| stale.subscription.as_str()) {
                require_unprotected(holds.reason(Some(name)))?;
                if name == consume.subscription || decision.verdict == Verdict::Purge {
                    released.check(rule(Some(name)).as_deref())?;
                }
            }
            released.check(rule(None).as_deref())
        }
        Candidate::Orphan(ledger) => {
            require_unprotected(policy.orphan_protection(target, ledger, now_ms))?;
            let rule = ledger.owner().and_then(|owner| policy.effective_rule(target, &owner.topic, true, None));
            Released { age_ms: Some(now_ms.saturating_sub(ledger.seen.modified_ms)), remaining: None }
                .check(rule.as_deref())
        }
    }
}
