//! Combines the reports of a partition's segments in offset order, to find the log end and the content of each file.
//!
//! This runs the broker's log loading and recovery (Kafka 4.4) on an in-memory model of the directory. Truncations,
//! indexes and snapshots change only the model, and the result is a [`PartitionChange`] that `repair` applies. The step
//! numbers continue those in `plan`. Flushed segments are read only to replay producers whose snapshot is missing
//! (unless that replay was prepared), and to rebuild the leader epochs or faulty indexes.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::batch::be;
use crate::change::{Content, Cut, FoldInput, PartitionChange, Removed, SegmentChange, Verified};
use crate::checkpoint::Epochs;
use crate::control::Control;
use crate::epoch_repair::read_epochs;
use crate::error::{Error, Result};
use crate::index_check::{IndexFault, IndexRepair};
use crate::plan::{PartitionPlan, PlannedIndex, PlannedSegment};
use crate::producers::{Producers, read_snapshot, read_snapshot_image};
use crate::replay::{OffsetIndex, TrustedSegment};
use crate::segment::{ScanEnd, SegmentReport};
use crate::spool::{Image, Spool, Writer};
use crate::summary::{EPOCH_BYTES, PRODUCER_BYTES, ProducerDelta, TRANSACTION_BYTES, TransactionEvent};
use crate::tail::data_end;

/// A segment in the model.
struct Segment<'a> {
    planned: Option<&'a PlannedSegment>,
    path: PathBuf,
    base: i64,
    size: u64,
    index: OffsetIndex<'a>,
    next_offset: Option<i64>,
    change: SegmentChange<'a>,
    has_transaction_index: bool,
}

impl<'a> Segment<'a> {
    fn replace_indexes(&mut self, report: &SegmentReport, spool: &'a dyn Spool) {
        self.index = OffsetIndex::Built(report.offset_index.clone(), spool);
        self.change.offset_index = Some(Content::Image(report.offset_index.clone(), spool));
        self.change.time_index = Some(Content::Image(report.time_index.clone(), spool));
    }
}

#[derive(Clone, Debug)]
enum Snapshot {
    OnDisk,
    New(Image),
}

struct Fold<'a, 'p> {
    plan: &'a PartitionPlan,
    input: &'p FoldInput<'a>,
    control: &'p Control,
    segments: Vec<Segment<'a>>,
    removed: Vec<Removed>,
    snapshots: BTreeMap<i64, Snapshot>,
    epochs: Epochs,
    warnings: Vec<String>,
}

/// Computes the changes that a partition needs from its plan and its segment reports.
///
/// # Errors
/// [`Error::Refused`] if a broker would not start on the partition. Also fails if a file or spool cannot be read, or if
/// `control` stops the run.
pub fn fold_partition<'a>(
    plan: &'a PartitionPlan,
    input: &FoldInput<'a>,
    control: &Control,
) -> Result<PartitionChange<'a>> {
    let snapshots = plan.snapshots.keys().map(|offset| (*offset, Snapshot::OnDisk)).collect();
    let epochs = plan.epochs.clone().unwrap_or_default();
    let (segments, removed, warnings) = Default::default();
    let mut fold = Fold { plan, input, control, segments, removed, snapshots, epochs, warnings };
    for planned in &plan.segments {
        let count = fold.segments.len();
        fold.segments.push(fold.model_segment(planned));
        if planned.early.is_some() {
            fold.recover_segment(count, count, true)?;
        } else if let Some(fault) = planned.index_fault {
            fold.rebuild_indexes(count, fault)?;
        }
    }
    if plan.epochs.is_none() {
        fold.rebuild_flushed_epochs()?;
    }
    let unflushed = fold.recover_unflushed()?;
    fold.finish(unflushed)
}

impl<'a, 'p> Fold<'a, 'p> {
    fn report_of(&self, base: i64) -> Result<&'p Verified<'a>> {
        let missing = || Error::setting(format!("segment {base}"), "the segment has no verification report");
        self.input.verified.get(&base).ok_or_else(missing)
    }

