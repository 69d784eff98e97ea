//! Resource names as operators type them.
//!
//! [`Naming`] holds what differs between systems. [`Pattern`] parses a name or glob, and [`PatternSet`] finds the
//! patterns that cover a resource. Rules, protections, exclusions and scopes all use this module.

pub(crate) mod escapes;
pub(crate) mod filter;
pub(crate) mod pattern;
pub(crate) mod set;

pub use pattern::{NameError, Pattern};
pub use set::PatternSet;

use self::escapes::unescape;
use crate::split_subscriber;

/// How a system names its resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Naming {
    /// `persistent://tenant/namespace/topic`.
    Pulsar,
    /// `hedwig://region/topic`.
    Hedwig,
    /// `jetstream://account/stream`.
    JetStream,
    /// `kafka://topic/partition`.
    Kafka,
}

impl Naming {
    const ALL: [Naming; 4] = [Naming::Pulsar, Naming::Hedwig, Naming::JetStream, Naming::Kafka];

    /// The prefix of canonical names.
    pub fn scheme(self) -> &'static str {
        match self {
            Naming::Pulsar => "persistent://",
            Naming::Hedwig => "hedwig://",
            Naming::JetStream => "jetstream://",
            Naming::Kafka => "kafka://",
        }
    }

    /// What the segments of a name are called, from the top down.
    pub fn levels(self) -> &'static [&'static str] {
        match self {
            Naming::Pulsar => &["tenant", "namespace", "topic"],
            Naming::Hedwig => &["region", "topic"],
            Naming::JetStream => &["account", "stream"],
            Naming::Kafka => &["topic", "partition"],
        }
    }

    /// Where the system's own clients put a resource that is given by its short name.
    fn default_parent(self) -> Option<&'static str> {
        match self {
            Naming::Pulsar => Some("public/default"),
            Naming::Hedwig | Naming::Kafka => None,
            Naming::JetStream => Some("$G"),
        }
    }

    /// Splits a name into its system, if the name shows one, and its path.
    pub fn split(name: &str) -> (Option<Naming>, &str) {
        let with_scheme = Naming::ALL.into_iter().find_map(|one| Some((Some(one), name.strip_prefix(one.scheme())?)));
        with_scheme.unwrap_or_else(|| ((name == "$G" || name.starts_with("$G/")).then_some(Naming::JetStream), name))
    }

    /// The path of a name that is written with or without this system's scheme. `None` for any other scheme.
    pub fn path(self, name: &str) -> Option<&str> {
        name.strip_prefix(self.scheme()).or_else(|| (!name.contains("://")).then_some(name))
    }
}

/// A second name for a top-level resource, such as the display name of a NATS account that is known by its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alias {
    /// The first segment of canonical names.
    pub canonical: String,
    /// The name that operators may use instead.
    pub name: String,
}

/// The group of a canonical name: its namespace, region or stream.
pub fn group_of(subject: &str) -> &str {
    let (naming, path) = Naming::split(subject.strip_prefix(pattern::SEGMENT).unwrap_or(subject));
    if naming == Some(Naming::JetStream) {
        return split_subscriber(path).map_or(path, |(stream, _)| stream);
    }
    path.match_indices('/').take(2).last().map_or(path, |(end, _)| &path[..end])
}

/// The partitioned topic of a name that ends in `-partition-N`.
pub fn partitioned_topic_of(name: &str) -> Option<&str> {
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit());
    stem.strip_suffix("-partition-").filter(|_| stem.len() < name.len())
}
