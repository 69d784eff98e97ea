//! The supported systems. To add one, implement [`Target`] in a new module and add a line to `register!`.

pub(super) mod bookkeeper;
pub(super) mod hedwig;
mod jetstream;
pub(super) mod pulsar;

use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use trimtab_runtime::journal::Journal;
use trimtab_scanner::triggers::ScopeCheck;
use trimtab_state::quota::Limited;
use trimtab_targets::snapshot::Contents;
use trimtab_targets::{Act, Inventory, RateLimiter};

use super::prompt::Prompter;
use crate::config::{ProcessConfig, System};

/// Generates the list and the exhaustive match from one table, so that neither can miss a system.
macro_rules! register {
    ($($system:path => $target:path,)*) => {
        /// All systems, in the order in which `doctor` checks them.
        pub(crate) const SYSTEMS: &[System] = &[$($system),*];

        /// The implementation for `system`.
        pub(crate) fn target_for(system: System) -> &'static dyn Target {
            match system {
                $($system => &$target,)*
            }
        }
    };
}

register! {
    System::Pulsar => pulsar::PulsarTarget,
    System::Bookkeeper => bookkeeper::BookkeeperTarget,
    System::Hedwig => hedwig::HedwigTarget,
    System::JetStream => jetstream::JetStreamTarget,
}

/// What the commands need from one system.
pub(crate) trait Target: Sync {
    /// Opens the inventory and the actor, which also provide the checks for `doctor`. `journal` receives the state of
    /// topics before a request that could change it.
    fn connect<'a>(
        &self,
        config: &'a ProcessConfig,
        journal: Option<Arc<Journal>>,
    ) -> BoxFuture<'a, anyhow::Result<ConnectedTarget>>;

    /// Validates the names in a scope without connecting.
    fn scope_check(&self, config: &ProcessConfig) -> ScopeCheck;

    /// The part of a cluster's fingerprint that identifies it permanently.
    fn unique_identity(&self, fingerprint: &[String]) -> Option<String> {
        fingerprint.first().cloned()
    }

    /// Whether the configuration has an address for this system. `doctor` checks every such system.
    fn is_configured(&self, config: &ProcessConfig) -> bool;

    /// Specific advice from `doctor` for an error of [`Target::connect`].
    fn connection_advice(&self, _error: &anyhow::Error) -> Option<&'static str> {
        None
    }

    /// Whether a snapshot contains the configured cluster or region.
    fn is_in_snapshot(&self, config: &ProcessConfig, contents: &Contents) -> bool;

    /// For a snapshot of something else: why it contradicts the configuration, as a clause that follows "but".
    /// `None` lets the snapshot select a Hedwig region.
    fn snapshot_conflict(&self, config: &ProcessConfig, contents: &Contents) -> Option<String>;

    /// Asks the questions of `config init` for this system, and appends its section to `out`.
    fn write_config_section(
        &self,
        prompter: &mut Prompter<'_>,
        broker_conf: Option<&Path>,
        out: &mut String,
    ) -> anyhow::Result<()>;

    /// Additional lines for the stale subscriber rule of `config init`. `None` if the system has no subscribers.
    fn stale_rule_keys(&self) -> Option<&'static str> {
        Some("")
    }
}

/// A connected target of any system.
pub(crate) struct ConnectedTarget {
    pub(crate) inventory: Arc<dyn Inventory>,
    pub(crate) act: Arc<dyn Act>,
    /// The rate limiter for metadata operations.
    pub(crate) pace: Arc<RateLimiter>,
    /// The limiters for calls to brokers or hubs. Each name is part of its quota's key in the store.
    pub(crate) calls: Vec<(&'static str, Arc<dyn Limited>)>,
}
