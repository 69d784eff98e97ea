//! The report on a broker's log dirs. Its fields follow the report on a bookie.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::Serialize;

use super::broker::Broker;
use super::causes::{Cause, Usage, explain};
use super::listing::Size;
use super::partition::Kept;
use crate::config::Retention;
use crate::error::Result;
use crate::files::volume_bytes;

/// Where the disk space of one broker goes. `docs/kafka-disk.md` describes the fields.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs, reason = "the fields of the JSON report")]
pub struct LogDirReport {
    pub broker: String,
    pub cluster_id: String,
    pub running: bool,
    pub measured_ms: i64,
    pub settings_ms: Option<i64>,
    pub complete: bool,
    pub total_bytes: u64,
    pub allocated_bytes: u64,
    pub directories: Vec<Directory>,
    pub causes: Vec<CauseBytes>,
    pub topics: Vec<TopicBytes>,
    pub partitions: Vec<PartitionBytes>,
    pub details: Vec<Note>,
    pub read_bytes: u64,
    pub warnings: Vec<String>,
}

/// One log dir.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs, reason = "the fields of the JSON report")]
pub struct Directory {
    pub path: PathBuf,
    pub bytes: u64,
    pub allocated_bytes: u64,
    pub device: Option<u64>,
    pub free_bytes: Option<u64>,
    pub capacity_bytes: Option<u64>,
}

/// The bytes that have one cause.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs, reason = "the fields of the JSON report")]
pub struct CauseBytes {
    pub cause: Cause,
    pub bytes: u64,
    pub allocated_bytes: u64,
    pub next_step: &'static str,
}

/// The partitions of one topic on this broker.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs, reason = "the fields of the JSON report")]
pub struct TopicBytes {
    pub topic: String,
    pub partitions: u64,
    pub bytes: u64,
    /// `None` if a partition was not evaluated.
    pub expired_bytes: Option<u64>,
    /// `None` if the settings are unknown, like the fields below.
    pub cleanup_policy: Option<&'static str>,
    /// -1 for no limit, as in Kafka.
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<i64>,
    /// What `retention.bytes` allows at most. Also `None` without that limit.
    pub allowed_bytes: Option<u64>,
    /// What all limits allow at the rate at which the present records were written.
    pub projected_bytes: Option<u64>,
}

/// One partition in service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
#[allow(missing_docs, reason = "the fields of the JSON report")]
pub struct PartitionBytes {
    pub path: PathBuf,
    pub bytes: u64,
}

/// The entries of the log dirs that have the same cause and explanation.
#[derive(Clone, Debug, Serialize)]
#[allow(missing_docs, reason = "the fields of the JSON report")]
pub struct Note {
    pub cause: Cause,
    pub reason: String,
    pub message: String,
    pub allocated_bytes: u64,
    /// Largest first.
    pub paths: Vec<PathBuf>,
}

impl Broker {
    /// Explains every byte of the log dirs, and lists the `top` largest topics and partitions. Writes nothing.
    ///
    /// # Errors
    /// If a log dir cannot be listed. Anything else that is unreadable makes the report incomplete.
    pub fn report(&self, now_ms: i64, top: usize) -> Result<LogDirReport> {
        let (mut entries, mut directories, mut causes) = (Vec::new(), Vec::new(), BTreeMap::<Cause, Size>::new());
        for (at, dir) in self.dirs.iter().enumerate() {
            let (found, mut total) = (explain(self, at, now_ms)?, Size::default());
            for (cause, size) in found.iter().flat_map(|usage| &usage.causes) {
                *causes.entry(*cause).or_default() += *size;
                total += *size;
            }
            directories.push(describe_directory(&dir.path, total));
            entries.extend(found);
        }
        causes.retain(|_, size| *size != Size::default());
        entries.sort_by(|a, b| (Reverse(a.log_bytes), &a.path).cmp(&(Reverse(b.log_bytes), &b.path)));
        let details = group_notes(&entries);
        let warnings = entries
            .iter()
            .flat_map(|usage| usage.warnings.iter().map(|text| format!("{}: {text}", usage.path.display())));
        let in_service = || entries.iter().filter(|usage| usage.is_in_service());
        let describe_cause = |(cause, size): (Cause, Size)| CauseBytes {
            cause,
            bytes: size.bytes,
            allocated_bytes: size.allocated,
            next_step: cause.next_step(self.is_running),
        };
        Ok(LogDirReport {
            broker: self.node_id().to_owned(),
            cluster_id: self.cluster_id().to_owned(),
            running: self.is_running,
            measured_ms: now_ms,
            settings_ms: self.settings_ms(),
            complete: self.has_all_dirs && details.iter().all(|note| note.reason != Kept::UNKNOWN),
            total_bytes: directories.iter().map(|dir| dir.bytes).sum(),
            allocated_bytes: directories.iter().map(|dir| dir.allocated_bytes).sum(),
            directories,
            causes: causes.into_iter().map(describe_cause).collect(),
            topics: rank_topics(in_service(), top),
            partitions: in_service()
                .take(top)
                .map(|usage| PartitionBytes { path: usage.path.clone(), bytes: usage.log_bytes })
                .collect(),
            details,
            read_bytes: self.control.bytes(),
            warnings: self.warnings.iter().cloned().chain(warnings).collect(),
        })
    }
}

