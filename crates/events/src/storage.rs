//! What actions free in each kind of storage.
//!
//! Plan items and outcomes accept no new fields, so each carries its figures as the inputs of a [`Reason`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::internal::units::show_size;
use crate::{Outcome, Reason, Status, Verdict};

/// The reason code of what a plan item would free, or of what an action freed.
pub const STORAGE: &str = "storage";

/// The reason code of what an action on a subscriber would free in addition to the planned trim of its topic. Present
/// only if both free some of the same data.
pub const STORAGE_AFTER_TRIM: &str = "storage-after-trim";

const UNKNOWN: &str = "unknown";
const AT_LEAST: &str = ">=";

/// A number of bytes that may be partly or completely unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ByteCount {
    /// The known bytes; `null` if the size is unknown.
    pub bytes: Option<u64>,
    /// Whether every size is known. If not, `bytes` is a lower bound.
    pub complete: bool,
}

impl Default for ByteCount {
    fn default() -> ByteCount {
        ByteCount::from(Some(0))
    }
}

impl From<Option<u64>> for ByteCount {
    fn from(bytes: Option<u64>) -> ByteCount {
        ByteCount { bytes, complete: bytes.is_some() }
    }
}

impl ByteCount {
    /// Adds another count. An incomplete sum is never 0.
    pub fn merge(&mut self, other: ByteCount) {
        let sum = self.bytes.unwrap_or(0).saturating_add(other.bytes.unwrap_or(0));
        self.complete &= other.complete;
        self.bytes = (self.complete || sum > 0).then_some(sum);
    }

    fn describe(self, estimated: bool, show: &dyn Fn(i64) -> String) -> String {
        let Some(bytes) = self.bytes else { return UNKNOWN.to_owned() };
        let bound = if self.complete { "" } else { "at least " };
        let about = if estimated && self.complete { "about " } else { "" };
        format!("{bound}{about}{}", show(i64::try_from(bytes).unwrap_or(i64::MAX)))
    }

    fn to_input(self) -> String {
        let bound = if self.complete { "" } else { AT_LEAST };
        self.bytes.map_or_else(|| UNKNOWN.to_owned(), |bytes| format!("{bound}{bytes}"))
    }

    fn from_input(input: &str) -> ByteCount {
        match input.strip_prefix(AT_LEAST) {
            Some(bound) => ByteCount { bytes: bound.parse().ok(), complete: false },
            None => input.parse().ok().into(),
        }
    }
}

/// What actions free in each kind of storage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StorageTotals {
    /// The length of the ledgers that cease to exist, counted once however many copies they have.
    pub logical: ByteCount,
    /// The bytes in the entry logs of all bookies: every replica, with the header of each entry. The disk space
    /// returns after garbage collection and compaction.
    pub bookie: ByteCount,
    /// The length of the ledgers that `bookie` counts, for one replica and without entry headers.
    pub bookie_payload: ByteCount,
    /// Whether `bookie` assumes that ledgers have the write quorum and digest type of their topic's last ledger.
    pub bookie_estimated: bool,
    /// The length of the ledgers whose deletion from tiered storage is requested. The deletion is not verified.
    pub tiered: ByteCount,
}

impl StorageTotals {
    /// The totals of ledgers about which nothing is known.
    pub fn unknown() -> StorageTotals {
        let unknown = ByteCount::from(None);
        let bookie_estimated = false;
        StorageTotals { logical: unknown, bookie: unknown, bookie_payload: unknown, bookie_estimated, tiered: unknown }
    }

    /// Whether it is certain that nothing is freed.
    pub fn is_zero(&self) -> bool {
        *self == StorageTotals::default()
    }

    /// Adds the totals of other ledgers.
    pub fn merge(&mut self, other: &StorageTotals) {
        self.logical.merge(other.logical);
        self.bookie.merge(other.bookie);
        self.bookie_payload.merge(other.bookie_payload);
        self.bookie_estimated |= other.bookie_estimated;
        self.tiered.merge(other.tiered);
    }

