//! The metadata checks of `doctor`.

use super::PulsarInventory;
use crate::pulsar::assemble::NO_LEDGERS;
use crate::text::counted;
use trimtab_target_api::{Finding, ZK_RIGHTS};

impl PulsarInventory {
    pub(super) async fn check_metadata(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Err(e) = self.stores.check_migration().await {
            findings.push(Finding::bad("metadata, migration", e.to_string(), "check which store the brokers use"));
        }
        for (path, what) in [("/managed-ledgers", "topics"), ("/admin/policies", "policies")] {
            let name = format!("metadata, {path}");
            findings.push(match self.stores.children(path).await {
                Ok(Some(children)) => Finding::good(name, format!("{} with {what}", counted(children.len(), "tenant"))),
                Ok(None) => Finding::bad(
                    name,
                    format!("there is no {path} at {}", self.stores.of(path).address()),
                    "check that the address and its chroot match the brokers' metadataStoreUrl (or \
                         zookeeperServers); policies are in their configurationMetadataStoreUrl \
                         (--configuration-metadata)",
                ),
                Err(e) => Finding::failed(name, &e, ZK_RIGHTS),
            });
        }
        findings.push(match self.layout().await {
            Ok(Ok(_)) if matches!(self.has_ledgers().await, Ok(false)) => {
                Finding::doubtful("metadata, ledgers", NO_LEDGERS, "ignore this if the cluster has no topics yet")
            }
            Ok(Ok(_)) => Finding::good("metadata, ledgers", format!("below {}", self.settings().ledgers_root)),
            Ok(Err(why)) => Finding::bad(
                "metadata, ledgers",
                why.to_string(),
                "without the ledger metadata, the size and age of each topic's last ledger are unknown, so that \
                     ledger is kept",
            ),
            Err(e) => Finding::failed("metadata, ledgers", &e, ZK_RIGHTS),
        });
        findings
    }
}
