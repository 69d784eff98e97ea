//! Detects leases that the server has failed to expire.
//!
//! After a failed write on a full disk, nats-server can restore a lease without its timer. That lease would block its
//! scan forever. Clocks may differ between machines, so this module only measures how long a lease has stayed
//! unchanged.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The additional time that the server gets to expire a lease itself.
const GRACE: Duration = Duration::from_secs(2);

/// Far above any lease's duration. This process may never ask for the lease of a deleted shard again.
const FORGET_AFTER: Duration = Duration::from_secs(3600);

/// For each lease that another process holds: its revision, and when this process first read that revision.
#[derive(Default)]
pub(super) struct ObservedLeases(Mutex<HashMap<String, (u64, Instant)>>);

impl ObservedLeases {
    /// Records that a lease was read at `revision`. Returns whether it has gone without renewal for longer than `ttl`.
    pub(super) fn observe_expired(&self, name: &str, revision: u64, ttl: Duration) -> bool {
        let mut leases = self.0.lock();
        match leases.get(name) {
            Some((known, since)) if *known == revision => since.elapsed() > ttl.saturating_add(GRACE),
            _ => {
                leases.retain(|_, (_, since)| since.elapsed() < FORGET_AFTER);
                leases.insert(name.to_owned(), (revision, Instant::now()));
                false
            }
        }
    }

    pub(super) fn forget(&self, name: &str) {
        self.0.lock().remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lease_expires_only_if_its_revision_stays_the_same() {
        let (leases, ttl) = (ObservedLeases::default(), Duration::from_secs(30));
        for revision in 1..=3 {
            assert!(!leases.observe_expired("renewed", revision, ttl));
            assert_eq!(leases.observe_expired("abandoned", 7, ttl), revision == 3);
            tokio::time::advance(ttl).await;
        }
        tokio::time::advance(FORGET_AFTER).await;
        leases.observe_expired("new", 1, ttl);
        assert_eq!(leases.0.lock().len(), 1);
    }
}
