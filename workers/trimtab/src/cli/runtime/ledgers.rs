//! Builds the target for orphan ledgers.

use std::sync::Arc;

use trimtab_targets::Pace;
use trimtab_targets::bookkeeper::{LedgerAct, LedgerInventory, LedgerOptions, Others};

use super::Live;
use super::metadata::{connect, reader};
use crate::config::FullConfig;

pub(super) async fn live(config: &FullConfig) -> anyhow::Result<Live> {
    let (inventory, pace) = ledger_inventory(config).await?;
    let act = Arc::new(LedgerAct::new(inventory.clone()));
    Ok(Live { inventory, act, pace, calls: Vec::new() })
}

/// Connects to the metadata of the configured Pulsar cluster's ledgers.
pub(crate) async fn ledger_inventory(config: &FullConfig) -> anyhow::Result<(Arc<LedgerInventory>, Arc<Pace>)> {
    let address = config.pulsar.metadata.as_deref();
    let (zk, pace) = reader(config, address, config.pulsar.zk(), "pulsar").await?;
    // The look before an act goes through sessions of its own, under the same limit.
    let again = connect(config, address, config.pulsar.zk(), "pulsar", pace.clone()).await?;
    Ok((Arc::new(LedgerInventory::new(zk, again, ledger_options(config))), pace))
}

/// Where the ledgers are, and what else may name them.
pub(crate) fn ledger_options(config: &FullConfig) -> LedgerOptions {
    let bookkeeper = &config.bookkeeper;
    let others = Others { distributed_logs: bookkeeper.distributed_logs.clone(), hedwig: bookkeeper.hedwig.clone() };
    LedgerOptions { root: config.pulsar.ledgers_root.clone(), others }
}
