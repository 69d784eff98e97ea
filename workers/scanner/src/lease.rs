//! Renews and releases the leases of scans and shards.

use tokio_util::sync::CancellationToken;
use tracing::warn;
use trimtab_bus::{BusError, Lease};
use trimtab_events::ScanRef;
use trimtab_runtime::timers;
use trimtab_runtime::worker::Failure;
use trimtab_state::scans::Leader;
use trimtab_target_api::Class;
use uuid::Uuid;

use crate::scanner::Scanner;

impl Scanner {
    /// Runs `work` while renewing the scan lease and the leader's heartbeat.
    pub(crate) async fn while_leading<T>(
        &self,
        lease: &mut Lease,
        scan: ScanRef,
        work: impl Future<Output = T>,
    ) -> Result<T, Failure> {
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                () = tokio::time::sleep(timers::lease() / 3) => {
                    self.renew_lease(lease).await?;
                    let leader = Leader { scan, ended: false, at_ms: self.now_ms() };
                    self.scans.lead(&self.parts.target, &leader).await?;
                }
            }
        }
    }

    /// Runs `read` while renewing a shard's lease. A rate-limited read or a full queue can block for longer than the lease.
    pub(crate) async fn while_reading(
        &self,
        lease: &mut Lease,
        scan: Uuid,
        read: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let ended = CancellationToken::new();
        let read = async {
            let result = read.await;
            ended.cancel();
            Ok(result)
        };
        // A renewal is never cancelled: if it took effect, the next one would conflict with it.
        let renew = async {
            while ended.run_until_cancelled(tokio::time::sleep(timers::lease() / 3)).await.is_some() {
                self.renew_shard_lease(lease, scan).await?;
            }
            Ok::<(), Failure>(())
        };
        let (result, ()) = futures::future::try_join(read, renew).await?;
        result
    }

    /// Renews a shard's lease and the leader's heartbeat. Fails if the lease was lost or the scan was superseded.
    pub(crate) async fn renew_shard_lease(&self, lease: &mut Lease, scan: Uuid) -> Result<(), Failure> {
        self.renew_lease(lease).await?;
        if !self.scans.leads(&self.parts.target, scan, self.now_ms()).await? {
            return Err(Failure::new(Class::Gone, format!("scan {scan} has ended or was superseded by another scan")));
        }
        Ok(())
    }

    /// `None` if another process holds it.
    pub(crate) async fn acquire_scan_lease(&self) -> Result<Option<Lease>, Failure> {
        let name = format!("scan.{}", self.parts.target);
        Ok(self.parts.store.acquire(&name, &self.parts.instance, timers::lease()).await?)
    }

    async fn renew_lease(&self, lease: &mut Lease) -> Result<(), Failure> {
        self.parts.store.renew(lease, &self.parts.instance).await.map_err(|e| match e {
            BusError::Conflict { .. } => {
                let why = format!("the lease {} was lost; its new holder continues the work", lease.name);
                Failure::new(Class::Transient, why)
            }
            other => other.into(),
        })
    }

    pub(crate) async fn release_lease(&self, lease: Lease) {
        let name = lease.name.clone();
        if let Err(e) = self.parts.store.release(lease).await {
            warn!(lease = name, error = %e, "cannot release a lease; it will expire");
        }
    }
}
