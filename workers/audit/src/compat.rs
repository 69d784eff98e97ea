//! Deprecated names.

use trimtab_events::{Body, Event};
use trimtab_runtime::journal::Entry;
use trimtab_runtime::worker::Failure;

use crate::entry::entry_for_event;
use crate::notify::Notifier;

/// The former name of [`Notifier`].
#[deprecated(note = "renamed to `Notifier`")]
pub type Notify = Notifier;

/// The former name of [`entry_for_event`].
#[deprecated(note = "renamed to `entry_for_event`")]
pub fn recorded(event: &Event, body: &Body, trace_id: String) -> Result<Option<(String, Entry)>, Failure> {
    entry_for_event(event, body, trace_id)
}
