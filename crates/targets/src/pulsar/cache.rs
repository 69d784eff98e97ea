//! A short-lived cache, so that a burst of actions shares one check.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use trimtab_target_api::Result;

pub(super) const VALID_FOR: Duration = Duration::from_secs(5);

type Entry<T> = Arc<OnceCell<Computed<T>>>;

struct Computed<T> {
    started: Instant,
    ended: Instant,
    value: T,
}

pub(super) struct TtlCache<T>(Mutex<HashMap<String, Entry<T>>>, Duration);

impl<T: Clone> Default for TtlCache<T> {
    fn default() -> TtlCache<T> {
        TtlCache::valid_for(VALID_FOR)
    }
}

impl<T: Clone> TtlCache<T> {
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
        self.get_or_compute(key, None, Box::pin(compute))
    }

    /// As [`TtlCache::get`], but the value's computation has started at most `age` before this call. With an age of 0,
    /// concurrent callers share a read that is as current as one of their own.
    pub(super) fn get_within(
        &self,
        key: &str,
        age: Duration,
        compute: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        self.get_or_compute(key, Instant::now().checked_sub(age), Box::pin(compute))
    }

    async fn get_or_compute(
        &self,
        key: &str,
        since: Option<Instant>,
        mut compute: impl Future<Output = Result<T>> + Unpin,
    ) -> Result<T> {
        loop {
            let entry = {
                let mut entries = self.0.lock().await;
                entries.retain(|name, entry| match entry.get() {
                    Some(old) => old.ended.elapsed() < self.1 && (name != key || Some(old.started) >= since),
                    None => Arc::strong_count(entry) > 1,
                });
                entries.entry(key.to_owned()).or_default().clone()
            };
            let timed = async {
                let started = Instant::now();
                (&mut compute).await.map(|value| Computed { started, ended: Instant::now(), value })
            };
            let computed = entry.get_or_try_init(|| timed).await?;
            if Some(computed.started) >= since {
                return Ok(computed.value.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_only_a_read_that_starts_after_them() {
        let (cache, reads) = (TtlCache::default(), AtomicU32::new(0));
        let call = async |at_ms| {
            tokio::time::sleep(Duration::from_millis(at_ms)).await;
            let read = async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                Ok(reads.fetch_add(1, Ordering::Relaxed))
            };
            cache.get_within("key", Duration::ZERO, read).await.unwrap()
        };
        assert_eq!(futures::future::join_all([0, 10, 20, 150, 900].map(&call)).await, [0, 1, 1, 2, 3]);
    }
}
