//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub mod systems;

/// Decodes and forwards audit records.
pub mod audit {
    pub use crate::journal::forward::{Forwarding, warn_unpublished};
    pub use crate::journal::reader::search_active_segment;
    pub use crate::journal::views::*;
}

pub use crate::metrics::work::record_due_work;
use crate::metrics::{Declaration, Kind};

/// Whether an unplanned change has stopped the target.
pub static TARGET_STOPPED: Declaration = Declaration {
    name: "trimtab.target.stopped",
    kind: Kind::Gauge,
    unit: "",
    labels: &[],
    says: "1 while no action starts because one had an unplanned effect, until a user confirms that.",
};

/// Makes `span` a child of a caller's span. `header` looks up `traceparent` and `tracestate`. An invalid value is ignored.
pub fn follow_caller(span: &tracing::Span, header: impl Fn(&str) -> Option<String>) {
    // The state is copied into every event. W3C Trace Context allows this limit.
    let state = header("tracestate").filter(|state| state.len() <= 512);
    crate::telemetry::follow(span, &trimtab_events::Trace { parent: header("traceparent"), state });
}

/// Escapes every control and direction character, so that the text stays on one line and in order.
pub fn printable(text: &str) -> String {
    let is_unsafe = |c: char| c.is_control() || crate::terminal::changes_layout(c);
    text.chars().map(|c| if is_unsafe(c) { c.escape_default().to_string() } else { c.to_string() }).collect()
}