fn describe_directory(path: &Path, size: Size) -> Directory {
    let volume = volume_bytes(path);
    Directory {
        path: path.to_path_buf(),
        bytes: size.bytes,
        allocated_bytes: size.allocated,
        device: path.metadata().ok().map(|found| found.dev()),
        free_bytes: volume.map(|(free, _)| free),
        capacity_bytes: volume.map(|(_, size)| size),
    }
}

fn group_notes(entries: &[Usage<'_>]) -> Vec<Note> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for usage in entries {
        for (at, (cause, kept)) in usage.notes.iter().enumerate() {
            // An entry's bytes count once, also if it has two notes for them.
            let is_repeated = usage.notes[at + 1..].iter().any(|later| later.0 == *cause);
            let bytes = if is_repeated { 0 } else { usage.allocated(*cause) };
            groups.entry((*cause, &kept.reason, &kept.message)).or_default().push((Reverse(bytes), &usage.path));
        }
    }
    let mut notes = Vec::new();
    for ((cause, reason, message), mut members) in groups {
        members.sort();
        let allocated_bytes = members.iter().map(|(Reverse(bytes), _)| bytes).sum();
        let paths = members.into_iter().map(|(_, path)| path.clone()).collect();
        notes.push(Note { cause, reason: reason.clone(), message: message.clone(), allocated_bytes, paths });
    }
    notes.sort_by_key(|note| Reverse(note.allocated_bytes));
    notes
}

fn rank_topics<'a>(partitions: impl Iterator<Item = &'a Usage<'a>>, top: usize) -> Vec<TopicBytes> {
    let mut by_topic = BTreeMap::<&str, Vec<&Usage<'_>>>::new();
    for usage in partitions {
        by_topic.entry(usage.directory.map_or("", |directory| &directory.topic)).or_default().push(usage);
    }
    let mut topics: Vec<TopicBytes> =
        by_topic.into_iter().map(|(topic, members)| describe_topic(topic, &members)).collect();
    topics.sort_by_key(|topic| Reverse(topic.bytes));
    topics.truncate(top);
    topics
}

fn describe_topic(topic: &str, partitions: &[&Usage<'_>]) -> TopicBytes {
    let (retention, count) = (partitions.iter().find_map(|usage| usage.retention), partitions.len() as u64);
    let expired = partitions.iter().filter_map(|usage| usage.causes.get(&Cause::Expired)).map(|size| size.bytes).sum();
    let projected = partitions.iter().map(|usage| match (usage.retention, usage.bytes_per_ms) {
        (Some(retention), Some(rate)) => project(retention, rate),
        (Some(retention), None) if usage.log_bytes == 0 => project(retention, 0.0),
        _ => None,
    });
    TopicBytes {
        topic: topic.to_owned(),
        partitions: count,
        bytes: partitions.iter().map(|usage| usage.log_bytes).sum(),
        expired_bytes: (retention.is_some() && partitions.iter().all(|usage| usage.is_evaluated())).then_some(expired),
        cleanup_policy: retention.map(|retention| match (retention.compacts, retention.deletes) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, true) => "delete",
            (false, false) => "",
        }),
        retention_ms: retention.map(|retention| retention.ms.unwrap_or(-1)),
        retention_bytes: retention.map(|retention| retention.bytes.map_or(-1, u64::cast_signed)),
        allowed_bytes: retention.and_then(size_bound).map(|bytes| bytes.saturating_mul(count)),
        projected_bytes: projected.reduce(|a, b| Some(a?.saturating_add(b?))).flatten(),
    }
}

/// A segment is deleted only when the others reach the limit without it.
fn size_bound(retention: Retention) -> Option<u64> {
    retention.bytes.map(|bytes| bytes.saturating_add(retention.segment_bytes))
}

/// A segment expires with its newest record, so the oldest record stays for one more segment.
fn project(retention: Retention, bytes_per_ms: f64) -> Option<u64> {
    let segment = (bytes_per_ms * retention.segment_ms as f64).min(retention.segment_bytes as f64);
    let by_time = retention.ms.map(|ms| (bytes_per_ms * ms as f64 + segment) as u64);
    by_time.into_iter().chain(size_bound(retention)).min()
}
