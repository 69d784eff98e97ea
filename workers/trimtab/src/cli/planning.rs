//! Opens the store for `plan` and for a dry run.

use std::sync::Arc;

use anyhow::Context as _;
use trimtab_scanner::plan::Planner;
use trimtab_targets::Inventory;

use super::process::Process;
use super::runtime::{ConnectedTarget, StoreAccess};
use crate::config::FullConfig;

/// A planner and the process that keeps its store and rate limits open.
pub(super) struct PlanSession {
    pub(super) planner: Planner,
    pub(super) process: Process,
}

impl PlanSession {
    /// `live` is `None` for a snapshot. With `remember`, the scan is added to the history if the store can be locked.
    pub(super) async fn open(
        config: &FullConfig,
        inventory: Arc<dyn Inventory>,
        live: Option<&ConnectedTarget>,
        remember: bool,
    ) -> anyhow::Result<PlanSession> {
        let (mut process, writes_history) =
            open_store(config, remember).await.context("cannot read the protections")?;
        // The quota comes first: a repeated dry run returned it after the previous scan, and cannot read without it.
        if let Some(live) = live.filter(|_| config.has_shared_store()) {
            process.lease_quotas(live, "plan", config.pulsar.ask_brokers).await?;
        }
        process.select_cluster(inventory.as_ref(), writes_history).await?;
        let mut planner = process.planner(inventory, writes_history)?;
        if live.is_none() && !remember {
            // A snapshot may be older than the history, so only the protections apply.
            planner.policy = planner.policy.with_stored(process.activity().load_protections().await?);
            planner.store = None;
        }
        Ok(PlanSession { planner, process })
    }
}

/// Also returns whether history may be written.
async fn open_store(config: &FullConfig, remember: bool) -> anyhow::Result<(Process, bool)> {
    let open = |access| Process::open_store(config.clone(), access);
    if remember {
        match open(StoreAccess::Exclusive).await {
            Err(e) if !config.has_shared_store() => eprintln!("warning: this scan is not added to the history: {e:#}"),
            opened => return Ok((opened?, true)),
        }
    }
    Ok((open(StoreAccess::ReadOnly).await?, false))
}
