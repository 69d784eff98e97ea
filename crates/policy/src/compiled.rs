//! Validates rules and compiles their globs.

use std::collections::HashMap;

use trimtab_events::internal::glob::{GlobIndex, Matcher, SubscriptionIndex, check_size};

use crate::config::{PolicyError, Rule};

/// The globs of one setting.
#[derive(Debug, Clone)]
pub(crate) struct Globs(Vec<Matcher>);

impl Globs {
    pub(crate) fn new(texts: &[String]) -> Result<Globs, PolicyError> {
        let compile = |text: &String| {
            check_size(text).map_err(|e| PolicyError(e.to_string()))?;
            Matcher::new(text, true).map_err(|e| PolicyError(format!("glob {text:?} is not valid: {e}")))
        };
        texts.iter().map(compile).collect::<Result<_, _>>().map(Globs)
    }

    /// Indexes each glob with the position of its list.
    pub(crate) fn index<'a>(lists: impl Iterator<Item = &'a Globs>) -> GlobIndex {
        lists.enumerate().flat_map(|(at, list)| list.0.iter().map(move |glob| (glob.clone(), at))).collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The first glob that matches the name.
    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|glob| glob.is_match(name)).map(Matcher::text)
    }
}

/// A rule with its globs compiled.
#[derive(Debug, Clone)]
pub(crate) struct CompiledRule {
    pub(crate) rule: Rule,
    /// `**` for a rule without `match`.
    pub(crate) topics: Globs,
    pub(crate) subscriptions: Globs,
}

impl CompiledRule {
    pub(crate) fn new(index: usize, rule: &Rule) -> Result<CompiledRule, PolicyError> {
        let mut rule = rule.clone();
        if rule.name.is_empty() {
            rule.name = format!("rules[{index}]");
        }
        let negative = [
            ("retention", rule.retention_s),
            ("size", rule.retention_bytes),
            ("ttl", rule.ttl_s),
            ("stale_after", rule.stale_after_s),
            ("grace", rule.grace_s),
        ];
        if let Some((field, _)) = negative.into_iter().find(|(_, value)| value.is_some_and(|v| v < 0)) {
            return Err(PolicyError(format!("rule {}: {field} is negative; omit it to set no limit", rule.name)));
        }
        if let Some(target) = rule.target.as_ref().filter(|name| rule.only_keeps() && name.contains(char::is_uppercase))
        {
            let lower = target.to_lowercase();
            return Err(PolicyError(format!("rule {}: target names are lower-case; write {lower:?}", rule.name)));
        }
        if rule.stale_after_s == Some(0) {
            let why = "stale_after = 0 would make every subscriber stale; omit it to never treat a subscriber as stale";
            return Err(PolicyError(format!("rule {}: {why}", rule.name)));
        }
        let everything = ["**".to_owned()];
        let topics = if rule.topics.is_empty() { &everything } else { rule.topics.as_slice() };
        let globs = |texts| Globs::new(texts).map_err(|e| PolicyError(format!("rule {}: {e}", rule.name)));
        let (topics, subscriptions) = (globs(topics)?, globs(&rule.subscriptions)?);
        Ok(CompiledRule { topics, subscriptions, rule })
    }
}

/// The rules, by each distinct `match` glob.
#[derive(Debug)]
pub(crate) struct RuleIndex {
    pub(crate) globs: GlobIndex,
    /// The rules of each glob.
    pub(crate) groups: Vec<SubscriptionIndex>,
}

impl RuleIndex {
    pub(crate) fn new(rules: &[CompiledRule]) -> RuleIndex {
        let (mut known, mut globs, mut groups) = (HashMap::new(), Vec::new(), Vec::new());
        for (at, CompiledRule { rule, topics, .. }) in rules.iter().enumerate() {
            for glob in &topics.0 {
                let group = *known.entry(glob.text()).or_insert_with(|| {
                    globs.push((glob.clone(), groups.len()));
                    groups.push(SubscriptionIndex::default());
                    groups.len() - 1
                });
                rule.subscriptions.iter().for_each(|name| groups[group].add(Some(name), at));
                if rule.subscriptions.is_empty() {
                    groups[group].add(None, at);
                }
            }
        }
        RuleIndex { globs: globs.into_iter().collect(), groups }
    }

    /// In order, at least the rules of these globs that apply to a subscription, or to the topic for `None`.
    pub(crate) fn rules_of<'a>(
        &self,
        globs: impl Iterator<Item = &'a (Matcher, usize)>,
        subscription: Option<&str>,
    ) -> Vec<usize> {
        let mut found = Vec::new();
        globs.for_each(|(_, group)| self.groups[*group].collect(subscription.as_slice(), &mut found));
        found.sort_unstable();
        found.dedup();
        found
    }
}

/// `tenant/namespace/topic` of a subject, and the same without `-partition-<n>`.
pub(crate) fn names_of(subject: &str, partition: bool) -> (&str, &str) {
    let name = subject.split_once("://").map_or(subject, |(_, rest)| rest);
    let base = if partition { name.rsplit_once("-partition-").map_or(name, |(base, _)| base) } else { name };
    (name, base)
}
