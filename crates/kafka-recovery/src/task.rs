//! Runs the jobs of a recovery on a fixed number of threads. Segments are verified in any order, and the thread that
//! finishes a partition's last job folds and repairs it.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tracing::{Span, field, info_span};

use crate::change::{FoldInput, PartitionChange, PreparedReplay, Verified};
use crate::dir_run::DirRun;
use crate::discover::FolderKind;
use crate::error::{Error, Result};
use crate::fold::fold_partition;
use crate::journal::PartitionEntry;
use crate::plan::{PartitionPlan, PlannedIndex};
use crate::producers::read_snapshot;
use crate::repair::{self, Repaired};
use crate::replay::{OffsetIndex, Replayed, TrustedSegment};
use crate::report::{CutReport, PartitionReport, PartitionState, RemovedReport};
use crate::segment::{FileIdentity, SegmentJob, SegmentReport};
use crate::space::format_size;
use crate::spool::Spool;
use crate::steps::Steps;
use crate::verifier::Verifier;

/// Segments above this size are started first, so that no thread is left alone with a large one at the end.
const LARGE_SEGMENT: u64 = 16 << 20;

/// When a partition's repair is attempted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RepairPhase {
    /// As soon as its segments are verified.
    First,
    /// After all others, because a disk is nearly full.
    Deferred,
}

/// The options that apply to every partition of a run.
#[derive(Clone, Debug)]
pub(crate) struct RunSettings {
    pub(crate) now_ms: i64,
    pub(crate) now_is_given: bool,
    pub(crate) producer_expiration_ms: i64,
    pub(crate) truncate_overflow: bool,
    pub(crate) check: bool,
}

/// The recovery of one partition.
#[derive(Debug)]
pub(crate) struct Task<'a> {
    run: &'a DirRun,
    rules: &'a RunSettings,
    pub(crate) plan: PartitionPlan,
    inputs: String,
    remaining: AtomicUsize,
    /// The base and start offsets of the replays that the fold is expected to need.
    expected: Vec<(i64, i64)>,
    segments: Mutex<HashMap<i64, SegmentReport>>,
    unverified: Mutex<Vec<i64>>,
    replays: Mutex<HashMap<i64, (i64, Option<Replayed>)>>,
    errors: Mutex<Vec<Error>>,
    /// The root span of the partition's trace, until the partition is finished.
    span: Mutex<Span>,
}

/// A unit of work for one thread.
#[derive(Debug)]
pub(crate) enum Job {
    Verify {
        task: usize,
        job: SegmentJob,
        size: u64,
    },
    Replay {
        task: usize,
        base: i64,
        from: i64,
    },
    /// The partition has nothing to read and only needs to be folded.
    Fold {
        task: usize,
    },
}

impl Job {
    fn size(&self) -> u64 {
        match self {
            Self::Verify { size, .. } => *size,
            _ => 0,
        }
    }
}

/// Describes the settings that a partition's result depends on. A journal entry is reused only if they are equal.
pub(crate) fn describe_inputs(plan_inputs: &impl std::fmt::Debug, rules: &RunSettings) -> String {
    let now = rules.now_is_given.then_some(rules.now_ms);
    format!("{plan_inputs:?} {now:?} {} {}", rules.producer_expiration_ms, rules.truncate_overflow)
}

/// A checksum of the names, sizes, inodes and modification times of a directory's files, as they will be after the
/// `pending` renames. An equal checksum means that the directory is unchanged.
pub(crate) fn fingerprint_dir(path: &Path, pending: &[(String, String)]) -> Result<u32> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(path).map_err(Error::io("list partition", path))? {
        let entry = entry.map_err(Error::io("list partition", path))?;
        let m = entry.metadata().map_err(Error::io("read the metadata of", &entry.path()))?;
        let state = format!("{} {} {} {}", m.len(), m.ino(), m.mtime(), m.mtime_nsec());
        files.insert(entry.file_name().to_string_lossy().into_owned(), state);
    }
    for (temporary, name) in pending {
        if let Some(state) = files.remove(temporary) {
            files.insert(name.clone(), state);
        }
    }
    Ok(files.iter().fold(0, |crc, (name, state)| {
        crc32c::crc32c_append(crc32c::crc32c_append(crc, name.as_bytes()), state.as_bytes())
    }))
}

