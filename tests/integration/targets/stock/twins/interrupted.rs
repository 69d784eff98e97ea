//! Scans that are killed, or joined by a client, while they have a namespace awake.

use trimtab_tests::proxy::{Hold, Proxy};
use trimtab_tests::stock::StockCluster;
use trimtab_tests::stock::twins::Twin;
use trimtab_tests::trimtab::Running;

use crate::stock::fixture::{Cli, Failures, check};

/// The cluster must have one broker, so that no redirect leads around the proxy.
pub fn check_scans(cluster: &mut StockCluster, failures: &mut Failures) {
    let proxy = Proxy::plain(cluster.rig.web().trim_start_matches("http://")).unwrap();
    let (url, zk) = (format!("http://{}", proxy.address()), format!("zk://{}", cluster.rig.zk()));
    let (tenant, asking) = (Twin::Interrupted.tenant(), ["--from", &zk, "--ask-brokers", "--admin", &url]);
    let before = cluster.list_tenant(&tenant).unwrap();
    for (source, cli) in [("url", Cli::new(&["--from", &url])), ("asking", Cli::new(&asking))] {
        let namespace = format!("{tenant}/killed-{source}");
        let (scan, request) = pause_scan(cluster, &proxy, &cli, &namespace);
        scan.kill9();
        scan.wait();
        request.discard();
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
}

/// Starts a plan and holds its first request about the namespace's second topic.
fn pause_scan(cluster: &mut StockCluster, proxy: &Proxy, cli: &Cli, namespace: &str) -> (Running, Hold) {
    let request = proxy.hold_request(&[&format!("{namespace}/t1/")]);
    let paused = (cli.spawn(&["plan", "--namespace", namespace]), request.wait());
    assert!(!cluster.owners(namespace).unwrap().is_empty(), "the scan has not woken {namespace}");
    paused
}
