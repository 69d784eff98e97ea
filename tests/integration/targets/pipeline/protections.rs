//! `protect`, `plan -o` and `apply` on a real Pulsar free the due data and keep the protected data.
//!
//! The rig's broker differs from stock settings in two ways that matter here. Ledgers roll over after 10 entries,
//! because the default takes at least 10 minutes. Inactive topics are not deleted, so only trimtab removes data.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::java::JavaClient;
use trimtab_tests::pulsar::{CLUSTER, PulsarRig};
use trimtab_tests::trimtab::run;

const MESSAGES: i64 = 35;

const CONFIG: &str = r#"
[caps]
max_share = 1.0

[[rules]]
match = ["acme/consume/retained"]
stale_after = "1s"
grace = "0s"
retention = "365d"

[[rules]]
match = ["acme/consume/*"]
stale_after = "1s"
grace = "0s"

[[rules]]
match = ["acme/delete/*"]
stale_after = "1s"
grace = "0s"
action = "delete"

[[rules]]
match = ["persistent://acme/*/rule"]
protect = { by = "legal" }
"#;

const NAMESPACES: [&str; 4] = ["trim", "expire", "consume", "delete"];

/// Topics of the tenant `acme`. Each namespace is named after the action that is due in it.
const DUE: [&str; 5] = ["trim/due", "trim/due-parts", "expire/due", "consume/due", "delete/due"];

/// Topics that a rule keeps.
const KEPT_BY_RULE: [&str; 3] = ["trim/rule", "consume/retained", "delete/rule"];

/// Topics and the names by which they are protected.
const PROTECTED_BEFORE_PLAN: [(&str, &str); 4] = [
    ("trim/early-parts", "persistent://acme/trim/early-parts"),
    ("expire/early", "persistent://acme/expire/early?subscription=billing"),
    ("consume/early-parts", "acme/consume/early-parts?subscription=billing"),
    ("delete/early", "persistent://acme/delete/ear*"),
];
const PROTECTED_AFTER_PLAN: [(&str, &str); 4] = [
    ("trim/late-parts", "acme/trim/late-parts"),
    ("expire/late-parts", "persistent://acme/expire/late-parts?subscription=billing"),
    ("consume/late", "persistent://acme/consume/late"),
    ("delete/late", "persistent://acme/delete/late?subscription=billing"),
];

fn kept_topics() -> impl Iterator<Item = &'static str> {
    PROTECTED_BEFORE_PLAN.into_iter().chain(PROTECTED_AFTER_PLAN).map(|(topic, _)| topic).chain(KEPT_BY_RULE)
}

fn partitions(topic: &str) -> Vec<String> {
    if topic.ends_with("-parts") {
        (0..2).map(|index| format!("{topic}-partition-{index}")).collect()
    } else {
        vec![topic.to_owned()]
    }
}

fn call_admin(rig: &PulsarRig, method: &str, path: &str, body: &Value) {
    rig.rest(method, path, Some(&body.to_string())).unwrap().ok().unwrap();
}

/// Sets the retention of every namespace, and the TTL of `expire`.
fn set_policies(rig: &PulsarRig, retention_minutes: i64, ttl_s: i64) {
    let megabytes = if retention_minutes == 0 { 0 } else { -1 };
    let retention = json!({ "retentionTimeInMinutes": retention_minutes, "retentionSizeInMB": megabytes });
    for namespace in NAMESPACES {
        call_admin(rig, "POST", &format!("namespaces/acme/{namespace}/retention"), &retention);
    }
    call_admin(rig, "POST", "namespaces/acme/expire/messageTTL", &json!(ttl_s));
}