/// Predicts the flushed segments that the fold will replay, with their start offsets: those between the newest usable
/// snapshot and the first recovered segment, and those between two recovered segments. If the prediction is wrong, the
/// fold reads what it needs itself.
fn expected_replays(plan: &PartitionPlan) -> Result<Vec<(i64, i64)>> {
    let mut out = Vec::new();
    let Some(first) = plan.segments.iter().find(|segment| segment.verify).map(|segment| segment.base) else {
        return Ok(out);
    };
    let mut end = plan.log_start;
    for (offset, name) in plan.snapshots.iter().rev().filter(|entry| *entry.0 <= first && *entry.0 > plan.log_start) {
        if read_snapshot(&plan.path.join(plan.current_name(name)), |_| ())? {
            end = *offset;
            break;
        }
    }
    let begin = plan.segments.iter().rposition(|segment| segment.base <= end).unwrap_or(0);
    for segment in &plan.segments[begin..] {
        if segment.verify {
            end = i64::MIN;
        } else if segment.index_fault.is_none() && (segment.base < first || end == i64::MIN) {
            out.push((segment.base, segment.base.max(end).max(plan.log_start)));
        }
    }
    // The replay of the last segment before a recovered one also has an end offset, which only the fold knows.
    Ok(out)
}

impl<'a> Task<'a> {
    pub(crate) fn new(run: &'a DirRun, rules: &'a RunSettings, plan: PartitionPlan, inputs: String) -> Result<Self> {
        let expected = expected_replays(&plan)?;
        let span = info_span!(
            parent: None,
            "recover partition",
            trimtab.folder = plan.folder.name,
            trimtab.log_dir = %run.dir().path.display(),
            trimtab.recovery_point = plan.recovery_point,
            trimtab.segments = plan.segments.iter().filter(|segment| segment.verify).count(),
            trimtab.log_end = field::Empty,
            trimtab.state = field::Empty,
        );
        Ok(Self {
            run,
            rules,
            plan,
            inputs,
            remaining: AtomicUsize::new(0),
            expected,
            segments: Mutex::default(),
            unverified: Mutex::default(),
            replays: Mutex::default(),
            errors: Mutex::default(),
            span: Mutex::new(span),
        })
    }

    /// Creates the jobs of this partition and adds them to the progress totals.
    pub(crate) fn jobs(&self, task: usize) -> Vec<Job> {
        let mut jobs = Vec::new();
        for job in self.plan.jobs() {
            let size = self.plan.segments.iter().find(|s| s.base == job.base_offset).map_or(0, |s| s.size);
            jobs.push(Job::Verify { task, job, size });
        }
        let counters = &self.run.counters;
        counters.segments_total.fetch_add(jobs.len() as u64, Ordering::Relaxed);
        counters.bytes_total.fetch_add(jobs.iter().map(Job::size).sum(), Ordering::Relaxed);
        jobs.extend(self.expected.iter().map(|&(base, from)| Job::Replay { task, base, from }));
        if jobs.is_empty() {
            jobs.push(Job::Fold { task });
        }
        self.remaining.store(jobs.len(), Ordering::Relaxed);
        jobs
    }

    fn fail(&self, error: Error) {
        self.run.record_failure(&error);
        self.errors.lock().push(error);
    }

