//! The lease that keeps two invocations from working on one cluster.

use std::convert::Infallible;
use std::sync::Arc;

use tokio::sync::Mutex;
use tracing::warn;
use trimtab_bus::{BusError, Lease, Store};
use trimtab_events::key_of;
use trimtab_runtime::timers;

/// NATS permissions go by the first segment.
pub(super) fn lease_name(instance_id: &str) -> String {
    format!("compaction/{}", key_of("bookies", instance_id))
}

pub(super) struct Lock {
    store: Arc<dyn Store>,
    name: String,
    holder: String,
    lease: Mutex<Option<Lease>>,
}

impl Lock {
    pub(super) fn new(store: Arc<dyn Store>, instance_id: &str, holder: String) -> Lock {
        Lock { store, name: lease_name(instance_id), holder, lease: Mutex::default() }
    }

    /// Acquires or renews the lease. Returns false if another process holds it.
    pub(super) async fn hold(&self) -> Result<bool, BusError> {
        let mut lease = self.lease.lock().await;
        if let Some(held) = lease.as_mut() {
            match self.store.renew(held, &self.holder).await {
                // A worker that starts on the same SQLite store deletes all leases, so this one may be free.
                Err(BusError::Conflict { .. }) => *lease = None,
                renewed => return renewed.map(|()| true),
            }
        }
        *lease = self.store.acquire(&self.name, &self.holder, timers::lease()).await?;
        Ok(lease.is_some())
    }

    /// A failure only logs, because [`Lock::hold`] is called again before each request.
    pub(super) async fn keep_renewing(&self) -> Infallible {
        loop {
            tokio::time::sleep(timers::lease() / 3).await;
            if let Err(e) = self.hold().await {
                warn!(error = %e, "cannot renew the compaction lock");
            }
        }
    }

    pub(super) async fn release(&self) {
        if let Some(lease) = self.lease.lock().await.take()
            && let Err(e) = self.store.release(lease).await
        {
            warn!(error = %e, "cannot release the compaction lock; it will expire");
        }
    }
}
