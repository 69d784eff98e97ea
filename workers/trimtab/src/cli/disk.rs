//! `disk`: reports what uses the disk space of bookies.

mod bookie_conf;
mod compact;
mod estimate;
mod ledgers;
mod measure;
mod print;
mod publish;

use trimtab_disk::{BookieListing, settings_from};
use trimtab_events::DiskReport;

use super::args::{DiskArgs, DiskCommand};
use super::{Context, Exit, Usage};
use crate::config::FullConfig;

pub(crate) async fn disk(context: &Context, args: DiskArgs) -> anyhow::Result<Exit> {
    if let Some(DiskCommand::Compact(compact)) = args.command {
        return compact::compact(context, *compact).await;
    }
    let mut config = context.global.config()?;
    args.source.apply(&mut config)?;
    args.bookie_http.apply(&mut config);
    config.nats.url = args.nats.clone().or(config.nats.url.take());
    config.check()?;
    let reports = if args.files.ledger_dir.is_empty() {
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

/// Measures the files, with the state and the settings of the running bookie if its HTTP API is allowed.
async fn report_on_files(config: &FullConfig, args: &DiskArgs) -> anyhow::Result<DiskReport> {
    let listing = BookieListing::open(&args.files.ledger_dir).map_err(|e| Usage(e.to_string()))?;
    let running = async {
        let running = estimate::status_of(config, listing.id()).await?;
        running.map(|(status, settings)| anyhow::Ok((status, settings_from(&settings)?))).transpose()
    };
    let (running, warning) = match running.await {
        Ok(None) if args.snapshot.is_none() && !config.bookie_http.allowed_hosts.is_empty() => {
            (None, Some("it is stopped, has no HTTP server, or does not match --bookie-host".to_owned()))
        }
        Ok(running) => (running, None),
        Err(e) => (None, Some(super::text::describe_error(&e))),
    };
    let (status, settings) = running.unzip();
    let options =
        measure::Options { snapshot: args.snapshot.as_deref(), plan: args.plan.as_deref(), settings, top: args.top };
    let mut report = measure::measure(config, &args.files, options).await?;
    report.status = status;
    report.warnings.extend(warning.map(|why| format!("the state of the running bookie is unknown: {why}")));
    Ok(report)
}
