//! The policy configuration. [`crate::Policy`] determines which rule applies to a resource.

use serde::{Deserialize, Serialize};
use trimtab_events::names::Pattern;

/// An invalid policy configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PolicyError(pub String);

impl std::fmt::Display for PolicyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for PolicyError {}

/// The method that decides when a ledger is old enough to trim.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AgeRule {
    /// The broker's own logic: retention by time and size, cursors and TTL. Predicts exactly what a trim frees.
    #[default]
    Broker,
    /// The rule of PIP-219: a ledger older than retention plus TTL, ignoring sizes and cursors. Meant for comparison:
    /// it selects topics that a cursor blocks, and misses ledgers that are only over the size limit.
    Pip219,
}

/// The action that a rule allows on the topics and subscribers that it matches.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Trim topics, and move stale subscribers forward.
    #[default]
    #[serde(alias = "consume")]
    Reclaim,
    /// Trim topics, and delete stale subscribers.
    Delete,
    /// Report what could be reclaimed, without acting.
    Report,
    /// Keep all data.
    Keep,
}

/// The evidence that a subscriber's idle time is based on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trust {
    /// trimtab's own observations over several scans.
    #[default]
    History,
    /// The timestamps that the target stores, which can be too early or too late. Meant for a supervised first run on
    /// an old cluster.
    Field,
}

/// The default number of scans that must observe a subscriber unchanged before it is stale.
pub const SIGHTINGS: u32 = 3;
/// The default grace period of a marked subscriber, in seconds.
pub const GRACE_S: i64 = 24 * 3600;

/// A protection that is set in a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Protect {
    /// The person or team that requested the protection.
    pub by: String,
    /// The expiry time, in milliseconds since 1970. The protection is permanent if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<i64>,
}

/// One rule, with its values in base units.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Rule {
    /// The name that reasons show.
    pub name: String,
    /// Globs over `tenant/namespace/topic`. `*` matches within one segment and `**` across segments. A partition also
    /// matches by the name of its partitioned topic. An empty list matches everything.
    #[serde(rename = "match")]
    pub topics: Vec<String>,
    /// Restricts the rule to this target.
    pub target: Option<String>,
    /// The allowed action.
    pub action: Action,
    /// Protects the matched resources.
    pub protect: Option<Protect>,
    /// Keeps ledgers for at least this many seconds after they were closed, regardless of the target's retention.
    pub retention_s: Option<i64>,
    /// Keeps at least this many bytes of a topic, regardless of the target's retention.
    pub retention_bytes: Option<i64>,
    /// Expires messages older than this many seconds. A value above the target's TTL keeps younger messages. A lower
    /// value, or any value if the target has no TTL, needs `override`.
    pub ttl_s: Option<i64>,
    /// Allows `ttl_s` and `stale_after_s` to release data that the target itself would keep.
    #[serde(rename = "override")]
    pub overrides: bool,
    /// Skips topics and subscribers that would free fewer bytes.
    pub min_reclaim_bytes: i64,
    /// Globs over subscription names. If set, the rule applies to these subscribers of the matched topics instead of
    /// the topics themselves.
    #[serde(rename = "subscription")]
    pub subscriptions: Vec<String>,
    /// A subscriber that is unchanged for more than this many seconds is stale. A value below the target's own
    /// subscription expiration needs `override`. If neither is set, no subscriber is stale.
    pub stale_after_s: Option<i64>,
    /// The number of scans that must observe the subscriber unchanged. Defaults to [`SIGHTINGS`].
    pub sightings: Option<u32>,
    /// The evidence that idle time is based on.
    pub trust: Trust,
    /// The seconds between marking a subscriber and acting on it. Defaults to [`GRACE_S`]; 0 acts without a mark.
    pub grace_s: Option<i64>,
    /// Allows actions that the server executes even if the subscriber has reconnected. All actions on JetStream
    /// consumers are of this kind, and are only reported without this setting.
    pub allow_unguarded: bool,
}

impl Rule {
    pub(crate) fn is_for(&self, target: &str) -> bool {
        self.target.as_deref().is_none_or(|own| own == target)
    }

    /// Whether the rule sets a positive `retention` or `size`.
    pub(crate) fn retains(&self) -> bool {
        self.retention_s > Some(0) || self.retention_bytes > Some(0)
    }