/// Writes the topics, with 7 days of retention and a TTL of 1 day.
fn seed_topics(rig: &PulsarRig, client: &mut JavaClient) {
    call_admin(rig, "PUT", "tenants/acme", &json!({ "allowedClusters": [CLUSTER] }));
    for namespace in NAMESPACES {
        call_admin(rig, "PUT", &format!("namespaces/acme/{namespace}"), &json!({}));
    }
    set_policies(rig, 7 * 24 * 60, 86_400);
    for topic in kept_topics().chain(DUE) {
        if topic.ends_with("-parts") {
            call_admin(rig, "PUT", &format!("persistent/acme/{topic}/partitions"), &json!(2));
        }
        for name in partitions(topic) {
            if !topic.starts_with("trim/") {
                client.run(&format!("bg {name} sub acme/{name} billing")).unwrap();
            }
            client.run(&format!("bg {name} produce acme/{name} {MESSAGES} 100")).unwrap();
        }
    }
    client.run("join").unwrap();
}

/// Writes and unloads the topics for [`apply_frees_due_data_and_keeps_protected_data`].
pub(crate) fn seed_recent_topics(rig: &PulsarRig, client: &mut JavaClient) {
    seed_topics(rig, client);
    for name in kept_topics().chain(DUE).flat_map(partitions) {
        rig.rest("PUT", &format!("persistent/acme/{name}/unload"), None).unwrap().ok().unwrap();
    }
}

fn bundle_of(rig: &PulsarRig, partition: &str) -> String {
    let url = format!("{}/lookup/v2/topic/persistent/acme/{partition}/bundle", rig.web());
    trimtab_tests::http::request("GET", &url, None, None).unwrap().ok().unwrap().body
}

fn managed_ledger(partition: &str) -> String {
    format!("acme/{}", partition.replace('/', "/persistent/"))
}

/// The versions of a partition's ZooKeeper node and of its cursors. Loading the partition changes them.
fn node_versions(client: &mut JavaClient, partition: &str) -> String {
    client.run(&format!("dump /managed-ledgers/{}", managed_ledger(partition))).unwrap()
}

/// The partitions, without tenant and subscription, of the plan items or outcomes that satisfy `filter`.
fn select(items: &[Value], filter: impl Fn(&Value) -> bool) -> BTreeSet<String> {
    let name = |item: &Value| {
        Some(item["subject"].as_str()?.strip_prefix("persistent://acme/")?.split('?').next()?.to_owned())
    };
    items.iter().filter(|item| filter(item)).filter_map(name).collect()
}

/// The broker must have restarted since [`seed_recent_topics`]. It then opens the system topics of each namespace,
/// including those for transactions, during the first action.
pub(crate) fn apply_frees_due_data_and_keeps_protected_data(rig: &PulsarRig, client: &mut JavaClient) {
    // The restart has taken longer than this TTL.
    set_policies(rig, 0, 1);
    check_apply(rig, client);
}

