//! One partition directory, and whether the broker's retention applies to it.

use std::path::PathBuf;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::listing::Listing;
use crate::checkpoint::{TopicPartition, read_if_exists};
use crate::config::{Retention, UnknownRetention};
use crate::discover::{FolderKind, LogDir, PartitionFolder};
use crate::error::{Error, Result};
use crate::file_names::{METADATA_FILE, segment_file};

/// Why data stays, although it may have expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    /// The reason code.
    pub reason: String,
    /// The cause and the next step.
    pub message: String,
}

impl Kept {
    /// The code of data that could not be evaluated.
    pub const UNKNOWN: &str = "unknown";
    /// The code of data that an operator's rule keeps.
    pub const RULE: &str = "rule";
    pub(super) const STRAY: &str = "stray";

    /// A reason with this code.
    pub fn new(reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.into() }
    }

    pub(super) fn stray() -> Self {
        Self::new(Self::STRAY, "the partition is not assigned to this broker, and this can be its last copy")
    }

    pub(super) fn high_watermark() -> Self {
        let message = "past retention, but not below the high watermark that the broker last stored; free other \
                       data or add space, and the broker deletes these once they are replicated";
        Self::new("high-watermark", message)
    }
}

impl From<Error> for Kept {
    fn from(error: Error) -> Self {
        Self::new(Self::UNKNOWN, error.to_string())
    }
}

impl From<UnknownRetention> for Kept {
    fn from(why: UnknownRetention) -> Self {
        Self::new(if why == UnknownRetention::Tiered { "tiered" } else { Self::UNKNOWN }, why.to_string())
    }
}

/// A partition directory and its files.
#[derive(Debug)]
pub(super) struct Partition<'a> {
    pub(super) broker: &'a Broker,
    pub(super) dir: &'a LogDir,
    pub(super) directory: &'a PartitionFolder,
    pub(super) path: PathBuf,
    pub(super) files: Listing,
}

impl<'a> Partition<'a> {
    pub(super) fn read(broker: &'a Broker, dir: &'a LogDir, directory: &'a PartitionFolder) -> Result<Self> {
        let path = dir.path.join(&directory.name);
        Ok(Self { broker, dir, directory, files: Listing::read(&path)?, path })
    }

    pub(super) fn key(&self) -> TopicPartition {
        (self.directory.topic.clone(), self.directory.partition)
    }

    pub(super) fn log_path(&self, segment: usize) -> PathBuf {
        self.path.join(segment_file(self.files.segments[segment].base, "log"))
    }

    /// The id in `partition.metadata`.
    pub(super) fn topic_id(&self) -> Result<Option<String>> {
        let bytes = read_if_exists(&self.path.join(METADATA_FILE))?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&bytes)
            .lines()
            .find_map(|line| Some(line.strip_prefix("topic_id:")?.trim().to_owned())))
    }

    /// The retention of a current partition. A broker renames one that is not its own to `-stray` when it starts, and the
    /// settings of a new topic with the same name do not apply to it.
    pub(super) fn retention(&self) -> std::result::Result<Retention, Kept> {
        let PartitionFolder { topic, partition, kind, .. } = self.directory;
        if *kind == FolderKind::Stray {
            return Err(Kept::stray());
        }
        if let Some(cluster) = self.broker.settings.cluster().filter(|cluster| cluster.damage().is_none()) {
            let assigned = cluster.assigned_id(topic, *partition).map(|id| URL_SAFE_NO_PAD.encode(id));
            if assigned.is_none() || assigned != self.topic_id()? {
                return Err(Kept::stray());
            }
        }
        Ok(self.broker.settings.retention(topic)?)
    }
}

/// Kafka's own topics, such as `__consumer_offsets`.
pub(super) fn is_internal(topic: &str) -> bool {
    topic.starts_with("__")
}
