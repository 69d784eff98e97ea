//! Describes each system once, for the code that names its resources and amounts.

use serde::{Serialize, Serializer};
use trimtab_events::names::Naming;

/// A system that can be a target. Profiles with the same name are equal.
#[derive(Debug)]
pub struct Profile {
    /// The value of the `system` key, and the name of the system's configuration section.
    pub name: &'static str,
    /// The name in prose.
    pub title: &'static str,
    /// `None` if the names of its resources have no scheme.
    pub naming: Option<Naming>,
    /// The system whose address, rate limit and protections it shares.
    pub part_of: Option<&'static Profile>,
    /// An example for `--from`.
    pub example_address: &'static str,
    /// What an action frees.
    pub storage: Storage,
    /// The noun for what stores messages.
    pub log: &'static str,
    /// The noun for what reads a log.
    pub subscriber: &'static str,
    /// The noun for the part that a scanner reads at a time.
    pub shard: &'static str,
    /// The heading for what a plan groups its items by.
    pub group: &'static str,
}

/// How a system stores messages, which determines the amounts that can be shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// Ledgers of known size, held by cursors.
    Ledgers,
    /// Ledgers that the server deletes some time after an action. Byte counts are always 0.
    UnsizedLedgers,
    /// Numbered messages. The size of a backlog is an estimate.
    Messages,
}

/// Pulsar's topics and subscriptions.
pub const PULSAR: &Profile = &Profile {
    name: "pulsar",
    title: "Pulsar",
    naming: Some(Naming::Pulsar),
    part_of: None,
    example_address: "zk://HOST:2181",
    storage: Storage::Ledgers,
    log: "topic",
    subscriber: "subscriber",
    shard: "namespace",
    group: "Namespace",
};

/// The unreferenced ledgers of a Pulsar cluster. They are selected and grouped by their topics.
pub const BOOKKEEPER: &Profile =
    &Profile { name: "bookkeeper", title: "BookKeeper", part_of: Some(PULSAR), shard: "shard", ..*PULSAR };

/// A Hedwig region.
pub const HEDWIG: &Profile = &Profile {
    name: "hedwig",
    title: "Hedwig",
    naming: Some(Naming::Hedwig),
    part_of: None,
    example_address: "hedwig+zk://HOST:2181",
    storage: Storage::UnsizedLedgers,
    log: "topic",
    subscriber: "subscriber",
    shard: "shard",
    group: "Region",
};

/// NATS JetStream.
pub const JETSTREAM: &Profile = &Profile {
    name: "jetstream",
    title: "JetStream",
    naming: Some(Naming::JetStream),
    part_of: None,
    example_address: "nats://HOST:4222",
    storage: Storage::Messages,
    log: "stream",
    subscriber: "consumer",
    shard: "stream",
    group: "Account/stream",
};

/// The log directories of a Kafka broker. No configuration section or worker has this system.
pub const KAFKA: &Profile = &Profile {
    name: "kafka",
    title: "Kafka",
    naming: Some(Naming::Kafka),
    example_address: "",
    log: "topic",
    shard: "partition",
    group: "Topic",
    ..*JETSTREAM
};

impl Profile {
    /// The system that the scheme of a resource name shows.
    pub fn of_subject(subject: &str) -> Option<&'static Profile> {
        let naming = Naming::split(subject.trim()).0;
        [PULSAR, HEDWIG, JETSTREAM, KAFKA].into_iter().find(|system| system.naming == naming)
    }

    /// Whether a resource name can belong to this system.
    pub fn accepts_name(&self, name: &str) -> bool {
        Naming::split(name.trim()).0.is_none_or(|naming| self.naming == Some(naming))
    }

    /// This system, or the one that it is a part of.
    pub fn cluster(&self) -> &Profile {
        self.part_of.unwrap_or(self)
    }

    /// Whether actions free ledgers on bookies.
    pub fn has_ledgers(&self) -> bool {
        self.storage != Storage::Messages
    }

    /// Whether byte counts mean anything.
    pub fn has_sizes(&self) -> bool {
        self.storage != Storage::UnsizedLedgers
    }
}

impl Default for &Profile {
    fn default() -> Self {
        PULSAR
    }
}

impl PartialEq for Profile {
    fn eq(&self, other: &Profile) -> bool {
        self.name == other.name
    }
}

impl Serialize for Profile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name)
    }
}
