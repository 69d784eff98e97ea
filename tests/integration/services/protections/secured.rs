//! `protect`, `plan` and the console show what a broker would do by itself.

use serde_json::json;
use trimtab_tests::trimtab::run;

use super::cli::{Cli, Store};
use super::console::Console;
use super::pulsar::ZooKeeper;

const COMMAND: &str = "pulsar-admin namespaces set-retention --time -1 --size -1 acme/legal";

#[test]
#[ignore = "needs ZooKeeper"]
fn unsecured_holds_side_effects_and_refusals_need_no_explain() {
    let zookeeper = ZooKeeper::start();
    let mut cluster = zookeeper.create_cluster("secured");
    let quota = json!({ "destination_storage": { "limitSize": 1, "policy": "consumer_backlog_eviction" } });
    for (namespace, policies) in [
        ("legal", json!({})),
        ("quota", json!({ "backlog_quota_map": quota })),
        ("vendor", json!({ "vendor_cleanup": true })),
        ("moved", json!({ "migrated": true })),
    ] {
        cluster.seed_namespace(&format!("acme/{namespace}"), policies);
        for topic in ["a", "b"].map(|name| format!("acme/{namespace}/{name}")) {
            let first = cluster.seed_topic(&topic, 4);
            cluster.set_cursor(&topic, first + 2, 0);
        }
    }
    let cli = Cli::new(Store::Sqlite, &cluster.config());
    let protect = |name| cli.succeed(&["protect", name, "--by", "legal"]).out;
    for name in ["acme/legal/a", "acme/legal", "*/legal", "acme/l*/b"] {
        assert_eq!(protect(name).matches(COMMAND).count(), 1, "{name}");
    }
    let plan = run(&cli.state(), &["plan", "--config", &cli.config_file()]).exits(0).out;
    for part in [COMMAND, "Brokers may delete", "2 actions can make a broker remove more", "4 unsafe-load"] {
        assert_eq!(plan.matches(part).count(), 1, "{part}: {plan}");
    }
    // Without an action, the plan gives the cause of each refusal.
    let plan = run(&cli.state(), &["plan", "--exclude", "acme/quota", "--config", &cli.config_file()]).exits(0).out;
    for part in ["vendor_cleanup", "migrated", "acme/vendor/a and 1 more"] {
        assert_eq!(plan.matches(part).count(), 1, "{part}: {plan}");
    }
    let console = Console::start(&cli, &["console"]);
    for (page, part) in [
        ("/", "marks#unsecured"),
        ("/", "reason=unsafe-load"),
        ("/marks", COMMAND),
        ("/plan", "vendor_cleanup"),
        ("/plan", "unacknowledged entries"),
        ("/plan/approve", "unacknowledged entries"),
    ] {
        assert!(console.get(page).body.contains(part), "{page}: {part}");
    }
    assert!(console.get("/plan/approve").body.contains("2 actions can make a broker remove more"));
    console.exclude_first_action();
    assert!(console.get("/plan/approve").body.contains("A side effect on persistent://acme/quota/"));
    console.stop();

    let forever = json!({ "retentionTimeInMinutes": -1, "retentionSizeInMB": -1 });
    cluster.seed_namespace("acme/legal", json!({ "retention_policies": forever }));
    assert!(protect("acme/legal").contains("keep the data too (2 topics)"));
    assert!(protect("acme").contains("set-backlog-quota"));
    assert_eq!(cluster.broker_calls("acme/legal/a"), 0);
}

#[test]
fn hold_without_a_cluster_is_stored_and_reported_as_unchecked() {
    let cli = Cli::new(Store::Sqlite, "");
    assert!(cli.succeed(&["protect", "acme", "--by", "legal"]).out.contains("not checked whether the brokers"));
    assert!(cli.list_stored("protected").contains("acme"));
}
