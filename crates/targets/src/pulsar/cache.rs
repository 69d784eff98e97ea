//! A short-lived cache, so that a burst of actions shares one check.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use trimtab_target_api::Result;

const VALID_FOR: Duration = Duration::from_secs(5);

type Entry<T> = Arc<OnceCell<(Instant, T)>>;

pub(super) struct TtlCache<T>(Mutex<HashMap<String, Entry<T>>>, Duration);

impl<T: Clone> TtlCache<T> {
    pub(super) fn new() -> TtlCache<T> {
        TtlCache::valid_for(VALID_FOR)
    }

    pub(super) fn valid_for(time: Duration) -> TtlCache<T> {
        TtlCache(Mutex::default(), time)
    }

    /// Drops a value, unless it is being computed.
    pub(super) async fn remove(&self, key: &str) {
        self.0.lock().await.retain(|name, entry| name != key || !entry.initialized());
    }

    /// Returns the recent value, or computes it while other callers wait. Errors are not cached.
    pub(super) fn get(&self, key: &str, compute: impl Future<Output = Result<T>>) -> impl Future<Output = Result<T>> {
        // Each level below would hold a copy of the future, and nested caches would overflow the stack.
        self.get_or_compute(key, Box::pin(compute))
    }

    async fn get_or_compute(&self, key: &str, compute: impl Future<Output = Result<T>>) -> Result<T> {
        let entry = {
            let mut entries = self.0.lock().await;
            entries.retain(|_, entry| match entry.get() {
                Some((computed, _)) => computed.elapsed() < self.1,
                None => Arc::strong_count(entry) > 1,
            });
            entries.entry(key.to_owned()).or_default().clone()
        };
        let computed = entry.get_or_try_init(|| async { compute.await.map(|value| (Instant::now(), value)) }).await;
        computed.map(|(_, value)| value.clone())
    }
}
