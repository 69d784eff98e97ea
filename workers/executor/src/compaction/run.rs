//! Takes the lock, finishes earlier requests, and runs the steps on one bookie after another.

use std::cell::RefCell;
use std::collections::BTreeSet;

use tracing::{Instrument, info_span};
use trimtab_runtime::journal::Journal;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::{Class, Permit};
use uuid::Uuid;

use super::lock::Lock;
use super::memory::{Fault, Memory};
use super::records::{AUDIT_LOG, Call, History};
use super::report::{Step, StepReport, StepStatus};
use super::undo::Deletions;
use super::{CompactionParts, LedgerFiles, Selection, guards};
use crate::conclusion::reason;

/// The state of one invocation.
pub(super) struct Run<'a> {
    pub(super) parts: &'a CompactionParts,
    pub(super) id: Uuid,
    pub(super) instance_id: String,
    pub(super) memory: Memory,
    /// `None` in a dry run.
    pub(super) writer: Option<Writer>,
    /// The faults in the audit log, which outlive a lost store.
    pub(super) faults: RefCell<Vec<Fault>>,
    pub(super) deletions: RefCell<Deletions>,
}

/// What only an invocation with `--apply` has.
pub(super) struct Writer {
    pub(super) permit: Permit,
    pub(super) journal: Journal,
    pub(super) lock: Lock,
}

/// Runs the guards and, unless this is a dry run, sends the requests. Passes the result of each step to `each`.
///
/// # Errors
/// If a selected bookie does not exist, or the metadata, the store or the audit log cannot be used. A request that was
/// sent before the error is verified by the next invocation.
pub async fn compact(parts: &CompactionParts, each: &mut dyn FnMut(StepReport)) -> Result<(), Failure> {
    let selected = select_bookies(parts).await?;
    let instance_id = parts.bookies.instance_id().await?.unwrap_or_default();
    let memory = Memory::new(parts.store.clone(), &instance_id);
    let path = parts.audit_directory.join(format!("{AUDIT_LOG}.jsonl"));
    let writer = match Permit::for_mode(parts.options.mode) {
        Some(permit) => {
            let lock = Lock::new(parts.store.clone(), &instance_id, parts.instance.clone());
            // Without a writer thread, the file is unlocked as soon as this function returns.
            let journal = Journal::open_inline(&path, parts.clock.clone(), |file| Box::new(file))?;
            Some(Writer { permit, journal, lock })
        }
        None => None,
    };
    let History { unfinished, faults } = History::read(&path, &instance_id)?;
    let (faults, deletions) = (RefCell::new(faults), RefCell::default());
    let run = Run { parts, id: Uuid::now_v7(), instance_id, memory, writer, faults, deletions };
    let span = info_span!("compact", trimtab.scan = %run.id);
    let Some(Writer { lock, .. }) = &run.writer else {
        return run.run_bookies(&selected, unfinished, each).instrument(span).await;
    };
    if !lock.hold().await? {
        selected.iter().for_each(|bookie| each(StepReport::refused(bookie, Step::Gc, guards::locked())));
        return Ok(());
    }
    let result = tokio::select! {
        result = run.run_bookies(&selected, unfinished, each).instrument(span) => result,
        never = lock.keep_renewing() => match never {},
    };
    lock.release().await;
    result
}

async fn select_bookies(parts: &CompactionParts) -> Result<Vec<String>, Failure> {
    let known: BTreeSet<String> = parts.bookies.list().await?.into_iter().map(|bookie| bookie.id).collect();
    let selected = match &parts.selection {
        Selection::Remote(ids) if ids.is_empty() => known.clone(),
        Selection::Remote(ids) => ids.iter().cloned().collect(),
        Selection::Local { bookie, .. } => BTreeSet::from([bookie.clone()]),
    };
    let why = match selected.difference(&known).next() {
        Some(id) => format!("the cluster has no bookie {id}; `trimtab disk` lists the bookies"),
        None if selected.is_empty() => "the cluster has no bookies; check --from".to_owned(),
        None => return Ok(selected.into_iter().collect()),
    };
    Err(Failure::new(Class::Gone, why))
}

impl Run<'_> {
    pub(super) fn now_ms(&self) -> i64 {
        self.parts.clock.now_ms()
    }

    /// The files of this bookie, if they can be read.
    pub(super) fn files_of(&self, id: &str) -> Option<&dyn LedgerFiles> {
        match &self.parts.selection {
            Selection::Local { bookie, files } if bookie == id => Some(files.as_ref()),
            _ => None,
        }
    }

    async fn run_bookies(
        &self,
        selected: &[String],
        mut unfinished: Vec<Call>,
        each: &mut dyn FnMut(StepReport),
    ) -> Result<(), Failure> {
        let running = self.memory.running().await?;
        unfinished.extend(running.filter(|running| unfinished.iter().all(|call| call.id != running.id)));
        let mut blocker = None;
        for call in &unfinished {
            let report = self.finish_earlier(call).await?;
            blocker = blocker.or_else(|| report.stops_run().then(|| report.clone()));
            each(report);
        }
        for bookie in selected {
            let Some(StepReport { bookie: other, status, .. }) = &blocker else {
                blocker = self.run_steps(bookie, each).await?;
                continue;
            };
            let message = match status {
                StepStatus::Pending => format!("the pass on bookie {other} may still be running; try again later"),
                _ => format!("the pass on bookie {other} failed; find the cause before you compact again"),
            };
            each(StepReport::refused(bookie, Step::Gc, reason("earlier-pass", message)));
        }
        Ok(())
    }

    /// Returns the step that is pending or failed, if there is one.
    async fn run_steps(&self, bookie: &str, each: &mut dyn FnMut(StepReport)) -> Result<Option<StepReport>, Failure> {
        let options = &self.parts.options;
        let (mut measured, mut resumed) = (None, false);
        for step in [Step::Gc, Step::Resume, Step::Compact] {
            if step == Step::Resume && !options.resume {
                continue;
            }
            let mut seen = match self.observe(bookie, &mut measured).await? {
                Ok(seen) => seen,
                Err(reason) => {
                    each(StepReport::refused(bookie, step, reason));
                    break;
                }
            };
            if resumed && self.writer.is_none() {
                (seen.status.major_suspended, seen.status.minor_suspended) = (Some(false), Some(false));
            }
            let mut report = guards::check(step, &seen, options, resumed);
            if let (StepStatus::Planned, Some(writer)) = (report.status, &self.writer) {
                report = self.call(writer, &seen, report).await?;
            }
            let (status, blocker) = (report.status, report.stops_run().then(|| report.clone()));
            each(report);
            match (step, status) {
                _ if blocker.is_some() => return Ok(blocker),
                // A dry run goes on, to show what else would be refused.
                (_, StepStatus::Refused) if self.writer.is_some() => break,
                (Step::Gc, StepStatus::Done) => measured = None,
                // The files are not measured again: a nearly full bookie suspends compaction again within seconds.
                (Step::Resume, StepStatus::Done | StepStatus::Planned) => resumed = true,
                _ => {}
            }
        }
        Ok(None)
    }
}
