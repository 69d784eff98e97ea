//! Observes which shard a planner is reading.

use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use trimtab_events::internal::byte_causes::StoredPart;
use trimtab_events::names::Alias;
use trimtab_events::{Candidate, Replication, Scope, SubscriberCandidate};
use trimtab_target_api::internal::loading::Loading;
use trimtab_target_api::{Changes, Finding, Inventory, Item, ReadsOf, Result, Shard};

use super::Sample;

/// Forwards every call unchanged. A planner reads shards one at a time, so starting a shard finishes the previous one.
pub(super) struct TrackedInventory {
    inner: Arc<dyn Inventory>,
    /// The inventory's count of operations before this scan.
    earlier_operations: u64,
    position: Mutex<Position>,
}

#[derive(Default)]
struct Position {
    shards: u64,
    finished: u64,
    current: Option<Shard>,
}

impl Position {
    fn start(&mut self, shard: &str) {
        // A retry starts the same shard again.
        if self.current.replace(shard.to_owned()).is_some_and(|previous| previous != shard) {
            self.finished += 1;
        }
    }
}

impl TrackedInventory {
    pub(super) fn new(inner: Arc<dyn Inventory>) -> TrackedInventory {
        TrackedInventory { earlier_operations: inner.operations(), inner, position: Mutex::default() }
    }

    pub(super) fn sample(&self) -> Sample {
        let operations = self.inner.operations().saturating_sub(self.earlier_operations);
        let position = self.position.lock();
        Sample { finished_shards: position.finished, shards: position.shards, operations }
    }
}

// A default method that is not forwarded would change the plan: protections depend on `aliases`, for example.
#[deny(clippy::missing_trait_methods)]
impl Inventory for TrackedInventory {
    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<Shard>>> {
        Box::pin(async move {
            let shards = self.inner.shards(scope).await?;
            self.position.lock().shards = shards.len() as u64;
            Ok(shards)
        })
    }

    fn scan<'a>(&'a self, shard: &'a str, scope: &'a Scope, reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        self.position.lock().start(shard);
        self.inner.scan(shard, scope, reads)
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        self.inner.identity()
    }

    fn fingerprint(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        self.inner.fingerprint()
    }

    fn has_fingerprint<'a>(&'a self, fingerprint: &'a [String]) -> BoxFuture<'a, Result<bool>> {
        self.inner.has_fingerprint(fingerprint)
    }

    fn aliases(&self) -> Vec<Alias> {
        self.inner.aliases()
    }

    fn referenced_bytes(&self) -> Option<u64> {
        self.inner.referenced_bytes()
    }

    fn stored_parts<'a>(
        &'a self,
        log: &'a SubscriberCandidate,
        released: &'a [&'a str],
    ) -> BoxFuture<'a, Vec<StoredPart>> {
        self.inner.stored_parts(log, released)
    }

    fn loading(&self) -> Option<&dyn Loading> {
        self.inner.loading()
    }

    fn has_bookies(&self) -> bool {
        self.inner.has_bookies()
    }

    fn replication(&self, candidate: &Candidate) -> Option<Replication> {
        self.inner.replication(candidate)
    }

    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.inner.matched_filters(scope)
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        self.inner.observe(subject)
    }

    fn follow(&self) -> BoxFuture<'_, Result<Box<dyn Changes>>> {
        self.inner.follow()
    }

    fn operations(&self) -> u64 {
        self.inner.operations()
    }

    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        self.inner.reachable()
    }

    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        self.inner.examine()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retried_shard_is_counted_once() {
        let mut position = Position::default();
        for shard in ["t/a", "t/b", "t/b", "t/c"] {
            position.start(shard);
        }
        assert_eq!(position.finished, 2);
    }
}
