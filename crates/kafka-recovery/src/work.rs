//! The jobs of a run: segments in any order on a fixed pool, each partition folded and repaired by whoever verifies its
//! last segment.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::{Span, field, info_span};

use crate::aside::Aside;
use crate::change::{FoldInput, PartitionChange, PreparedReplay, Verified};
use crate::control::Control;
use crate::discover::{FolderKind, LogDir};
use crate::error::{Error, Result};
use crate::fold::fold_partition;
use crate::journal::{Journal, PartitionEntry, Remembered};
use crate::open::OpenDir;
use crate::plan::{PartitionPlan, PlannedIndex};
use crate::producers::read_snapshot;
use crate::progress::Counters;
use crate::repair::{self, Repaired};
use crate::replay::{OffsetIndex, Replayed, TrustedSegment};
use crate::report::{CutReport, PartitionReport, PartitionState, RemovedReport};
use crate::segment::{FileIdentity, SegmentJob, SegmentReport, Verifier};
use crate::space::{Disk, Space, size_text};
use crate::spool::Spool;
use crate::steps::Steps;

/// Segments above this size are started first, so that no thread is left alone with a large one at the end.
const LARGE_SEGMENT: u64 = 16 << 20;

/// A log dir that is being recovered.
#[derive(Debug)]
pub(crate) struct DirRun {
    pub(crate) open: OpenDir,
    pub(crate) journal: Journal,
    pub(crate) remembered: Remembered,
    pub(crate) aside: Aside,
    pub(crate) space: Arc<Space>,
    pub(crate) disk: Disk,
    /// A write failed for lack of space although the accounts allowed it.
    pub(crate) disk_was_full: AtomicBool,
    /// One message for each disk that is too small for this log dir's repairs.
    pub(crate) shortages: Mutex<BTreeSet<String>>,
    pub(crate) control: Control,
    pub(crate) counters: Counters,
}

impl DirRun {
    pub(crate) fn dir(&self) -> &LogDir {
        &self.open.dir
    }

    /// Whether `disk` can hold its deferred repairs. If not, the shortage is recorded.
    pub(crate) fn has_space(&self, disk: Disk) -> bool {
        self.space.shortage(disk).map(|error| lock(&self.shortages).insert(error.to_string())).is_none()
    }

    pub(crate) fn shortage_messages(&self) -> Vec<String> {
        lock(&self.shortages).iter().cloned().collect()
    }

    pub(crate) fn note_failure(&self, error: &Error) {
        self.disk_was_full.fetch_or(error.is_disk_full(), Ordering::Relaxed);
    }
}

/// When a partition's repair is attempted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    /// As soon as its segments are verified.
    First,
    /// After all others, because a disk is nearly full.
    Deferred,
}

/// What applies to every partition of a run.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    pub(crate) now_ms: i64,
    pub(crate) now_is_given: bool,
    pub(crate) producer_expiration_ms: i64,
    pub(crate) truncate_overflow: bool,
    pub(crate) check: bool,
}

/// One partition on its way.
#[derive(Debug)]
pub(crate) struct Task<'a> {
    run: &'a DirRun,
    rules: &'a Rules,
    pub(crate) plan: PartitionPlan,
    inputs: String,
    remaining: AtomicUsize,
    /// Replays that the fold will probably want.
    expected: Vec<(i64, i64)>,
    segments: Mutex<HashMap<i64, SegmentReport>>,
    unverified: Mutex<Vec<i64>>,
    replays: Mutex<HashMap<i64, (i64, Option<Replayed>)>>,
    errors: Mutex<Vec<Error>>,
    /// The first span of the partition's trace, until it is done.
    span: Mutex<Span>,
}

/// One thing to do.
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
    /// Nothing to read: only to be folded.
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

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What a partition's result depends on beside its files.
pub(crate) fn inputs(plan_inputs: &impl std::fmt::Debug, rules: &Rules) -> String {
    let now = rules.now_is_given.then_some(rules.now_ms);
    format!("{plan_inputs:?} {now:?} {} {}", rules.producer_expiration_ms, rules.truncate_overflow)
}

