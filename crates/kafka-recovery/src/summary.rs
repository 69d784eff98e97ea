//! Summarises a segment's effect on its partition's state, without knowing that state.
//!
//! Producers, open transactions and leader epochs depend on everything before a segment. So that segments can be read
//! in any order, a scan reduces each to three lists whose size depends on producers and transactions, not on batches:
//!
//! - **epochs**: (epoch `i32`, base offset `i64`) whenever the leader epoch rises inside the segment;
//! - **producers**: one [`ProducerDelta`] per producer in order of first appearance, the net effect of all its batches;
//! - **transactions**: first batch and end of each transaction in log order, which is what the transaction index and
//!   its "last stable offset" need.
//!
//! `fold` applies the lists in offset order, so the log is not read a second time.

use std::collections::HashMap;

use crate::batch::{BatchHeader, Marker, be};
use crate::error::Result;
use crate::spool::{Spool, Writer};

/// Bytes of an encoded [`ProducerDelta`].
pub(crate) const PRODUCER_BYTES: usize = 43;
/// Bytes of an encoded [`TransactionEvent`].
pub(crate) const TRANSACTION_BYTES: usize = 17;
/// Bytes of an encoded rise of the leader epoch.
pub(crate) const EPOCH_BYTES: usize = 12;

/// The fields of a producer's last data batch that a snapshot stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LastBatch {
    pub(crate) last_sequence: i32,
    pub(crate) last_offset: i64,
    pub(crate) offset_delta: i32,
}

/// A segment's effect on the last batch that was known for a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastData {
    /// The batch stays, if the producer's epoch before the segment equals its first epoch in the segment.
    Kept,
    /// The batch is forgotten: the producer epoch changed and no data followed.
    Gone,
    /// A batch of this segment replaces it.
    Replaced(LastBatch),
}

/// The net effect of a segment on one producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerDelta {
    pub(crate) id: i64,
    /// The first batch is data outside a transaction: a broker fails on it if a transaction is open at that point.
    pub(crate) starts_non_transactional: bool,
    /// Producer epoch of the first and of the last batch; `None` when only empty control batches were seen.
    pub(crate) epochs: Option<(i16, i16)>,
    pub(crate) data: LastData,
    pub(crate) coordinator_epoch: Option<i32>,
    pub(crate) timestamp: i64,
}

/// A transaction begins or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TransactionEvent {
    pub(crate) kind: TransactionKind,
    pub(crate) producer_id: i64,
    /// Base offset of the first batch, or of the marker.
    pub(crate) offset: i64,
}

/// The kind of a [`TransactionEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionKind {
    /// Begins here, unless the producer's transaction is open already.
    Begin,
    Commit,
    Abort,
}

/// The state of a producer's transaction, as far as the scanned part of the segment shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TransactionState {
    Unknown,
    Open,
    Closed,
}

/// What the scan must do after a batch.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BatchVerdict {
    Continue,
    /// Keep this batch and truncate after it.
    CutAfter,
    /// A broker would not start.
    Refuse(&'static str),
}

/// Builds the three lists.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    by_id: HashMap<i64, usize>,
    deltas: Vec<(ProducerDelta, TransactionState)>,
    pub(crate) transactions: Writer,
    pub(crate) epochs: Writer,
    highest_epoch: Option<i32>,
    /// Last offset + 1 of the last batch of magic 2.
    pub(crate) map_end: Option<i64>,
}

impl Summary {
    /// Records an increase of the leader epoch. An epoch that is not above the segment's highest so far can never enter
    /// the checkpoint, whose last epoch is at least as high by then.
    pub(crate) fn record_epoch(&mut self, header: &BatchHeader, spool: &dyn Spool) -> Result<()> {
        let epoch = header.leader_epoch;
        if epoch >= 0 && self.highest_epoch.is_none_or(|highest| epoch > highest) {
            self.highest_epoch = Some(epoch);
            self.epochs.push(&epoch.to_be_bytes(), spool)?;
            self.epochs.push(&header.base_offset.to_be_bytes(), spool)?;
        }
        Ok(())
    }

