//! Runs a recovery from opening the log dirs to the final report.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rayon::prelude::*;

use crate::config::Settings;
use crate::control::{Control, Stop};
use crate::cut_data::{CutDataArchive, unfinished_copies};
use crate::dir_run::{Counters, DirRun};
use crate::discover::{FolderKind, PartitionFolder};
use crate::error::{Error, Result};
use crate::file_names::EPOCHS_FILE;
use crate::files::remove;
use crate::journal::Journal;
use crate::open::{OpenDir, Opened, add_error, open_all};
use crate::options::Options;
use crate::owner::check_writable;
use crate::plan::{PartitionPlan, PlanInput};
use crate::progress::{run_with_progress, set_phase};
use crate::report::{DirProgress, DirReport, DirState, PartitionReport, PartitionState, RunReport};
use crate::space::{Space, format_size};
use crate::task::{Job, RunSettings, Task, describe_inputs, fingerprint_dir, run_jobs, state_of};
use crate::verifier::{Here, Verifier};
use crate::{clean, disk_usage, finish, repair};

/// Recovers the log dirs. A separate thread calls `observer` with the progress of every log dir at least once per
/// second. When `stop` fires, the run ends at its next read.
///
/// # Errors
/// Only if the options are invalid. All other failures are in the report.
pub fn recover(options: &Options, stop: &Stop, observer: &(dyn Fn(&[DirProgress]) + Sync)) -> Result<RunReport> {
    recover_with(options, stop, observer, &Here)
}

/// [`recover`] with a custom `verifier`, which may delegate to other processes. Only this process writes to the log
/// dirs.
///
/// # Errors
/// As [`recover`].
pub fn recover_with(
    options: &Options,
    stop: &Stop,
    observer: &(dyn Fn(&[DirProgress]) + Sync),
    verifier: &dyn Verifier,
) -> Result<RunReport> {
    let started = Instant::now();
    let threads = options.threads.max(1);
    let pool = rayon::ThreadPoolBuilder::new()
        .num_threads(threads)
        .thread_name(|i| format!("recovery-{i}"))
        .build()
        .map_err(|error| Error::setting(format!("{threads} threads"), error.to_string()))?;
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let now_ms = options.now_ms.unwrap_or(i64::try_from(clock).unwrap_or(i64::MAX));
    let Opened { dirs, mut reports, settings, refused_metadata } = open_all(options)?;
    let rules = RunSettings {
        now_ms,
        now_is_given: options.now_ms.is_some(),
        producer_expiration_ms: settings.producer_expiration_ms()?,
        truncate_overflow: options.truncate_overflow,
        check: options.check,
    };
    let duplicates = duplicates(&dirs);
    let space = Arc::new(Space::new(dirs.iter().map(|open| open.dir.folders.len()).sum()));
    // Clean log dirs stay locked until the end too.
    let (mut runs, mut locked) = (Vec::new(), Vec::new());
    for mut open in dirs {
        let (path, warnings) = (open.dir.path.clone(), open.dir.warnings.clone());
        let failed = |error| DirReport::of_error(&path, &error, warnings);
        if open.dir.clean {
            let checked = pool.install(|| clean::check(&mut open, &settings, options, &Control::new(stop)));
            reports.push(checked.unwrap_or_else(failed));
            locked.push(open);
            continue;
        }
        match start_dir(open, &format!("{clock}-{}-{}", std::process::id(), runs.len()), options, &space, stop) {
            Ok(run) => runs.push(run),
            Err(error) => reports.push(failed(error)),
        }
    }
    let recovery = Recovery { options, settings: &settings, rules: &rules, duplicates: &duplicates, verifier };
    reports.extend(run_with_progress(&runs, observer, || recovery.recover_dirs(&runs, &pool, threads)));
    drop((runs, locked));
    if let Some((path, error)) = refused_metadata {
        add_error(&mut reports, &path, &error, Vec::new());
    }
    reports.sort_by(|a, b| a.path.cmp(&b.path));
    let duration_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
    Ok(finish::summarize_run(reports, options.check, threads, now_ms, duration_ms))
}

fn start_dir(mut open: OpenDir, name: &str, options: &Options, space: &Arc<Space>, stop: &Stop) -> Result<DirRun> {
    let path = &open.dir.path;
    match open.owner.check_reproducible(path) {
        Err(error) if options.check => drop(open.unwritable.get_or_insert(error)),
        other => other?,
    }
    for copy in unfinished_copies(path) {
        space.add_free(space.disk(path)?, &copy);
        if !options.check {
            // Cut data can belong to another user, and is no reason to fail.
            let _ = remove(&copy);
        }
    }
    let (journal, resumable) = Journal::open(path, open.owner, space, options.check)?;
    Ok(DirRun {
        journal,
        resumable,
        cut_data: CutDataArchive::new(&options.cut, path, open.owner, name),
        disk: space.disk(path)?,
        space: space.clone(),
        disk_was_full: AtomicBool::new(false),
        shortages: Default::default(),
        control: Control::new(stop),
        counters: Counters::default(),
        open,
    })
}

