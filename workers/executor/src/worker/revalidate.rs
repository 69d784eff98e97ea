//! Decides again before an action: on fresh metadata, then with the answers of the target's server.

use tracing::warn;
use trimtab_events::{Candidate, Decision, LedgerCandidate, Status};
use trimtab_policy::mutant;
use trimtab_policy::{Context, PROTECTED, Policy, check_any, decide_any, forbids_loading, protection_of};
use trimtab_target_api::{Class, Confirmation, Permit};

use super::verify::difference;
use super::{EXPIRED, Ended, Evidence, Executor};
use trimtab_runtime::worker::Failure;

/// The error is the outcome of a decision that must not be executed.
type Valid<T> = Result<T, Box<Ended>>;

impl Executor {
    /// Returns the decision to execute and the server's answers. `seen` is corrected with those answers.
    pub(super) async fn revalidate(
        &self,
        decision: &Decision,
        seen: &mut Candidate,
        permit: &Permit,
    ) -> Result<Valid<(Decision, Confirmation)>, Failure> {
        let parts = &self.parts;
        let policy = self.current_policy().await?;
        let policies = seen.topic().and_then(|topic| topic.policies.present());
        let needs_answers = policies.is_some_and(|policies| policies.topic_level_unknown.is_some())
            || seen.topic().is_some_and(LedgerCandidate::has_dedup_cursor);
        let unconfirmed = match self.decide_again(decision, seen, &policy) {
            Err(ended) if !needs_answers || self.now_ms() > decision.expires_ms => return Ok(Err(ended)),
            result => result,
        };

        let context = self.context(decision);
        let excluded = parts.scans.exclusions(decision.scan.id).await?;
        let of_scan = policy.with_exclusions(&excluded).map_err(|e| Failure::new(Class::Invalid, e))?;
        let guard = |topic: &LedgerCandidate| {
            [&policy, &of_scan]
                .into_iter()
                .find_map(|policy| forbids_loading(topic, policy, &context))
                .map(|why| why.says)
        };
        let record = Evidence { journal: &parts.journal, decision };
        let confirmation = match parts.act.confirm(decision, seen, &guard, &record, permit).await {
            Ok(confirmation) => confirmation,
            Err(e) => return Ok(Err(Ended { status: Status::Failed, ..Ended::skipped("call", e.to_string()) }.into())),
        };
        let again = match &confirmation.refusal {
            Some(refusal) => Err(Ended::skipped(refusal.rule, &refusal.says).into()),
            None if confirmation.answers.is_null() => unconfirmed,
            // A protection may have been added while the server was asked.
            None => self.decide_again(decision, seen, &self.current_policy().await?),
        };
        Ok(match again {
            Ok(again) => Ok((again, confirmation)),
            Err(ended) => Err(ended.with_notes(confirmation.differences).with_notes(confirmation.side_effects).into()),
        })
    }

    async fn current_policy(&self) -> Result<Policy, Failure> {
        let policy = self.parts.policy.with_stored(self.parts.activity.load_protections().await?);
        Ok(if mutant!(IgnoreStoredProtections) { self.parts.policy.clone() } else { policy })
    }

    pub(super) fn context(&self, decision: &Decision) -> Context<'_> {
        Context { scan: decision.scan, target: &self.parts.target, now_ms: self.now_ms() }
    }

    fn decide_again(&self, decision: &Decision, seen: &Candidate, policy: &Policy) -> Valid<Decision> {
        let context = self.context(decision);
        let again = decide_any(seen, policy, &context).into_iter().find(|again| again.subject == decision.subject);
        let again = again.ok_or_else(|| Ended::skipped("gone", "it does not exist any more"))?;
        // A decision's id depends on the node's version, which may have changed. The action keeps its id.
        let again = if mutant!(UseRevalidatedId) { again } else { Decision { id: decision.id, ..again } };
        let again = if mutant!(SkipRevalidation) { decision.clone() } else { again };
        if let Some(protection) = protection_of(again.verdict, &again.reasons) {
            return Err(Ended::skipped(PROTECTED, &protection.says).into());
        }
        if let Some(changed) = difference(decision, &again)
            && !mutant!(IgnoreDifference)
        {
            let mut ended = Ended::skipped("changed", changed);
            ended.reasons.extend(again.reasons);
            return Err(ended.into());
        }
        if let Err(violation) = check_any(&again, seen, policy, context.now_ms)
            && !mutant!(SkipCheck)
        {
            warn!(subject = decision.subject, %violation, "a decision violates an invariant; this is a bug in the rules");
            return Err(Ended::skipped("check", format!("it would break a promise: {violation}")).into());
        }
        if context.now_ms > decision.expires_ms || context.now_ms < decision.not_before_ms {
            return Err(Ended::skipped("expired", EXPIRED).into());
        }
        Ok(again)
    }
}
