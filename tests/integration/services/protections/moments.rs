//! Action x moment x protection or signal. `targets` has the same sweep for Hedwig and for Pulsar's subscriptions.

use serde_json::json;
use trimtab_tests::interruptions::{Protocol, Sweep, Tripwire};
use trimtab_tests::subtests;
use trimtab_tests::subtests::run_concurrently;

use super::cases::Action;
use super::nats::{MESSAGES, config_with_rule, start_server};
use super::pulsar::{Cluster, ZooKeeper};

const TOPIC: &str = "acme/shop/orders";

fn seed(zookeeper: &ZooKeeper, action: Action) -> Cluster {
    let mut cluster = zookeeper.create_cluster(&format!("moments-{action:?}"));
    let ttl = (action == Action::NamespaceExpiry).then_some(86_400);
    cluster.seed_namespace("acme/shop", json!({ "message_ttl_in_seconds": ttl }));
    let first = cluster.seed_topic(TOPIC, 2);
    match action {
        Action::Trim => {}
        Action::DeleteOrphan => cluster.seed_orphan(TOPIC, 0),
        _ => cluster.set_cursor(TOPIC, first, -1),
    }
    cluster
}

fn sweep_pulsar(cluster: &Cluster, action: Action) {
    cluster.register_broker();
    let (tripwire, mut config) = (Tripwire::also_before_intent("/internal-info"), cluster.config());
    let servers = [(Protocol::ZooKeeper, cluster.metadata_url()), (Protocol::PulsarAdmin, cluster.admin_url())];
    let _proxies = servers.map(|(protocol, url)| {
        let address = url.split('/').nth(2).unwrap();
        let proxy = tripwire.proxy(protocol, address).unwrap();
        config = config.replace(address, proxy.address());
        proxy
    });
    let is_orphan = action == Action::DeleteOrphan;
    let system = if is_orphan { "system = \"bookkeeper\"\n[bookkeeper]\ngrace = \"1s\"\n" } else { "" };
    let sweep = Sweep {
        tripwire: &tripwire,
        config: &format!("{system}{config}[[rules]]\nmatch = [\"**\"]\n{}", action.settings()),
        scope: &[],
        name: TOPIC,
        has_data: &|| if is_orphan { cluster.has_ledger(0) } else { cluster.ledger_count(TOPIC) == 2 },
        is_released: &|| {
            let loads = |path: &String| {
                ["/trim", "/expireMessages/", "/stats", "/unload"].iter().any(|call| path.contains(call))
            };
            let last = cluster.requests(TOPIC).into_iter().rfind(loads);
            last.is_none_or(|path| path.ends_with("/unload"))
        },
    };
    sweep.run().unwrap();
}

#[test]
#[ignore = "needs ZooKeeper"]
fn trim_expiry_and_orphan_deletion_are_withheld_at_every_moment() {
    let mut zookeeper = ZooKeeper::start_private();
    let [trim, expiry, orphan] =
        &[Action::Trim, Action::NamespaceExpiry, Action::DeleteOrphan].map(|action| seed(&zookeeper, action));
    zookeeper.restart_with_real_clock();
    run_concurrently(subtests![
        sweep_pulsar(trim, Action::Trim),
        sweep_pulsar(expiry, Action::NamespaceExpiry),
        sweep_pulsar(orphan, Action::DeleteOrphan),
    ]);
}

fn sweep_jetstream(action: Action) {
    let ((server, account), tripwire) = (start_server(), Tripwire::default());
    account.seed_stream("S", if action == Action::Purge { &[] } else { &["billing"] });
    let address = server.url().replace("nats://", "");
    let proxy = tripwire.proxy(Protocol::Nats, &address).unwrap();
    let sweep = Sweep {
        tripwire: &tripwire,
        config: &config_with_rule(&server, &action.settings()).replace(&address, proxy.address()),
        scope: &[],
        name: "jetstream://$G/S",
        has_data: &|| account.messages("S") == MESSAGES,
        is_released: &|| account.call_api("CONSUMER.LIST.S")["consumers"][0]["paused"] != true,
    };
    sweep.run().unwrap();
}

#[test]
#[ignore = "needs nats-server"]
fn consume_delete_and_purge_are_withheld_at_every_moment() {
    run_concurrently(subtests![
        sweep_jetstream(Action::Consume),
        sweep_jetstream(Action::Delete),
        sweep_jetstream(Action::Purge),
    ]);
}
