//! Validates rules and compiles their globs.

use globset::{Candidate, GlobBuilder, GlobMatcher, GlobSet, GlobSetBuilder};
use trimtab_events::internal::glob::check_size;

use crate::config::{PolicyError, Rule};

/// Compiled globs with their source text.
#[derive(Debug, Clone)]
pub(crate) struct Globs {
    /// All globs combined. Most names match none, and one test is faster than one for each glob.
    any: GlobSet,
    each: Vec<(String, GlobMatcher)>,
}

impl Globs {
    pub(crate) fn new(texts: &[String]) -> Result<Globs, PolicyError> {
        let mut any = GlobSetBuilder::new();
        let mut each = Vec::new();
        for text in texts {
            check_size(text).map_err(|e| PolicyError(e.to_string()))?;
            let invalid = |e| PolicyError(format!("glob {text:?} is not valid: {e}"));
            let glob = GlobBuilder::new(text).literal_separator(true).build().map_err(invalid)?;
            each.push((text.clone(), glob.compile_matcher()));
            any.add(glob);
        }
        Ok(Globs {
            any: any.build().map_err(|e| PolicyError(format!("the globs {texts:?} are not valid: {e}")))?,
            each,
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.each.is_empty()
    }

    /// Whether the glob written as `text` matches any of the names.
    pub(crate) fn glob_matches(&self, text: &str, names: &[&str]) -> bool {
        self.each.iter().any(|(own, glob)| own == text && names.iter().any(|name| glob.is_match(name)))
    }

    /// The first glob that matches any of the names.
    pub(crate) fn find(&self, names: &[&str]) -> Option<&str> {
        // Callers pass the name twice for a topic that is not a partition.
        let new = |(index, name): &(usize, &&str)| !names[..*index].contains(name);
        let names = names.iter().enumerate().filter(new).map(|(_, name)| Candidate::new(name));
        let names: Vec<Candidate<'_>> = names.filter(|name| self.any.is_match_candidate(name)).collect();
        let matches = |(_, glob): &&(String, GlobMatcher)| names.iter().any(|name| glob.is_match_candidate(name));
        self.each.iter().find(matches).map(|(text, _)| text.as_str())
    }
}

/// A rule with its globs compiled.
#[derive(Debug, Clone)]
pub(crate) struct CompiledRule {
    pub(crate) rule: Rule,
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
        let globs = |texts| Globs::new(texts).map_err(|e| PolicyError(format!("rule {}: {e}", rule.name)));
        let (topics, subscriptions) = (globs(&rule.topics)?, globs(&rule.subscriptions)?);
        Ok(CompiledRule { topics, subscriptions, rule })
    }

    /// Whether the rule matches a topic with any of these names. Ignores the rule's subscription globs.
    pub(crate) fn matches(&self, target: &str, names: &[&str]) -> bool {
        self.rule.is_for(target) && (self.topics.is_empty() || self.topics.find(names).is_some())
    }
}

/// `tenant/namespace/topic` of a subject, and the same without `-partition-<n>`.
pub(crate) fn names_of(subject: &str, partition: bool) -> (&str, &str) {
    let name = subject.split_once("://").map_or(subject, |(_, rest)| rest);
    let base = if partition { name.rsplit_once("-partition-").map_or(name, |(base, _)| base) } else { name };
    (name, base)
}