/// Partitions that are current in more than one log dir; a broker does not start on them.
fn duplicates(dirs: &[OpenDir]) -> BTreeMap<(String, i32), usize> {
    let mut counts = BTreeMap::new();
    let current = dirs.iter().flat_map(|open| &open.dir.folders).filter(|dir| dir.kind == FolderKind::Current);
    for dir in current {
        *counts.entry((dir.topic.clone(), dir.partition)).or_insert(0) += 1;
    }
    counts.retain(|_, count| *count > 1);
    counts
}

/// The result of planning a partition.
enum Planned<'a> {
    Task(Box<Task<'a>>),
    Done(Box<PartitionReport>),
}

struct Recovery<'a> {
    options: &'a Options,
    settings: &'a Settings,
    rules: &'a RunSettings,
    duplicates: &'a BTreeMap<(String, i32), usize>,
    verifier: &'a dyn Verifier,
}

impl Recovery<'_> {
    fn recover_dirs(&self, runs: &[DirRun], pool: &rayon::ThreadPool, threads: usize) -> Vec<DirReport> {
        let all: Vec<_> =
            runs.iter().enumerate().flat_map(|(i, run)| run.dir().folders.iter().map(move |f| (i, f))).collect();
        for run in runs {
            run.counters.partitions_total.store(run.dir().folders.len() as u64, Ordering::Relaxed);
        }
        let planned: Vec<_> = pool.install(|| all.par_iter().map(|(i, dir)| self.plan(&runs[*i], dir)).collect());
        let mut reports: Vec<Vec<PartitionReport>> = runs.iter().map(|_| Vec::new()).collect();
        let (mut tasks, mut owners, mut jobs) = (Vec::new(), Vec::new(), Vec::new());
        for ((i, _), planned) in all.iter().zip(planned) {
            match planned {
                Planned::Done(report) => reports[*i].push(*report),
                Planned::Task(task) => {
                    jobs.extend::<Vec<Job>>(task.jobs(tasks.len()));
                    tasks.push(*task);
                    owners.push(*i);
                }
            }
        }
        for run in runs {
            run.space.take_or_defer(&[finish::demand(run.dir(), run.disk)]);
        }
        set_phase(runs, 1);
        let done = run_jobs(threads, self.verifier, &tasks, jobs);
        for (report, owner) in done.into_iter().zip(owners) {
            reports[owner].push(report);
        }
        drop(tasks);
        set_phase(runs, 2);
        let together: Vec<_> = runs.iter().zip(reports).collect();
        let out = pool.install(|| together.into_par_iter().map(|(run, r)| self.finish_dir(run, r)).collect());
        set_phase(runs, 3);
        out
    }

    fn plan<'a>(&'a self, run: &'a DirRun, dir: &'a PartitionFolder) -> Planned<'a> {
        let planned = self.try_plan(run, dir).unwrap_or_else(|error| {
            let (state, errors) = (state_of(&error), vec![error.to_string()]);
            Planned::Done(Box::new(PartitionReport { state, errors, ..PartitionReport::new(dir) }))
        });
        if let Planned::Done(report) = &planned {
            run.counters.finished(report.state);
        }
        planned
    }

    fn try_plan<'a>(&'a self, run: &'a DirRun, dir: &'a PartitionFolder) -> Result<Planned<'a>> {
        let path = run.dir().path.join(&dir.name);
        let input = PlanInput::new(run.dir(), dir, self.settings, self.options.repair_checkpoints)?;
        if dir.kind == FolderKind::Delete {
            return self.check_deleted(run, &input).map(|report| Planned::Done(Box::new(report)));
        }
        run.control.check().map_err(|error| crate::segment::read_error(error, &path))?;
        self.check_duplicates(run, dir, &path)?;
        let inputs = describe_inputs(&input.settings, self.rules);
        if let Some(entry) = run.resumable.partitions.get(&dir.name)
            && entry.inputs == inputs
            && entry.fits(&input)
            && entry.folder == fingerprint_dir(&path, &entry.pending)?
        {
            if !self.options.check {
                repair::finish_pending(&path, &entry.pending)?;
            }
            let verified = entry.report.unflushed_segments + entry.report.early.len();
            run.counters.segments_remembered.fetch_add(verified as u64, Ordering::Relaxed);
            return Ok(Planned::Done(Box::new(PartitionReport { resumed: true, ..entry.report.clone() })));
        }
        let mut plan = PartitionPlan::make(&input, &run.control)?;
        self.remove_leftovers(run, &plan)?;
        plan.check_flushed_indexes(&run.control.uncounted())?;
        Ok(Planned::Task(Box::new(Task::new(run, self.rules, plan, inputs)?)))
    }

    /// The broker loads a `-delete` directory without recovering it, so only errors that stop the load matter.
    fn check_deleted(&self, run: &DirRun, input: &PlanInput<'_>) -> Result<PartitionReport> {
        let plan = PartitionPlan::make(input, &run.control.uncounted())?;
        self.remove_leftovers(run, &plan)?;
        let mut report = PartitionReport { state: PartitionState::Skipped, ..PartitionReport::new(input.directory) };
        if plan.epochs.is_none() {
            check_writable(&plan.path)?;
            if !self.options.check {
                repair::replace(&plan.path, EPOCHS_FILE, "", run.open.owner)?;
            }
            report.warnings = plan.warnings;
        }
        Ok(report)
    }

    /// Deletes leftover files, to free their space before any partition is repaired.
    fn remove_leftovers(&self, run: &DirRun, plan: &PartitionPlan) -> Result<()> {
        if plan.leftovers.is_empty() || run.open.unwritable.is_some() {
            return Ok(());
        }
        check_writable(&plan.path)?;
        let disk = run.space.disk(&plan.path)?;
        for path in plan.leftovers.iter().map(|name| plan.path.join(name)) {
            run.space.add_free(disk, &path);
            if !self.options.check {
                remove(&path)?;
            }
        }
        Ok(())
    }

    fn check_duplicates(&self, run: &DirRun, dir: &PartitionFolder, path: &Path) -> Result<()> {
        let has_sibling = |kind| {
            let same = |f: &&PartitionFolder| f.topic == dir.topic && f.partition == dir.partition && f.kind == kind;
            run.dir().folders.iter().any(|other| same(&other) && other.name != dir.name)
        };
        if dir.kind == FolderKind::Future && has_sibling(FolderKind::Current) {
            return Err(Error::refused(
                path,
                "the future replica is in the same log dir as the current one, so a broker does not start",
                "remove the -future directory; the broker will move the replica again",
            ));
        }
        if dir.kind == FolderKind::Current && self.duplicates.contains_key(&(dir.topic.clone(), dir.partition)) {
            return Err(Error::refused(
                path,
                "the same partition also exists in another log dir, so a broker does not start",
                "determine which copy is correct and move the other one away",
            ));
        }
        Ok(())
    }

    /// Builds the report of a log dir, and seals the log dir if all its partitions are recovered.
    fn finish_dir(&self, run: &DirRun, mut partitions: Vec<PartitionReport>) -> DirReport {
        partitions.sort_by(|a, b| a.folder.cmp(&b.folder));
        let mut report = DirReport::new(&run.dir().path, finish::dir_state(&partitions), run.dir().warnings.clone());
        if !self.settings.knows_topics() {
            report.warnings.push(
                "topic settings come from flags, properties and defaults only: no KRaft metadata was found".to_owned(),
            );
        }
        run.has_space(run.disk);
        let shortages = run.shortage_messages();
        report.errors.extend(run.open.unwritable.iter().map(ToString::to_string).chain(shortages.iter().cloned()));
        if report.state == DirState::Recovered && report.errors.is_empty() {
            if self.options.check {
                report.state = DirState::WouldRecover;
            } else if let Err(error) = self.seal(run, &partitions) {
                run.record_failure(&error);
                report.errors.push(error.to_string());
            }
        }
        let was_full = run.disk_was_full.load(Ordering::Relaxed);
        if was_full {
            let needed = format_size(run.space.estimate(run.disk));
            report.errors.push(format!(
                "a disk ran out of space or inodes, or a quota was reached; free at least {needed} and run again"
            ));
        }
        if !report.errors.is_empty() {
            report.state = DirState::Failed;
        }
        let lacks_space = was_full || !shortages.is_empty();
        if lacks_space {
            report.warnings.extend(disk_usage::describe(run.dir(), self.settings, self.rules.now_ms));
        } else if let Some(left) = run.space.little_left(run.disk) {
            let (left, verb) = (format_size(left), if self.options.check { "would be" } else { "is" });
            report.warnings.push(format!("only about {left} {verb} free after recovery; {}", disk_usage::NEEDS_MORE));
        }
        // Otherwise the journal stays, so that the next run can resume.
        if !self.options.check && (report.state == DirState::Recovered || lacks_space) {
            report.warnings.extend(run.journal.remove().err().map(|error| error.to_string()));
        }
        run.cut_data.finish(&mut report);
        let segments_remembered = run.counters.segments_remembered.load(Ordering::Relaxed);
        DirReport { partitions, bytes_read: run.control.bytes(), segments_remembered, ..report }
    }

    fn seal(&self, run: &DirRun, partitions: &[PartitionReport]) -> Result<()> {
        run.journal.leave_full_disk()?;
        finish::seal(run.dir(), run.open.owner, partitions, |partition| {
            let PartitionReport { folder: name, topic, partition, kind, .. } = partition;
            let dir = PartitionFolder { name: name.clone(), topic: topic.clone(), partition: *partition, kind: *kind };
            PlanInput::new(run.dir(), &dir, self.settings, false).is_ok_and(|input| input.settings.remote_storage)
        })
    }
}
