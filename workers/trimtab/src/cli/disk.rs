//! `disk`: reports what uses the disk space of bookies and Kafka brokers.

mod bookie_conf;
mod compact;
mod estimate;
pub(crate) mod kafka;
mod ledgers;
mod local_files;
mod measure;
mod passes;
mod print;
mod publish;
mod rescue;
mod running;
mod tiered;

use trimtab_disk::BookieListing;
use trimtab_events::DiskReport;
use trimtab_executor::compaction::has_full_directory;
use trimtab_executor::internal::record_damage;
use trimtab_state::disks::Disks;

use super::args::{DiskArgs, DiskCommand};
use super::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::{Usage, describe_error};
use crate::process::Process;
use crate::wiring::StoreAccess;

pub(crate) async fn disk(context: &Context, args: DiskArgs) -> anyhow::Result<Exit> {
    match args.command {
        Some(DiskCommand::Compact(compact)) => return compact::compact(context, *compact).await,
        Some(DiskCommand::Rescue(rescue)) => return rescue::rescue(context, *rescue).await,
        Some(DiskCommand::Free(free)) => return kafka::free(context, *free).await,
        Some(DiskCommand::Restore(restore)) => return kafka::restore(context, restore).await,
        None if !args.broker.log_dir.is_empty() || args.broker.properties.is_some() => {
            return kafka::report(context, &args.broker, args.now.map(|now| now.0), args.top);
        }
        None => {}
    }
    let mut config = crate::cli::selection::pulsar_cluster(context.global.configs()?)?;
    args.source.apply(&mut config)?;
    args.bookie_http.apply(&mut config);
    config.override_bus(args.nats.as_deref());
    config.check()?;
    if let Some(namespaces) = &args.tiered {
        return tiered::report(context, &config, namespaces, args.top).await;
    }
    let reports = if args.files.ledger_dir.is_empty() {
        if !config.is_configured(config.system.cluster()) {
            eprintln!("note: for a Kafka broker, give --properties FILE or --log-dir DIR");
        }
        let reports = estimate::estimate_all(&config).await?;
        print::print_estimates(context, &reports)?;
        reports
    } else {
        let report = report_on_files(&config, &args).await?;
        print::print_measured(context, &report)?;
        vec![report]
    };
    if args.nats.is_some() {
        publish::publish(&config, &reports).await?;
    }
    Ok(if reports.iter().all(|report| report.complete) { Exit::Done } else { Exit::Partial })
}

async fn report_on_files(config: &ProcessConfig, args: &DiskArgs) -> anyhow::Result<DiskReport> {
    let listing = BookieListing::open(&args.files.ledger_dir).map_err(|e| Usage(e.to_string()))?;
    if has_full_directory(&listing.space()?) {
        eprintln!("warning: a disk of bookie {} is full; stop the bookie, add space, then start it", listing.id());
        if let Err(e) = remember_full_disk(config, &listing).await {
            eprintln!("warning: `trimtab disk compact` will not know that the disk was full: {}", describe_error(&e));
        }
    }
    let (snapshot, plan) = (args.snapshot.as_deref(), args.plan.as_deref());
    let options = measure::Options { snapshot, plan, top: args.top, ..Default::default() };
    let report = measure::measure(config, &args.files, options).await?;
    if !report.damaged.is_empty()
        && let Err(e) = remember_damage(config, &report).await
    {
        eprintln!("warning: `trimtab disk compact` will not know of the damage: {}", describe_error(&e));
    }
    Ok(report)
}

/// A compaction without `--ledger-dir` then refuses too.
async fn remember_damage(config: &ProcessConfig, report: &DiskReport) -> anyhow::Result<()> {
    let process = Process::open_store(config.clone(), StoreAccess::Shared).await?;
    let recorded = record_damage(process.backends.store.clone(), report).await;
    process.shut_down().await;
    Ok(recorded?)
}

/// `disk compact` then refuses until the bookie has restarted, even if space has been freed.
async fn remember_full_disk(config: &ProcessConfig, listing: &BookieListing) -> anyhow::Result<()> {
    let process = Process::open_store(config.clone(), StoreAccess::Shared).await?;
    let disks = Disks::new(process.backends.store.clone());
    let recorded = disks.record_full_disk(listing.instance_id(), listing.id(), process.clock.now_ms()).await;
    process.shut_down().await;
    Ok(recorded?)
}
