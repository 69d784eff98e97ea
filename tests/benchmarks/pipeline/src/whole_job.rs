//! Measures `trimtab run --apply` on a real broker against a script that trims and unloads every topic.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::Value::Null;
use serde_json::json;
use trimtab_tests::http;
use trimtab_tests::java::Shift;
use trimtab_tests::pulsar::{CLUSTER, Part, PulsarRig};
use trimtab_tests::stock::StockCluster;

use crate::admin_api::run_concurrently;
use crate::{Options, measure};

const NAMESPACE: &str = "bench/data";
/// The default of `limits.broker_concurrency`.
const CONCURRENCY: usize = 4;
/// The topics of another namespace that are trimmed before each sample, so that the broker's code is compiled.
const WARM_UP: u64 = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Side {
    Script,
    ZooKeeper,
    Url,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.text("binary").map_or_else(measure::trimtab, |path| Ok(path.into()))?;
    let topics = options.number("topics", 2_000)?;
    let names = Vec::from_iter((0..topics).map(|number| format!("{NAMESPACE}/t{number}")));
    let temporary = tempfile::tempdir()?;
    let archive = options.text("folder").map_or(temporary.path(), Path::new).join(format!("whole-job-{topics}.tar.gz"));
    if !archive.exists() {
        seed(&names, &archive)?;
    }
    let (mut sides, mut ratios) = ([Side::ZooKeeper, Side::Url, Side::Script], [Vec::new(), Vec::new()]);
    for _ in 0..options.number("rounds", 3)? {
        let mut seconds = [0.0; 3];
        for side in sides {
            seconds[side as usize] = sample(side, &binary, &names, &archive)?;
        }
        ratios.iter_mut().zip(&seconds[1..]).for_each(|(ratios, own)| ratios.push(seconds[0] / own));
        sides.rotate_left(1);
    }
    for (source, ratios) in ["zk://", "a URL"].iter().zip(&ratios) {
        measure::ratio(&format!("whole-job: speed with {source} to the script's"), ratios, "higher is faster");
    }
    Ok(())
}

fn builder() -> trimtab_tests::pulsar::Builder {
    PulsarRig::builder().heap_mb(Part::Broker, 2048)
}

fn warm_up_topics() -> Vec<String> {
    (0..WARM_UP).map(|number| format!("warm/data/t{number}")).collect()
}

/// Sends the requests for each topic in order.
fn call_each(web: &str, names: &[String], requests: &[(&str, &str)]) -> Result<()> {
    let call = |name: &String| {
        requests.iter().try_for_each(|(method, resource)| {
            http::request(method, &format!("{web}/admin/v2/persistent/{name}/{resource}"), None, None)?.ok().map(drop)
        })
    };
    run_concurrently(names.chunks(names.len().div_ceil(CONCURRENCY).max(1)), |names| names.iter().try_for_each(call))
}

/// Each topic has 2 ledgers and a subscription without a backlog. Every tenth was written 40 days ago.
fn seed(names: &[String], archive: &Path) -> Result<()> {
    let is_due = |name: &&String| name.ends_with('0');
    let (old, new): (Vec<&String>, Vec<&String>) = names.iter().partition(is_due);
    let mut cluster = StockCluster::boot(builder().clock(Shift::days_ago(40)))?;
    let retention = json!({ "retentionTimeInMinutes": 7 * 24 * 60, "retentionSizeInMB": -1 });
    for tenant in ["bench", "warm"] {
        cluster.admin("PUT", &format!("tenants/{tenant}"), json!({ "allowedClusters": [CLUSTER] }))?;
        let policies = json!({ "replication_clusters": [CLUSTER], "retention_policies": retention });
        cluster.admin("PUT", &format!("namespaces/{tenant}/data"), policies)?;
    }
    fill(&mut cluster, &old.into_iter().cloned().chain(warm_up_topics()).collect::<Vec<_>>())?;
    cluster.rig.stop_all()?;
    cluster.rig.save(archive)?;
    let mut cluster = StockCluster::boot(builder().restore(archive))?;
    // A client's lookup would preload the old topics, and so trim them.
    let events = format!("{NAMESPACE}/__change_events");
    for name in [&events].into_iter().chain(names) {
        http::request("GET", &format!("{}/lookup/v2/topic/persistent/{name}", cluster.rig.web()), None, None)?.ok()?;
    }
    fill(&mut cluster, &new.into_iter().cloned().collect::<Vec<_>>())?;
    cluster.rig.stop_all()?;
    cluster.rig.save(archive)
}

fn fill(cluster: &mut StockCluster, names: &[String]) -> Result<()> {
    for names in names.chunks(100) {
        cluster.client.run(&format!("produce {} 15", names.join(",")))?;
        call_each(&cluster.rig.web(), names, &[("PUT", "subscription/app"), ("PUT", "unload")])?;
    }
    Ok(())
}

/// Runs one side on its own copy of the cluster, and returns the seconds.
fn sample(side: Side, binary: &Path, names: &[String], archive: &Path) -> Result<f64> {
    let mut cluster = StockCluster::boot(builder().restore(archive))?;
    let (web, before) = (cluster.rig.web(), cluster.list_tenant("bench")?);
    let script = |names: &[String]| call_each(&web, names, &[("POST", "trim"), ("PUT", "unload")]);
    cluster.admin("GET", "persistent/warm/data/__change_events/stats", Null)?;
    script(&warm_up_topics())?;

    let (started, state, mut command) = (Instant::now(), tempfile::tempdir()?, Command::new(binary));
    if side == Side::Script {
        script(names)?;
    } else {
        let from = if side == Side::Url { web.clone() } else { format!("zk://{}", cluster.rig.zk()) };
        command.args([
            "run",
            "--apply",
            "--from",
            &from,
            "--tenant",
            "bench",
            "--broker-rate",
            "0",
            "--metadata-rate",
            "0",
        ]);
        measure::run(command.arg("--state-dir").arg(state.path()).stdout(Stdio::null()).stderr(Stdio::null()), &[0])?;
    }
    let seconds = started.elapsed().as_secs_f64();

    let after = cluster.list_tenant("bench")?;
    let changed =
        Vec::from_iter(after.topics.iter().filter(|(name, is)| !name.contains("/__") && before.topics[*name] != **is));
    let (loaded, trimmed) = (changed.len(), changed.iter().filter(|(_, is)| is.data().len() == 1).count());
    println!("  {side:?}: {seconds:.1} s, {loaded} topics loaded, {trimmed} trimmed");
    ensure!(trimmed == names.len().div_ceil(10), "{side:?} has not trimmed exactly the due topics");
    ensure!(side == Side::Script || loaded == trimmed, "{side:?} has loaded topics that were not due");
    Ok(seconds)
}
