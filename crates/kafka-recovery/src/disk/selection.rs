//! Selects the segments that a stopped broker's own retention would delete.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::broker::Broker;
use super::exposure::Exposure;
use super::log::Log;
use super::partition::{Kept, Partition, is_internal};
use super::report::PartitionBytes;
use super::rules::{Expired, Expiry, Floor, Limits, find_expired};
use crate::config::{Retention, UnknownRetention};
use crate::discover::FolderKind;
use crate::error::{Error, Result};

const LARGEST: usize = 10;

/// An operator's replacement for a topic's limits, in Kafka's units. -1 is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Override {
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`.
    pub retention_bytes: Option<i64>,
}

impl Override {
    pub(super) fn limits(self, retention: Retention, floor: Floor) -> Limits {
        Limits {
            ms: self.retention_ms.map_or(retention.ms, |ms| (ms >= 0).then_some(ms)),
            bytes: self.retention_bytes.map_or(retention.bytes, |bytes| u64::try_from(bytes).ok()),
            floor,
        }
    }
}

/// Looks up the protections and rules for a topic and partition number.
pub type Guard<'a> = dyn Fn(&str, i32) -> std::result::Result<Floor, Kept> + Sync + 'a;

/// The inputs of a selection besides the broker's files.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The current time.
    pub now_ms: i64,
    /// By topic.
    pub overrides: &'a BTreeMap<String, Override>,
    /// The operator's protections and rules.
    pub guard: &'a Guard<'a>,
}

/// A segment to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExpiredSegment {
    /// The base offset.
    pub base: i64,
    /// The length of its valid batches.
    pub bytes: u64,
    /// Why the broker would delete it.
    pub reason: Expiry,
}

/// The oldest segments of a partition, or a whole `-delete` directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(missing_docs, reason = "the fields of a plan file")]
pub struct Removal {
    pub log_dir: PathBuf,
    pub directory: String,
    pub topic: String,
    pub partition: i32,
    pub topic_id: Option<String>,
    /// The limits that were applied, or `None` for no limit.
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<u64>,
    /// Whether neither the topic nor the broker sets `retention_ms`.
    pub is_default_retention: bool,
    pub log_start: i64,
    /// The base offset of the first segment that stays. `None` for a `-delete` directory.
    pub first_kept: Option<i64>,
    pub segments: Vec<ExpiredSegment>,
}

impl Removal {
    /// The length of the segments.
    pub fn bytes(&self) -> u64 {
        self.segments.iter().fold(0, |sum, segment| sum.saturating_add(segment.bytes))
    }
}

/// What can be removed from a broker's log dirs, and what cannot.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Selection {
    /// In the order in which to execute them.
    pub removals: Vec<Removal>,
    /// The directories with data that is never removed, is blocked or could not be evaluated.
    pub kept: Vec<(PathBuf, Kept)>,
    /// The partitions that are largest after the removals, of those to which a shorter retention could apply.
    pub largest: Vec<PartitionBytes>,
    /// What the operator keeps from trimtab, but the broker can delete.
    pub exposed: Vec<Exposure>,
    /// The number of topics, without internal ones.
    pub scanned_topics: u64,
    /// The length of all segments.
    pub scanned_bytes: u64,
    /// False if a log dir or a partition could not be evaluated.
    pub complete: bool,
}

/// The result for one directory.
#[derive(Debug, Default)]
pub(super) struct Evaluation {
    pub(super) removal: Option<Removal>,
    pub(super) kept: Option<Kept>,
    /// For each segment of the removal, whether the broker would have rebuilt its indexes.
    pub(super) needs_recovery: Vec<bool>,
    /// The bytes that stay, if a shorter retention could remove them.
    remaining: Option<u64>,
}

impl Broker {
    /// Evaluates every partition. Writes nothing.
    ///
    /// # Errors
    /// If an override names a topic to which it cannot apply.
    pub fn select(&self, request: Request<'_>) -> Result<Selection> {
        let directories = self.directories();
        let topics: BTreeSet<&str> = directories.iter().map(|(_, directory)| directory.topic.as_str()).collect();
        for topic in request.overrides.keys() {
            let why = match self
                .settings
                .retention(topic)
                .map_err(Kept::from)
                .and_then(|found| check_deletes(topic, found))
            {
                _ if !topics.contains(topic.as_str()) => "these log dirs have no such topic; check the name".to_owned(),
                Err(kept) => kept.message,
                Ok(_) => continue,
            };
            return Err(Error::setting(format!("--topic {topic}"), why));
        }
        let evaluate = |&(dir, directory): &(_, _)| match Partition::read(self, dir, directory) {
            Ok(partition) => (partition.files.log_bytes(), partition.evaluate(request)),
            Err(error) => (0, Evaluation { kept: Some(error.into()), ..Evaluation::default() }),
        };
        let evaluated: Vec<_> = directories.par_iter().map(evaluate).collect();
        let scanned_topics = topics.iter().filter(|topic| !is_internal(topic)).count() as u64;
        let mut selection = Selection { scanned_topics, exposed: self.find_exposed(request), ..Selection::default() };
        for ((dir, directory), (bytes, found)) in directories.iter().zip(evaluated) {
            let path = dir.path.join(&directory.name);
            selection.scanned_bytes += bytes;
            selection.removals.extend(found.removal);
            selection.largest.extend(
                found.remaining.filter(|bytes| *bytes > 0).map(|bytes| PartitionBytes { path: path.clone(), bytes }),
            );
            selection.kept.extend(found.kept.map(|kept| (path, kept)));
        }
        // Replacing an active segment needs an inode and a directory entry, so other removals make room first.
        selection.removals.sort_by_key(|removal| {
            (removal.first_kept.is_some(), removal.segments.len() < 2, Reverse(removal.bytes()))
        });
        selection.largest.sort_by_key(|partition| Reverse(partition.bytes));
        selection.largest.truncate(LARGEST);
        selection.complete = self.has_all_dirs && selection.kept.iter().all(|(_, kept)| kept.reason != Kept::UNKNOWN);
        Ok(selection)
    }
}

fn check_deletes(topic: &str, retention: Retention) -> std::result::Result<Retention, Kept> {
    if is_internal(topic) {
        Err(internal())
    } else if retention.compacts && !retention.deletes {
        Err(Kept::new("compact", "the topic is only compacted, so no segment expires"))
    } else {
        Ok(retention)
    }
}

fn internal() -> Kept {
    Kept::new("internal", "trimtab never changes an internal topic")
}

impl Partition<'_> {
    pub(super) fn evaluate(&self, request: Request<'_>) -> Evaluation {
        let result = match self.directory.kind {
            FolderKind::Delete => self.evaluate_deleted(request),
            _ => self.evaluate_log(request),
        };
        result.unwrap_or_else(|kept| Evaluation { kept: Some(kept), ..Evaluation::default() })
    }

    /// The broker deletes a `-delete` directory whatever its settings, so unknown ones do not block it.
    fn evaluate_deleted(&self, request: Request<'_>) -> std::result::Result<Evaluation, Kept> {
        let topic = &self.directory.topic;
        match self.broker.settings.retention(topic) {
            _ if is_internal(topic) => return Err(internal()),
            Ok(retention) => drop(check_deletes(topic, retention)?),
            Err(tiered @ UnknownRetention::Tiered) => return Err(tiered.into()),
            Err(_) => {}
        }
        if (request.guard)(topic, self.directory.partition)? != Floor::default() {
            return Err(Kept::new(Kept::RULE, "a rule's retention or size covers this deleted partition"));
        }
        let segments = self.files.segments.iter();
        let segments = segments.map(|segment| ExpiredSegment {
            base: segment.base,
            bytes: segment.size.bytes,
            reason: Expiry::Deleted,
        });
        let needs_recovery = vec![true; self.files.segments.len()];
        Ok(Evaluation { removal: Some(self.removal(segments.collect())?), needs_recovery, ..Evaluation::default() })
    }

    fn evaluate_log(&self, request: Request<'_>) -> std::result::Result<Evaluation, Kept> {
        let topic = &self.directory.topic;
        if is_internal(topic) {
            return Err(internal());
        } else if self.directory.kind != FolderKind::Stray && self.broker.moving.contains(&self.key()) {
            return Err(Kept::new("moving", "the partition is in two log dirs; the broker must finish the move"));
        }
        let retention = check_deletes(topic, self.retention()?)?;
        let floor = (request.guard)(topic, self.directory.partition)?;
        if self.files.has_swap {
            return Err(Kept::new(
                Kept::UNKNOWN,
                "a compaction was interrupted; run `trimtab recover`, and plan again",
            ));
        }
        let given = request.overrides.get(topic).copied().unwrap_or_default();
        let limits = given.limits(retention, floor);
        let mut log = Log::estimate(self)?;
        let Expired { reasons, blocked } = find_verified(&mut log, limits, request.now_ms)?;
        let segments = reasons.iter().zip(&log.extent.segments);
        let removal = Removal {
            retention_ms: limits.ms,
            retention_bytes: limits.bytes,
            is_default_retention: retention.is_default_ms && given.retention_ms.is_none(),
            log_start: log.extent.log_start,
            first_kept: reasons.len().checked_sub(1).map(|last| log.extent.end_of(last)),
            ..self.removal(
                segments.map(|(reason, &(base, bytes))| ExpiredSegment { base, bytes, reason: *reason }).collect(),
            )?
        };
        Ok(Evaluation {
            remaining: blocked.is_none().then(|| log.extent.bytes() - removal.bytes()),
            needs_recovery: (0..reasons.len()).map(|at| log.needs_recovery(at)).collect(),
            removal: (!reasons.is_empty()).then_some(removal),
            kept: blocked,
        })
    }

    fn removal(&self, segments: Vec<ExpiredSegment>) -> Result<Removal> {
        Ok(Removal {
            log_dir: self.dir.path.clone(),
            directory: self.directory.name.clone(),
            topic: self.directory.topic.clone(),
            partition: self.directory.partition,
            topic_id: self.topic_id()?,
            retention_ms: None,
            retention_bytes: None,
            is_default_retention: false,
            log_start: segments.first().map_or(0, |first| first.base),
            first_kept: None,
            segments,
        })
    }
}

/// Reads more than the indexes only as far as they show expired segments.
fn find_verified(log: &mut Log<'_>, limits: Limits, now_ms: i64) -> Result<Expired> {
    let estimate = log.estimate_expired(&log.extent, limits, now_ms);
    let count = estimate.reasons.len();
    if count == 0 {
        return Ok(estimate);
    }
    let depends_on_size = limits.bytes.is_some() || limits.floor.bytes > 0;
    let is_recovered =
        depends_on_size || count == log.extent.segments.len() || (0..count).any(|at| log.needs_recovery(at));
    if is_recovered {
        log.recover()?;
    }
    let mut expired =
        find_expired(&log.extent, limits, now_ms, &|at, cutoff| Ok(log.verify_newest_ms(at, cutoff)? < cutoff));
    // A read error that has since cleared ended the estimate early. The segments after it may need recovery.
    if !is_recovered && expired.reasons.len() > count {
        return Ok(estimate);
    }
    if let Some(Err(error)) = expired.reasons.len().checked_sub(1).map(|last| log.check_intact(last)) {
        expired.reasons.pop();
        expired.blocked = Some(error.into());
    }
    Ok(expired)
}
