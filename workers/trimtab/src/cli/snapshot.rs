//! `snapshot`: saves a cluster's metadata to a file.

use trimtab_events::internal::count;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::systems::{BOOKKEEPER, PULSAR};
use trimtab_targets::pulsar::snapshot::write;
use trimtab_targets::{Inventory, bookkeeper};

use super::args::SnapshotArgs;
use super::selection::{Purpose, select_scope};
use super::{Context, Exit};
use crate::error::Usage;
use crate::wiring;

pub(crate) async fn snapshot(context: &Context, args: SnapshotArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    args.source.apply(&mut config)?;
    if config.system.cluster() != PULSAR {
        let title = config.system.title;
        anyhow::bail!(Usage(format!("`snapshot` cannot save {title} metadata; give Pulsar's --from zk://HOST:PORT")));
    }
    if config.system == BOOKKEEPER {
        let (inventory, _) = wiring::ledger_inventory(&config).await?;
        let totals = bookkeeper::write_snapshot(&inventory, &args.out, Clock::system().now_ms()).await?;
        let (lines, operations) = (count(totals.lines, "line"), count(inventory.operations(), "metadata operation"));
        print_wrapped!("{}: {lines}, {operations}", args.out.display());
        return Ok(Exit::Done);
    }
    let (_, scope) = select_scope(vec![config.clone()], args.scope.scope(), None, Purpose::Show)?;
    let live = wiring::connect_pulsar(&config, None).await?;
    let totals = write(&live.inventory, &scope, &args.out, Clock::system().now_ms()).await?;
    print_wrapped!(
        "{}: {} in {}, {}, {}",
        args.out.display(),
        count(totals.topics, "topic"),
        count(totals.shards, "namespace"),
        count(totals.lines, "line"),
        count(live.inventory.operations(), "metadata operation")
    );
    Ok(Exit::Done)
}
