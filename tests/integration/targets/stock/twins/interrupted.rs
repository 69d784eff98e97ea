//! Commands that are killed, or joined by a client, while they have a namespace awake.

use serde_json::Value::Null;
use trimtab_tests::eventually;
use trimtab_tests::proxy::{Hold, Proxy};
use trimtab_tests::stock::StockCluster;
use trimtab_tests::stock::twins::Twin;
use trimtab_tests::trimtab::Running;

use crate::stock::fixture::{Cli, Failures, check, is_skipped};

/// The cluster must have one broker, so that no redirect leads around the proxy.
pub fn check_commands(cluster: &mut StockCluster, failures: &mut Failures) {
    let proxy = Proxy::plain(cluster.rig.web().trim_start_matches("http://")).unwrap();
    let (url, zk) = (format!("http://{}", proxy.address()), format!("zk://{}", cluster.rig.zk()));
    let (tenant, asking) = (Twin::Interrupted.tenant(), ["--from", &zk, "--ask-brokers", "--admin", &url]);
    let before = cluster.list_tenant(&tenant).unwrap();
    for (source, cli) in [("url", Cli::new(&["--from", &url])), ("asking", Cli::new(&asking))] {
        let namespace = format!("{tenant}/killed-{source}");
        let (scan, request) = pause_scan(cluster, &proxy, &cli, &namespace);
        scan.kill9();
        let killed = scan.wait();
        request.discard();
        move_system_bundle(cluster, &namespace).unwrap_or_else(|error| panic!("{error:#}: {killed:?}"));
        cli.plan(&["--namespace", &namespace]);
        let owners = cluster.owners(&namespace).unwrap();
        check!(failures, owners.is_empty(), "the plan after a killed one left {owners:?}");

        let namespace = format!("{tenant}/client-{source}");
        let (scan, request) = pause_scan(cluster, &proxy, &cli, &namespace);
        cluster.client.run(&format!("attach {namespace}/t0")).unwrap();
        request.release();
        let ended = scan.wait();
        check!(failures, ended.code == 0, "the plan for {namespace} failed: {ended:?}");
        let disconnected = cluster.client.run(&format!("disconnected {namespace}/t0")).unwrap();
        check!(failures, disconnected == "false", "the plan disconnected a consumer of {namespace}/t0");
    }
    let after = cluster.list_tenant(&tenant).unwrap();
    for (name, was) in before.topics.iter().filter(|(name, _)| name.starts_with("killed") && !name.contains("/__")) {
        check!(failures, after.topics.get(name) == Some(was), "{tenant}/{name} was loaded");
    }
    check_surprise(cluster, &proxy, &Cli::new(&asking), failures);
}

/// Unloads the bundle of `__change_events`, and waits until the broker's reader has had it preloaded.
fn move_system_bundle(cluster: &mut StockCluster, namespace: &str) -> anyhow::Result<()> {
    let hash = crc32fast::hash(format!("persistent://{namespace}/__change_events").as_bytes());
    let bundle = format!("{namespace}/{hash:#010x}_{:#010x}", hash + 1);
    cluster.admin("PUT", &format!("namespaces/{bundle}/unload"), Null)?;
    eventually!("the reader reconnects", cluster.owners(namespace)?, |owners| owners.contains_key(&bundle));
    Ok(())
}

/// Deletes a subscription during a trim, which then frees more than its plan lists.
fn check_surprise(cluster: &mut StockCluster, proxy: &Proxy, cli: &Cli, failures: &mut Failures) {
    let topics = ["t0", "t1"].map(|name| format!("persistent://{}/surprise/{name}", Twin::Interrupted.tenant()));
    let [first, second] = topics.each_ref().map(|topic| cli.plan(&["--topic", topic]));
    let request = proxy.hold_request(&["surprise/t0/trim"]);
    let (outcomes, ended) = std::thread::scope(|scope| {
        let applying = scope.spawn(|| cli.try_apply(&first));
        let request = request.wait();
        cluster.admin("DELETE", &format!("{}/subscription/behind", topics[0].replace("://", "/")), Null).unwrap();
        request.release();
        applying.join().unwrap()
    });
    let is_reported = outcomes.values().any(|outcome| outcome.reasons[0].rule == "unplanned");
    check!(failures, is_reported && ended.code == 3, "the deleted subscription is no surprise: {ended:?}");
    let (outcomes, ended) = cli.try_apply(&second);
    let is_stopped = outcomes.values().any(|outcome| is_skipped(outcome, "stopped", "trimtab confirm"));
    check!(failures, is_stopped, "an action ran after a surprise: {ended:?}");
}

/// Starts a plan and holds its first request about the namespace's second topic.
fn pause_scan(cluster: &mut StockCluster, proxy: &Proxy, cli: &Cli, namespace: &str) -> (Running, Hold) {
    let request = proxy.hold_request(&[&format!("{namespace}/t1/")]);
    let paused = (cli.spawn(&["plan", "--namespace", namespace]), request.wait());
    assert!(!cluster.owners(namespace).unwrap().is_empty(), "the scan has not woken {namespace}");
    paused
}
