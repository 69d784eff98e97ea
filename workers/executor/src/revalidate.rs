//! Decides again before an action: on fresh metadata, then with the answers of the target's server.

use tracing::warn;
use trimtab_events::internal::load::{LoadEffects, WakeFacts};
use trimtab_events::subjects::covers;
use trimtab_events::{Candidate, Decision, LedgerCandidate, Log, Status, Verdict, is_abridgement, show_ledgers};
use trimtab_policy::internal::decide_subscribers_up_to;
use trimtab_policy::internal::load::with_more_exclusions;
use trimtab_policy::{Context, PROTECTED, Policy, check_any, decide_any, mutant, protection_of};
use trimtab_runtime::worker::Failure;
use trimtab_state::activity::Activity;
use trimtab_state::internal::wakes::Access;
use trimtab_target_api::internal::last_check::LastCheck;
use trimtab_target_api::{Class, Confirmation, Permit};

use crate::audit_log::EvidenceRecorder;
use crate::conclusion::{Conclusion, EXPIRED, GONE};
use crate::execute::not_started;
use crate::executor::Executor;
use crate::load::{Listed, Origin, TopicFacts, forbids_preloading};

/// The error is the outcome of a decision that must not be executed.
type Valid<T> = Result<T, Box<Conclusion>>;

impl Executor {
    /// `policy` with the exclusions of the decision's scan too.
    async fn with_scope(&self, policy: &Policy, decision: &Decision) -> Result<Policy, Failure> {
        let excluded = self.parts.scans.exclusions(decision.scan.id).await?;
        with_more_exclusions(policy, excluded).map_err(|e| Failure::new(Class::Invalid, e))
    }

    /// Decides whether the namespace of a decision may be woken. Even a read can wake it.
    pub(crate) async fn enter_namespace(&self, decision: &Decision) -> Result<Option<Access>, Failure> {
        if self.parts.act.loading().is_none() {
            return Ok(None);
        }
        let policy =
            self.with_scope(&with_protections(&self.parts.policy, &self.parts.activity).await?, decision).await?;
        Ok(self.namespaces.enter(&decision.subject, &policy, &self.context(decision)).await?)
    }

    /// Returns the decision to execute and the server's answers. `seen` and `facts` are corrected with those answers.
    pub(crate) async fn revalidate(
        &self,
        origin: Origin,
        decision: &Decision,
        seen: &mut Candidate,
        facts: &mut Option<TopicFacts>,
        permit: &Permit,
    ) -> Result<Valid<(Decision, Confirmation)>, Failure> {
        let parts = &self.parts;
        let policy = with_protections(&parts.policy, &parts.activity).await?;
        let policies = seen.topic().and_then(|topic| topic.policies.present());
        let needs_answers = policies.is_some_and(|policies| policies.topic_level_unknown.is_some())
            || seen.topic().is_some_and(LedgerCandidate::has_dedup_cursor);
        let unconfirmed = match decide_again(decision, seen, &policy, &self.context(decision)) {
            Err(conclusion) if !needs_answers || self.now_ms() > decision.expires_ms => return Ok(Err(conclusion)),
            result => result,
        };

        let context = self.context(decision);
        let scoped = self.with_scope(&policy, decision).await?;
        let wake = facts.as_ref().map(|facts| facts.wake.clone());
        let guard = |topic: &LedgerCandidate| forbids_preloading(topic, wake.as_ref(), &scoped, &context);
        let record = EvidenceRecorder { journal: &parts.journal, decision };
        let (last_check, permit) =
            LastCheck::attach(permit, self.action_check(decision, facts.clone(), None), self.stop.clone());
        let confirmed = last_check.unless_cancelled(parts.act.confirm(decision, seen, &guard, &record, &permit)).await;
        if let Some(refusal) = last_check.refusal() {
            return Ok(Err(Conclusion::skipped(refusal.rule, refusal.says).into()));
        }
        let confirmation = match confirmed.ok_or_else(not_started)? {
            Ok(confirmation) => confirmation,
            Err(e) => {
                return Ok(Err(
                    Conclusion { status: Status::Failed, ..Conclusion::skipped("call", e.to_string()) }.into()
                ));
            }
        };
        let revalidated = match &confirmation.refusal {
            Some(refusal) => Err(Conclusion::skipped(refusal.rule, &refusal.says).into()),
            None if confirmation.answers.is_null() => unconfirmed,
            None => decide_again(decision, seen, &policy, &self.context(decision)),
        };
        let revalidated = revalidated.and_then(|mut revalidated| {
            let Some((confirmed, topic)) = confirmation.load.clone().zip(seen.topic()) else { return Ok(revalidated) };
            let wake =
                wake.ok_or_else(|| Conclusion::skipped("changed", "the namespace's policies have just changed"))?;
            let facts = facts
                .insert(TopicFacts { wake: WakeFacts { namespace: confirmed.namespace, ..wake }, own: confirmed.own });
            let listed = (origin != Origin::Decider).then(|| Listed {
                effects: LoadEffects::of(&decision.reasons),
                own_ledger: self.turns.opened_ledger(decision),
            });
            let admitted = facts.admit(&mut revalidated, topic, listed, &scoped, &self.context(decision));
            admitted.map(|()| revalidated).map_err(|refusal| Conclusion::skipped(refusal.rule, refusal.says).into())
        });
        Ok(match revalidated {
            Ok(revalidated) => Ok((revalidated, confirmation)),
            Err(conclusion) => {
                Err(conclusion.with_notes(confirmation.differences).with_notes(confirmation.side_effects).into())
            }
        })
    }
}

