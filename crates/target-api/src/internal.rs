//! Items that trimtab's crates share. They are unsupported and can change in any release.

pub mod bookie_control;
pub mod cookie;
pub mod last_check;
pub mod loading;
mod position;
mod server_time;

use std::time::Duration;

pub use self::position::respell;
pub use self::server_time::ServerTime;
pub use crate::identity::{identity_of_urls, is_address, is_recorded_cluster, is_same_cluster};
use crate::pulsar::names::TopicName;
use crate::pulsar::scope::ScopeFilter;

/// How long this process waits for a peer that normally responds at once, given the shipped limit.
///
/// With the `test-timers` feature, `TRIMTAB_TEST_TIMEOUT_FACTOR` multiplies the limit, so that a stall of a busy test
/// machine does not count as a failed peer. Other builds do not read that variable.
pub fn response_timeout(shipped: Duration) -> Duration {
    shipped * factor()
}

#[cfg(not(feature = "test-timers"))]
fn factor() -> u32 {
    1
}

#[cfg(feature = "test-timers")]
fn factor() -> u32 {
    static FACTOR: std::sync::LazyLock<u32> = std::sync::LazyLock::new(|| {
        let Ok(text) = std::env::var("TRIMTAB_TEST_TIMEOUT_FACTOR") else { return 1 };
        let valid = text.parse().ok().filter(|factor| (1..=100).contains(factor));
        valid.unwrap_or_else(|| panic!("TRIMTAB_TEST_TIMEOUT_FACTOR is {text:?}; set it to a number from 1 to 100"))
    });
    *FACTOR
}

/// The sealed entry logs of a bookie, as each directory's last garbage collection found them. Released as
/// `trimtab_targets::bookies::EntryLogUsage`, so it cannot change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EntryLogUsage {
    /// The number of entry logs. It is 0 until the first garbage collection.
    pub logs: u64,
    /// Their bytes that belong to existing ledgers.
    pub live_bytes: u64,
    /// Their live and dead bytes. BookKeeper reports this since 4.18.
    pub total_bytes: Option<u64>,
    /// The number of ledger directories that contribute to these figures.
    pub directories: usize,
}

/// Whether a scope includes an unreferenced ledger, by its ID or by its topic.
pub fn includes_ledger(scope: &ScopeFilter, subject: &str, owner: Option<&TopicName>) -> bool {
    scope.ledger(subject, owner)
}
