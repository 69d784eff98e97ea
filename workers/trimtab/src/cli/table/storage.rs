//! Prints what actions freed on the bookies and in tiered storage.

use trimtab_events::StorageTotals;
use trimtab_scanner::internal::view::describe_storage;

use super::print_text;

/// `None` is for a target without bookies.
pub(crate) fn print_freed_storage(totals: Option<&StorageTotals>) {
    let Some(totals) = totals.filter(|totals| !totals.is_zero()) else { return };
    print_text(&format!("Storage freed: {}; see `trimtab disk`.", describe_storage(totals)));
    // A broker deletes the objects after it has changed the metadata, and forgets them if it restarts.
    if totals.tiered.bytes > Some(0) {
        print_text(
            "The deletion of offloaded data is requested, not verified; `trimtab disk --tiered` lists leftovers.",
        );
    }
}
