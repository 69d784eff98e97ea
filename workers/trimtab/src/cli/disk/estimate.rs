//! Estimates the disk usage of all bookies from their HTTP API.

use std::collections::BTreeMap;

use futures::stream::{self, StreamExt};
use trimtab_events::{BookieStatus, CauseBytes, DiskCause, DiskReport, DiskSource};
use trimtab_runtime::clock::Clock;
use trimtab_target_api::bookie::{Bookie, BookieHttp, Bookies, Registration};
use trimtab_targets::bookies::{BookieCluster, EntryLogUsage};

use crate::config::ProcessConfig;
use crate::wiring::{CONCURRENT_BOOKIES, connect_bookies};

type Settings = BTreeMap<String, String>;

const MEASURE: &str = "run `trimtab disk --ledger-dir DIR` on the bookie's host";

/// One report per bookie, including those that cannot be queried.
pub(super) async fn estimate_all(config: &ProcessConfig) -> anyhow::Result<Vec<DiskReport>> {
    let cluster = connect_bookies(config).await?;
    let (bookies, instance_id) = (cluster.list().await?, cluster.instance_id().await?);
    anyhow::ensure!(!bookies.is_empty(), "the metadata lists no bookie; check --from and --bookkeeper-metadata");
    let mut estimates = Vec::new();
    for bookie in &bookies {
        // One port cannot serve the metrics of several bookies.
        let has_own_host = bookies.iter().filter(|other| other.rpc_host == bookie.rpc_host).count() == 1;
        let metrics_port = config.bookkeeper.http.metrics_port.filter(|_| has_own_host);
        estimates.push(estimate(&cluster, bookie, instance_id.clone(), metrics_port));
    }
    Ok(stream::iter(estimates).buffered(CONCURRENT_BOOKIES).collect().await)
}

/// The status and the settings of one bookie.
///
/// `None`, without a request to any bookie, if it is not running, has no HTTP server or its address is not allowed.
pub(super) async fn status_of(config: &ProcessConfig, id: &str) -> anyhow::Result<Option<(BookieStatus, Settings)>> {
    // A report from a snapshot has no metadata address.
    if config.pulsar.metadata.is_none()
        || config.pulsar.reads_admin_api()
        || config.bookkeeper.http.host_patterns()?.is_empty()
    {
        return Ok(None);
    }
    let cluster = connect_bookies(config).await?;
    let bookie = cluster.list().await?.into_iter().find(|bookie| bookie.id == id);
    let Some(client) = bookie.and_then(|bookie| cluster.client(&bookie).ok()) else { return Ok(None) };
    Ok(Some(futures::try_join!(client.status(), client.settings())?))
}

async fn estimate(
    cluster: &BookieCluster,
    bookie: &Bookie,
    instance_id: Option<String>,
    metrics_port: Option<u16>,
) -> DiskReport {
    let mut report = DiskReport::default();
    report.bookie.clone_from(&bookie.id);
    report.instance_id = instance_id;
    report.source = DiskSource::Estimate;
    report.measured_ms = Clock::system().now_ms();
    if let Err(why) = query(cluster, bookie, metrics_port, &mut report).await {
        report.warnings.push(why.to_string());
    }
    if bookie.registration != Registration::Stopped {
        let read_only = &mut report.status.get_or_insert_default().read_only;
        read_only.get_or_insert(bookie.registration == Registration::ReadOnly);
    }
    report
}

/// Fills the report with what the bookie answers. An error leaves it incomplete.
async fn query(
    cluster: &BookieCluster,
    bookie: &Bookie,
    metrics_port: Option<u16>,
    report: &mut DiskReport,
) -> anyhow::Result<()> {
    let lacks_api = bookie.registration != Registration::Stopped && bookie.http_address.is_none();
    let (usage, settings) = match (cluster.client(bookie), metrics_port) {
        (Ok(client), _) => {
            report.status = Some(client.status().await?);
            (client.entry_log_usage().await?, Some(client.settings().await?))
        }
        (Err(_), Some(port)) if lacks_api => (cluster.metrics_client(bookie, port)?.entry_log_usage().await?, None),
        (Err(error), None) if lacks_api => anyhow::bail!(
            "{error}. Without a restart, {MEASURE}, or set bookkeeper.http.metrics_port if each bookie has its own host"
        ),
        (Err(error), _) => return Err(error.into()),
    };
    add_causes(report, bookie, usage, settings.as_ref())
}