/// The policy with the protections that are stored now.
pub(crate) async fn with_protections(policy: &Policy, activity: &Activity) -> Result<Policy, Failure> {
    let stored = activity.load_protections().await?;
    Ok(if mutant!(IgnoreStoredProtections) { policy.clone() } else { policy.with_stored(stored) })
}

pub(crate) fn decide_again(
    decision: &Decision,
    seen: &Candidate,
    policy: &Policy,
    context: &Context<'_>,
) -> Valid<Decision> {
    let decisions = match (seen, &decision.consume) {
        // A deletion has no bound: it discards the whole backlog.
        (Candidate::Subscriber(log), Some(consume)) if decision.verdict != Verdict::DeleteSubscription => {
            decide_subscribers_up_to(log, Some(consume.to), policy, context)
        }
        _ => decide_any(seen, policy, context),
    };
    let revalidated = decisions.into_iter().find(|revalidated| revalidated.subject == decision.subject);
    let revalidated = revalidated.ok_or_else(|| Conclusion::skipped("gone", GONE))?;
    // A decision's id depends on the node's version, which may have changed. The action keeps its id.
    let revalidated = if mutant!(UseRevalidatedId) { revalidated } else { Decision { id: decision.id, ..revalidated } };
    let revalidated = if mutant!(SkipRevalidation) { decision.clone() } else { revalidated };
    if let Some(protection) = protection_of(revalidated.verdict, &revalidated.reasons) {
        return Err(Conclusion::skipped(PROTECTED, &protection.says).into());
    }
    if let Some(changed) = describe_change(decision, &revalidated, seen)
        && !mutant!(IgnoreDifference)
    {
        let mut conclusion = Conclusion::skipped("changed", changed);
        conclusion.reasons.extend(revalidated.reasons);
        return Err(conclusion.into());
    }
    if let Err(violation) = check_any(&revalidated, seen, policy, context.now_ms)
        && !mutant!(SkipCheck)
    {
        warn!(subject = decision.subject, %violation, "a decision violates an invariant; report this as a bug");
        return Err(Conclusion::skipped("check", format!("the action would violate an invariant: {violation}")).into());
    }
    if context.now_ms > decision.expires_ms || context.now_ms < decision.not_before_ms {
        return Err(Conclusion::skipped("expired", EXPIRED).into());
    }
    Ok(revalidated)
}

