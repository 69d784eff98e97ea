//! Items that trimtab's crates share. They are unsupported and can change in any release.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::Executor;
pub use crate::last_check::{LoadCheck, Protections};
pub use crate::load::{TopicFacts, skipped};
pub use crate::namespaces::Namespaces;
pub use crate::stop::is_stop;

/// Makes `stop` cancel the actions that have changed nothing. One without an intent ends with `Failure::Later`.
pub fn cancelled_by(executor: Executor, stop: CancellationToken) -> Executor {
    Executor { stop, ..executor }
}

/// The namespaces that an executor wakes. Release them before the process exits.
pub fn namespaces_of(executor: &Executor) -> Arc<Namespaces> {
    executor.namespaces.clone()
}
