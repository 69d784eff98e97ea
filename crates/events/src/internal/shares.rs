//! The counts that `max_share` compares.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Verdict, event_id, split_subscriber};

/// Beyond this many resources, one can count twice, which only overstates a share.
const MAX_REMEMBERED: usize = 10_000;

/// Numbers of user resources.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceCounts {
    /// Topics or streams. An action on a Pulsar subscription counts as one on its topic.
    pub logs: u64,
    /// Hedwig subscribers or JetStream consumers.
    pub subscribers: u64,
}

impl ResourceCounts {
    /// Adds `other`.
    pub fn merge(&mut self, other: ResourceCounts) {
        self.logs += other.logs;
        self.subscribers += other.subscribers;
    }
}

/// What `max_share` compares, for each kind of resource.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceShares {
    /// The resources with at least one action.
    pub affected: ResourceCounts,
    /// The resources that were scanned.
    pub scanned: ResourceCounts,
}

impl ResourceShares {
    /// Adds another shard.
    pub fn merge(&mut self, other: ResourceShares) {
        self.affected.merge(other.affected);
        self.scanned.merge(other.scanned);
    }

    /// Whether dividing `acts` by `resources` gives the same share.
    pub fn is_ratio_of(&self, acts: u64, resources: u64) -> bool {
        let ResourceShares { affected, scanned } = self;
        [(affected.logs, scanned.logs), (affected.subscribers, scanned.subscribers)].contains(&(acts, resources))
    }
}

/// Counts the distinct resources of actions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct AffectedResources {
    /// The counts so far.
    pub counts: ResourceCounts,
    hashes: BTreeSet<u64>,
}

impl AffectedResources {
    /// Adds the resource of a decision, if that changes the target.
    pub fn add(&mut self, subject: &str, verdict: Verdict) {
        if verdict.acts() && verdict != Verdict::Mark {
            self.add_subject(subject);
        }
    }

    /// Adds the resource of an action.
    pub fn add_subject(&mut self, subject: &str) {
        let (name, count) = match split_subscriber(subject) {
            // A scan reads only some of Pulsar's subscriptions, so their total is unknown.
            Some((topic, _)) if topic.starts_with("persistent://") => (topic, &mut self.counts.logs),
            Some(_) => (subject, &mut self.counts.subscribers),
            None => (subject, &mut self.counts.logs),
        };
        if self.hashes.len() == MAX_REMEMBERED {
            self.hashes.clear();
        }
        *count += u64::from(self.hashes.insert(event_id("resource", &[name]).as_u64_pair().1));
    }
}
