//! Describes amounts and resources in the terms of each system.

use trimtab_events::Verdict;
use trimtab_events::internal::count;
use trimtab_events::names::Naming;

use crate::config::{System, show_bytes};

/// Shown once for a plan with a JetStream purge.
pub(crate) const REMOTE_COPIES: &str = "This plan purges streams. Mirrors and sources in other accounts, in other \
    JetStream domains or on leaf nodes\ncannot be seen and were not checked. \
    `trimtab protect STREAM --by NAME` keeps such a stream.";

pub(crate) fn purges_stream(verdict: Verdict, subject: &str) -> bool {
    verdict == Verdict::Purge && Naming::split(subject).0 == Some(Naming::JetStream)
}

/// The nouns for a log and a subscriber of a system.
pub(super) fn nouns(system: System) -> (&'static str, &'static str) {
    if system == System::JetStream { ("stream", "consumer") } else { ("topic", "subscriber") }
}

/// The size of some ledgers. Hedwig's metadata has no sizes.
pub(crate) fn ledger_size(bytes: i64, system: System) -> String {
    if system == System::Hedwig { "size unknown".to_owned() } else { show_bytes(bytes) }
}

/// What the proposed actions would free.
pub(super) fn reclaimable(ledgers: u64, bytes: i64, system: System) -> String {
    match (system, ledgers) {
        (System::Hedwig, 0) => "0 ledgers".to_owned(),
        (System::Hedwig, _) => format!("{} (size unknown)", count(ledgers, "ledger")),
        (_, 0) => format!("{} (one replica)", show_bytes(bytes)),
        _ => format!("{}, {} (one replica)", count(ledgers, "ledger"), show_bytes(bytes)),
    }
}

/// What the executed actions freed. `acted` is true if any of them may have changed the target.
pub(crate) fn describe_freed(ledgers: u64, bytes: i64, acted: bool, system: System) -> String {
    match (system, ledgers, show_bytes(bytes)) {
        (System::Hedwig | System::JetStream, 0, _) if !acted => "nothing was freed".to_owned(),
        (System::Hedwig, ..) => {
            format!("deleted {} so far (size unknown); hubs delete ledgers later", count(ledgers, "ledger"))
        }
        (_, 0, freed) if bytes > 0 => format!("freed {freed} (one replica)"),
        (System::JetStream, ..) => "no freed bytes were measured".to_owned(),
        (_, _, freed) => format!("deleted {}, {freed} (one replica)", count(ledgers, "ledger")),
    }
}
