//! The orphan ledgers of a Pulsar cluster as a target.

use std::path::Path;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use trimtab_runtime::journal::Journal;
use trimtab_scanner::triggers::ScopeCheck;
use trimtab_targets::RateLimiter;
use trimtab_targets::bookkeeper::{ExternalRoots, LedgerAct, LedgerInventory, LedgerOptions, LedgerSnapshot};
use trimtab_targets::snapshot::Contents;

use super::{ConnectedTarget, OpenSnapshot, Target};
use crate::config::{BookkeeperSettings, ProcessConfig, PulsarSettings};
use crate::wiring::metadata::{bookkeeper_location, rate_limiter, require_store, stores};
use crate::wiring::prompt::Prompter;

/// Uses the address, the names and the `[pulsar]` section of the Pulsar cluster.
impl Target for BookkeeperSettings {
    fn connect<'a>(
        &self,
        config: &'a ProcessConfig,
        _: Option<Arc<Journal>>,
    ) -> BoxFuture<'a, anyhow::Result<ConnectedTarget>> {
        async move {
            let (inventory, limiter) = ledger_inventory(config).await?;
            let act = Arc::new(LedgerAct::new(inventory.clone()));
            Ok(ConnectedTarget { inventory, act, limiter, calls: Vec::new() })
        }
        .boxed()
    }

    fn scope_check(&self, config: &ProcessConfig) -> ScopeCheck {
        config.pulsar.scope_check(config)
    }

    fn is_in_snapshot(&self, contents: &Contents) -> bool {
        contents.pulsar
    }

    fn snapshot_conflict(&self, _: &Contents) -> Option<String> {
        Some("orphan ledgers (--kind orphan) can be found only for Pulsar".to_owned())
    }

    fn open_snapshot(&self, config: &ProcessConfig, file: &Path, now_ms: Option<i64>) -> anyhow::Result<OpenSnapshot> {
        let snapshot = LedgerSnapshot::open(file, ledger_options(config)?, now_ms)?.exclusive(self.exclusive);
        let taken_ms = snapshot.header().taken_ms;
        Ok((Arc::new(snapshot), taken_ms))
    }

    fn write_config_section(
        &self,
        prompter: &mut Prompter<'_>,
        broker_conf: Option<&Path>,
        out: &mut String,
    ) -> anyhow::Result<()> {
        PulsarSettings::default().write_config_section(prompter, broker_conf, out)
    }

    fn stale_rule_keys(&self) -> Option<&'static str> {
        None
    }
}

/// Connects to the metadata of the configured Pulsar cluster's ledgers.
pub(crate) async fn ledger_inventory(
    config: &ProcessConfig,
) -> anyhow::Result<(Arc<LedgerInventory>, Arc<RateLimiter>)> {
    require_store(config, "finding orphan ledgers needs the list of all ledgers in BookKeeper")?;
    let limiter = rate_limiter(config)?;
    // Revalidation uses its own sessions, under the same rate limit.
    let (scan, revalidation) = (stores(config, &limiter).await?, stores(config, &limiter).await?);
    let inventory = LedgerInventory::with_stores(scan, revalidation, ledger_options(config)?);
    Ok((Arc::new(inventory.exclusive(config.bookkeeper.exclusive)), limiter))
}

/// The root of the ledgers, and the other systems that may reference them.
pub(crate) fn ledger_options(config: &ProcessConfig) -> anyhow::Result<LedgerOptions> {
    let bookkeeper = &config.bookkeeper;
    let others =
        ExternalRoots { distributed_logs: bookkeeper.distributed_logs.clone(), hedwig: bookkeeper.hedwig.clone() };
    Ok(LedgerOptions { root: bookkeeper_location(config)?.1, others })
}
