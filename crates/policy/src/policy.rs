//! A compiled policy, and the rule that it applies to a resource.
//!
//! The first rule whose glob matches the full path of a topic is *selected*. Only that rule can enable a deletion.
//! Settings that keep data also come from earlier rules that *cover* the topic in any other spelling.

use std::borrow::Cow;
use std::sync::Arc;

use trimtab_events::internal::glob::{GlobIndex, Matcher};
use trimtab_events::internal::matching_subscriptions;
use trimtab_events::names::{Alias, Pattern, PatternSet};
use trimtab_events::{Decision, LedgerCandidate, Partition, Seen, Verdict, decision_id};

use crate::compiled::{CompiledRule, RuleIndex, names_of};
use crate::config::{AgeRule, OrphanRules, PolicyConfig, PolicyError, Rule};
use crate::consent::LoadSettings;
use crate::context::Context;
use crate::stored_protections::StoredProtections;

/// A validated and compiled policy.
#[derive(Debug, Clone)]
pub struct Policy {
    config: Arc<PolicyConfig>,
    pub(crate) hash: String,
    pub(crate) rules: Arc<[CompiledRule]>,
    pub(crate) rule_index: Arc<RuleIndex>,
    /// The patterns of all rules, with the index of their rule.
    pub(crate) rule_patterns: Arc<PatternSet<usize>>,
    /// Those of the rules with `protect`.
    pub(crate) rule_holds: Arc<PatternSet<usize>>,
    /// The top-level `protect` list.
    pub(crate) protect: Arc<PatternSet<()>>,
    pub(crate) exclusions: Arc<PatternSet<()>>,
    pub(crate) stored: StoredProtections,
    pub(crate) aliases: Arc<[Alias]>,
    /// The topics of the topic policies file, sorted.
    pub(crate) listed_topics: Arc<[String]>,
    pub(crate) load: Arc<LoadSettings>,
    /// The namespace globs of the consents in `load`.
    pub(crate) consent_globs: Arc<GlobIndex>,
}

fn index<T>(key: &str, entries: Vec<(Pattern, T)>) -> Result<Arc<PatternSet<T>>, PolicyError> {
    PatternSet::new(entries).map(Arc::new).map_err(|e| PolicyError(format!("{key}: {e}")))
}

fn parse_list(key: &str, texts: &[String]) -> Result<Arc<PatternSet<()>>, PolicyError> {
    let entries: Result<_, _> = texts.iter().map(|text| Pattern::parse(text).map(|pattern| (pattern, ()))).collect();
    index(key, entries.map_err(|e| PolicyError(format!("{key}: {e}")))?)
}

impl Policy {
    /// Compiles a policy. `hash` identifies it in decisions, so equal configurations must have equal hashes.
    ///
    /// # Errors
    /// If a glob or a value is invalid.
    pub fn new(config: PolicyConfig, hash: impl Into<String>) -> Result<Policy, PolicyError> {
        let rules: Arc<[CompiledRule]> =
            config.rules.iter().enumerate().map(|(i, rule)| CompiledRule::new(i, rule)).collect::<Result<_, _>>()?;
        let mut patterns = Vec::new();
        for (at, compiled) in rules.iter().enumerate() {
            patterns.extend(compiled.rule.patterns()?.into_iter().map(|pattern| (pattern, at)));
        }
        let holds = patterns.iter().filter(|(_, at)| rules[*at].rule.protect.is_some()).cloned().collect();
        Ok(Policy {
            rule_index: Arc::new(RuleIndex::new(&rules)),
            rule_holds: index("rules", holds)?,
            rules,
            rule_patterns: index("rules", patterns)?,
            protect: parse_list("protect", &config.protect)?,
            exclusions: Arc::default(),
            stored: StoredProtections::default(),
            aliases: Arc::default(),
            listed_topics: Arc::default(),
            load: Arc::default(),
            consent_globs: Arc::default(),
            config: Arc::new(config),
            hash: hash.into(),
        })
    }

    /// This policy with the protections of the store. The hash does not change.
    #[must_use]
    pub fn with_stored(&self, stored: StoredProtections) -> Policy {
        Policy { stored, ..self.clone() }
    }

    /// This policy with the target's aliases, which count wherever a pattern keeps data.
    #[must_use]
    pub fn with_aliases(&self, aliases: Vec<Alias>) -> Policy {
        Policy { aliases: aliases.into(), ..self.clone() }
    }

    /// This policy with the exclusions of a scope, which act as protections.
    ///
    /// # Errors
    /// If an exclusion is malformed.
    pub fn with_exclusions(&self, exclusions: &[String]) -> Result<Policy, PolicyError> {
        Ok(Policy { exclusions: parse_list("exclude", exclusions)?, ..self.clone() })
    }

    /// The hash given to [`Policy::new`].
    pub fn hash(&self) -> &str {
        &self.hash
    }

    /// The globs that match the full path, with their group in the [`RuleIndex`].
    pub(crate) fn matching_globs(&self, subject: &str, partition: bool) -> impl Iterator<Item = &(Matcher, usize)> {
        let (name, base) = names_of(subject, partition);
        let candidates = self.rule_index.globs.candidates(name);
        candidates.filter(move |(glob, _)| glob.is_match(name) || (base != name && glob.is_match(base)))
    }

