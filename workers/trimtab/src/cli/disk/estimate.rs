//! Estimates the disk usage of all bookies from their HTTP API.

use std::collections::BTreeMap;

use futures::stream::{self, StreamExt};
use trimtab_disk::internal::{MEASURE, add_causes};
use trimtab_events::{BookieStatus, DiskReport, DiskSource};
use trimtab_runtime::clock::Clock;
use trimtab_target_api::bookie::{Bookie, BookieHttp, Bookies, Registration};
use trimtab_targets::bookies::BookieCluster;

use crate::config::ProcessConfig;
use crate::wiring::{CONCURRENT_BOOKIES, connect_bookies};

type Settings = BTreeMap<String, String>;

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
    Ok(add_causes(report, bookie, usage, settings.as_ref())?)
}