/// `settings` is `None` if the bookie serves only metrics.
fn add_causes(
    report: &mut DiskReport,
    bookie: &Bookie,
    usage: Option<EntryLogUsage>,
    settings: Option<&Settings>,
) -> anyhow::Result<()> {
    let id = &bookie.id;
    let Some(usage) = usage else {
        anyhow::bail!(
            "the metrics of bookie {id} do not include its entry logs; set statsProviderClass in bookkeeper.conf to \
             the Prometheus provider, or {MEASURE}"
        );
    };
    anyhow::ensure!(
        usage.logs > 0,
        "the usage of bookie {id} is unknown until a garbage collection has found a full entry log; wait for \
         gcWaitTime (15 minutes in Pulsar), or {MEASURE}"
    );
    let mut add =
        |cause, bytes, next_step| report.causes.extend((bytes > 0).then_some(CauseBytes { cause, bytes, next_step }));
    add(
        DiskCause::Live,
        usage.live_bytes,
        format!("`trimtab plan` shows what can be trimmed; for the topics, {MEASURE}"),
    );
    let total = match usage.total_bytes {
        Some(total) => total,
        None => {
            let limit = log_size_limit(settings).map_err(|why| {
                anyhow::anyhow!("the dead bytes of bookie {id} cannot be estimated: {why}; {MEASURE}")
            })?;
            if settings.is_none() {
                let assumption = "has no HTTP API, so the estimate assumes Pulsar's logSizeLimit of 1 GiB";
                report.warnings.push(format!("bookie {id} {assumption}"));
            }
            // Logs that were sealed early, as at a restart, inflate this product.
            let used = report.status.as_ref().and_then(|status| status.capacity_bytes?.checked_sub(status.free_bytes?));
            usage.logs.saturating_mul(limit).min(used.unwrap_or(u64::MAX))
        }
    };
    let dead = total.saturating_sub(usage.live_bytes);
    add(DiskCause::Dead, dead, format!("compaction frees only logs below its thresholds; for a forecast, {MEASURE}"));
    report.total_bytes = Some(usage.live_bytes + dead);
    let directories = bookie.ledger_directories.as_ref().map_or(0, Vec::len);
    anyhow::ensure!(
        usage.directories >= directories,
        "the estimate for bookie {id} covers {} of its {directories} ledger directories; wait for the next garbage \
         collection, or {MEASURE}",
        usage.directories
    );
    report.complete = true;
    Ok(())
}

/// The size of a full entry log, or why logs have no typical size.
fn log_size_limit(settings: Option<&Settings>) -> anyhow::Result<u64> {
    let settings = settings.map(trimtab_disk::settings_from).transpose()?.unwrap_or_default();
    anyhow::ensure!(!settings.log_per_ledger, "it writes one entry log per ledger");
    Ok(settings.log_size_limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    const USAGE: EntryLogUsage = EntryLogUsage { logs: 10, live_bytes: 300, total_bytes: None, directories: 1 };

    /// The total, the dead bytes and whether the report is complete, for a bookie with 1 directory and 5,000 used bytes.
    fn summarize(usage: EntryLogUsage, settings: &[(&str, &str)]) -> (Option<u64>, u64, bool) {
        let mut report = DiskReport::default();
        report.status = Some(BookieStatus { free_bytes: Some(1000), capacity_bytes: Some(6000), ..Default::default() });
        let bookie = Bookie { ledger_directories: Some(vec!["/a".to_owned()]), ..Bookie::default() };
        let settings = settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        assert_eq!(add_causes(&mut report, &bookie, Some(usage), Some(&settings)).is_ok(), report.complete);
        (report.total_bytes, report.bytes_of(DiskCause::Dead), report.complete)
    }

    #[test]
    fn dead_bytes_stay_between_zero_and_the_used_space() {
        assert_eq!(summarize(USAGE, &[("logSizeLimit", "100")]), (Some(1000), 700, true));
        assert_eq!(summarize(USAGE, &[("logSizeLimit", "10")]), (Some(300), 0, true));
        assert_eq!(summarize(USAGE, &[]), (Some(5000), 4700, true));
    }

    #[test]
    fn logs_without_a_typical_size_need_the_reported_total() {
        for setting in [("entryLogPerLedgerEnabled", "true"), ("logSizeLimit", "1g")] {
            assert_eq!(summarize(USAGE, &[setting]), (None, 0, false));
            assert_eq!(
                summarize(EntryLogUsage { total_bytes: Some(450), ..USAGE }, &[setting]),
                (Some(450), 150, true)
            );
        }
    }
}