    /// The indexes of the rules whose globs match the full path, in order.
    pub(crate) fn select(
        &self,
        target: &str,
        subject: &str,
        partition: bool,
        subscription: Option<&str>,
    ) -> impl Iterator<Item = usize> {
        self.rule_index.rules_of(self.matching_globs(subject, partition), subscription).into_iter().filter(move |at| {
            let globs = &self.rules[*at].subscriptions;
            (globs.is_empty() || subscription.is_some_and(|name| globs.find(name).is_some()))
                && self.rules[*at].rule.is_for(target)
        })
    }

    /// The rules that cover a topic or any of its subscriptions, in order, with their index.
    pub(crate) fn covering(&self, target: &str, subject: &str) -> Vec<(usize, &Pattern, &Rule)> {
        let entries = self.rule_patterns.matching(subject, &self.aliases).into_iter();
        let rules = entries.map(|(pattern, at)| (*at, pattern, &self.rules[*at].rule));
        rules.filter(|(_, _, rule)| rule.is_for(target)).collect()
    }

    /// The settings in force for a topic, or for one of its subscriptions: the selected rule, tightened by the rules
    /// that cover the resource. A subscription is also bound by the `retention` and `size` of its topic.
    pub fn effective_rule(
        &self,
        target: &str,
        subject: &str,
        partition: bool,
        subscription: Option<&str>,
    ) -> Option<Cow<'_, Rule>> {
        let mut selected = self.select(target, subject, partition, subscription).peekable();
        let first = selected.peek().copied();
        // An expired protection must not hide the limits of the rules after it.
        let last = selected.find(|at| self.rules[*at].rule.protect.is_none()).unwrap_or(usize::MAX);
        let mut effective = first.map(|at| Cow::Borrowed(&self.rules[at].rule));
        for &(_, at) in matching_subscriptions(&self.rule_patterns, subject, &self.aliases, subscription.as_slice()) {
            let rule = &self.rules[at].rule;
            if at <= last && Some(at) != first && rule.is_for(target) {
                effective.get_or_insert_default().to_mut().tighten(rule);
            }
        }
        if subscription.is_some()
            && let Some(topic) = self.effective_rule(target, subject, partition, None).filter(|rule| rule.retains())
        {
            let Rule { retention_s, retention_bytes, .. } = *topic;
            let limits = Rule { name: topic.name.clone(), retention_s, retention_bytes, ..Rule::default() };
            effective.get_or_insert_default().to_mut().tighten(&limits);
        }
        effective
    }

    /// [`Policy::effective_rule`] for a Pulsar topic.
    pub(crate) fn topic_rule(
        &self,
        target: &str,
        topic: &LedgerCandidate,
        subscription: Option<&str>,
    ) -> Option<Cow<'_, Rule>> {
        self.effective_rule(target, &topic.subject, matches!(topic.partition, Partition::Of { .. }), subscription)
    }

    /// The message age, in seconds, whose boundary a scan must read in a stream: the longest `ttl` or `retention`
    /// that may apply to the stream or its consumers.
    pub fn age_to_read(&self, target: &str, log: &str) -> Option<i64> {
        if !self.judges_subscribers(target, log, false) {
            return self.ages_out(target, log);
        }
        let stream = self.effective_rule(target, log, false, None).and_then(|rule| rule.retention_s);
        let consumers =
            self.covering(target, log).into_iter().filter(|(_, pattern, _)| pattern.subscription().is_some());
        consumers.filter_map(|(_, _, rule)| rule.retention_s).max().max(stream).max(self.ages_out(target, log))
    }

    /// The age, in seconds, beyond which a rule purges messages that the server would otherwise keep.
    pub fn ages_out(&self, target: &str, log: &str) -> Option<i64> {
        let rule =
            self.effective_rule(target, log, false, None).filter(|rule| rule.overrides && rule.allow_unguarded)?;
        Some(rule.ttl_s?.max(rule.retention_s.unwrap_or(0)))
    }

    /// Whether any rule sets `stale_after` for the subscribers of a topic.
    pub fn judges_subscribers(&self, target: &str, log: &str, partition: bool) -> bool {
        let rules = self.matching_globs(log, partition).flat_map(|(_, group)| self.rule_index.groups[*group].all());
        rules.map(|at| &self.rules[at].rule).any(|rule| rule.stale_after_s.is_some() && rule.is_for(target))
    }

    /// A decision that has no effects or reasons yet.
    pub(crate) fn new_decision(
        &self,
        context: &Context<'_>,
        subject: String,
        seen: Seen,
        verdict: Verdict,
    ) -> Decision {
        Decision {
            id: decision_id(context.target, &subject, &seen, &self.hash, verdict),
            scan: context.scan,
            target: context.target.to_owned(),
            subject,
            verdict,
            seen,
            policy: self.hash.clone(),
            ledgers: Vec::new(),
            bytes: 0,
            dropped_by_load: Vec::new(),
            offloaded_copies: Vec::new(),
            expire: Vec::new(),
            consume: None,
            orphan: None,
            holder: None,
            revisit_ms: None,
            reasons: Vec::new(),
            decided_ms: context.now_ms,
            not_before_ms: context.now_ms,
            expires_ms: context.now_ms.saturating_add(self.config.valid_s.saturating_mul(1000)),
        }
    }

    /// The conditions for deleting an unreferenced ledger.
    pub fn orphans(&self) -> &OrphanRules {
        &self.config.orphans
    }

    pub(crate) fn age_rule(&self) -> AgeRule {
        self.config.age_rule
    }
}
