//! `disk`: reports what uses the disk space of bookies.

mod bookie_conf;
mod compact;
mod estimate;
mod ledgers;
mod measure;
mod print;
mod publish;

use super::args::{DiskArgs, DiskCommand};
use super::{Context, Exit};

pub(crate) async fn disk(context: &Context, args: DiskArgs) -> anyhow::Result<Exit> {
    if let Some(DiskCommand::Compact(compact)) = args.command {
        return compact::compact(context, *compact).await;
    }
    let mut config = context.global.config()?;
    args.source.apply(&mut config)?;
    config.nats.url = args.nats.clone().or(config.nats.url.take());
    config.check()?;
    let reports = if args.files.ledger_dir.is_empty() {
        let reports = estimate::estimate_all(&config).await?;
        print::print_estimates(context, &reports)?;
        reports
    } else {
        let options = measure::Options {
            snapshot: args.snapshot.as_deref(),
            plan: args.plan.as_deref(),
            settings: None,
            top: args.top,
        };
        let report = measure::measure(&config, &args.files, options).await?;
        print::print_measured(context, &report)?;
        vec![report]
    };
    if args.nats.is_some() {
        publish::publish(&config, &reports).await?;
    }
    Ok(if reports.iter().all(|report| report.complete) { Exit::Done } else { Exit::Partial })
}
