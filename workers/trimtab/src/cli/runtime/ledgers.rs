//! Builds the target for orphan ledgers.

use std::sync::Arc;

use trimtab_targets::Pace;
use trimtab_targets::bookkeeper::{LedgerAct, LedgerInventory, LedgerOptions, Others};

use super::Live;
use super::metadata::{bookkeeper_location, rate_limiter, stores};
use crate::config::FullConfig;

pub(super) async fn live(config: &FullConfig) -> anyhow::Result<Live> {
    let (inventory, pace) = ledger_inventory(config).await?;
    let act = Arc::new(LedgerAct::new(inventory.clone()));
    Ok(Live { inventory, act, pace, calls: Vec::new() })
}

/// Connects to the metadata of the configured Pulsar cluster's ledgers.
pub(crate) async fn ledger_inventory(config: &FullConfig) -> anyhow::Result<(Arc<LedgerInventory>, Arc<Pace>)> {
    let pace = rate_limiter(config)?;
    // Revalidation uses its own sessions, under the same rate limit.
    let (scan, again) = (stores(config, &pace).await?, stores(config, &pace).await?);
    let inventory = LedgerInventory::with_stores(scan, again, ledger_options(config)?);
    Ok((Arc::new(inventory.exclusive(config.exclusive_bookkeeper)), pace))
}

/// Where the ledgers are, and what else may name them.
pub(crate) fn ledger_options(config: &FullConfig) -> anyhow::Result<LedgerOptions> {
    let bookkeeper = &config.bookkeeper;
    let others = Others { distributed_logs: bookkeeper.distributed_logs.clone(), hedwig: bookkeeper.hedwig.clone() };
    Ok(LedgerOptions { root: bookkeeper_location(config)?.1, others })
}
