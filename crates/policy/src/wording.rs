//! Phrases that several reasons share.
//!
//! A reason is printed after its code (`retention: no ledger is ...`), so its text must not start with the code. It
//! is also printed alone, so it must make sense without the code. Text that several systems share must not use the
//! terms of one, such as topic or subscriber. Reason text is not part of any id.

pub(crate) const NOTHING_DUE: &str = "no ledger is past the time or size limit";

pub(crate) const OTHERS_IN_GRACE: &str =
    "nothing is freed until other stale backlogs are released too, and those are still in their grace period";

/// Describes the `trimtab.keep` label of a JetStream stream or consumer.
pub(crate) fn keep_label(resource: &str, value: &str) -> String {
    format!("the {resource} has the label trimtab.keep = {value:?}")
}
