//! The checks of `doctor` for a cluster that is read through its admin API. No check opens a topic.

use super::BrokerInventory;
use crate::pulsar::text::counted;
use trimtab_target_api::{Class, Finding};

impl BrokerInventory {
    pub(super) async fn check_access(&self) -> Vec<Finding> {
        const TENANTS: &str = "admin API, tenants";
        let mut findings = vec![match self.list_tenants().await {
            Ok(tenants) => Finding::good(TENANTS, counted(tenants.len(), "tenant")),
            Err(e) if e.class() == Class::Refused && self.admin.release().await.is_some() => Finding::doubtful(
                TENANTS,
                "the role may not list tenants",
                "a tenant admin can plan and apply trims with --tenant NAME; expiries and actions on subscriptions \
                 need a superuser",
            ),
            Err(e) => return vec![Finding::failed(TENANTS, &e, "check the token, OAuth2 key or certificate")],
        }];
        if let Err(e) = self.check_migration().await {
            findings.push(Finding::bad("metadata, migration", e.to_string(), "retry when the migration has ended"));
        }
        if let Some((3, minor)) = self.admin.release().await {
            findings.push(Finding::bad(
                "admin API, version",
                format!("Pulsar 3.{minor} may not report whether a topic is loaded, so no topic can be trimmed"),
                "upgrade to Pulsar 4.0 or later, or give the metadata store with --from zk://HOST:PORT",
            ));
        }
        if let Ok(Some(broker)) = self.broker_settings().await {
            let store = broker.get("metadataStoreUrl").and_then(|url| url.split(':').next()).unwrap_or("zk");
            let says = format!("{store}, read through the brokers; orphan ledgers and --follow are not available");
            findings.push(Finding::good("metadata store", says));
        }
        findings
    }
}