    /// Whether the rule has a setting that keeps data and none that deletes any.
    pub(crate) fn only_keeps(&self) -> bool {
        let limits = self.retains() || self.min_reclaim_bytes > 0 || self.ttl_s.is_some();
        let keeps = self.protect.is_some() || matches!(self.action, Action::Keep | Action::Report) || limits;
        keeps && !self.overrides && self.stale_after_s.is_none() && self.action != Action::Delete
    }

    /// One pattern for each combination of `match` and `subscription`.
    pub(crate) fn patterns(&self) -> Result<Vec<Pattern>, PolicyError> {
        let everything = ["**".to_owned()];
        let mut patterns = Vec::new();
        for text in if self.topics.is_empty() { &everything } else { self.topics.as_slice() } {
            let pattern = match self.only_keeps() || self.protect.is_some() {
                true => Pattern::parse(text).map_err(|e| PolicyError(format!("rule {}: {e}", self.name)))?,
                false => Pattern::parse_lenient(text),
            };
            patterns.extend(self.subscriptions.iter().map(|name| pattern.clone().with_subscription(name)));
            if self.subscriptions.is_empty() || pattern.subscription().is_some() {
                patterns.push(pattern);
            }
        }
        Ok(patterns)
    }

    /// Adopts the settings of `other` that keep more data. Never enables a deletion.
    pub(crate) fn tighten(&mut self, other: &Rule) {
        let before = self.clone();
        if other.action == Action::Keep || (other.action == Action::Report && self.action != Action::Keep) {
            self.action = other.action;
        }
        self.retention_s = self.retention_s.max(other.retention_s);
        self.retention_bytes = self.retention_bytes.max(other.retention_bytes);
        self.min_reclaim_bytes = self.min_reclaim_bytes.max(other.min_reclaim_bytes);
        if self.ttl_s.is_some() || !self.overrides {
            self.ttl_s = self.ttl_s.max(other.ttl_s);
        }
        if self.stale_after_s.is_some() {
            self.stale_after_s = self.stale_after_s.max(other.stale_after_s);
        }
        if self.name.is_empty() {
            self.name.clone_from(&other.name);
        } else if *self != before {
            self.name = format!("{} with {}", self.name, other.name);
        }
    }
}

/// The conditions for deleting an unreferenced ledger.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct OrphanRules {
    /// The minimum age, in seconds. A younger ledger may be in use although its reference is not written yet.
    pub min_age_s: i64,
    /// The number of scans, including the current one, that must observe the ledger unchanged and unreferenced. At
    /// least 2.
    pub sightings: u32,
    /// The minimum time between the first of those scans and the current one, in seconds.
    pub grace_s: i64,
    /// Allows the deleting transaction to prove that a topic does not exist, by creating and deleting the topic's node.
    /// Without this, the ledgers of deleted topics are only reported.
    pub absent_topics: bool,
    /// The bookies' `gcWaitTime`, in seconds: the longest time that a ledger's data outlives its metadata.
    pub gc_wait_s: i64,
}

impl Default for OrphanRules {
    fn default() -> Self {
        OrphanRules { min_age_s: 24 * 3600, sightings: 2, grace_s: 24 * 3600, absent_topics: false, gc_wait_s: 900 }
    }
}

/// The uncompiled policy. Its serialised form is the input of the policy hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PolicyConfig {
    /// The rules. The first match wins.
    pub rules: Vec<Rule>,
    /// The method that decides when a ledger is old enough to trim.
    pub age_rule: AgeRule,
    /// Globs over `tenant/namespace/topic` that are never touched. The default covers function metadata, dead-letter
    /// topics and retry topics. Setting this replaces the default.
    pub protect: Vec<String>,
    /// How long a decision stays valid, in seconds.
    pub valid_s: i64,
    /// The conditions for deleting an unreferenced ledger.
    pub orphans: OrphanRules,
}

impl Default for PolicyConfig {
    fn default() -> Self {
        PolicyConfig {
            rules: Vec::new(),
            age_rule: AgeRule::default(),
            protect: ["public/functions/**", "*/*/**-DLQ", "*/*/**-RETRY"].map(str::to_owned).to_vec(),
            valid_s: 24 * 3600,
            orphans: OrphanRules::default(),
        }
    }
}
