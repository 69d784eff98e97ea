//! Computes what an action frees logically, on the bookies and in tiered storage.
//!
//! Source: `asyncDeleteLedger` in `ManagedLedgerImpl` (Pulsar 4.2) deletes the BookKeeper copy unless the list marks it
//! as deleted, and the objects of any offload, complete or not.

use trimtab_events::{
    ByteCount, Candidate, Decision, LastLedger, LedgerCandidate, LedgerInfo, LedgerSet, Log, Replication, StorageTotals,
};

use crate::context::Context;
use crate::decide::decide;
use crate::policy::Policy;

/// What a decision would free. `replication` is that of an unreferenced ledger itself, or of a topic's last ledger.
pub fn predict_storage(candidate: &Candidate, decision: &Decision, replication: Option<Replication>) -> StorageTotals {
    sum_deleted(candidate, &decision.ledgers, &decision.offloaded_copies, replication)
}

/// What a decision about a Pulsar subscription would free after the trim of its topic. `None` if there is no such trim.
pub fn predict_storage_after_trim(
    candidate: &Candidate,
    decision: &Decision,
    replication: Option<Replication>,
    policy: &Policy,
    context: &Context<'_>,
) -> Option<StorageTotals> {
    let topic = candidate.topic().filter(|_| decision.consume.is_some())?;
    let trim = Some(decide(topic, policy, context)).filter(|trim| trim.verdict.acts())?;
    let (moved, trimmed) = (LedgerSet::new(&decision.ledgers), LedgerSet::new(&trim.ledgers));
    let copies = LedgerSet::new(&trim.offloaded_copies);
    Some(sum_topic(topic, replication, |id| {
        let ledger = moved.contains(id) && !trimmed.contains(id);
        Deleted { ledger, bookie_copy: ledger && !copies.contains(id) }
    }))
}

/// What an action freed, from the metadata before and after it. `gone` are the ledgers that are no longer listed.
pub fn measure_storage(
    decision: &Decision,
    before: &Candidate,
    after: Option<&Candidate>,
    gone: &[i64],
    replication: Option<Replication>,
) -> StorageTotals {
    if before.topic().is_some() && after.and_then(|after| after.topic()?.ledgers.present()).is_none() {
        return StorageTotals::unknown();
    }
    let listed = after.and_then(|after| after.topic()?.ledgers.present()).into_iter().flatten();
    let copies: Vec<i64> = listed.filter(|info| !is_on_bookies(info)).map(|info| info.id).collect();
    // A hub deletes the ledgers after the action, so finding none gone does not show that nothing was freed.
    let deletes_later = matches!(before, Candidate::Subscriber(log) if matches!(log.log, Log::Hedwig(_)));
    let gone = if deletes_later && gone.is_empty() { &decision.ledgers } else { gone };
    sum_deleted(before, gone, &copies, replication)
}

/// What is deleted of one ledger.
struct Deleted {
    /// The ledger itself, with its copy in tiered storage.
    ledger: bool,
    bookie_copy: bool,
}

/// The totals of deleting `ledgers`, and only the BookKeeper copy of `copies`.
fn sum_deleted(
    candidate: &Candidate,
    ledgers: &[i64],
    copies: &[i64],
    replication: Option<Replication>,
) -> StorageTotals {
    if let Some(topic) = candidate.topic() {
        let (ledgers, copies) = (LedgerSet::new(ledgers), LedgerSet::new(copies));
        return sum_topic(topic, replication, |id| Deleted {
            ledger: ledgers.contains(id),
            bookie_copy: ledgers.contains(id) || copies.contains(id),
        });
    }
    let mut totals = StorageTotals::default();
    if !ledgers.is_empty() {
        // Hedwig's metadata has no sizes.
        let content = if let Candidate::Orphan(ledger) = candidate { ledger.content.present() } else { None };
        let size = content.map_or(Size::UNKNOWN, |content| Size::new(content.bytes, content.entries));
        totals.logical.merge(size.length.into());
        add_bookie_copy(&mut totals, size, replication);
    }
    totals
}

fn sum_topic(
    topic: &LedgerCandidate,
    replication: Option<Replication>,
    deleted: impl Fn(i64) -> Deleted,
) -> StorageTotals {
    let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
    let mut totals = StorageTotals::default();
    for (index, info) in list.iter().enumerate() {
        let size = match &topic.last {
            _ if index + 1 < list.len() || info.closed_ms > 0 => Size::new(info.bytes, info.entries),
            LastLedger::Closed { entries, bytes, .. } => Size::new(Some(*bytes), Some(*entries)),
            LastLedger::Missing => continue,
            LastLedger::Open | LastLedger::Unknown { .. } => Size::UNKNOWN,
        };
        if size.entries == Some(0) {
            continue;
        }
        let deleted = deleted(info.id);
        if deleted.ledger {
            totals.logical.merge(size.length.into());
            // An incomplete offload has left an unknown part of the ledger.
            let tiered = info.offload.map(|offload| ByteCount::from(size.length.filter(|_| offload.complete)));
            totals.tiered.merge(tiered.unwrap_or_default());
        }
        if deleted.bookie_copy && is_on_bookies(info) {
            add_bookie_copy(&mut totals, size, replication);
        }
    }
    totals.bookie_estimated = totals.bookie.bytes > Some(0);
    totals
}

fn is_on_bookies(info: &LedgerInfo) -> bool {
    !info.offload.is_some_and(|offload| offload.bookkeeper_deleted)
}

fn add_bookie_copy(totals: &mut StorageTotals, size: Size, replication: Option<Replication>) {
    let bytes = || match size.entries? {
        0 => Some(0),
        entries => Some(replication?.bookie_bytes(size.length?, entries)),
    };
    totals.bookie.merge(bytes().into());
    totals.bookie_payload.merge(size.length.into());
}

/// The size of a ledger, as far as it is known.
#[derive(Clone, Copy)]
struct Size {
    length: Option<u64>,
    entries: Option<u64>,
}

impl Size {
    const UNKNOWN: Size = Size { length: None, entries: None };

    fn new(length: Option<i64>, entries: Option<i64>) -> Size {
        let unsigned = |number: Option<i64>| u64::try_from(number?).ok();
        Size { length: unsigned(length), entries: unsigned(entries) }
    }
}