    fn verify(&self, job: &SegmentJob, verifier: &dyn Verifier) -> Result<()> {
        let counters = &self.run.counters;
        if let Some(report) = self.run.resumable.segments.get(job) {
            let metadata = std::fs::metadata(&job.path).map_err(Error::io("read the metadata of", &job.path))?;
            if FileIdentity::of(&metadata) == report.identity {
                counters.bytes_remembered.fetch_add(report.identity.size, Ordering::Relaxed);
                counters.segments_remembered.fetch_add(1, Ordering::Relaxed);
                counters.segments.fetch_add(1, Ordering::Relaxed);
                self.segments.lock().insert(job.base_offset, report.clone());
                return Ok(());
            }
        }
        let span = info_span!(parent: &*self.span.lock(), "verify segment", trimtab.segment = job.base_offset);
        let report = span.in_scope(|| verifier.verify(job, &self.run.journal, &self.run.control))?;
        self.run.journal.record_segment(job, &report)?;
        counters.segments.fetch_add(1, Ordering::Relaxed);
        self.segments.lock().insert(job.base_offset, report);
        Ok(())
    }

    fn prepare_replay(&self, base: i64, from: i64) -> Result<()> {
        let Some(segment) = self.plan.segments.iter().find(|segment| segment.base == base) else {
            return Ok(());
        };
        let index = match &segment.index {
            PlannedIndex::File(name) => OffsetIndex::File(self.plan.path.join(name)),
            _ => OffsetIndex::Empty,
        };
        let path = self.plan.path.join(&segment.log);
        let trusted = TrustedSegment { path, base, size: segment.size, index };
        let found = trusted.replay(from, None, &self.run.journal, &self.run.control.uncounted())?;
        self.replays.lock().insert(base, (from, found));
        Ok(())
    }

    /// Folds and repairs the partition after all its jobs are done. Returns `None` if the repair is deferred.
    fn complete(&self, verifier: &dyn Verifier, phase: RepairPhase) -> Option<PartitionReport> {
        let span = self.span.lock().clone();
        let report = span.in_scope(|| {
            self.build_report(phase).inspect(|report| verifier.partition_done(&self.run.dir().path, report))
        })?;
        span.record("trimtab.log_end", report.log_end);
        span.record("trimtab.state", field::debug(report.state));
        *self.span.lock() = Span::none();
        self.segments.lock().clear();
        self.replays.lock().clear();
        Some(report)
    }

