//! Tells a loaded topic from one whose broker failed. Both have an open last ledger.

use tokio::sync::OnceCell;
use trimtab_events::{Evidence, LastLedger, Loaded};

use super::{NamespaceScan, PulsarInventory};
use crate::managed_ledger::managed_ledger_info;
use crate::pulsar::{TopicName, assemble, policies};
use trimtab_target_api::Result;

impl PulsarInventory {
    /// The state of a topic whose last ledger is open, and whose ledger list was written at `list_zxid`.
    pub(super) async fn read_loaded(&self, scan: &NamespaceScan, name: &TopicName, list_zxid: i64) -> Result<Loaded> {
        let lock = self.read_lock(scan, name, list_zxid).await?;
        let loaded = assemble::loaded(list_zxid, &lock, None);
        if loaded != Loaded::LeftOver {
            return Ok(loaded);
        }
        Ok(match self.loaded_after_split(name, list_zxid, &scan.oldest_broker).await? {
            unknown @ Loaded::Unknown { .. } => Box::pin(self.ask_loaded(scan, name)).await.unwrap_or(unknown),
            loaded => loaded,
        })
    }

    /// Whether the owner of `bundle` has a topic loaded. `None` if the metadata does not show that.
    pub(in crate::pulsar) async fn is_loaded(&self, name: &TopicName, bundle: &str) -> Result<Option<bool>> {
        let Some((value, stat)) = self.stores.get(&name.path()).await? else { return Ok(Some(false)) };
        let list = managed_ledger_info(&value).ok();
        // Loading opens a ledger, except in these.
        let Some(list) = list.filter(|list| !list.terminated && !list.shadow) else { return Ok(None) };
        match self.last_ledger(&list.ledgers).await? {
            LastLedger::Open if self.stores.of("/namespace").orders_revisions() => {}
            LastLedger::Open | LastLedger::Unknown { .. } => return Ok(None),
            LastLedger::Closed { .. } | LastLedger::Missing => return Ok(Some(false)),
        }
        let loaded = match assemble::loaded(stat.modified_zxid, &self.lock_of(name, bundle).await?, None) {
            Loaded::LeftOver => self.loaded_after_split(name, stat.modified_zxid, &OnceCell::new()).await?,
            loaded => loaded,
        };
        Ok(match loaded {
            Loaded::Unknown { .. } => None,
            loaded => Some(loaded == Loaded::Yes),
        })
    }

    /// Checks a topic that looks left over against the current bundles. A split can replace its lock during a scan.
    async fn loaded_after_split(&self, name: &TopicName, list_zxid: i64, oldest: &OnceCell<i64>) -> Result<Loaded> {
        let node = self.stores.get(&format!("/admin/local-policies/{}", name.namespace)).await?;
        let Some((value, split_zxid)) = node.and_then(|(value, stat)| Some((value, assemble::split_zxid(&stat)?)))
        else {
            return Ok(Loaded::LeftOver);
        };
        let lock = match policies::bundle_of(&policies::boundaries(&value).unwrap_or_default(), name.bundle_hash()) {
            Some(bundle) => self.lock_of(name, &bundle).await?,
            None => Evidence::Unknown("the namespace's bundle boundaries cannot be read".to_owned()),
        };
        let loaded = assemble::loaded(list_zxid, &lock, Some(split_zxid));
        // No topic stays loaded in a namespace without owners, or through a restart of all brokers.
        let was_closed = matches!(loaded, Loaded::Unknown { .. })
            && (Some(list_zxid) < self.loads.idle_zxid(&name.namespace).await
                || list_zxid < *oldest.get_or_try_init(|| self.oldest_broker()).await?);
        Ok(if was_closed { Loaded::LeftOver } else { loaded })
    }

    async fn lock_of(&self, name: &TopicName, bundle: &str) -> Result<Evidence<i64>> {
        let lock = self.stores.stat(&format!("/namespace/{}/{bundle}", name.namespace)).await?;
        Ok(lock.map_or(Evidence::Absent, |lock| Evidence::Present(lock.created_zxid)))
    }

    /// The revision at which the longest-running broker registered.
    async fn oldest_broker(&self) -> Result<i64> {
        let mut oldest = i64::MAX;
        for broker in self.stores.children("/loadbalance/brokers").await?.unwrap_or_default() {
            let stat = self.stores.stat(&format!("/loadbalance/brokers/{broker}")).await?;
            oldest = oldest.min(stat.map_or(i64::MAX, |stat| stat.created_zxid));
        }
        Ok(oldest)
    }

    /// The lock of a topic's bundle, read after the ledger list that it is compared with.
    async fn read_lock(
        &self,
        scan: &NamespaceScan,
        name: &TopicName,
        list_modified_zxid: i64,
    ) -> Result<Evidence<i64>> {
        if !self.stores.of("/namespace").orders_revisions() {
            return Ok(Evidence::Unknown(
                "the metadata store does not order the revisions of different nodes".to_owned(),
            ));
        }
        let bundle = match scan.facts.bundle(name) {
            Ok(bundle) => bundle,
            Err(why) => return Ok(Evidence::Unknown(why.to_string())),
        };
        // A lock that was older than the list remains older. In any other case, read the lock again.
        if let Some(known) = scan.locks.lock().await.get(&bundle).filter(|lock| list_modified_zxid > **lock) {
            return Ok(Evidence::Present(*known));
        }
        match self.stores.stat(&format!("/namespace/{}/{bundle}", scan.name)).await? {
            Some(stat) if stat.ephemeral => {
                scan.locks.lock().await.insert(bundle, stat.created_zxid);
                Ok(Evidence::Present(stat.created_zxid))
            }
            _ if self.stores.stat("/loadbalance/extension").await?.is_some() => {
                // No running broker can have loaded a topic that was last written before all of them started.
                if list_modified_zxid < *scan.oldest_broker.get_or_try_init(|| self.oldest_broker()).await? {
                    return Ok(Evidence::Absent);
                }
                // If no broker has joined or left since the topic was written, its writer is still running.
                if let Some(brokers) = self.stores.stat("/loadbalance/brokers").await?
                    && brokers.children_zxid < list_modified_zxid
                    && self.stores.uses_extensible_load_manager().await?
                {
                    return Ok(Evidence::Present(brokers.children_zxid));
                }
                Ok(Evidence::Unknown(
                    "the extensible load manager does not store bundle owners in the metadata store".to_owned(),
                ))
            }
            _ => Ok(Evidence::Absent),
        }
    }
}