    /// Replaces the faulty indexes of flushed segment `i`. A broker would keep them.
    fn rebuild_indexes(&mut self, i: usize, fault: IndexFault) -> Result<()> {
        let Verified { report, spool } = self.report_of(self.segments[i].base)?;
        let segment = &mut self.segments[i];
        let (repair, warning) = fault.choose_repair(segment.base, report);
        match repair {
            Some(IndexRepair::Rebuild) => segment.replace_indexes(report, *spool),
            Some(IndexRepair::EmptyTimes) => segment.change.time_index = Some(Content::Empty),
            None => {}
        }
        self.warnings.push(warning);
        Ok(())
    }

    fn model_segment(&self, planned: &'a PlannedSegment) -> Segment<'a> {
        let index = match &planned.index {
            PlannedIndex::Missing | PlannedIndex::Zeros => OffsetIndex::Empty,
            PlannedIndex::File(name) => OffsetIndex::File(self.plan.path.join(name)),
        };
        let change = SegmentChange {
            base: planned.base,
            cut: None,
            offset_index: None,
            time_index: (!planned.has_time_index).then_some(Content::Empty),
            transaction_index: None,
            early: planned.early,
            verified: planned.verify,
        };
        Segment {
            planned: Some(planned),
            path: self.plan.path.join(&planned.log),
            base: planned.base,
            size: planned.size,
            index,
            next_offset: None,
            change,
            has_transaction_index: planned.has_transaction_index,
        }
    }

    fn refuse(&self, path: &std::path::Path, why: impl ToString) -> Error {
        let hint = "a broker does not start on it; restore the partition from a replica or move it away";
        Error::refused(path, why.to_string(), hint)
    }

    /// Reads the epochs of the flushed segments; step 4 adds the rest.
    fn rebuild_flushed_epochs(&mut self) -> Result<()> {
        // Segments that were recovered early have added their epochs out of order, which would hide older ones.
        self.epochs.clear();
        let first = self.plan.first_unflushed();
        for segment in self.segments.iter().take_while(|segment| segment.base < first) {
            read_epochs(&segment.path, segment.size, &mut self.epochs, self.control)?;
        }
        Ok(())
    }

    /// Step 4: recovers from the segment that holds the recovery point on. The first cut ends the log.
    fn recover_unflushed(&mut self) -> Result<usize> {
        let first = self.plan.first_unflushed();
        let begin = self.segments.iter().position(|segment| segment.base >= first).unwrap_or(self.segments.len());
        let count = self.segments.len() - begin;
        for i in begin..self.segments.len() {
            let all = self.segments.len();
            if self.recover_segment(i, all, false)? > 0 {
                let base = self.segments[i].base;
                let why = format!("an earlier segment, {base}, is damaged");
                for segment in self.segments.split_off(i + 1) {
                    // A broker deletes the snapshots of these segments that it knew before recovery began; one that
                    // recovery has made since stays.
                    if self.plan.snapshots.contains_key(&segment.base) {
                        self.snapshots.remove(&segment.base);
                    }
                    self.remove(&segment, &why)?;
                }
                break;
            }
        }
        Ok(count)
    }

    fn remove(&mut self, segment: &Segment<'_>, why: &str) -> Result<()> {
        let data_end = data_end(&segment.path, 0, self.control)?;
        self.removed.push(Removed { base: segment.base, data_end, why: why.to_owned() });
        Ok(())
    }

    /// Recovers segment `i` on top of the producer state of the first `known` segments. Returns the number of bytes
    /// cut.
    fn recover_segment(&mut self, i: usize, known: usize, early: bool) -> Result<u64> {
        let base = self.segments[i].base;
        let Verified { report, spool } = self.report_of(base)?;
        let spool = *spool;
        let why = self.truncation_reason(i, report, early)?;
        let mut producers = Producers::default();
        self.rebuild_producers(&mut producers, known, self.plan.log_start, base)?;
        let aborted = self.apply(i, report, spool, &mut producers)?;
        if let Some(end) = report.map_end {
            producers.end = end;
        }
        let emptied = matches!(report.end, ScanEnd::OffsetsGoBack { .. });
        let segment = &mut self.segments[i];
        let cut = segment.size.saturating_sub(report.valid_bytes);
        if cut > 0 {
            segment.change.cut = Some(Cut {
                size_before: segment.size,
                size_after: report.valid_bytes,
                data_end: data_end(&segment.path, report.valid_bytes, self.control)?,
                next_offset: report.next_offset,
                why: why.unwrap_or_default(),
            });
        }
        segment.size = report.valid_bytes;
        segment.next_offset = Some(report.next_offset);
        segment.replace_indexes(report, spool);
        if segment.has_transaction_index || aborted.length > 0 {
            let keep = !emptied && aborted.length > 0;
            segment.change.transaction_index =
                Some(if keep { Content::Image(aborted, self.input.spool) } else { Content::Empty });
            segment.has_transaction_index = true;
        }
        if !emptied {
            self.take_snapshot(&mut producers)?;
        }
        Ok(cut)
    }

    /// Why a segment is truncated, if it is. Fails if a broker would not start on it.
    fn truncation_reason(&self, i: usize, report: &SegmentReport, early: bool) -> Result<Option<String>> {
        let path = &self.segments[i].path;
        let at = report.valid_bytes;
        match &report.end {
            ScanEnd::Complete => Ok(None),
            ScanEnd::Torn => Ok(Some(format!("the file ends inside a batch that begins at byte {at}"))),
            ScanEnd::Corrupt { corruption } => Ok(Some(format!("{} at byte {at}", corruption.text()))),
            ScanEnd::Overflow { offset } if self.input.truncate_overflow => {
                Ok(Some(format!("offset {offset} at byte {at} is out of range for the segment")))
            }
            ScanEnd::Overflow { offset } => Err(Error::refused(
                path,
                format!(
                    "offset {offset} at byte {at} is out of range for a segment with base offset {}",
                    report.base_offset
                ),
                "a broker would try to split the segment and fail; --truncate-overflow truncates it at that \
                     byte",
            )),
            ScanEnd::OffsetsGoBack { position } if early => Err(self
                .refuse(path, format!("offsets go backwards at byte {position} of a segment without usable indexes"))),
            ScanEnd::OffsetsGoBack { position } => {
                Ok(Some(format!("offsets go backwards at byte {position}, and a broker empties such a segment")))
            }
            ScanEnd::Refused { position, why, hint } => {
                Err(Error::refused(path, format!("{why} (byte {position})"), hint.clone()))
            }
        }
    }

    /// Applies the epochs, producers and transactions of a segment, and returns its transaction index.
    fn apply(
        &mut self,
        i: usize,
        report: &SegmentReport,
        spool: &dyn Spool,
        producers: &mut Producers,
    ) -> Result<Image> {
        let epochs = &mut self.epochs;
        report.epochs.entries::<EPOCH_BYTES>(spool, |entry| {
            epochs.observe(be!(i32, entry, 0), be!(i64, entry, 4));
            Ok(())
        })?;
        let path = &self.segments[i].path;
        report.producers.entries::<PRODUCER_BYTES>(spool, |entry| {
            let delta = ProducerDelta::decode(entry);
            producers.insert(delta.id);
            producers.check_start(&delta).map_err(|why| self.refuse(path, why))
        })?;
        let mut index = Writer::default();
        let mut last = None;
        report.transactions.entries::<TRANSACTION_BYTES>(spool, |entry| {
            let event = TransactionEvent::decode(entry);
            let aborted = producers.apply_transaction(event).map_err(|why| self.refuse(path, why))?;
            if let Some(entry) = aborted {
                if last.is_some_and(|last| last >= event.offset) {
                    return Err(self.refuse(path, "the abort markers are not in ascending offset order"));
                }
                last = Some(event.offset);
                index.push(&entry, self.input.spool)?;
            }
            Ok(())
        })?;
        report.producers.entries::<PRODUCER_BYTES>(spool, |entry| {
            producers.apply(&ProducerDelta::decode(entry));
            Ok(())
        })?;
        let [index] = Writer::finish([index], self.input.spool)?;
        Ok(index)
    }

    fn take_snapshot(&mut self, producers: &mut Producers) -> Result<()> {
        if producers.end > producers.snapshot_offset {
            let image = producers.snapshot(self.input.spool)?;
            self.snapshots.insert(producers.end, Snapshot::New(image));
            producers.snapshot_offset = producers.end;
        }
        Ok(())
    }

    /// Brings `producers` up to offset `end`, from the newest usable snapshot and the first `known` segments.
    fn rebuild_producers(&mut self, producers: &mut Producers, known: usize, start: i64, end: i64) -> Result<()> {
        let is_up_to_date = producers.is_empty() && producers.end >= end;
        self.load_snapshot(producers, start, end)?;
        if end > producers.end && !is_up_to_date {
            let bases: Vec<i64> = self.segments[..known].iter().map(|segment| segment.base).collect();
            let to_snapshot = &bases[bases.len().saturating_sub(2)..];
            let floor = bases.iter().rposition(|base| *base <= end);
            let first = bases.iter().rposition(|base| *base <= producers.end).unwrap_or(0);
            for (i, &base) in bases.iter().enumerate().skip(first) {
                if base >= end {
                    break;
                }
                let from = base.max(producers.end).max(start);
                producers.end = from;
                if to_snapshot.contains(&base) {
                    self.take_snapshot(producers)?;
                }
                self.replay(producers, i, from, (Some(i) == floor).then_some(end))?;
            }
        }
        producers.end = end;
        self.take_snapshot(producers)
    }

    /// Drops snapshots out of range and loads the newest usable one.
    fn load_snapshot(&mut self, producers: &mut Producers, start: i64, end: i64) -> Result<()> {
        self.snapshots.retain(|offset, _| *offset <= end && *offset > start);
        if end == producers.end {
            producers.end = producers.end.max(start);
            producers.snapshot_offset = self.snapshots.keys().next_back().copied().unwrap_or(start);
            return Ok(());
        }
        producers.clear();
        while let Some((offset, snapshot)) = self.snapshots.iter().next_back().map(|(o, s)| (*o, s.clone())) {
            let (now, expiration) = (self.input.now_ms, self.input.producer_expiration_ms);
            let loaded = match snapshot {
                Snapshot::New(image) => {
                    read_snapshot_image(&image, self.input.spool, |entry| producers.load(entry, now, expiration))?;
                    true
                }
                Snapshot::OnDisk => {
                    let path = self.plan.path.join(format!("{offset:020}.snapshot"));
                    let path = self
                        .plan
                        .snapshots
                        .get(&offset)
                        .map_or(path, |name| self.plan.path.join(self.plan.current_name(name)));
                    read_snapshot(&path, |entry| producers.load(entry, now, expiration))?
                }
            };
            if loaded {
                producers.end = offset;
                producers.snapshot_offset = offset;
                return Ok(());
            }
            self.snapshots.remove(&offset);
        }
        producers.end = start;
        producers.snapshot_offset = start;
        Ok(())
    }

    fn trusted_segment(&self, i: usize) -> TrustedSegment<'a> {
        let segment = &self.segments[i];
        TrustedSegment {
            path: segment.path.clone(),
            base: segment.base,
            size: segment.size,
            index: segment.index.clone(),
        }
    }