/// Whether an action on a Pulsar subscription is the planned one after the topic's trim, or another move, has run.
fn is_rest_of_move(planned: &Decision, current: &Decision, topic: &LedgerCandidate) -> bool {
    let (Some(old), Some(new)) = (&planned.consume, &current.consume) else { return false };
    let [was, is] = [old, new].map(|consume| {
        consume.stale.iter().find(|stale| stale.subscription == consume.subscription).map(|stale| &stale.progress)
    });
    // With the same progress, the start differs only in its spelling or by trimtab's own expiry.
    let is_same_move = new.to == old.to && new.messages <= old.messages;
    // A deletion also releases what was the last ledger, whether or not a load has closed that since.
    let next = topic.ledgers.present().and_then(|list| list.iter().find(|info| info.id > old.to.ledger));
    let is_same_deletion =
        planned.verdict == Verdict::DeleteSubscription && next.is_some_and(|next| next.id == new.to.ledger);
    let highest = match planned.ledgers.last() {
        Some(highest) if *highest != old.to.ledger => Some(highest),
        None if old.stale.len() == 1 => None,
        // Of several joint moves, the first one that has not run lists the ledgers.
        _ => Some(&new.to.ledger),
    };
    was == is && (is_same_move || is_same_deletion) && current.ledgers.last() <= highest
}

/// A JetStream consumer that was to release the same backlog, but now keeps a part of it.
fn find_returned_sharer<'a>(planned: &'a Decision, current: &Decision, seen: &Candidate) -> Option<&'a str> {
    let (Candidate::Subscriber(log), Some(old), Some(new)) = (seen, &planned.consume, &current.consume) else {
        return None;
    };
    let Log::JetStream(stream) = &log.log else { return None };
    let state = |name: &str| stream.consumers.get(log.subscribers.iter().position(|one| one.name == name)?)?.present();
    let (own, to) = (state(&old.subscription)?, u64::try_from(old.to.entry).ok()?);
    old.stale.iter().map(|stale| stale.subscription.as_str()).find(|name| {
        new.stale.iter().all(|stale| stale.subscription != *name)
            && state(name)
                .is_some_and(|other| other.holds() && other.floor < to && covers(&other.filters, &own.filters))
    })
}

/// Describes how the revalidated decision differs from the planned one. `None` if both describe the same action.
fn describe_change(planned: &Decision, current: &Decision, seen: &Candidate) -> Option<String> {
    if current.verdict != planned.verdict {
        let why = current.reasons.first().map_or("", |reason| reason.says.as_str());
        return Some(format!("the verdict changed from {} to {}: {why}", planned.verdict, current.verdict));
    }
    if current.seen.created_zxid != planned.seen.created_zxid {
        return Some(format!("{} was recreated, or the plan is for another cluster; make a new plan", current.subject));
    }
    if seen.topic().is_some_and(|topic| is_rest_of_move(planned, current, topic)) {
        return None;
    }
    if let Some(name) = find_returned_sharer(planned, current, seen).filter(|_| planned.verdict != Verdict::Mark) {
        return Some(format!("consumer {name:?} was to release the same backlog, but now keeps it; make a new plan"));
    }
    // Both are prefixes of the topic's list, so their ends and their size identify them.
    if current.ledgers != planned.ledgers
        && !(is_abridgement(&planned.ledgers, &current.ledgers) && current.bytes == planned.bytes)
    {
        let (planned, current) = (show_ledgers(&planned.ledgers), show_ledgers(&current.ledgers));
        return Some(format!("the ledgers to delete changed from {planned} to {current}"));
    }
    let bound = |d: &Decision| d.consume.as_ref().map(|consume| (consume.from, consume.to));
    if bound(current) != bound(planned) {
        return Some(match (&planned.consume, &current.consume) {
            (Some(planned), Some(current)) => {
                format!(
                    "the planned move was from {} to {}, but it would now be from {} to {}",
                    planned.from, planned.to, current.from, current.to
                )
            }
            _ => "the messages to acknowledge have changed".to_owned(),
        });
    }
    if current.expire != planned.expire {
        return Some("the subscriptions whose messages expire have changed".to_owned());
    }
    (!is_abridgement(&planned.offloaded_copies, &current.offloaded_copies))
        .then(|| "the copies in tiered storage have changed".to_owned())
}
