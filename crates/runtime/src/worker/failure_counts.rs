//! Counts the failures of each event. The bus's delivery count cannot be used, because it includes deferrals.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use trimtab_events::Event;
use trimtab_target_api::Class;

use super::Failure;

/// Bounds the entries left by events that another process finished.
const MAX_EVENTS: usize = 100_000;

/// Counts are per process. The bus's `max_deliver` bounds the total.
#[derive(Default)]
pub(super) struct FailureCounts(Mutex<BTreeMap<(jiff::Timestamp, String), u64>>);

impl FailureCounts {
    /// Records the result of an attempt. Returns the number of that attempt, not counting deferrals.
    pub(super) fn record(&self, event: &Event, result: &Result<(), Failure>, limit: u64) -> u64 {
        let mut counts = self.0.lock();
        let key = (event.time, event.id.clone());
        let attempt = counts.get(&key).map_or(1, |failures| failures + 1);
        match result {
            Err(Failure::Later { .. }) => {}
            Err(Failure::Failed { class: Class::Transient, .. }) if attempt < limit => {
                counts.insert(key, attempt);
            }
            _ => drop(counts.remove(&key)),
        }
        if counts.len() > MAX_EVENTS {
            counts.pop_first();
        }
        attempt
    }
}
