//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub mod bookies;
pub mod byte_causes;
pub mod cause;
pub mod glob;
pub mod input;
pub mod large_deletion;
pub mod load;
pub mod orphan_sizes;
pub mod record;
pub mod shared_backlog;
pub mod shares;
pub mod units;
pub mod v1;

use std::fmt::Display;

use serde_json::Value;

use self::record::PublishedRecord;
pub use crate::disk::condition::{BookieCondition, BookieMode, FullDirectory, Suspension};
pub use crate::disk::volume::{JournalSavings, Volume};
pub use crate::names::escapes::{changes_layout, unescape};
pub use crate::names::filter::NameFilter;
pub use crate::names::pattern::parse_printed;
pub use crate::names::set::matching_subscriptions;
use crate::{
    Body, Decision, Event, Invalid, LedgerCandidate, Outcome, PlanDocument, PlanItem, PublishedDiskReport, Reason,
    STORAGE, Status, StorageTotals, SubscriberCandidate, TopicState, Verdict,
};

/// The reason code for a possible reference in a cursor ledger. A scan stores it as unknown references, so a worker
/// that does not know the code also keeps the ledger. It is not a code of
/// [`OrphanCandidate::report_only`](crate::OrphanCandidate::report_only): those ledgers are known to be unreferenced.
pub const CURSOR_LEDGER: &str = "cursor-ledger";

/// Shows the `freed_bytes` of an outcome, which leave out any ledger of unknown size. `None` if no size is known.
pub fn show_freed(bytes: i64, reasons: &[Reason], show: impl Fn(i64) -> String) -> Option<String> {
    let totals = StorageTotals::from_reasons(reasons, STORAGE).unwrap_or_default();
    let tiered = if totals.tiered.bytes > Some(0) { " (tiered storage: deletion requested)" } else { "" };
    let bound = if totals.logical.complete { "" } else { "at least " };
    (totals.logical.complete || bytes > 0).then(|| format!("{bound}{}{tiered}", show(bytes)))
}

/// The `freed_bytes` of an outcome, or `None` where their 0 can mean that nothing was measured. `status` and `verdict`
/// are names, because an audit record can be from another release.
pub fn measured_bytes(status: &str, verdict: &str, freed: i64, predicted: i64, reasons: &[Reason]) -> Option<i64> {
    let may_have_freed = predicted > 0 && status != Status::Skipped.name() && verdict != Verdict::Mark.name();
    let is_measured = freed > 0 || reasons.iter().any(|reason| reason.rule == STORAGE);
    (is_measured || !may_have_freed).then_some(freed)
}

/// The payload of any event. [`Body`] is released and cannot grow, so a new event type or version is a variant here.
#[derive(Debug)]
#[non_exhaustive]
#[allow(clippy::large_enum_variant, reason = "nearly every event has a body, which should not be allocated again")]
pub enum Message {
    /// A version 1 event of the pipeline.
    V1(Body),
    /// A bookie's disk report.
    DiskReport(Box<PublishedDiskReport>),
    /// A record for the audit log.
    Record(Box<PublishedRecord>),
}

impl Event {
    /// [`Event::body`] for every event type. Unsupported outside trimtab.
    #[doc(hidden)]
    pub fn message(&self) -> Result<Message, Invalid> {
        match &*self.kind {
            PublishedDiskReport::KIND => self.disk_report().map(Box::new).map(Message::DiskReport),
            PublishedRecord::KIND => PublishedRecord::of_event(self).map(Box::new).map(Message::Record),
            _ => self.body().map(Message::V1),
        }
    }
}

/// Parses a large document with the deserializers of the event bodies. A direct call of `serde_json` would compile them
/// again, for each crate and each kind of input.
pub trait FromJson: Sized {
    /// Parses JSON text.
    fn from_json(text: &str) -> serde_json::Result<Self>;

    /// Converts a value by way of its text. Use it only where speed does not matter.
    fn from_json_value(value: &Value) -> serde_json::Result<Self> {
        Self::from_json(&value.to_string())
    }
}

macro_rules! impl_from_json {
    ($($document:ty),+) => {$(
        impl FromJson for $document {
            #[inline(never)]
            fn from_json(text: &str) -> serde_json::Result<Self> {
                serde_json::from_str(text)
            }
        }
    )+};
}

impl_from_json!(Decision, LedgerCandidate, Outcome, PlanDocument, PlanItem, SubscriberCandidate, TopicState);

/// A number with its noun: "1 ledger", "2 ledgers". The noun's plural must end in "s".
pub fn count(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    let suffix = if number == "1" { "" } else { "s" };
    format!("{number} {noun}{suffix}")
}

#[cfg(test)]
mod tests {
    use super::count;

    #[test]
    fn only_one_is_singular() {
        assert_eq!([0, 1, 11].map(|number| count(number, "ledger")), ["0 ledgers", "1 ledger", "11 ledgers"]);
    }
}
