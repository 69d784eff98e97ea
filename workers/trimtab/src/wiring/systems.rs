//! Connects to the systems that `config::systems!` registers.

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
use crate::config::sections::Section;
use crate::config::{ProcessConfig, systems};
use crate::error::Usage;

/// The implementation for the selected system.
pub(crate) fn target_for(config: &ProcessConfig) -> &dyn Target {
    let all: [&dyn Target; _] = systems!(&config);
    all.into_iter().find(|target| target.system() == config.system).expect("every profile comes from a section")
}

/// An inventory that reads a file, and the time when that was taken, if it records one.
pub(crate) type OpenSnapshot = (Arc<dyn Inventory>, Option<i64>);

/// What the commands need from one system.
pub(crate) trait Target: Section + Sync {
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

    /// Specific advice from `doctor` for an error of [`Target::connect`].
    fn connection_advice(&self, _error: &anyhow::Error) -> Option<&'static str> {
        None
    }

    /// Whether a snapshot contains the configured cluster or region.
    fn is_in_snapshot(&self, _contents: &Contents) -> bool {
        false
    }

    /// For a snapshot of something else: why it contradicts the configuration, as a clause that follows "but".
    /// `None` lets the snapshot select a Hedwig region.
    fn snapshot_conflict(&self, _contents: &Contents) -> Option<String> {
        Some(format!("system is {:?}", self.system().name))
    }

    /// Opens a snapshot file. `now_ms` replaces the time that it records.
    fn open_snapshot(&self, _: &ProcessConfig, _file: &Path, _now_ms: Option<i64>) -> anyhow::Result<OpenSnapshot> {
        anyhow::bail!(Usage(format!("{} has no snapshots; remove --snapshot", self.system().title)))
    }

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
    pub(crate) limiter: Arc<RateLimiter>,
    /// The limiters for calls to brokers or hubs. Each name is part of its quota's key in the store.
    pub(crate) calls: Vec<(&'static str, Arc<dyn Limited>)>,
}
