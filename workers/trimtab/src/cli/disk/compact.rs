//! `disk compact`: asks bookies to collect garbage and compact.

mod files;
mod output;

use std::sync::Arc;
use std::time::Duration;

use trimtab_executor::compaction::{self, CompactionOptions, CompactionParts, Selection};
use trimtab_runtime::worker::Failure;
use trimtab_state::disks::Disks;
use trimtab_target_api::bookie::Bookies;
use trimtab_target_api::{Class, Inventory, Mode};

use self::files::LocalFiles;
use self::output::Output;
use crate::cli::args::{BookieFiles, CompactArgs};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::process::Process;
use crate::wiring::{self, StoreAccess};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) async fn compact(context: &Context, args: CompactArgs) -> anyhow::Result<Exit> {
    let mut config = crate::cli::selection::pulsar_cluster(context.global.configs()?)?;
    args.source.apply(&mut config)?;
    args.bookie_http.apply(&mut config);
    config.override_bus(args.nats.as_deref());
    config.check()?;
    let options = CompactionOptions {
        // Only the flag counts: `mode` in a configuration that is shared with executors must not start a compaction.
        mode: if args.apply { Mode::Apply } else { Mode::DryRun },
        resume: args.resume_compaction,
        give_up_undo: args.give_up_undo,
        timeout: args.timeout,
        poll_interval: POLL_INTERVAL,
        gc_wait: config.bookkeeper.gc_wait,
        max_clock_skew: config.caps.max_clock_skew,
    };
    if config.nats.url.is_none() && !wiring::audit_directory(&config)?.join("executor.jsonl").exists() {
        eprintln!(
            "warning: no executor has used this state directory, so recent orphan deletions are unknown, and a pass \
             ends their undo; if trimtab deletes orphans, give its --nats or wait for bookkeeper.gc_wait"
        );
    }
    let selection = select(&config, args.bookie, args.files)?;
    let bookies = wiring::connect_bookies(&config).await?;
    // A dry run writes too: it remembers full disks and damaged entry logs.
    let mut process = Process::open_store(config, StoreAccess::Shared).await?;
    let exit = run(context, &mut process, bookies, selection, options).await;
    process.shut_down().await;
    exit
}

fn select(config: &ProcessConfig, ids: Vec<String>, files: BookieFiles) -> anyhow::Result<Selection> {
    if files.ledger_dir.is_empty() {
        return Ok(Selection::Remote(ids));
    }
    let files = LocalFiles::open(config.clone(), files)?;
    let bookie = files.bookie().to_owned();
    if let Some(other) = ids.iter().find(|id| **id != bookie) {
        anyhow::bail!(Usage(format!("--ledger-dir belongs to bookie {bookie}, not to {other}; remove --bookie")));
    }
    Ok(Selection::Local { bookie, files: Arc::new(files) })
}

async fn run(
    context: &Context,
    process: &mut Process,
    bookies: Arc<dyn Bookies>,
    selection: Selection,
    options: CompactionOptions,
) -> anyhow::Result<Exit> {
    // This state belongs to the BookKeeper cluster, so it is not kept per Pulsar cluster as orphan deletions are.
    let store = process.backends.store.clone();
    let (inventory, _) = wiring::ledger_inventory(&process.config).await?;
    process.select_cluster(inventory.as_ref(), options.mode == Mode::Apply).await?;
    let cluster = inventory.identity().await.ok();
    drop(inventory);
    let mut output = Output::new(context.json(), options.mode);
    let parts = CompactionParts {
        bookies,
        selection,
        options,
        published: Disks::new(store.clone()),
        store,
        activity: process.activity(),
        cluster,
        audit_directory: wiring::audit_directory(&process.config)?,
        clock: process.clock.clone(),
        instance: process.instance.clone(),
    };
    match compaction::compact(&parts, &mut |report| output.print(&report)).await {
        Ok(()) => Ok(output.finish()),
        Err(Failure::Failed { class: Class::Gone, why }) => Err(Usage(why).into()),
        Err(e) => Err(e.into()),
    }
}
