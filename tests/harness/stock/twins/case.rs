//! The description of a generated namespace.

use super::Policy;

/// What a test does with one copy of a namespace. Each has its own tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Twin {
    /// Nothing.
    Control,
    /// Plans from every source.
    DryRun,
    /// Plans and applies with `--from zk://`.
    Metadata,
    /// The same with `--ask-brokers`.
    Asking,
    /// Plans and applies with `--from http://`.
    Url,
    /// Kills a plan, or connects a client during one.
    Interrupted,
}

impl Twin {
    /// The twins that get a plan applied, one for each source.
    pub const APPLIED: [Self; 3] = [Self::Metadata, Self::Asking, Self::Url];
    /// The twins that are compared with each other.
    pub const COMPARED: [Self; 5] = [Self::Control, Self::DryRun, Self::Metadata, Self::Asking, Self::Url];

    /// The tenant's name.
    pub fn tenant(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A namespace.
#[derive(Debug, Clone)]
pub struct Case {
    /// Its name without a tenant.
    pub name: String,
    /// Its copies.
    pub twins: Vec<Twin>,
    /// The number of bundles. With one, preloading reaches every topic.
    pub bundles: u64,
    /// Its policies.
    pub policies: Vec<Policy>,
    /// Its relation to west.
    pub replication: Option<Replication>,
    /// Whether a rule sets `allow_namespace_load`.
    pub consent: bool,
    /// Its topics.
    pub topics: Vec<TopicCase>,
}

/// A namespace's relation to west.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replication {
    /// Both clusters list both and have the same policies.
    TwoWay,
    /// As `TwoWay`, but west was down for the last 10 messages and the topic policies.
    Lagging,
    /// Only east lists both. West has no policies, so it deletes the copies that it loads.
    OneWay,
    /// As `Lagging`, and then each cluster removed the other. The replicators' cursors remain.
    Removed,
    /// East has the data, but lists only west.
    MovedAway,
}

/// A topic with a schema and 25 messages in three ledgers, all 40 days old.
#[derive(Debug, Clone, Default)]
pub struct TopicCase {
    /// Its subscriptions.
    pub cursors: Vec<Cursor>,
    /// Its policies for east.
    pub local: Vec<Policy>,
    /// Its policies for all clusters.
    pub global: Vec<Policy>,
    /// What else is special about it.
    pub feature: Option<Feature>,
    /// What trimtab is told to keep.
    pub hold: Option<Hold>,
}

/// A subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cursor {
    /// Has no backlog.
    Consumed,
    /// Is in the second ledger.
    Behind,
    /// Has acknowledged nothing.
    Unread,
    /// A replicated subscription in the second ledger.
    Replicated,
}

impl Cursor {
    /// The subscription's name.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A property of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// It is the only partition of a partitioned topic.
    Partitioned,
    /// It accepts no more messages.
    Terminated,
    /// It has a `__compaction` cursor at its end.
    Compacted,
    /// Its first two ledgers are also in tiered storage. The namespace needs [`Policy::OffloadLagDays`].
    Offloaded,
    /// It has a shadow topic, whose name ends in `-shadow`.
    Shadowed,
    /// Its own policy replicates it to west.
    Replicated,
}

/// A way to keep data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// `trimtab protect` for the topic.
    Protection,
    /// `--exclude`.
    Exclusion,
    /// A rule with `action = "keep"`.
    KeepRule,
    /// A rule whose `retention` covers all messages.
    RetentionRule,
    /// `trimtab protect` for this cursor.
    Backlog(&'static str),
}

impl Case {
    /// `tenant/namespace` of a twin.
    pub fn namespace(&self, twin: Twin) -> String {
        format!("{}/{}", twin.tenant(), self.name)
    }

    /// The topics with their `namespace/topic`, as clients name them.
    pub fn named_topics(&self) -> impl Iterator<Item = (String, &TopicCase)> {
        self.topics.iter().enumerate().map(|(index, topic)| (format!("{}/t{index}", self.name), topic))
    }

    /// Whether east lists both clusters.
    pub fn is_replicated(&self) -> bool {
        matches!(self.replication, Some(Replication::TwoWay | Replication::Lagging | Replication::OneWay))
    }

    /// Whether a topic has this feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.topics.iter().any(|topic| topic.feature == Some(feature))
    }
}

impl TopicCase {
    /// The name under which the topic `name` is stored.
    pub fn stored_name(&self, name: &str) -> String {
        if self.feature == Some(Feature::Partitioned) { format!("{name}-partition-0") } else { name.into() }
    }
}
