//! Released items that trimtab no longer uses.

use trimtab_events::{Candidate, Decision, Verdict};

use crate::{Context, Policy, Rule, decide_any};

/// Like [`decide_any`], but returns only the verdict of a decision without an action.
pub fn act_on_any(
    candidate: &Candidate,
    policy: &Policy,
    context: &Context<'_>,
) -> Vec<Result<Box<Decision>, Verdict>> {
    let action_or_verdict = |one: Decision| if one.verdict.acts() { Ok(Box::new(one)) } else { Err(one.verdict) };
    decide_any(candidate, policy, context).into_iter().map(action_or_verdict).collect()
}

impl Policy {
    /// The rule selected for a topic, if any.
    pub fn rule_for(&self, target: &str, subject: &str, partition: bool) -> Option<&Rule> {
        self.select(target, subject, partition, None).next().map(|at| &self.rules[at].rule)
    }

    /// The rule selected for a subscriber of a topic, if any.
    pub fn rule_for_subscriber(&self, target: &str, log: &str, partition: bool, subscription: &str) -> Option<&Rule> {
        self.select(target, log, partition, Some(subscription)).next().map(|at| &self.rules[at].rule)
    }

    /// Whether any rule sets `stale_after`.
    pub fn judges_any_subscriber(&self) -> bool {
        self.rules.iter().any(|compiled| compiled.rule.stale_after_s.is_some())
    }
}