    fn build_report(&self, phase: RepairPhase) -> Option<PartitionReport> {
        let mut report = self.initial_report();
        if self.errors.lock().is_empty() {
            match self.fold_and_repair(&mut report, phase) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => self.fail(error),
            }
        }
        let mut errors = std::mem::take(&mut *self.errors.lock());
        report.unverified = std::mem::take(&mut *self.unverified.lock());
        report.unverified.sort_unstable();
        if !report.unverified.is_empty() {
            // Report all unverified segments in one message.
            errors.retain(|error| !matches!(error, Error::Stopped(_)));
            errors.push(Error::Unfinished {
                why: self.run.control.stop_reason(),
                segments: format_offset_list(&report.unverified),
            });
        }
        if let Some(worst) = errors.iter().map(state_of).max_by_key(|state| severity(*state)) {
            report.state = worst;
            report.errors = errors.iter().map(ToString::to_string).collect();
        }
        self.run.counters.finished(report.state);
        Some(report)
    }

    /// Returns false if the repair is deferred.
    fn fold_and_repair(&self, report: &mut PartitionReport, phase: RepairPhase) -> Result<bool> {
        let spool: &dyn Spool = &self.run.journal;
        let (verified, replays) = (self.segments.lock().clone(), self.replays.lock().clone());
        let input = FoldInput {
            verified: verified.into_iter().map(|(base, report)| (base, Verified { report, spool })).collect(),
            replays: replays
                .into_iter()
                .map(|(base, (from, found))| (base, PreparedReplay { from, found, spool }))
                .collect(),
            spool,
            now_ms: self.rules.now_ms,
            producer_expiration_ms: self.rules.producer_expiration_ms,
            truncate_overflow: self.rules.truncate_overflow,
        };
        let change =
            info_span!("fold").in_scope(|| fold_partition(&self.plan, &input, &self.run.control.uncounted()))?;
        add_change_to_report(report, &change);
        let high_watermark = self.run.dir().high_watermarks.get(&(report.topic.clone(), report.partition));
        if let Some(committed) = high_watermark.filter(|offset| **offset > report.log_end)
            && report.kind == FolderKind::Current
        {
            report.warnings.push(format!(
                "the log ends at offset {}, below its high watermark {committed}: this replica has lost \
                     committed records",
                report.log_end
            ));
        }
        if self.run.open.unwritable.is_some() {
            return Ok(true);
        }
        let mut done = Repaired::default();
        let result = self.repair(&change, phase, report, &mut done);
        if result.is_err() || report.state == PartitionState::Failed {
            repair::discard_pending(&self.plan.path, &done.pending);
            withdraw_cuts(report, &done.segments);
        }
        result
    }

    fn repair(
        &self,
        change: &PartitionChange<'_>,
        phase: RepairPhase,
        report: &mut PartitionReport,
        done: &mut Repaired,
    ) -> Result<bool> {
        let run = self.run;
        let steps = Steps::new(&self.plan, change)?;
        let demands = steps.demands(&run.space, &run.cut_data)?;
        if phase == RepairPhase::First && !run.space.take_or_defer(&demands) {
            return Ok(false);
        }
        // The log dir's report states the shortage once for all its partitions.
        if phase == RepairPhase::Deferred && !demands.iter().all(|demand| run.has_space(demand.disk)) {
            report.state = PartitionState::Failed;
            return Ok(true);
        }
        if self.rules.check {
            return Ok(true);
        }
        let _repair = info_span!("repair").entered();
        let applied = repair::apply(&self.plan, &steps, &run.cut_data, done);
        report.files_written = done.files;
        applied?;
        run.journal.record_partition(&PartitionEntry {
            inputs: self.inputs.clone(),
            points: (self.plan.recovery_point, self.plan.log_start),
            folder: fingerprint_dir(&self.plan.path, &done.pending)?,
            pending: done.pending.clone(),
            report: report.clone(),
        })?;
        repair::finish_pending(&self.plan.path, &done.pending).map(|()| true)
    }

    /// A report with only the information from the plan.
    pub(crate) fn initial_report(&self) -> PartitionReport {
        let plan = &self.plan;
        PartitionReport {
            log_start: plan.log_start,
            recovery_point: plan.recovery_point,
            segments: plan.segments.len(),
            early: plan.segments.iter().filter_map(|s| Some((s.base, s.early?))).collect(),
            warnings: plan.warnings.clone(),
            ..PartitionReport::new(&plan.folder)
        }
    }
}

/// Turns the cuts and removals that did not happen into warnings.
fn withdraw_cuts(report: &mut PartitionReport, made: &[i64]) {
    for cut in report.cuts.extract_if(.., |cut| !made.contains(&cut.segment)) {
        let (segment, size, why) = (cut.segment, format_size(cut.bytes), cut.why);
        report.warnings.push(format!("segment {segment} must lose its last {size} ({why}); the cut was not made"));
    }
    for removed_segment in report.removed.extract_if(.., |removed_segment| !made.contains(&removed_segment.segment)) {
        let (segment, size, why) = (removed_segment.segment, format_size(removed_segment.bytes), removed_segment.why);
        report.warnings.push(format!("segment {segment} ({size}) must be removed ({why}); it was not removed"));
    }
}

fn add_change_to_report(report: &mut PartitionReport, change: &PartitionChange<'_>) {
    report.log_start = change.log_start;
    report.log_end = change.log_end;
    report.first_segment = change.first_segment;
    report.segments = change.segments.len() + usize::from(change.fresh.is_some());
    report.unflushed_segments = change.unflushed;
    report.producers = change.producers;
    report.warnings.extend_from_slice(&change.warnings);
    let cuts = change.segments.iter().filter_map(|segment| Some((segment.base, segment.cut.as_ref()?)));
    report.cuts = cuts
        // Trailing zeros are normal, unless they cost later segments.
        .filter(|(_, cut)| cut.data_end > cut.size_after || !change.removed.is_empty())
        .map(|(segment, cut)| CutReport {
            segment,
            at_byte: cut.size_after,
            bytes: cut.data_end - cut.size_after,
            next_offset: cut.next_offset,
            why: cut.why.clone(),
        })
        .collect();
    let removed = change.removed.iter();
    report.removed = removed
        .map(|removed_segment| RemovedReport {
            segment: removed_segment.base,
            bytes: removed_segment.data_end,
            why: removed_segment.why.clone(),
        })
        .collect();
}

