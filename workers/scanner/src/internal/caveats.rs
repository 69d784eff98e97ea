//! What applying a plan can delete or miss beyond its totals.

use trimtab_events::internal::count;
use trimtab_events::names::Naming;
use trimtab_events::{PlanNotes, Verdict};
use trimtab_runtime::values::show_bytes;

/// Shown once for a plan with a JetStream purge.
pub const REMOTE_COPIES: &str = "This plan purges streams. Mirrors and sources in other accounts, in other \
    JetStream domains or on leaf nodes cannot be seen and were not checked. \
    `trimtab protect STREAM --by NAME` keeps such a stream.";

/// Whether [`REMOTE_COPIES`] applies to an action.
pub fn purges_stream(verdict: Verdict, subject: &str) -> bool {
    verdict == Verdict::Purge && Naming::split(subject).0 == Some(Naming::JetStream)
}

/// The last ledgers of unknown size that the actions may free.
pub fn unmeasured_ledgers(notes: &PlanNotes) -> u64 {
    notes.accounting.as_ref().map_or(0, |all| all.possibly_freed_ledgers)
}

/// A sentence about [`unmeasured_ledgers`], if there are any.
pub fn describe_unmeasured(notes: &PlanNotes) -> Option<String> {
    let ledgers = Some(unmeasured_ledgers(notes)).filter(|ledgers| *ledgers > 0)?;
    let ledgers = count(ledgers, "last ledger");
    Some(format!("{ledgers} may also be freed, size unknown. No figure or byte limit includes that."))
}

/// A sentence about the other ledgers that brokers may delete when the actions load their topics.
pub fn describe_side_effects(notes: &PlanNotes) -> Option<String> {
    let unmeasured = unmeasured_ledgers(notes);
    let more = notes.side_effects.filter(|more| more.ledgers > unmeasured)?;
    let ledgers = count(more.ledgers - unmeasured, "more ledger");
    let size = show_bytes(i64::try_from(more.bytes).unwrap_or(i64::MAX));
    Some(format!("Brokers may delete {ledgers} ({size}) by their own policies. That counts towards the limits."))
}
