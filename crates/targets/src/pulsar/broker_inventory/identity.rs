//! Identifies a cluster that is known only by its web addresses.

use trimtab_target_api::Result;
use trimtab_target_api::internal::identity_of_urls;

use super::BrokerInventory;

impl BrokerInventory {
    /// The API has no cluster id, and cluster names such as `standalone` repeat.
    pub(super) async fn read_identity(&self) -> Result<String> {
        self.admin.check_is_broker().await?;
        Ok(identity_of_urls(self.admin.configured()))
    }
}
