//! Publishes disk reports for the console.

use anyhow::Context as _;
use trimtab_events::{DiskReport, Event};
use trimtab_runtime::clock::Clock;
use trimtab_state::disks::Disks;

use crate::config::ProcessConfig;
use crate::wiring::{self, StoreAccess};

pub(super) async fn publish(config: &ProcessConfig, reports: &[DiskReport]) -> anyhow::Result<()> {
    let instance = wiring::instance_name();
    let backends = wiring::open_store_only(config, &instance, StoreAccess::Shared).await?;
    let (disks, source) = (Disks::new(backends.store.clone()), format!("/trimtab/disk/{instance}"));
    for report in reports {
        let bookie = &report.bookie;
        let event = Event::of_disk_report(&source, config.target(), Clock::system().now(), report)?;
        let stored = disks.publish(&event).await;
        if stored.with_context(|| format!("cannot publish the disk report of bookie {bookie}"))? {
            eprintln!("Published the report of bookie {bookie}.");
        } else {
            eprintln!("warning: the report of bookie {bookie} was not published, because the bus has a newer one");
        }
    }
    Ok(())
}
