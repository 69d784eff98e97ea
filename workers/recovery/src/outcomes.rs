//! Converts a run's report into outcome events: one per partition that was not clean, and one per log directory.

use trimtab_events::{RecoveryCut, RecoveryOutcome, RecoveryState};
use trimtab_recovery::{DirReport, DirState, PartitionReport, PartitionState, RunReport};
use uuid::Uuid;

use crate::lane::LogDirLane;

/// The most cuts, warnings or errors that one event lists. An event is limited to 512 KiB.
const MAX_LISTED: usize = 100;
/// The most characters in one message.
const MAX_MESSAGE_CHARS: usize = 1_000;

/// A run that recovers log directories.
#[derive(Debug, Clone)]
pub struct Run {
    /// The run's id.
    pub id: Uuid,
    /// The host's name.
    pub host: String,
    /// Name of the process that coordinates the run.
    pub finisher: String,
    /// Whether this is a dry run (`--check`).
    pub check: bool,
    /// The start time, in milliseconds since 1970.
    pub started_ms: i64,
}

/// The outcomes of a run for the log directories in `lanes`. `trace_of` returns a partition's trace id.
pub fn outcomes(
    run: &Run,
    ended_ms: i64,
    report: &RunReport,
    lanes: &[LogDirLane],
    trace_of: impl Fn(&DirReport, &PartitionReport) -> String,
) -> Vec<RecoveryOutcome> {
    let mut all = Vec::new();
    for dir in &report.dirs {
        let Some(log_dir) = lanes.iter().find(|lane| lane.dir == dir.path) else { continue };
        let of_dir = dir_outcome(run, ended_ms, dir, &log_dir.lane);
        all.extend(dir.partitions.iter().map(|one| partition_outcome(&of_dir, one, trace_of(dir, one))));
        all.push(of_dir);
    }
    all
}

fn truncate_messages(all: &[String]) -> Vec<String> {
    let cut = |text: &String| text.chars().take(MAX_MESSAGE_CHARS).collect();
    let mut listed: Vec<String> = all.iter().take(MAX_LISTED).map(cut).collect();
    if all.len() > MAX_LISTED {
        listed.push(format!("and {} more", all.len() - MAX_LISTED));
    }
    listed
}

fn partition_outcome(of_dir: &RecoveryOutcome, partition: &PartitionReport, trace_id: String) -> RecoveryOutcome {
    let cuts = partition.cuts.iter().map(|cut| (cut.segment, cut.at_byte, cut.bytes, &cut.why));
    let removed = partition.removed.iter().map(|removed| (removed.segment, 0, removed.bytes, &removed.why));
    let listed = cuts.chain(removed).take(MAX_LISTED).map(|(segment, from_byte, bytes, why)| RecoveryCut {
        segment,
        from_byte,
        bytes,
        why: why.chars().take(MAX_MESSAGE_CHARS).collect(),
    });
    let done = partition.state == PartitionState::Recovered;
    RecoveryOutcome {
        folder: Some(partition.folder.clone()),
        state: match partition.state {
            PartitionState::Recovered => RecoveryState::Recovered,
            PartitionState::Refused => RecoveryState::Refused,
            PartitionState::Failed => RecoveryState::Failed,
            PartitionState::Unfinished => RecoveryState::Unfinished,
            PartitionState::Skipped => RecoveryState::Skipped,
        },
        log_start: done.then_some(partition.log_start),
        log_end: done.then_some(partition.log_end),
        segments: (partition.unflushed_segments + partition.early.len()) as u64,
        cut_bytes: partition.lost_bytes(),
        cuts: listed.collect(),
        cut_folder: of_dir.cut_folder.clone().filter(|_| partition.lost_bytes() > 0),
        warnings: truncate_messages(&partition.warnings),
        errors: truncate_messages(&partition.errors),
        trace_id,
        ..of_dir.clone()
    }
}

fn dir_outcome(run: &Run, ended_ms: i64, dir: &DirReport, lane: &str) -> RecoveryOutcome {
    RecoveryOutcome {
        run: run.id,
        lane: lane.to_owned(),
        host: run.host.clone(),
        log_dir: dir.path.display().to_string(),
        folder: None,
        state: match dir.state {
            DirState::Clean => RecoveryState::Clean,
            DirState::Recovered | DirState::WouldRecover => RecoveryState::Recovered,
            DirState::Refused => RecoveryState::Refused,
            DirState::Failed => RecoveryState::Failed,
            DirState::Unfinished => RecoveryState::Unfinished,
        },
        log_start: None,
        log_end: None,
        segments: dir.partitions.iter().map(|p| (p.unflushed_segments + p.early.len()) as u64).sum(),
        cut_bytes: dir.partitions.iter().map(PartitionReport::lost_bytes).sum(),
        cuts: Vec::new(),
        cut_folder: dir.cut_folder.as_ref().map(|path| path.display().to_string()),
        warnings: truncate_messages(&dir.warnings),
        errors: truncate_messages(&dir.errors),
        started_ms: run.started_ms,
        ended_ms,
        finisher: run.finisher.clone(),
        trace_id: String::new(),
    }
}
