//! Stops a process gracefully.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_bus::Role;
use trimtab_executor::internal::Namespaces;
use trimtab_target_api::internal::response_timeout;

use super::Process;

/// The longest time from the stop signal to exit. Workers get 25 s to finish the events in flight, and the remainder is
/// for returning unstarted events to the bus. docs/operations.md, `--help` and the manifests in deploy/kubernetes state
/// this value.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the audit worker continues after the last action. On NATS, other processes can keep its queue filled.
const OUTCOMES_TIMEOUT: Duration = Duration::from_secs(2);

/// The namespaces of one attempt to start a target.
#[derive(Clone)]
pub(super) struct Woken {
    namespaces: Arc<Namespaces>,
    abandoned: CancellationToken,
}

impl Process {
    /// A token that is cancelled after `stop`, once the actions in flight have ended and their outcomes are counted.
    pub(crate) fn stop_after_outcomes(&self) -> CancellationToken {
        let (process, counted) = (self.clone(), CancellationToken::new());
        let guard = counted.clone().drop_guard();
        let wait = async move {
            process.stop.cancelled().await;
            process.executors.close();
            process.executors.wait().await;
            let drained = async {
                while process.backends.bus.depth(Role::Audit).await.is_ok_and(|depth| depth > 0) {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            };
            let _ = tokio::time::timeout(response_timeout(OUTCOMES_TIMEOUT), drained).await;
            drop(guard);
        };
        self.tasks.spawn(wait.boxed());
        counted
    }

    pub(super) fn release_at_shutdown(&self, namespaces: Arc<Namespaces>) {
        let mut all = self.namespaces.lock();
        // Each failed attempt to start would keep its connections. The store lists what it has woken.
        all.retain(|woken| !woken.abandoned.is_cancelled());
        all.push(Woken { namespaces, abandoned: self.stop_quotas.clone() });
    }

    async fn release_namespaces(&self) {
        let all = self.namespaces.lock().clone();
        futures::future::join_all(all.iter().map(|woken| woken.namespaces.release())).boxed().await;
    }

    /// Stops all workers and waits up to [`DRAIN_TIMEOUT`] for the work in flight.
    pub(crate) async fn shut_down(self) {
        // A command that ends by itself has the time to release a large namespace.
        if !self.stop.is_cancelled() {
            self.release_namespaces().await;
        }
        self.stop.cancel();
        let drained = tokio::time::timeout(response_timeout(DRAIN_TIMEOUT), async {
            self.tasks.close();
            self.tasks.wait().await;
            self.release_namespaces().await;
            // The work in flight needed the quotas until now.
            self.stop_quotas.cancel();
            self.quota_tasks.close();
            self.quota_tasks.wait().await;
            // Makes the fetched but unstarted events available to other processes immediately.
            let buses = self.target_buses.lock().clone();
            futures::future::join_all(buses.iter().chain([&self.backends.bus]).map(|bus| bus.close())).await;
            #[cfg(feature = "nats")]
            if let Some(nats) = &self.backends.nats
                && let Err(e) = nats.flush().await
            {
                warn!(
                    error = %e,
                    "some acknowledgements did not reach NATS; those events will be redelivered and recognised \
                     as duplicates"
                );
            }
            self.ended.cancel();
            self.status_tasks.close();
            // Do not wait long for a client that keeps its connection open.
            let _ = tokio::time::timeout(Duration::from_secs(2), self.status_tasks.wait()).await;
        });
        if drained.await.is_err() {
            warn!(within_s = DRAIN_TIMEOUT.as_secs(), "shutdown timed out; the interrupted events will be redelivered");
        }
    }
}
