//! The metadata checks of `doctor`.

use super::PulsarInventory;
use crate::pulsar::assemble::NO_LEDGERS;
use trimtab_target_api::{Finding, ZK_RIGHTS};

impl PulsarInventory {
    pub(super) async fn examined(&self) -> Vec<Finding> {
        let mut found = Vec::new();
        if let Err(e) = self.stores.check_migration().await {
            found.push(Finding::bad("metadata, migration", e.to_string(), "check which store the brokers use"));
        }
        for (path, what) in [("/managed-ledgers", "tenants with topics"), ("/admin/policies", "tenants with policies")]
        {
            let name = format!("metadata, {path}");
            found.push(match self.stores.children(path).await {
                Ok(Some(children)) => Finding::good(name, format!("{} {what}", children.len())),
                Ok(None) => Finding::bad(
                    name,
                    format!("there is no {path} at {}", self.stores.of(path).address()),
                    "check the address and its chroot: it is what the brokers have as metadataStoreUrl (or zookeeperServers), and for \
                     policies as configurationMetadataStoreUrl (--configuration-metadata)",
                ),
                Err(e) => Finding::failed(name, &e, ZK_RIGHTS),
            });
        }
        found.push(match self.layout().await {
            Ok(Ok(_)) if matches!(self.has_ledgers().await, Ok(false)) => {
                Finding::doubtful("metadata, ledgers", NO_LEDGERS, "ignore this if the cluster has no topics yet")
            }
            Ok(Ok(_)) => Finding::good("metadata, ledgers", format!("below {}", self.settings().ledgers_root)),
            Ok(Err(why)) => Finding::bad(
                "metadata, ledgers",
                why,
                "without it the size and age of each topic's last ledger stay unknown, and the topic keeps them",
            ),
            Err(e) => Finding::failed("metadata, ledgers", &e, ZK_RIGHTS),
        });
        found
    }
}
