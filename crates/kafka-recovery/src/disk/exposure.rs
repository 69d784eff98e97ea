//! Finds the data that an operator keeps from trimtab, but that the broker can delete once it runs.

use std::path::PathBuf;

use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::log::Log;
use super::partition::{Kept, Partition};
use super::rules::{Extent, Floor, Limits, find_expired};
use super::selection::{Override, Request};
use crate::discover::{FolderKind, LogDir, PartitionFolder};

/// Why the broker can delete kept data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Risk {
    /// The segments are past the retention that the broker last knew.
    Expired,
    /// The segments are in a `-delete` directory, to which no retention applies.
    Deleted,
    /// The partition or its settings could not be evaluated.
    Unknown,
}

/// A directory with data that a protection, a rule or a longer `--topic` retention keeps only from trimtab.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Exposure {
    /// The partition's directory.
    pub path: PathBuf,
    /// What the broker does with it.
    pub risk: Risk,
    /// The length of the segments at risk, if it is known.
    pub bytes: Option<u64>,
}

impl Broker {
    /// Checks every directory that the request keeps in whole or in part, whether or not it could be freed.
    pub fn find_exposed(&self, request: Request<'_>) -> Vec<Exposure> {
        self.directories().par_iter().filter_map(|(dir, directory)| self.exposure_of(dir, directory, request)).collect()
    }

    fn exposure_of(&self, dir: &LogDir, directory: &PartitionFolder, request: Request<'_>) -> Option<Exposure> {
        let floor = (request.guard)(&directory.topic, directory.partition).ok();
        let (is_held, given) = (floor != Some(Floor::default()), request.overrides.get(&directory.topic));
        let read = || Partition::read(self, dir, directory).ok();
        let (risk, bytes) = match directory.kind {
            FolderKind::Delete if is_held => (Risk::Deleted, read().map(|partition| partition.files.log_bytes())),
            FolderKind::Current | FolderKind::Future if is_held || given.is_some() => {
                let given = given.copied().unwrap_or_default();
                let bytes = read().and_then(|partition| exposed_bytes(&partition, floor, given, request.now_ms));
                (if bytes.is_some() { Risk::Expired } else { Risk::Unknown }, bytes)
            }
            _ => return None,
        };
        (bytes != Some(0)).then(|| Exposure { path: dir.path.join(&directory.name), risk, bytes })
    }
}

/// What the broker's limits expire and the operator's do not, or `None` if that is unknown. Without a `floor`, the
/// operator keeps everything.
fn exposed_bytes(partition: &Partition<'_>, floor: Option<Floor>, given: Override, now_ms: i64) -> Option<u64> {
    if partition.files.has_swap {
        return None;
    } else if partition.files.log_bytes() == 0 {
        return Some(0);
    }
    let (retention, log) = (partition.retention().ok()?, Log::estimate(partition).ok()?);
    // The high watermark reaches the log end soon after the start.
    let extent = Extent { high_watermark: i64::MAX, ..log.extent.clone() };
    let looks_older = |at, cutoff| Ok(log.has_padded_time_index(at) || log.estimate_newest_ms(at)? < cutoff);
    let by_broker = find_expired(&extent, retention.into(), now_ms, &looks_older);
    if by_broker.blocked.is_some_and(|kept| kept.reason == Kept::UNKNOWN) {
        return None;
    }
    let count = |limits: Limits| log.estimate_expired(&extent, limits, now_ms).reasons.len();
    let released = floor.map_or(0, |floor| count(given.limits(retention, floor)));
    Some(extent.segments.iter().take(by_broker.reasons.len()).skip(released).map(|segment| segment.1).sum())
}