    /// The name and the text of the logical, bookie and tiered figure. `show` formats a number of bytes.
    pub fn figures(&self, show: &dyn Fn(i64) -> String) -> [(&'static str, String); 3] {
        let mut bookie = self.bookie.describe(self.bookie_estimated, show);
        if self.bookie_payload.bytes > Some(0) {
            bookie += &format!(" ({} before replication)", self.bookie_payload.describe(false, show));
        }
        let tiered = if self.tiered.bytes == Some(0) { "none".to_owned() } else { self.tiered.describe(false, show) };
        [("logical", self.logical.describe(false, show)), ("bookies", bookie), ("tiered storage", tiered)]
    }

    /// The three figures on one line.
    pub fn describe(&self, show: &dyn Fn(i64) -> String) -> String {
        self.figures(show).map(|(name, figure)| format!("{name} {figure}")).join(", ")
    }

    /// The sentences that qualify the bookie and the tiered figure.
    pub fn notes(&self) -> impl Iterator<Item = &'static str> {
        let estimate = "The bookie figure assumes that each ledger has the write quorum of its topic's last ledger.";
        let delay = "Bookie disk space returns only after garbage collection and compaction; see `trimtab disk`.";
        let tiered = "Deletion from tiered storage is not verified; `trimtab disk --tiered` lists leftover objects.";
        let tiered = (self.tiered.bytes > Some(0)).then_some(tiered);
        self.bookie_estimated.then_some(estimate).into_iter().chain([delay]).chain(tiered)
    }

    /// The totals as a reason with the code [`STORAGE`] or [`STORAGE_AFTER_TRIM`].
    pub fn to_reason(&self, code: &'static str) -> Reason {
        let inputs = [
            ("logical_bytes", self.logical.to_input()),
            ("bookie_bytes", self.bookie.to_input()),
            ("bookie_payload_bytes", self.bookie_payload.to_input()),
            ("bookie_estimated", self.bookie_estimated.to_string()),
            ("tiered_bytes", self.tiered.to_input()),
        ];
        let mut says = match self.bookie.bytes {
            Some(_) => format!("{} on bookies", self.bookie.describe(self.bookie_estimated, &show_size)),
            None => "an unknown size on bookies".to_owned(),
        };
        if self.tiered.bytes > Some(0) {
            let size = self.tiered.describe(false, &show_size);
            says += &format!(", and {size} in tiered storage (counted as deletion requested, not verified)");
        } else if self.tiered.bytes.is_none() {
            says += ", and an unknown size in tiered storage";
        }
        Reason { rule: code.into(), says, inputs: inputs.map(|(name, value)| (name.into(), value.into())).into() }
    }

    /// The totals in the reason with this code, if there is one. A missing or malformed figure is unknown.
    pub fn from_reasons(reasons: &[Reason], code: &str) -> Option<StorageTotals> {
        let inputs = &reasons.iter().find(|reason| reason.rule == code)?.inputs;
        let count = |name: &str| ByteCount::from_input(inputs.get(name).map_or(UNKNOWN, |input| input));
        Some(StorageTotals {
            logical: count("logical_bytes"),
            bookie: count("bookie_bytes"),
            bookie_payload: count("bookie_payload_bytes"),
            bookie_estimated: inputs.get("bookie_estimated").is_some_and(|input| input == "true"),
            tiered: count("tiered_bytes"),
        })
    }
}

impl Outcome {
    /// What the action freed, for a target with bookies. Unknown if the action ran without recording that, as after a
    /// restart or in release 0.1.0.
    pub fn storage(&self) -> StorageTotals {
        StorageTotals::from_reasons(&self.reasons, STORAGE).unwrap_or_else(|| {
            let ran = self.before.is_some() && self.status != Status::Skipped && self.verdict != Verdict::Mark;
            if !ran && self.freed.is_empty() {
                return StorageTotals::default();
            }
            let logical = u64::try_from(self.freed_bytes).ok().filter(|bytes| *bytes > 0).into();
            StorageTotals { logical, ..StorageTotals::unknown() }
        })
    }

    /// The reasons for the status and the notes, without the [`STORAGE`] figures.
    pub fn explanations(&self) -> impl Iterator<Item = &Reason> {
        self.reasons.iter().filter(|reason| reason.rule != STORAGE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sum_with_an_unknown_part_is_a_lower_bound_and_never_zero() {
        let mut sum = ByteCount::default();
        sum.merge(None.into());
        assert_eq!(sum, ByteCount { bytes: None, complete: false });
        sum.merge(Some(7).into());
        assert_eq!(sum, ByteCount { bytes: Some(7), complete: false });
    }

    #[test]
    fn totals_survive_the_round_trip_through_a_reason() {
        let mut partial = StorageTotals { logical: Some(7).into(), bookie_estimated: true, ..Default::default() };
        let complete = partial;
        partial.merge(&StorageTotals::unknown());
        for totals in [StorageTotals::default(), StorageTotals::unknown(), complete, partial] {
            assert_eq!(StorageTotals::from_reasons(&[totals.to_reason(STORAGE)], STORAGE), Some(totals));
        }
        let empty = Reason { inputs: Default::default(), ..complete.to_reason(STORAGE) };
        assert_eq!(StorageTotals::from_reasons(&[empty], STORAGE), Some(StorageTotals::unknown()));
    }
}