fn check_apply(rig: &PulsarRig, client: &mut JavaClient) {
    let directory = tempfile::tempdir().unwrap();
    let [config, policies, plan_file] =
        ["config.toml", "policies.json", "plan.json"].map(|name| directory.path().join(name).display().to_string());
    // Expiry requires known topic policies. No topic here has any.
    std::fs::write(&policies, "{}").unwrap();
    let target = format!("[pulsar]\nmetadata = \"zk://{}\"\ntopic_policies_file = {policies:?}\n", rig.zk());
    std::fs::write(&config, target + CONFIG).unwrap();
    let trimtab = |args: &[&str]| run(directory.path(), &[args, &["--config", &config, "--output", "json"]].concat());
    let protect = |protections: &[(&str, &str)]| -> BTreeSet<String> {
        for (_, name) in protections {
            let _ = trimtab(&["protect", name, "--by", "legal"]).exits(0);
        }
        protections.iter().flat_map(|(topic, _)| partitions(topic)).collect()
    };
    let due: BTreeSet<_> = DUE.into_iter().flat_map(partitions).collect();
    let oldest: Vec<_> = due.iter().map(|name| (name, client.listed(&managed_ledger(name)).unwrap()[0].id)).collect();
    let kept: Vec<_> = kept_topics().flat_map(partitions).map(|name| (node_versions(client, &name), name)).collect();

    let early = protect(&PROTECTED_BEFORE_PLAN);
    let plan = || -> Vec<Value> {
        let mut plan = trimtab(&["plan", "--tenant", "acme", "--remember", "-o", &plan_file]).exits(0).json();
        serde_json::from_value(plan["items"].take()).unwrap()
    };
    let expected = due.iter().cloned().chain(PROTECTED_AFTER_PLAN.iter().flat_map(|(t, _)| partitions(t))).collect();
    let items = eventually!("every due topic is planned", plan(), |items| {
        select(items, |item| item["decision"].is_object()).is_superset(&expected)
    });
    let listed = select(&items, |item| item["verdict"] == "keep" && item["reasons"][0]["rule"] == "protected");
    assert!(listed.is_superset(&early), "{listed:?}");

    let late = protect(&PROTECTED_AFTER_PLAN);
    // An operator's request wakes one namespace, so trimtab does not release it.
    rig.rest("GET", "persistent/acme/trim/__change_events/stats", None).unwrap();
    let applied = trimtab(&["apply", &plan_file]).exits(4);
    let outcomes: Vec<Value> = applied.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(select(&outcomes, |outcome| outcome["status"] == "done"), due, "{applied:?}");
    assert_eq!(select(&outcomes, |outcome| outcome["status"] == "skipped"), late, "{applied:?}");

    for (name, ledger) in oldest {
        let what = format!("ledger {ledger} of {name} is deleted");
        eventually!(what, super::ledger_stat(client, ledger), |stat| stat == "none");
    }
    // A broker's client of the snapshot topic would preload its bundle after a failover.
    if rig.rest("GET", "brokers/configuration/runtime", None).unwrap().json().unwrap()["transactionCoordinatorEnabled"]
        == "true"
    {
        for (_, name) in &kept {
            let snapshot = format!("{}/__transaction_buffer_snapshot", name.split_once('/').unwrap().0);
            assert_ne!(bundle_of(rig, name), bundle_of(rig, &snapshot), "{name}");
        }
    }
    for (versions, name) in kept {
        assert_eq!(node_versions(client, &name), versions, "{name}");
        let entries: i64 = client.listed(&managed_ledger(&name)).unwrap().iter().map(|ledger| ledger.entries).sum();
        assert_eq!(entries, MESSAGES, "{name}");
    }
    let stats = rig.rest("GET", "persistent/acme/consume/late/stats", None).unwrap().json().unwrap();
    assert_eq!(stats["subscriptions"]["billing"]["msgBacklog"], MESSAGES, "{stats}");
}

/// Data that is due by its age, on clusters of its own.
mod soak {
    use trimtab_tests::java::Shift;
    use trimtab_tests::pulsar::{Part, PulsarRig};

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
    fn apply_frees_due_data_and_keeps_protected_data() {
        check_old_topics(false);
    }

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
    fn transaction_system_topics_do_not_load_protected_topics() {
        check_old_topics(true);
    }

    /// Writes the topics 30 days in the past, then restarts with the real clock, which leaves them unloaded.
    fn check_old_topics(transactions: bool) {
        let mut rig = PulsarRig::builder().clock(Shift::days_ago(30)).start().unwrap();
        super::seed_topics(&rig, &mut rig.client().unwrap());
        rig.stop_all().unwrap();
        rig.set_clock(Shift::NONE);
        // Off in a stock broker. Set only now, because the rig's client cannot publish without the coordinator.
        rig.set("transactionCoordinatorEnabled", &transactions.to_string());
        for part in [Part::ZooKeeper, Part::Bookie, Part::Broker] {
            rig.start(part).unwrap();
        }
        super::check_apply(&rig, &mut rig.client().unwrap());
    }
}
