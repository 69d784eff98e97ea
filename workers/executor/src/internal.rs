//! Items that trimtab's crates share. They are unsupported and can change in any release.

use tokio_util::sync::CancellationToken;

use crate::Executor;
pub use crate::last_check::{LoadCheck, Protections};

/// Makes `stop` cancel the actions that have changed nothing. One without an intent ends with `Failure::Later`.
pub fn cancelled_by(executor: Executor, stop: CancellationToken) -> Executor {
    Executor { stop, ..executor }
}