    fn replay(&self, producers: &mut Producers, i: usize, from: i64, to: Option<i64>) -> Result<()> {
        let prepared = self.input.replays.get(&self.segments[i].base);
        let untouched = self.segments[i].planned.is_some_and(|planned| planned.early.is_none());
        let (found, spool) = match prepared {
            Some(prepared) if to.is_none() && prepared.from == from && untouched => {
                (prepared.found.clone(), prepared.spool)
            }
            _ => (self.trusted_segment(i).replay(from, to, self.input.spool, self.control)?, self.input.spool),
        };
        let Some(found) = found else { return Ok(()) };
        let path = &self.segments[i].path;
        let mut ids = Vec::new();
        found.producers.entries::<PRODUCER_BYTES>(spool, |entry| {
            let delta = ProducerDelta::decode(entry);
            ids.push(delta.id);
            producers.check_start(&delta).map_err(|why| self.refuse(path, why))
        })?;
        producers.insert_replayed(&ids);
        drop(ids);
        found.transactions.entries::<TRANSACTION_BYTES>(spool, |entry| {
            let event = TransactionEvent::decode(entry);
            producers.apply_transaction(event).map(|_| ()).map_err(|why| self.refuse(path, why))
        })?;
        found.producers.entries::<PRODUCER_BYTES>(spool, |entry| {
            producers.apply(&ProducerDelta::decode(entry));
            Ok(())
        })
    }

