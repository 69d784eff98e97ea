//! `snapshot`: saves a cluster's metadata to a file. Also opens such files for `plan` and `console`.

use std::path::Path;
use std::sync::Arc;

use trimtab_events::internal::count;
use trimtab_runtime::clock::Clock;
use trimtab_targets::Inventory;
use trimtab_targets::bookkeeper::{self, LedgerSnapshot};
use trimtab_targets::hedwig::HedwigSnapshot;
use trimtab_targets::pulsar::snapshot::{Snapshot, write};

use super::args::SnapshotArgs;
use super::{Context, Exit};
use crate::config::{ProcessConfig, System};
use crate::wiring;

pub(crate) async fn snapshot(context: &Context, args: SnapshotArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    args.source.apply(&mut config)?;
    if config.system == System::Bookkeeper {
        let (inventory, _) = wiring::ledger_inventory(&config).await?;
        let totals = bookkeeper::write_snapshot(&inventory, &args.out, Clock::system().now_ms()).await?;
        let (lines, operations) = (count(totals.lines, "line"), count(inventory.operations(), "metadata operation"));
        println!("{}: {lines}, {operations}", args.out.display());
        return Ok(Exit::Done);
    }
    let live = wiring::connect_pulsar(&config, None).await?;
    let totals = write(&live.inventory, &args.scope.scope(), &args.out, Clock::system().now_ms()).await?;
    println!(
        "{}: {} in {}, {}, {}",
        args.out.display(),
        count(totals.topics, "topic"),
        count(totals.shards, "namespace"),
        count(totals.lines, "line"),
        count(live.inventory.operations(), "metadata operation")
    );
    Ok(Exit::Done)
}

/// Opens a snapshot file. Also returns the time when it was taken, if the file records it.
pub(crate) fn open_snapshot(
    config: &ProcessConfig,
    file: &Path,
    now_ms: Option<i64>,
) -> anyhow::Result<(Arc<dyn Inventory>, Option<i64>)> {
    Ok(match config.system {
        System::Hedwig => {
            let snapshot = HedwigSnapshot::open(file, wiring::hedwig_settings(config))?;
            let taken_ms = snapshot.header().taken_ms;
            (Arc::new(snapshot), taken_ms)
        }
        System::Bookkeeper => {
            let snapshot = LedgerSnapshot::open(file, wiring::ledger_options(config)?, now_ms)?
                .exclusive(config.bookkeeper.exclusive);
            let taken_ms = snapshot.header().taken_ms;
            (Arc::new(snapshot), taken_ms)
        }
        _ => {
            let snapshot = Snapshot::open(file, wiring::pulsar_settings(config)?)?;
            let taken_ms = snapshot.header().taken_ms;
            (Arc::new(snapshot), taken_ms)
        }
    })
}
