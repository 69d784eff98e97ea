//! Describes amounts and resources in the terms of each system.

use trimtab_events::internal::count;
use trimtab_runtime::internal::systems::{Profile, Storage};

use crate::config::show_bytes;

/// The size of some ledgers.
pub(crate) fn ledger_size(bytes: i64, system: &Profile) -> String {
    if system.has_sizes() { show_bytes(bytes) } else { "size unknown".to_owned() }
}

/// What the executed actions freed. `acted` is true if any of them may have changed the target.
pub(crate) fn describe_freed(ledgers: u64, bytes: i64, acted: bool, system: &Profile) -> String {
    match (system.storage, ledgers, show_bytes(bytes)) {
        (Storage::UnsizedLedgers | Storage::Messages, 0, _) if !acted => "nothing was freed".to_owned(),
        (Storage::UnsizedLedgers, ..) => {
            format!("deleted {} so far (size unknown); hubs delete ledgers later", count(ledgers, "ledger"))
        }
        (_, 0, freed) if bytes > 0 => format!("freed {freed} (one replica)"),
        (Storage::Messages, ..) => "no freed bytes were measured".to_owned(),
        (_, _, freed) => format!("deleted {}, {freed} (one replica)", count(ledgers, "ledger")),
    }
}