    /// Steps 5 to 8: finalises the log end, epochs and producer state, and collects the changes.
    fn finish(mut self, unflushed: usize) -> Result<PartitionChange<'a>> {
        let start = self.plan.log_start;
        let mut end = self.log_end()?;
        if let Some(reached) = end.filter(|end| *end < start) {
            let why = format!("the log ends at offset {reached}, before its start offset {start}");
            for segment in std::mem::take(&mut self.segments) {
                self.remove(&segment, &why)?;
            }
            self.snapshots.clear();
            self.epochs.clear();
            end = None;
        }
        let fresh = self.segments.is_empty().then_some(start);
        let log_end = end.unwrap_or(start);
        let first_segment = self.segments.first().map_or(start, |segment| segment.base);
        let last_segment = self.segments.last().map_or(start, |segment| segment.base);
        self.epochs.cut_end(log_end);
        self.epochs.cut_start(start);
        let log_start = if self.plan.settings.remote_storage { start } else { start.max(first_segment) };
        self.drop_stray_snapshots(fresh, last_segment);
        let mut producers = Producers::default();
        let known = self.segments.len();
        self.rebuild_producers(&mut producers, known, log_start, log_end)?;
        let plan = self.plan;
        let kept = |offset: &i64| matches!(self.snapshots.get(offset), Some(Snapshot::OnDisk));
        let delete_snapshots =
            plan.snapshots.iter().filter(|entry| !kept(entry.0)).map(|entry| entry.1.clone()).collect();
        let write_snapshots = self.snapshots.iter().filter_map(|(offset, snapshot)| match snapshot {
            Snapshot::New(image) => Some((*offset, image.clone())),
            Snapshot::OnDisk => None,
        });
        let epochs = match (self.epochs.dirty, plan.has_epochs_file) {
            (true, _) => Some(self.epochs.format()),
            (false, true) => None,
            (false, false) => Some(String::new()),
        };
        Ok(PartitionChange {
            write_snapshots: write_snapshots.collect(),
            delete_snapshots,
            segments: self.segments.into_iter().map(|segment| segment.change).collect(),
            removed: self.removed,
            fresh,
            spool: self.input.spool,
            epochs,
            log_start,
            log_end,
            first_segment,
            producers: producers.len(),
            unflushed,
            warnings: self.warnings,
        })
    }

    fn log_end(&self) -> Result<Option<i64>> {
        let Some(last) = self.segments.len().checked_sub(1) else {
            return Ok(None);
        };
        let segment = &self.segments[last];
        match segment.next_offset {
            // The broker searches from the last index entry, and finds nothing if the offsets go back after it.
            Some(next) if next > segment.index.last_offset(segment.base)? => Ok(Some(next)),
            _ => self.trusted_segment(last).next_offset(self.control).map(Some),
        }
    }

    /// Deletes the snapshots that match no segment, except the newest if it is not before the last segment.
    fn drop_stray_snapshots(&mut self, fresh: Option<i64>, last_segment: i64) {
        let is_base = |offset: i64| fresh == Some(offset) || self.segments.iter().any(|segment| segment.base == offset);
        let stray: Vec<i64> = self.snapshots.keys().copied().filter(|offset| !is_base(*offset)).collect();
        let keep = stray.last().copied().filter(|offset| *offset >= last_segment);
        for offset in stray.into_iter().filter(|offset| Some(*offset) != keep) {
            self.snapshots.remove(&offset);
        }
    }
}
