//! Finds rules that cannot take effect, without a cluster.

use trimtab_events::names::{Naming, Pattern};

use crate::compiled::{CompiledRule, Globs};
use crate::config::Rule;
use crate::policy::Policy;

impl Policy {
    /// Warnings about unreachable rules. `targets` lists the configured target names.
    pub fn lint(&self, targets: &[&str]) -> Vec<String> {
        let mut warnings = self.shadowed_rules();
        let rules = || self.rules.iter().map(|compiled| &compiled.rule);
        let consents = self.load.consents.iter().map(|consent| &consent.rule);
        for rule in rules().chain(consents.filter(|consent| rules().all(|rule| rule != *consent))) {
            let name = rule.short_name();
            if let Some(target) = rule.target.as_deref().filter(|target| !targets.contains(target)) {
                warnings.push(format!("rule {name} is unreachable: target {target:?} is not one of {targets:?}"));
            }
            for pattern in rule.topics.iter().filter(|_| !rule.only_keeps()).map(|text| Pattern::parse_lenient(text)) {
                let text = pattern.text();
                if let Err(e) = Pattern::parse(text) {
                    warnings.push(format!("rule {name}: {e}"));
                } else if let Some(naming) = pattern.naming().filter(|_| text.contains("://")) {
                    warnings.push(format!("rule {name}: {text:?} {}", self.selection_advice(&pattern, naming)));
                }
            }
        }
        warnings
    }

    /// A warning for each rule that an earlier rule hides completely.
    pub(crate) fn shadowed_rules(&self) -> Vec<String> {
        let warning = |(at, CompiledRule { rule, .. }): (usize, &CompiledRule)| {
            // A rule that hides this one contains its first glob and its first subscription.
            let globs = self.rule_index.globs.candidates(rule.topics.first().map_or("", String::as_str));
            let candidates = self.rule_index.rules_of(globs, rule.subscriptions.first().map(String::as_str));
            let mut above = candidates.into_iter().map_while(|other| self.rules[..at].get(other));
            let (name, earlier) = (rule.short_name(), above.find(|one| shadows(one, rule))?.rule.short_name());
            Some(format!("rule {name} is unreachable: rule {earlier} always matches first; move rule {name} above it"))
        };
        self.rules.iter().enumerate().filter_map(warning).collect()
    }

    /// Explains how to write a pattern so that its rule can delete.
    pub(crate) fn selection_advice(&self, pattern: &Pattern, naming: Naming) -> String {
        let mut glob = pattern.full_path_glob(naming);
        if let Some((top, rest)) = glob.split_once('/')
            && let Some(alias) = self.aliases.iter().find(|alias| alias.name == top)
        {
            glob = format!("{}/{rest}", alias.canonical);
        }
        let subscription =
            pattern.subscription().map(|name| format!(", subscription = [{name:?}]")).unwrap_or_default();
        let path = naming.levels().join("/");
        format!("selects nothing for deletion: that needs a glob over {path}; write match = [{glob:?}]{subscription}")
    }
}

/// Whether `earlier` is selected for everything that `later` matches. Protections apply in any position.
fn shadows(earlier: &CompiledRule, later: &Rule) -> bool {
    let first = &earlier.rule;
    later.protect.is_none()
        && !(first.protect.is_some() && later.only_keeps())
        && (first.target.is_none() || first.target == later.target)
        && contains_all(&first.topics, &earlier.topics, &later.topics)
        && (first.subscriptions.is_empty() || !later.subscriptions.is_empty())
        && contains_all(&first.subscriptions, &earlier.subscriptions, &later.subscriptions)
}

/// A conservative test that the outer globs match everything that the inner globs match.
fn contains_all(outer: &[String], globs: &Globs, inner: &[String]) -> bool {
    let contains = |text: &String| {
        let text = Naming::split(text).1;
        let is_parent =
            |glob: &String| glob.strip_suffix("**").is_some_and(|p| p.ends_with('/') && text.starts_with(p));
        // If a glob without classes matches the text of a glob with only `*`, it matches all its expansions.
        let simple = !text.contains("**") && !text.contains(['[', '{']);
        outer.iter().any(|glob| glob == text || is_parent(glob))
            || (simple && globs.find(text).is_some_and(|glob| !text.contains(['*', '?']) || !glob.contains(['?', '['])))
    };
    outer.is_empty() || outer.iter().any(|glob| glob == "**") || (!inner.is_empty() && inner.iter().all(contains))
}
