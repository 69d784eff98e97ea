//! Tracks which patterns a scan matched, and builds the warnings about the others.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trimtab_events::internal::matching_subscriptions;
use trimtab_events::names::{Naming, Pattern, PatternSet, partitioned_topic_of};
use trimtab_events::{Candidate, Evidence, ScanReport, Scope};

use crate::keepers::{listed_patterns, stored_patterns};
use crate::policy::Policy;
use crate::stored_protections::is_active;

/// Keeps the stored document below 100 kB for any topic policies file.
const MAX_LISTED_TOPICS: usize = 250_000;
/// The number of unmatched topic policies that are named.
const MAX_NAMED: usize = 20;

/// How a pattern matched.
#[derive(Clone, Copy)]
enum Match {
    /// It covered a resource.
    Covered = 0,
    /// It matched a full path as a plain glob, as a pattern must to select data for deletion.
    Selected = 1,
}

/// A short FNV-1a hash: all scanners of a scan merge their keys into one stored document of limited size.
fn key(how: Match, pattern: &Pattern) -> u64 {
    let bytes = pattern.text().bytes().chain([how as u8]).chain(pattern.subscription().unwrap_or_default().bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

/// The patterns that matched in a scan or in one of its shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    matched: BTreeSet<u64>,
    /// The name of any resource that the scan saw.
    sample: Option<String>,
    /// One bit for each topic of the topic policies file, set if the scan saw it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    listed: Vec<u64>,
}

/// The names of a candidate's subscriptions. `None` if it may have any.
fn subscriptions_of(candidate: &Candidate) -> Option<Vec<&str>> {
    Some(match candidate {
        Candidate::Ledger(topic) => match &topic.cursors {
            Evidence::Present(cursors) => cursors.iter().map(|cursor| cursor.name.as_str()).collect(),
            Evidence::Absent => Vec::new(),
            Evidence::Unknown(_) => return None,
        },
        Candidate::Subscriber(log) => log.subscribers.iter().map(|subscriber| subscriber.name.as_str()).collect(),
        Candidate::Orphan(ledger) => Vec::from_iter(ledger.owner().and_then(|owner| owner.cursor.as_deref())),
    })
}

impl Coverage {
    /// Records the patterns that match a candidate.
    pub fn record(&mut self, candidate: &Candidate, policy: &Policy) {
        let owner = match candidate {
            Candidate::Orphan(ledger) => ledger.owner().map(|owner| owner.topic.as_str()),
            _ => None,
        };
        let names = subscriptions_of(candidate);
        for subject in owner.into_iter().chain([candidate.subject()]) {
            self.sample.get_or_insert_with(|| subject.to_owned());
            self.record_listed(subject, policy);
            self.record_set(&policy.protect, subject, names.as_deref(), policy);
            self.record_set(&policy.exclusions, subject, names.as_deref(), policy);
            self.record_set(&policy.stored.0, subject, names.as_deref(), policy);
            for (pattern, _) in self.record_set(&policy.rule_patterns, subject, names.as_deref(), policy) {
                if !self.has(Match::Selected, pattern)
                    && policy.matching_globs(subject, true).any(|(glob, _)| glob.text() == pattern.text())
                {
                    self.matched.insert(key(Match::Selected, pattern));
                }
            }
        }
    }

    fn record_listed(&mut self, subject: &str, policy: &Policy) {
        if policy.listed_topics.is_empty() {
            return;
        }
        let topic = partitioned_topic_of(subject).unwrap_or(subject);
        if let Ok(at @ ..MAX_LISTED_TOPICS) = policy.listed_topics.binary_search_by(|one| one.as_str().cmp(topic)) {
            self.listed.resize(self.listed.len().max(at / 64 + 1), 0);
            self.listed[at / 64] |= 1 << (at % 64);
        }
    }

    fn listed_warnings(&self, policy: &Policy, miss: &str) -> Vec<String> {
        let is_unseen = |(at, topic): &(usize, &String)| {
            self.listed.get(at / 64).is_none_or(|bits| bits & (1 << (at % 64)) == 0)
                && policy.exclusions.matching(topic, &[]).is_empty()
        };
        let mut unseen = policy.listed_topics.iter().enumerate().take(MAX_LISTED_TOPICS).filter(is_unseen);
        let describe = |(_, topic)| format!("topic policies: {topic:?} {miss} (a key is one exact name, not a glob)");
        let mut warnings: Vec<_> = unseen.by_ref().take(MAX_NAMED).map(describe).collect();
        if let more @ 1.. = unseen.count() {
            warnings.push(format!("topic policies: {more} more {miss}"));
        }
        if policy.listed_topics.len() > MAX_LISTED_TOPICS {
            warnings.push(format!("topic policies: only {MAX_LISTED_TOPICS} names were compared with the scan"));
        }
        warnings
    }

    fn record_set<'a, T>(
        &mut self,
        set: &'a PatternSet<T>,
        subject: &str,
        subscriptions: Option<&[&str]>,
        policy: &Policy,
    ) -> Vec<&'a (Pattern, T)> {
        let found = match subscriptions {
            Some(names) => matching_subscriptions(set, subject, &policy.aliases, names),
            None => set.matching(subject, &policy.aliases),
        };
        self.matched.extend(found.iter().map(|(pattern, _)| key(Match::Covered, pattern)));
        found
    }

    /// Records the inclusions and exclusions that the inventory matched while it listed resources.
    pub fn record_filters(&mut self, texts: &[String]) {
        self.matched.extend(texts.iter().map(|text| key(Match::Covered, &Pattern::parse_lenient(text))));
    }

    /// Adds the matches of another shard.
    pub fn merge(&mut self, other: &Coverage) {
        self.matched.extend(&other.matched);
        self.listed.resize(self.listed.len().max(other.listed.len()), 0);
        self.listed.iter_mut().zip(&other.listed).for_each(|(own, other)| *own |= other);
        self.sample = self.sample.take().or_else(|| other.sample.clone());
    }

    /// One warning for each rule, protection, filter and scope that matched nothing. Empty for an incomplete scan.
    pub fn warnings(&self, policy: &Policy, report: &ScanReport) -> Vec<String> {
        if !report.complete {
            return Vec::new();
        }
        let scope = &report.scope;
        let mut warnings = self.scope_warnings(report);
        if !(Scope { exclude: Vec::new(), ..scope.clone() }).is_all() {
            return warnings;
        }
        warnings.extend(policy.shadowed_rules());
        let place = if scope.exclude.is_empty() { "" } else { " outside the exclusions" };
        let miss = format!("matched {}{place}; check the spelling", nothing(report));
        for (pattern, at) in policy.rule_patterns.entries() {
            let rule = &policy.rules[*at].rule;
            let active = rule.protect.as_ref().is_none_or(|protect| is_active(protect.until_ms, report.started_ms));
            if !(active && self.is_in_reach(pattern, policy, report)) {
                continue;
            }
            let subscription = pattern.subscription().map(|name| format!(" with subscription {name:?}"));
            let what = format!("rule {}: {:?}{}", rule.short_name(), pattern.text(), subscription.unwrap_or_default());
            if !rule.is_for(&report.target) {
                if rule.protect.is_some() && self.has(Match::Covered, pattern) {
                    warnings
                        .push(format!("{what} does not protect here: the rule's target is not {:?}", report.target));
                }
            } else if !self.has(Match::Covered, pattern) {
                warnings.push(format!("{what} {miss}"));
            } else if !rule.only_keeps() && !self.has(Match::Selected, pattern) {
                warnings.push(format!("{what} {}", policy.selection_advice(pattern, self.naming(pattern))));
            }
        }
        warnings.extend(self.listed_warnings(policy, &miss));
        for pattern in listed_patterns(policy).chain(stored_patterns(policy, report.started_ms)) {
            if self.is_in_reach(pattern, policy, report) && !self.has(Match::Covered, pattern) {
                warnings.push(format!("protection {:?} {miss}", pattern.text()));
            }
        }
        warnings
    }

    fn scope_warnings(&self, report: &ScanReport) -> Vec<String> {
        let (scope, nothing) = (&report.scope, nothing(report));
        let mut warnings = Vec::new();
        let named = Scope { include: Vec::new(), exclude: Vec::new(), ..scope.clone() };
        if self.sample.is_none() && !named.is_all() {
            warnings.push(format!(
                "scope \"{scope}\" matched {nothing}: the name does not exist or is empty; check the spelling"
            ));
        }
        let unmatched = |text: &String| Some(Pattern::parse_lenient(text)).filter(|one| !self.has(Match::Covered, one));
        for pattern in scope.include.iter().filter_map(unmatched) {
            let glob = pattern.full_path_glob(self.naming(&pattern));
            let advice = match glob == pattern.text() {
                _ if !pattern.text().contains('*') || pattern.text().starts_with('{') => {
                    "check the spelling".to_owned()
                }
                true => "check the spelling; partitions need a trailing -partition-*".to_owned(),
                false => format!("write a glob over the full path: {glob:?}"),
            };
            warnings.push(format!("inclusion {:?} matched {nothing}; {advice}", pattern.text()));
        }
        for pattern in scope.exclude.iter().filter_map(unmatched) {
            let place = if named.is_all() { "" } else { " in this scope" };
            if !pattern.names_ledgers() || report.survey.is_some() {
                warnings.push(format!("exclusion {:?} matched {nothing}{place}; check the spelling", pattern.text()));
            }
        }
        warnings
    }

    fn has(&self, how: Match, pattern: &Pattern) -> bool {
        self.matched.contains(&key(how, pattern))
    }

    fn naming(&self, pattern: &Pattern) -> Naming {
        self.sample.as_deref().and_then(|name| Naming::split(name).0).or(pattern.naming()).unwrap_or(Naming::Pulsar)
    }

    /// Whether this scan could have matched the pattern. Only an orphan scan sees unreferenced ledgers, and it sees no
    /// topic without one.
    fn is_in_reach(&self, pattern: &Pattern, policy: &Policy, report: &ScanReport) -> bool {
        let name = format!("{}{}", self.naming(pattern).scheme(), pattern.path());
        let exclusions = policy.exclusions.matching(&name, &[]);
        exclusions.iter().all(|(exclusion, ())| exclusion.subscription().is_some())
            && pattern.naming().is_none_or(|own| own == self.naming(pattern))
            && (pattern.names_ledgers() == report.survey.is_some() || self.has(Match::Covered, pattern))
    }
}

fn nothing(report: &ScanReport) -> &'static str {
    if report.survey.is_some() { "no unreferenced ledger" } else { "nothing" }
}
