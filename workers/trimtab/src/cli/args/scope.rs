//! The flags that restrict a scan to a part of the cluster.

use clap::Args;
use trimtab_events::Scope;

use super::heading::SCOPE;

/// The part of the cluster to scan.
#[derive(Debug, Default, Args)]
pub struct ScopeArgs {
    /// Scan only this tenant
    #[arg(long, value_name = "TENANT", conflicts_with_all = ["namespace", "topic"], help_heading = SCOPE)]
    pub tenant: Option<String>,
    /// Scan only this namespace (tenant/namespace)
    #[arg(long, value_name = "NAMESPACE", conflicts_with = "topic", help_heading = SCOPE)]
    pub namespace: Option<String>,
    /// Scan only this topic (persistent://tenant/namespace/topic)
    #[arg(long, value_name = "TOPIC", help_heading = SCOPE)]
    pub topic: Option<String>,
    /// Scan only topics whose tenant/namespace/topic matches this glob; may be repeated
    #[arg(long, value_name = "GLOB", help_heading = SCOPE)]
    pub include: Vec<String>,
    /// Skip this resource and everything below it. Takes a name or glob as for `protect`, with or without its scheme
    /// (acme/orders, 'persistent://acme/orders/paid-*'); may be repeated
    #[arg(long, value_name = "NAME", help_heading = SCOPE)]
    pub exclude: Vec<String>,
}

impl ScopeArgs {
    pub(crate) fn scope(&self) -> Scope {
        Scope {
            tenant: self.tenant.clone(),
            namespace: self.namespace.clone(),
            topic: self.topic.clone(),
            topics: Vec::new(),
            include: self.include.clone(),
            exclude: self.exclude.clone(),
        }
    }
}