    /// Records a batch's effect on its producer. `marker` reads the record of a control batch.
    pub(crate) fn record_batch(
        &mut self,
        header: &BatchHeader,
        marker: impl FnOnce() -> Result<Marker>,
        spool: &dyn Spool,
    ) -> Result<BatchVerdict> {
        if header.has_producer() {
            let marker = if header.is_control() { Some(marker()?) } else { None };
            match marker {
                Some(Marker::Malformed(_)) => return Ok(BatchVerdict::CutAfter),
                Some(Marker::Refused(why)) => return Ok(BatchVerdict::Refuse(why)),
                _ => {}
            }
            let slot = self.slot(header.producer_id);
            let verdict = match marker {
                Some(Marker::End { abort, coordinator_epoch, timestamp }) => {
                    self.record_marker(slot, header, abort, coordinator_epoch, timestamp, spool)?;
                    BatchVerdict::Continue
                }
                Some(_) => BatchVerdict::Continue,
                None => self.record_data(slot, header, spool)?,
            };
            if verdict != BatchVerdict::Continue {
                return Ok(verdict);
            }
        }
        self.map_end = Some(header.last_offset().wrapping_add(1));
        Ok(BatchVerdict::Continue)
    }

    fn slot(&mut self, id: i64) -> usize {
        let next = self.deltas.len();
        let slot = *self.by_id.entry(id).or_insert(next);
        if slot == next {
            let delta = ProducerDelta {
                id,
                starts_non_transactional: false,
                epochs: None,
                data: LastData::Kept,
                coordinator_epoch: None,
                timestamp: -1,
            };
            self.deltas.push((delta, TransactionState::Unknown));
        }
        slot
    }

    fn record_data(&mut self, slot: usize, header: &BatchHeader, spool: &dyn Spool) -> Result<BatchVerdict> {
        let (delta, state) = &mut self.deltas[slot];
        delta.observe_epoch(header.producer_epoch);
        delta.timestamp = header.max_timestamp;
        delta.data = LastData::Replaced(LastBatch {
            last_sequence: header.last_sequence(),
            last_offset: header.last_offset(),
            offset_delta: header.last_offset_delta,
        });
        match (header.is_transactional(), *state) {
            (false, TransactionState::Open) => {
                return Ok(BatchVerdict::Refuse(
                    "a batch outside a transaction while its producer's transaction is open",
                ));
            }
            (false, TransactionState::Unknown) => {
                delta.starts_non_transactional = true;
                *state = TransactionState::Closed;
            }
            (true, TransactionState::Unknown | TransactionState::Closed) => {
                *state = TransactionState::Open;
                self.record_transaction(TransactionKind::Begin, header, spool)?;
            }
            (true, TransactionState::Open) | (false, TransactionState::Closed) => {}
        }
        Ok(BatchVerdict::Continue)
    }

    fn record_marker(
        &mut self,
        slot: usize,
        header: &BatchHeader,
        abort: bool,
        coordinator_epoch: i32,
        timestamp: i64,
        spool: &dyn Spool,
    ) -> Result<()> {
        let (delta, state) = &mut self.deltas[slot];
        delta.observe_epoch(header.producer_epoch);
        delta.coordinator_epoch = Some(coordinator_epoch);
        delta.timestamp = timestamp;
        if *state != TransactionState::Closed {
            *state = TransactionState::Closed;
            let kind = if abort { TransactionKind::Abort } else { TransactionKind::Commit };
            self.record_transaction(kind, header, spool)?;
        }
        Ok(())
    }

    fn record_transaction(&mut self, kind: TransactionKind, header: &BatchHeader, spool: &dyn Spool) -> Result<()> {
        let event = TransactionEvent { kind, producer_id: header.producer_id, offset: header.base_offset };
        self.transactions.push(&event.encode(), spool)
    }

    /// The encoded producers, and the other two lists.
    pub(crate) fn into_writers(self, spool: &dyn Spool) -> Result<[Writer; 3]> {
        let mut producers = Writer::default();
        for (delta, _) in &self.deltas {
            producers.push(&delta.encode(), spool)?;
        }
        Ok([self.epochs, producers, self.transactions])
    }
}

