//! Combines concurrent requests for one key into one operation.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, Shared};
use tokio::sync::oneshot;

/// How long a batch waits for the previous one, so that a stalled operation does not stall later ones.
const MAX_TURN_WAIT: Duration = Duration::from_millis(100);

/// Combines concurrent requests for one key into one operation.
///
/// A request never joins an operation that has started. A shared read therefore sees everything that was stored before
/// the request, as a read of its own would. Requests that arrive during an operation form the next batch.
///
/// Every caller of a batch drives it, so one that is cancelled or not polled does not delay the others.
pub struct Batcher<K, Q, R> {
    queues: Arc<Mutex<HashMap<K, Queue<Q, R>>>>,
}

/// Exists while a key has callers.
struct Queue<Q, R> {
    callers: usize,
    /// Held by the running batch.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// The batch that has not started yet, and its requests.
    next: Option<Shared<BoxFuture<'static, ()>>>,
    requests: Vec<(Q, oneshot::Sender<R>)>,
}

impl<K, Q, R> Default for Batcher<K, Q, R> {
    fn default() -> Self {
        Batcher { queues: Arc::default() }
    }
}

impl<K, Q, R> Clone for Batcher<K, Q, R> {
    fn clone(&self) -> Self {
        Batcher { queues: self.queues.clone() }
    }
}

impl<K, Q, R> Batcher<K, Q, R> {
    /// Whether no caller is waiting for any key.
    pub fn is_idle(&self) -> bool {
        self.lock().is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, Queue<Q, R>>> {
        // No code panics while it holds this lock.
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Clone + Eq + Hash + Send + 'static, Q: Send + 'static, R: Send + 'static> Batcher<K, Q, R> {
    /// Adds `request` to the next batch of `key` and returns its result.
    ///
    /// Only the first caller's `delay` and `operation` are used, so those of one key must be interchangeable. The batch
    /// accepts requests until `delay` has ended. `operation` gets them in order of arrival, without cancelled ones.
    ///
    /// # Panics
    /// If `operation` does not return one result for each request.
    pub async fn submit<F: Future<Output = Vec<R>> + Send + 'static>(
        &self,
        key: K,
        request: Q,
        delay: impl Future<Output = ()> + Send + 'static,
        operation: impl FnOnce(Vec<Q>) -> F + Send + 'static,
    ) -> R {
        // Declared first, so that it is dropped after this caller's receiver and its handle of the batch.
        let _caller;
        let (sender, result) = oneshot::channel();
        let batch = {
            let mut queues = self.lock();
            let empty = || Queue { callers: 0, turn: Arc::default(), next: None, requests: Vec::new() };
            let Queue { callers, turn, next, requests } = queues.entry(key.clone()).or_insert_with(empty);
            *callers += 1;
            requests.push((request, sender));
            let create = || self.clone().run_batch(key.clone(), turn.clone(), delay, operation).boxed().shared();
            next.get_or_insert_with(create).clone()
        };
        _caller = CallerGuard { batcher: self, key };
        // Let the other callers that are ready join before the batch is first polled.
        tokio::task::yield_now().await;
        batch.await;
        result.await.expect("a batched operation returns one result for each request")
    }

    async fn run_batch<F: Future<Output = Vec<R>>>(
        self,
        key: K,
        turn: Arc<tokio::sync::Mutex<()>>,
        delay: impl Future<Output = ()>,
        operation: impl FnOnce(Vec<Q>) -> F,
    ) {
        let _turn = tokio::time::timeout(MAX_TURN_WAIT, turn.lock()).await;
        delay.await;
        let requests = self.lock().get_mut(&key).map(|queue| {
            queue.next = None;
            std::mem::take(&mut queue.requests)
        });
        let waiting = requests.into_iter().flatten().filter(|(_, sender)| !sender.is_closed());
        let (requests, senders): (Vec<Q>, Vec<_>) = waiting.unzip();
        for (result, sender) in operation(requests).await.into_iter().zip(senders) {
            // The caller may have been cancelled.
            let _ = sender.send(result);
        }
    }
}

impl<K: Clone + Eq + Hash + Send + 'static, R: Clone + Send + 'static> Batcher<K, (), R> {
    /// Returns the result of a read of `key` that starts after this call. `read` must do nothing until it is polled.
    pub async fn share(
        &self,
        key: K,
        delay: impl Future<Output = ()> + Send + 'static,
        read: impl Future<Output = R> + Send + 'static,
    ) -> R {
        self.submit(key, (), delay, |callers| async move { vec![read.await; callers.len()] }).await
    }
}

/// Removes a key's queue, or its next batch, when the last caller of it returns or is cancelled.
struct CallerGuard<'a, K: Eq + Hash, Q, R> {
    batcher: &'a Batcher<K, Q, R>,
    key: K,
}

impl<K: Eq + Hash, Q, R> Drop for CallerGuard<'_, K, Q, R> {
    fn drop(&mut self) {
        let mut queues = self.batcher.lock();
        let Some(queue) = queues.get_mut(&self.key) else { return };
        queue.callers -= 1;
        if queue.callers == 0 {
            let queue = queues.remove(&self.key);
            // Dropping a batch drops its operation, which may use this batcher.
            drop(queues);
            drop(queue);
        } else if queue.requests.iter().all(|(_, sender)| sender.is_closed()) {
            // Nobody polls the next batch any more, and its delay may hold a rate limiter's lock.
            let abandoned = (queue.next.take(), std::mem::take(&mut queue.requests));
            drop(queues);
            drop(abandoned);
        }
    }
}
