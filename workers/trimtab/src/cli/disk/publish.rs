//! Publishes disk reports for the console.

use anyhow::Context as _;
use trimtab_events::{DiskReport, Event};
use trimtab_runtime::clock::Clock;
use trimtab_state::disks::Disks;

use crate::cli::Usage;
use crate::cli::runtime::{self, StoreAccess};
use crate::config::FullConfig;

pub(super) async fn publish(config: &FullConfig, reports: &[DiskReport]) -> anyhow::Result<()> {
    if reports.iter().any(|report| report.assumes_plan) {
        let why = "a report with --plan does not show the present state and is not published; remove --plan or --nats";
        anyhow::bail!(Usage(why.to_owned()));
    }
    let instance = runtime::instance_name();
    let backends = runtime::open_store_only(config, &instance, StoreAccess::Shared).await?;
    let (disks, source) = (Disks::new(backends.store.clone()), format!("/trimtab/disk/{instance}"));
    for report in reports {
        let bookie = &report.bookie;
        let event = Event::of_disk_report(&source, config.target(), Clock::system().now(), report)?;
        let stored = disks.publish(&event).await;
        if !stored.with_context(|| format!("cannot publish the disk report of bookie {bookie}"))? {
            tracing::warn!(bookie, "the disk report was not published, because the bus has a newer one");
        }
    }
    Ok(())
}