impl ProducerDelta {
    fn observe_epoch(&mut self, epoch: i16) {
        match &mut self.epochs {
            None => self.epochs = Some((epoch, epoch)),
            Some((_, last)) if *last != epoch => {
                *last = epoch;
                self.data = LastData::Gone;
            }
            Some(_) => {}
        }
    }

    fn encode(&self) -> [u8; PRODUCER_BYTES] {
        let mut out = [0; PRODUCER_BYTES];
        out[..8].copy_from_slice(&self.id.to_be_bytes());
        out[8] = u8::from(self.starts_non_transactional)
            | u8::from(self.epochs.is_some()) << 1
            | u8::from(self.coordinator_epoch.is_some()) << 2;
        let (first, last) = self.epochs.unwrap_or_default();
        out[9..11].copy_from_slice(&first.to_be_bytes());
        out[11..13].copy_from_slice(&last.to_be_bytes());
        out[13..17].copy_from_slice(&self.coordinator_epoch.unwrap_or_default().to_be_bytes());
        out[17..25].copy_from_slice(&self.timestamp.to_be_bytes());
        match self.data {
            LastData::Kept => {}
            LastData::Gone => out[25] = 1,
            LastData::Replaced(batch) => {
                out[25] = 2;
                out[26..30].copy_from_slice(&batch.last_sequence.to_be_bytes());
                out[30..38].copy_from_slice(&batch.last_offset.to_be_bytes());
                out[38..42].copy_from_slice(&batch.offset_delta.to_be_bytes());
            }
        }
        out
    }

    pub(crate) fn decode(raw: &[u8; PRODUCER_BYTES]) -> Self {
        Self {
            id: be!(i64, raw, 0),
            starts_non_transactional: raw[8] & 1 != 0,
            epochs: (raw[8] & 2 != 0).then(|| (be!(i16, raw, 9), be!(i16, raw, 11))),
            coordinator_epoch: (raw[8] & 4 != 0).then(|| be!(i32, raw, 13)),
            timestamp: be!(i64, raw, 17),
            data: match raw[25] {
                0 => LastData::Kept,
                1 => LastData::Gone,
                _ => LastData::Replaced(LastBatch {
                    last_sequence: be!(i32, raw, 26),
                    last_offset: be!(i64, raw, 30),
                    offset_delta: be!(i32, raw, 38),
                }),
            },
        }
    }
}

impl TransactionEvent {
    fn encode(self) -> [u8; TRANSACTION_BYTES] {
        let mut out = [0; TRANSACTION_BYTES];
        out[0] = match self.kind {
            TransactionKind::Begin => 0,
            TransactionKind::Commit => 1,
            TransactionKind::Abort => 2,
        };
        out[1..9].copy_from_slice(&self.producer_id.to_be_bytes());
        out[9..].copy_from_slice(&self.offset.to_be_bytes());
        out
    }

    pub(crate) fn decode(raw: &[u8; TRANSACTION_BYTES]) -> Self {
        Self {
            kind: match raw[0] {
                0 => TransactionKind::Begin,
                1 => TransactionKind::Commit,
                _ => TransactionKind::Abort,
            },
            producer_id: be!(i64, raw, 1),
            offset: be!(i64, raw, 9),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip() {
        let delta = ProducerDelta {
            id: i64::MAX,
            starts_non_transactional: true,
            epochs: Some((-1, 7)),
            data: LastData::Replaced(LastBatch { last_sequence: -1, last_offset: 1 << 40, offset_delta: 3 }),
            coordinator_epoch: Some(9),
            timestamp: -5,
        };
        for delta in [
            delta,
            ProducerDelta { data: LastData::Gone, epochs: None, coordinator_epoch: None, ..delta },
            ProducerDelta { data: LastData::Kept, starts_non_transactional: false, ..delta },
        ] {
            assert_eq!(ProducerDelta::decode(&delta.encode()), delta);
        }
        for kind in [TransactionKind::Begin, TransactionKind::Commit, TransactionKind::Abort] {
            let event = TransactionEvent { kind, producer_id: 4, offset: i64::MIN };
            assert_eq!(TransactionEvent::decode(&event.encode()), event);
        }
    }
}
