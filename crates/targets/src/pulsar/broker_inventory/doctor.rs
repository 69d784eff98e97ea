//! The checks of `doctor` for a cluster that is read through its admin API. No check opens a topic.

use std::collections::BTreeSet;

use super::BrokerInventory;
use crate::text::counted;
use trimtab_target_api::{Class, Finding, Result};

impl BrokerInventory {
    /// The brokers' hosts with the binary ports of the one that answers. A lookup would be exact, but wakes a namespace.
    pub(in crate::pulsar) async fn binary_addresses(&self) -> Result<Vec<String>> {
        let Some(settings) = self.broker_settings().await? else { return Ok(Vec::new()) };
        if let Some(listeners) = settings.get("advertisedListeners").filter(|list| !list.is_empty()) {
            // Lookups name the internal listener, which is the first one by default.
            let listeners = || listeners.split(',').filter_map(|listener| listener.trim().split_once(':'));
            let internal = settings.get("internalListenerName").filter(|name| !name.is_empty());
            let internal = internal.or_else(|| listeners().next().map(|(name, _)| name));
            return Ok(listeners()
                .filter(|(name, _)| Some(*name) == internal)
                .map(|(_, url)| url.to_owned())
                .collect());
        }
        let brokers = self.admin.list_brokers().await?;
        let hosts: BTreeSet<&str> = brokers.iter().filter_map(|id| Some(id.rsplit_once(':')?.0)).collect();
        let mut addresses = Vec::new();
        for (scheme, key) in [("pulsar", "brokerServicePort"), ("pulsar+ssl", "brokerServicePortTls")] {
            let port = settings.get(key).unwrap_or_default().trim_start_matches("Optional[").trim_end_matches(']');
            if let Ok(port @ 1..) = port.parse::<u16>() {
                addresses.extend(hosts.iter().map(|host| format!("{scheme}://{host}:{port}")));
            }
        }
        Ok(addresses)
    }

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
            let message = format!("{store}, read through the brokers; orphan ledgers and --follow are not available");
            let is_pulsar_4 = matches!(self.admin.release().await, Some((4, _)));
            let limit =
                if is_pulsar_4 { ", and Pulsar 4 hides the size of an unloaded topic's last ledger" } else { "" };
            findings.push(Finding::good("metadata store", message + limit));
        }
        findings
    }
}