/// Lists the first 20 numbers and counts the rest.
fn format_offset_list(numbers: &[i64]) -> String {
    const SHOWN: usize = 20;
    let shown: Vec<String> = numbers.iter().take(SHOWN).map(i64::to_string).collect();
    let more = numbers.len().saturating_sub(SHOWN);
    if more == 0 { shown.join(", ") } else { format!("{} and {more} more", shown.join(", ")) }
}

pub(crate) fn state_of(error: &Error) -> PartitionState {
    match error {
        Error::Stopped(_) | Error::Unfinished { .. } => PartitionState::Unfinished,
        error if error.is_refusal() => PartitionState::Refused,
        _ => PartitionState::Failed,
    }
}

fn severity(state: PartitionState) -> u8 {
    match state {
        PartitionState::Failed => 3,
        PartitionState::Unfinished => 2,
        PartitionState::Refused => 1,
        PartitionState::Recovered | PartitionState::Skipped => 0,
    }
}

/// Runs all jobs on `threads` threads, plus one per slot of the verifier. Returns the partition reports in task order.
pub(crate) fn run_jobs(
    threads: usize,
    verifier: &dyn Verifier,
    tasks: &[Task<'_>],
    mut jobs: Vec<Job>,
) -> Vec<PartitionReport> {
    jobs.sort_by_key(|job| std::cmp::Reverse(if job.size() >= LARGE_SEGMENT { job.size() } else { 0 }));
    let next = AtomicUsize::new(0);
    let reports: Mutex<Vec<Option<PartitionReport>>> = Mutex::new(tasks.iter().map(|_| None).collect());
    let one_thread = || {
        while let Some(job) = jobs.get(next.fetch_add(1, Ordering::Relaxed)) {
            let (index, result) = run_job(tasks, job, verifier);
            let task = &tasks[index];
            if let Err(error) = result {
                if let (Error::Stopped(_), Job::Verify { job, .. }) = (&error, job) {
                    task.unverified.lock().push(job.base_offset);
                }
                task.fail(error);
            }
            if task.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
                let report = task.complete(verifier, RepairPhase::First);
                if let Some(slot) = reports.lock().get_mut(index) {
                    *slot = report;
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for number in 1..(threads + verifier.slots()).min(jobs.len()) {
            let thread = std::thread::Builder::new().name(format!("recovery-{number}"));
            if let Err(error) = thread.spawn_scoped(scope, one_thread) {
                tracing::warn!(number, %error, "cannot start a recovery thread; continuing with fewer threads");
                break;
            }
        }
        one_thread();
    });
    let reports = reports.into_inner();
    for task in tasks {
        if let Err(error) = task.run.journal.leave_full_disk() {
            task.fail(error);
        }
    }
    // One at a time, because the accounts allow for the temporary files of only one repair.
    let finish = |(report, task): (Option<PartitionReport>, &Task<'_>)| {
        let report = report.or_else(|| task.complete(verifier, RepairPhase::Deferred));
        report.unwrap_or_else(|| PartitionReport { state: PartitionState::Failed, ..task.initial_report() })
    };
    reports.into_iter().zip(tasks).map(finish).collect()
}

fn run_job(tasks: &[Task<'_>], job: &Job, verifier: &dyn Verifier) -> (usize, Result<()>) {
    match job {
        Job::Verify { task, job, .. } => (*task, tasks[*task].verify(job, verifier)),
        Job::Replay { task, base, from } => (*task, tasks[*task].prepare_replay(*base, *from)),
        Job::Fold { task } => (*task, Ok(())),
    }
}
