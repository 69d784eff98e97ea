//! Lists the protections, exclusions and rules that keep data.

use trimtab_events::names::Pattern;

use crate::config::{Action, PolicyConfig, Rule};
use crate::policy::Policy;
use crate::stored_protections::is_active;

/// Where an operator wrote a pattern that keeps data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keeper<'a> {
    /// `trimtab protect`.
    Store,
    /// The `protect` list.
    List,
    /// An exclusion.
    Exclusion,
    /// The rule with this name.
    Rule(&'a str),
}

/// The unexpired patterns that keep data of `target`, without the default protections. It is for a system that has no
/// scan, and in which no rule deletes anything.
pub fn list_keepers<'a>(policy: &'a Policy, target: &str, now_ms: i64) -> Vec<(Pattern, Keeper<'a>)> {
    let keeps = |rule: &Rule| {
        let protects = rule.protect.as_ref().is_some_and(|protect| is_active(protect.until_ms, now_ms));
        rule.is_for(target) && (protects || rule.retains() || matches!(rule.action, Action::Keep | Action::Report))
    };
    let rules = policy.rule_patterns.entries().iter().map(|(pattern, at)| (pattern, &policy.rules[*at].rule));
    stored_patterns(policy, now_ms)
        .map(|pattern| (pattern, Keeper::Store))
        .chain(listed_patterns(policy).map(|pattern| (pattern, Keeper::List)))
        .chain(policy.exclusions.entries().iter().map(|(pattern, ())| (pattern, Keeper::Exclusion)))
        .chain(rules.filter(|(_, rule)| keeps(rule)).map(|(pattern, rule)| (pattern, Keeper::Rule(&rule.name))))
        .map(|(pattern, keeper)| (pattern.clone(), keeper))
        .collect()
}

/// The stored protections that have not expired.
pub(crate) fn stored_patterns(policy: &Policy, now_ms: i64) -> impl Iterator<Item = &Pattern> {
    let stored = policy.stored.0.entries().iter();
    stored.filter(move |(_, protection)| is_active(protection.until_ms, now_ms)).map(|(pattern, _)| pattern)
}

/// The `protect` list, without the default protections.
pub(crate) fn listed_patterns(policy: &Policy) -> impl Iterator<Item = &Pattern> {
    let defaults = PolicyConfig::default().protect;
    let listed = policy.protect.entries().iter().map(|(pattern, ())| pattern);
    listed.filter(move |pattern| defaults.iter().all(|default| default != pattern.text()))
}

/// Every rule that covers a topic. Unlike in [`Policy::effective_rule`], an earlier rule hides none.
pub fn list_covering_rules<'a>(policy: &'a Policy, target: &str, subject: &str) -> Vec<&'a Rule> {
    let covering = policy.covering(target, subject).into_iter();
    covering.filter(|(_, pattern, _)| pattern.covers_subscription(None)).map(|(_, _, rule)| rule).collect()
}
