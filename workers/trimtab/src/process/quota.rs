//! Leases a process's quota of the rate limits that all workers of a cluster share.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tracing::warn;
use trimtab_state::quota::{Limited, Paced, Quota};

use super::Process;
use crate::wiring::{self, ConnectedTarget};

/// How long a command waits for the store to renew its rate limit quota. Long enough for a NATS leader election.
const QUOTA_TIMEOUT: Duration = Duration::from_secs(20);

impl Process {
    /// Leases this process's quota of the cluster-wide rate limits: for metadata operations and, with `calls`, for
    /// calls to brokers or hubs.
    pub(crate) async fn lease_quotas(&mut self, live: &ConnectedTarget, role: &str, calls: bool) -> anyhow::Result<()> {
        // Only one process uses a state directory at a time, so a fixed name lets it take over the quota of a killed
        // predecessor.
        let is_only_process = !self.config.has_shared_store();
        let mut member = if is_only_process { role.to_owned() } else { format!("{role}.{}", self.member) };
        // A cluster's Pulsar and orphan targets have separate clients, and so need a quota each.
        if self.config.target() != self.config.cluster() {
            member = format!("{member}.{}", self.config.target());
        }
        let rate = self.config.limits.metadata_rate;
        let metadata: Arc<dyn Limited> = Arc::new(Paced { pace: live.limiter.clone(), limit: rate });
        let mut all = if rate > 0.0 { vec![("metadata", metadata)] } else { Vec::new() };
        all.extend(live.calls.iter().filter(|_| calls).cloned());
        for (what, limited) in all {
            let key = format!("{what}.{}", self.config.cluster());
            let quota = Quota::new(self.backends.store.clone(), &key, &member, limited, self.clock.clone())?;
            quota.heartbeat().await?;
            let quota = Arc::new(quota);
            self.quotas.push(quota.clone());
            let stop = self.stop_quotas.clone();
            self.quota_tasks.spawn(
                async move {
                    tokio::select! { () = stop.cancelled() => {}, () = quota.run_heartbeats() => {} }
                    if let Err(e) = quota.leave().await {
                        warn!(error = %e, "cannot release a rate limit quota; it expires in 10 s");
                    }
                }
                .boxed(),
            );
        }
        Ok(())
    }

    /// Runs the work of a command that must end. Without the store its quota expires, and the work would wait forever.
    pub(crate) async fn while_store_answers<T>(&self, work: impl Future<Output = T>) -> anyhow::Result<T> {
        let expired = async {
            while self.quotas.iter().all(|quota| quota.expired_for() < QUOTA_TIMEOUT) {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        };
        tokio::select! {
            result = work => Ok(result),
            () = expired => {
                let store = wiring::describe_store(&self.config)?;
                anyhow::bail!("{store} stopped renewing the rate limit quota; restore the store and repeat the command")
            }
        }
    }
}
