//! Phrases that several reasons share.
//!
//! A reason is printed after its code (`retention: no ledger is ...`), so its text should not repeat the code. It
//! is also printed alone, so it must make sense without the code. Text that several systems share must not use the
//! terms of one, such as topic or subscriber. Reason text is not part of any id.

use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::{Level, Position, Retention};

use crate::Rule;

pub(crate) const NOTHING_DUE: &str = "no ledger is past the time or size limit";

pub(crate) const OTHERS_IN_GRACE: &str =
    "nothing is freed until other stale backlogs are released too, and those are still in their grace period";

/// Describes the `trimtab.keep` label of a JetStream stream or consumer.
pub(crate) fn keep_label(resource: &str, value: &str) -> String {
    format!("the {resource} has the label trimtab.keep = {value:?}")
}

impl Rule {
    /// The name, or the position from 1. The default name `rules[0]` stays, because it is part of the policy hash.
    pub(crate) fn short_name(&self) -> String {
        let number = |name: &str| name.strip_prefix("rules[")?.strip_suffix(']')?.parse::<u32>().ok()?.checked_add(1);
        let show = |name: &str| number(name).map_or_else(|| name.to_owned(), |number| number.to_string());
        Vec::from_iter(self.name.split(" with ").map(show)).join(" with ")
    }

    /// `rule 1` or `rule "legal"`.
    pub(crate) fn label(&self) -> String {
        let name = self.short_name();
        if name == self.name { format!("rule {name:?}") } else { format!("rule {name}") }
    }
}

/// What follows "has acknowledged".
pub(crate) fn show_acknowledged(Position { ledger, entry }: Position) -> String {
    match (ledger, entry) {
        (..0, _) => "nothing".to_owned(),
        (_, ..0) => format!("nothing in ledger {ledger}"),
        _ => format!("only up to entry {entry} of ledger {ledger}"),
    }
}

pub(crate) fn show_retention(Retention { minutes, mib }: Retention) -> String {
    let (time, size) = (|| show_seconds(minutes.saturating_mul(60)), || show_size(mib.saturating_mul(1 << 20)));
    match (minutes, mib) {
        (..0, ..0) => "unlimited".to_owned(),
        (0, 0) => "0".to_owned(),
        (_, ..0) => time(),
        (..0, _) => size(),
        _ => format!("{} and {}", time(), size()),
    }
}

pub(crate) fn level_name(level: Level) -> &'static str {
    match level {
        Level::Topic => "topic",
        Level::Namespace => "namespace",
        Level::Broker => "broker",
    }
}