/// A checksum over names, sizes, inodes and times of a folder's files, as they are once `pending` files (temporary and
/// final names) have their names. Equal means untouched.
pub(crate) fn folder_state(path: &Path, pending: &[(String, String)]) -> Result<u32> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(path).map_err(Error::io("list partition", path))? {
        let entry = entry.map_err(Error::io("list partition", path))?;
        let m = entry.metadata().map_err(Error::io("look at", &entry.path()))?;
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

/// Flushed segments whose producers the fold will want to read, and from which offset: those between the newest
/// usable snapshot and the first segment that is recovered, and those between two recovered ones. If the guess is
/// wrong the fold reads what it needs itself.
fn expected_replays(plan: &PartitionPlan) -> Result<Vec<(i64, i64)>> {
    let mut out = Vec::new();
    let Some(first) = plan.segments.iter().find(|segment| segment.verify).map(|segment| segment.base) else {
        return Ok(out);
    };
    let mut end = plan.log_start;
    for (offset, name) in plan.snapshots.iter().rev().filter(|entry| *entry.0 <= first && *entry.0 > plan.log_start) {
        if read_snapshot(&plan.path.join(plan.present_name(name)), |_| ())? {
            end = *offset;
            break;
        }
    }
    let begin = plan.segments.iter().rposition(|segment| segment.base <= end).unwrap_or(0);
    for segment in &plan.segments[begin..] {
        if segment.verify {
            end = i64::MIN;
        } else if segment.base < first || end == i64::MIN {
            out.push((segment.base, segment.base.max(end).max(plan.log_start)));
        }
    }
    // The last one before a recovered segment is searched for its end as well, which only the fold knows.
    Ok(out)
}

impl<'a> Task<'a> {
    pub(crate) fn new(run: &'a DirRun, rules: &'a Rules, plan: PartitionPlan, inputs: String) -> Result<Self> {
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

    /// The jobs of this partition; counts them.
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
        self.run.note_failure(&error);
        lock(&self.errors).push(error);
    }

    fn verify(&self, job: &SegmentJob, verifier: &dyn Verifier) -> Result<()> {
        let counters = &self.run.counters;
        if let Some(report) = self.run.remembered.segments.get(job) {
            let metadata = std::fs::metadata(&job.path).map_err(Error::io("look at segment", &job.path))?;
            if FileIdentity::of(&metadata) == report.identity {
                counters.bytes_remembered.fetch_add(report.identity.size, Ordering::Relaxed);
                counters.segments_remembered.fetch_add(1, Ordering::Relaxed);
                counters.segments.fetch_add(1, Ordering::Relaxed);
                lock(&self.segments).insert(job.base_offset, report.clone());
                return Ok(());
            }
        }
        let span = info_span!(parent: &*lock(&self.span), "verify segment", trimtab.segment = job.base_offset);
        let report = span.in_scope(|| verifier.verify(job, &self.run.journal, &self.run.control))?;
        self.run.journal.segment(job, &report)?;
        counters.segments.fetch_add(1, Ordering::Relaxed);
        lock(&self.segments).insert(job.base_offset, report);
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
        let found = trusted.replay(from, None, &self.run.journal, &self.run.control.aside())?;
        lock(&self.replays).insert(base, (from, found));
        Ok(())
    }

    /// Folds and repairs; to be called once every job is done. Returns `None` if the repair is deferred.
    fn complete(&self, verifier: &dyn Verifier, turn: Turn) -> Option<PartitionReport> {
        let span = lock(&self.span).clone();
        let report = span
            .in_scope(|| self.fold_all(turn).inspect(|report| verifier.partition_done(&self.run.dir().path, report)))?;
        span.record("trimtab.log_end", report.log_end);
        span.record("trimtab.state", field::debug(report.state));
        *lock(&self.span) = Span::none();
        lock(&self.segments).clear();
        lock(&self.replays).clear();
        Some(report)
    }

    fn fold_all(&self, turn: Turn) -> Option<PartitionReport> {
        let mut report = self.blank();
        if lock(&self.errors).is_empty() {
            match self.fold_and_repair(&mut report, turn) {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => self.fail(error),
            }
        }
        let mut errors = std::mem::take(&mut *lock(&self.errors));
        report.unverified = std::mem::take(&mut *lock(&self.unverified));
        report.unverified.sort_unstable();
        if !report.unverified.is_empty() {
            // One text for all of them, not one each.
            errors.retain(|error| !matches!(error, Error::Stopped(_)));
            errors.push(Error::Unfinished { why: self.run.control.stop_reason(), segments: list(&report.unverified) });
        }
        if let Some(worst) = errors.iter().map(state_of).max_by_key(|state| severity(*state)) {
            report.state = worst;
            report.errors = errors.iter().map(ToString::to_string).collect();
        }
        self.run.counters.finished(report.state);
        Some(report)
    }

    /// Returns false if the repair is deferred.
    fn fold_and_repair(&self, report: &mut PartitionReport, turn: Turn) -> Result<bool> {
        let spool: &dyn Spool = &self.run.journal;
        let (verified, replays) = (lock(&self.segments).clone(), lock(&self.replays).clone());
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
        let change = info_span!("fold").in_scope(|| fold_partition(&self.plan, &input, &self.run.control.aside()))?;
        describe(report, &change);
        let high_watermark = self.run.dir().high_watermarks.get(&(report.topic.clone(), report.partition));
        if let Some(committed) = high_watermark.filter(|offset| **offset > report.log_end)
            && report.kind == FolderKind::Current
        {
            report.warnings.push(format!(
                "the log ends at offset {}, below its high watermark {committed}: this replica has lost committed records",
                report.log_end
            ));
        }
        if self.run.open.unwritable.is_some() {
            return Ok(true);
        }
        let mut done = Repaired::default();
        let result = self.repair(&change, turn, report, &mut done);
        if result.is_err() || report.state == PartitionState::Failed {
            repair::discard_pending(&self.plan.path, &done.pending);
            withdraw_cuts(report, &done.segments);
        }
        result
    }

    fn repair(
        &self,
        change: &PartitionChange<'_>,
        turn: Turn,
        report: &mut PartitionReport,
        done: &mut Repaired,
    ) -> Result<bool> {
        let run = self.run;
        let steps = Steps::new(&self.plan, change)?;
        let demands = steps.demands(&run.space, &run.aside)?;
        if turn == Turn::First && !run.space.take_or_defer(&demands) {
            return Ok(false);
        }
        // The log dir's report states the shortage once for all its partitions.
        if turn == Turn::Deferred && !demands.iter().all(|demand| run.has_space(demand.disk)) {
            report.state = PartitionState::Failed;
            return Ok(true);
        }
        if self.rules.check {
            return Ok(true);
        }
        let _repair = info_span!("repair").entered();
        let applied = repair::apply(&self.plan, &steps, &run.aside, done);
        report.files_written = done.files;
        applied?;
        run.journal.partition(&PartitionEntry {
            inputs: self.inputs.clone(),
            points: (self.plan.recovery_point, self.plan.log_start),
            folder: folder_state(&self.plan.path, &done.pending)?,
            pending: done.pending.clone(),
            report: report.clone(),
        })?;
        repair::finish_pending(&self.plan.path, &done.pending).map(|()| true)
    }

    /// A report before anything is known.
    pub(crate) fn blank(&self) -> PartitionReport {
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
        let (segment, size, why) = (cut.segment, size_text(cut.bytes), cut.why);
        report.warnings.push(format!("segment {segment} must lose its last {size} ({why}); the cut was not made"));
    }
    for gone in report.removed.extract_if(.., |gone| !made.contains(&gone.segment)) {
        let (segment, size, why) = (gone.segment, size_text(gone.bytes), gone.why);
        report.warnings.push(format!("segment {segment} ({size}) must be removed ({why}); it was not removed"));
    }
}

fn describe(report: &mut PartitionReport, change: &PartitionChange<'_>) {
    report.log_start = change.log_start;
    report.log_end = change.log_end;
    report.first_segment = change.first_segment;
    report.segments = change.segments.len() + usize::from(change.fresh.is_some());
    report.unflushed_segments = change.unflushed;
    report.producers = change.producers;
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
    report.removed =
        removed.map(|gone| RemovedReport { segment: gone.base, bytes: gone.data_end, why: gone.why.clone() }).collect();
}

/// The first few of many numbers, and how many more there are.
fn list(numbers: &[i64]) -> String {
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

/// Works through all jobs with `threads` threads, and one for each segment that may be out elsewhere; reports of the
/// partitions, by task.
pub(crate) fn work(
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
                    lock(&task.unverified).push(job.base_offset);
                }
                task.fail(error);
            }
            if task.remaining.fetch_sub(1, Ordering::AcqRel) == 1 {
                let report = task.complete(verifier, Turn::First);
                if let Some(slot) = lock(&reports).get_mut(index) {
                    *slot = report;
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for number in 1..(threads + verifier.slots()).min(jobs.len()) {
            let thread = std::thread::Builder::new().name(format!("recovery-{number}"));
            if let Err(error) = thread.spawn_scoped(scope, one_thread) {
                tracing::warn!(number, %error, "a thread could not be started; going on with those that were");
                break;
            }
        }
        one_thread();
    });
    let reports = reports.into_inner().unwrap_or_else(PoisonError::into_inner);
    for task in tasks {
        if let Err(error) = task.run.journal.leave_full_disk() {
            task.fail(error);
        }
    }
    // One at a time, because the accounts allow for the temporary files of only one repair.
    let finish = |(report, task): (Option<PartitionReport>, &Task<'_>)| {
        let report = report.or_else(|| task.complete(verifier, Turn::Deferred));
        report.unwrap_or_else(|| PartitionReport { state: PartitionState::Failed, ..task.blank() })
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
