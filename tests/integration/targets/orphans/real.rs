//! A real cluster with every kind of ledger, whose broker has crashed between two writes. Exactly the orphans are
//! deleted, one deletion is undone, and every owner can still read its ledgers.
//!
//! The broker restarts several times, so subtests that need bundles without an owner also join this boot.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;
use trimtab_targets::bookkeeper::full_metadata;
use trimtab_targets::pulsar::cursor_references;
use trimtab_tests::doc_commands::{Scenario, commands_for};
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::formats::{ledger_of, ledger_path};
use trimtab_tests::http;
use trimtab_tests::java::{JavaClient, Shift, word};
use trimtab_tests::proxy::zk::{Op, ZkProxy};
use trimtab_tests::pulsar::{Part, PulsarRig};
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::subtests;
use trimtab_tests::subtests::run_in_order;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::{CommandOutput, run};

use crate::pipeline::protections;

/// Periods of 1 s suffice: the seeded data is months old, and the test waits for newer data to age. The rig's ZooKeeper
/// has no other clients, so there is no rate limit.
const CONFIG: &str = r#"
[limits]
metadata_rate = 0.0
[bookkeeper]
min_age = "1s"
grace = "1s"
gc_wait = "1h"
absent_topics = true
exclusive = true
"#;
/// Longer than `min_age` and `grace` together.
const AGING_TIME: Duration = Duration::from_millis(2100);
const PACKAGE: &str = "attic/tools/reverse.jar";

struct Fixture {
    rig: PulsarRig,
    client: JavaClient,
    owners: JavaClient,
    /// trimtab's ZooKeeper proxy.
    proxy: ZkProxy,
    /// The broker's ZooKeeper proxy.
    broker: ZkProxy,
    state: tempfile::TempDir,
    began: Instant,
}

impl Fixture {
    fn step(&self, what: &str) {
        eprintln!("{:6.1} s  {what}", self.began.elapsed().as_secs_f64());
    }

    fn from(&self) -> String {
        format!("zk://{}", self.proxy.address())
    }

    fn trimtab(&self, args: &[&str]) -> CommandOutput {
        let config = self.state.path().join("config.toml");
        std::fs::write(&config, CONFIG).unwrap();
        run(self.state.path(), &[args, &["--config", config.to_str().unwrap()]].concat())
    }

    fn plan(&self, args: &[&str]) -> Value {
        let ended = self.trimtab(&[&["plan", "--kind", "orphan", "--output", "json"], args].concat());
        assert!([0, 4].contains(&ended.code), "{ended:?}");
        ended.json()
    }

    /// Runs one scan with `--apply`. Returns the number of actions by status, and the ledgers in its transactions.
    fn scan_and_apply(&self) -> (BTreeMap<String, u64>, BTreeSet<i64>) {
        self.proxy.record().clear();
        let ended = self.trimtab(&["run", "--kind", "orphan", "--apply", "--from", &self.from(), "--output", "json"]);
        assert!([0, 4].contains(&ended.code), "{ended:?}");
        let writes = self.proxy.record().writes();
        let ids: Vec<i64> = writes.iter().flat_map(|write| &write.paths).filter_map(|path| ledger_of(path)).collect();
        assert_eq!(ids.len(), writes.len(), "each write must be a transaction for 1 ledger: {writes:?}");
        let statuses = ended.json()["tally"]["statuses"].clone();
        (serde_json::from_value(statuses).unwrap(), ids.into_iter().collect())
    }

    /// The ids of all ledgers in BookKeeper's metadata.
    fn ledgers(&mut self) -> BTreeSet<i64> {
        let dump = self.client.run("dump /ledgers").unwrap();
        let paths = dump.split(' ').filter_map(|node| node.split(':').next());
        paths.filter_map(|path| ledger_of(&path.replace("%2F", "/"))).collect()
    }

    fn listed(&mut self, topic: &str) -> Vec<i64> {
        self.client.listed(topic).unwrap().iter().map(|ledger| ledger.id).collect()
    }

    /// A node's value, or `None` if the node does not exist.
    fn value(&mut self, path: &str) -> Option<Vec<u8>> {
        self.client.run(&format!("get {}", word(path))).ok().map(|text| BASE64.decode(text).unwrap())
    }

    /// The topic whose messages a ledger holds, according to its custom metadata.
    fn topic_of_ledger(&mut self, id: i64) -> Option<String> {
        let custom_metadata: BTreeMap<String, Vec<u8>> =
            full_metadata(&self.value(&ledger_path(id))?).unwrap().custom.into_iter().collect();
        let topic =
            custom_metadata.get("pulsar/managed-ledger").filter(|_| !custom_metadata.contains_key("pulsar/cursor"));
        topic.map(|topic| String::from_utf8(topic.clone()).unwrap())
    }

    /// Consumes and acknowledges until `count` distinct messages have arrived, retrying as needed.
    fn drain(&mut self, topic: &str, sub: &str, count: usize) {
        let mut seen = BTreeSet::new();
        let mut drain = || {
            let numbers = self.client.run(&format!("drain {topic} {sub}"));
            seen.extend(numbers.iter().flat_map(|text| text.split_whitespace()).map(str::to_owned));
            (seen.len(), numbers.err())
        };
        eventually!(format!("{count} messages of {topic}"), drain(), |(received, _)| *received >= count);
    }

    /// Waits and then writes a node, because ages count from the newest write in the metadata.
    fn let_metadata_age(&mut self) {
        let_pass(AGING_TIME);
        let cursor = format!("tick-{}", self.began.elapsed().as_millis());
        self.client.run(&format!("sub attic/torn/after {cursor}")).unwrap();
    }

    fn rest(&self, method: &str, path: &str, json: Option<&str>) -> String {
        self.rig.rest(method, path, json).unwrap().ok().unwrap().body
    }

    /// Kills the broker, waits until its session has ended, and restarts it.
    fn crash_and_restart_broker(&mut self) {
        self.broker.record().close_sessions_on_disconnect(true);
        self.rig.kill9(Part::Broker).unwrap();
        eventually!("no registered broker", self.client.run("ls /loadbalance/brokers").unwrap(), |all| all.is_empty());
        self.broker.record().close_sessions_on_disconnect(false);
        self.rig.start(Part::Broker).unwrap();
    }
}

/// Routes the broker through a ZooKeeper proxy and crashes it twice. Returns the ledger that was created but never
/// listed, and the ledgers that were removed from a list but never deleted.
fn leave_orphans_by_crashing(cluster: SeededCluster) -> (Fixture, i64, BTreeSet<i64>) {
    let mut rig = cluster.rig;
    let broker = ZkProxy::start(&rig.zk()).unwrap();
    for key in ["metadataStoreUrl", "configurationMetadataStoreUrl"] {
        rig.set(key, &format!("zk:{}", broker.address()));
    }
    rig.start(Part::Broker).unwrap();
    let (client, owners) = (rig.client().unwrap(), rig.ledger_owner_client().unwrap());
    let proxy = ZkProxy::start(&rig.zk()).unwrap();
    let state = tempfile::tempdir().unwrap();
    let mut fixture = Fixture { rig, client, owners, proxy, broker, state, began: Instant::now() };
    protections::seed_recent_topics(&fixture.rig, &mut fixture.client);
    fixture.rest("PUT", "namespaces/attic/torn", Some(r#"{"bundles":{"numBundles":1}}"#));
    let keep = r#"{"retentionTimeInMinutes":60,"retentionSizeInMB":-1}"#;
    fixture.rest("POST", "namespaces/attic/torn/retention", Some(keep));
    fixture
        .client
        .run_all(["made", "cut", "tx"].map(|topic| format!("sub attic/torn/{topic} s")).each_ref().map(String::as_str))
        .unwrap();
    fixture.client.run_all(["produce attic/torn/made 5 100", "produce attic/torn/cut 25 100"]).unwrap();
    fixture.owners.run_all(["txn-begin x", "txn-produce x attic/torn/tx 0 3"]).unwrap();
    fixture.owners.run(&format!("package-put {PACKAGE} 300000")).unwrap();
    fixture.step("opened a transaction and uploaded a package");

    // The broker crashes during a rollover, after it creates the new ledger and before it lists it.
    let topic = "attic/torn/persistent/made";
    let before = fixture.ledgers();
    fixture.broker.record().hold(Op::SetData, &format!("/managed-ledgers/{topic}"));
    fixture.client.run("bg x produce attic/torn/made 12 100 from=5").unwrap();
    eventually!("the proxy holds the ledger list update", fixture.broker.record().is_holding(), |held| *held);
    fixture.crash_and_restart_broker();
    let new: Vec<i64> = fixture.ledgers().difference(&before).copied().collect();
    // The restarted broker has created and listed another ledger.
    let listed = fixture.listed(topic);
    let never_listed: Vec<i64> = new
        .into_iter()
        .filter(|id| !listed.contains(id) && fixture.topic_of_ledger(*id).as_deref() == Some(topic))
        .collect();
    assert_eq!(never_listed.len(), 1, "{never_listed:?} {listed:?}");
    // Publish the unconfirmed messages again.
    if fixture.client.run("join").is_err() {
        fixture.owners.run("produce attic/torn/made 5 12").unwrap();
    }
    fixture.step("the broker crashed after creating a ledger");

    // The broker crashes after it removes consumed ledgers from the list, and before it deletes them.
    fixture.drain("attic/torn/cut", "s", 25);
    let stats =
        || serde_json::from_str::<Value>(&fixture.rest("GET", "persistent/attic/torn/cut/stats", None)).unwrap();
    eventually!("an empty backlog", stats(), |stats| stats["subscriptions"]["s"]["msgBacklog"] == 0);
    let listed = fixture.listed("attic/torn/persistent/cut");
    fixture.broker.record().hold(Op::Delete, &ledger_path(listed[0]));
    let free = r#"{"retentionTimeInMinutes":0,"retentionSizeInMB":0}"#;
    fixture.rest("POST", "namespaces/attic/torn/retention", Some(free));
    let trim = format!("{}/admin/v2/persistent/attic/torn/cut/trim", fixture.rig.web());
    // The broker applies the policy asynchronously. The trim that the proxy holds gets no reply.
    let request = || http::once("POST", &trim, None, None, Duration::from_secs(1));
    let _ = eventually!("the proxy holds the ledger deletion", request(), |_| fixture.broker.record().is_holding());
    let left = fixture.listed("attic/torn/persistent/cut");
    let never_deleted: BTreeSet<i64> = listed.iter().copied().filter(|id| !left.contains(id)).collect();
    fixture.crash_and_restart_broker();
    let now = fixture.ledgers();
    let never_deleted: BTreeSet<i64> = never_deleted.intersection(&now).copied().collect();
    assert!(never_deleted.contains(&listed[0]), "{listed:?} {left:?}");
    assert!(now.contains(&never_listed[0]));
    fixture.step("the broker crashed before deleting ledgers");
    (fixture, never_listed[0], never_deleted)
}

#[test]
#[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
fn only_orphans_are_deleted_and_owners_keep_their_data() {
    // Build the binary before any timeout starts.
    trimtab_tests::trimtab::binary();
    let began = Instant::now();
    let builder = PulsarRig::builder().only(&[Part::ZooKeeper, Part::Bookie]);
    let builder = builder.setting("retentionCheckIntervalInSeconds", "3600");
    // The bookie collects garbage only on request.
    let cluster = SeededCluster::start_with(builder.bookie_setting("gcWaitTime", "3600000")).unwrap();
    let ledgers = cluster.ledgers.clone();
    eprintln!("{:6.1} s  seeded the cluster", began.elapsed().as_secs_f64());
    let (mut fixture, never_listed, never_deleted) = leave_orphans_by_crashing(cluster);

    let cursor = fixture.value("/managed-ledgers/attic/delayed/persistent/t/s").unwrap();
    assert!(!cursor_references(&cursor).unwrap().buckets.is_empty());
    fixture.step("delayed messages in buckets");
    // Raise the ceiling: ids above the highest referenced id are kept, because they may be being created.
    fixture.owners.run("produce attic/torn/after 0 1").unwrap();
    fixture.step("created a newer ledger");

    fixture.let_metadata_age();
    fixture.step("time passed");
    assert_eq!(fixture.scan_and_apply(), (BTreeMap::new(), BTreeSet::new()), "the first scan must not delete anything");
    fixture.let_metadata_age();
    fixture.step("first scan");
    let seeded = [&ledgers.orphans, &ledgers.open, &ledgers.young, &ledgers.foreign].into_iter().flatten();
    let unreferenced: BTreeSet<i64> = seeded.chain(&never_deleted).chain([&never_listed]).copied().collect();
    snapshot_yields_the_same_plan(&mut fixture, &unreferenced);

    let restored = ledgers.orphans[1];
    let decision = delete_and_undo(&mut fixture, restored);

    // All other orphans are deleted in transactions, and nothing else.
    let before = fixture.ledgers();
    let values: BTreeMap<i64, Option<Vec<u8>>> =
        never_deleted.iter().map(|id| (*id, fixture.value(&ledger_path(*id)))).collect();
    // The first one holds messages and is newer than its topic's list, so it is only reported.
    let mut expected: BTreeSet<i64> =
        ledgers.orphans[1..].iter().copied().chain(never_deleted.iter().copied()).collect();
    expected.retain(|id| before.contains(id) && *id != restored);
    let (statuses, deleted) = fixture.scan_and_apply();
    assert_eq!(deleted, expected, "{statuses:?}");
    assert_eq!(statuses, BTreeMap::from([("done".to_owned(), deleted.len() as u64)]));
    let after = fixture.ledgers();
    assert_eq!(after.intersection(&deleted).count(), 0);
    for kept in ledgers.open.iter().chain(&ledgers.young).chain(&ledgers.foreign).chain([
        &restored,
        &never_listed,
        &ledgers.orphans[0],
    ]) {
        assert!(after.contains(kept), "{kept}");
    }
    fixture.step("deleted the orphans");

    // The bookie drops the data, so a ledger is unreadable even after its metadata is restored manually.
    let (lost, value) = values.into_iter().next().unwrap();
    collect_garbage(&mut fixture);
    fixture.client.run(&format!("put {} {}", ledger_path(lost), word(&BASE64.encode(value.unwrap())))).unwrap();
    assert_eq!(fixture.client.run(&format!("has-ledger {lost}")).unwrap(), "no");
    fixture.client.run(&format!("rm {}", ledger_path(lost))).unwrap();
    assert_eq!(fixture.client.run(&format!("has-ledger {restored}")).unwrap(), "yes");
    fixture.step("the bookie collected them");

    // The restored ledger is observed again and deleted. So is the crashed writer's ledger, once it is recovered.
    fixture.owners.run(&format!("recover {never_listed}")).unwrap();
    fixture.let_metadata_age();
    assert_eq!(fixture.scan_and_apply().1, BTreeSet::from([restored]));
    fixture.let_metadata_age();
    assert_eq!(fixture.scan_and_apply().1, BTreeSet::from([never_listed]));
    assert_audit_log_is_complete(fixture.state.path());
    fixture.step("deleted the last 2 orphans");

    let Fixture { rig, client, .. } = &mut fixture;
    run_in_order(subtests![protections::apply_frees_due_data_and_keeps_protected_data(rig, client)]);
    run_in_order(subtests![crate::pipeline::moments::attach_and_change_are_withheld(rig, client)]);

    owners_can_read_their_data(&mut fixture);

    let runner = DocCommandRunner::new(fixture.state.path()).config(CONFIG).allow(&[4]).one_at_a_time();
    let mut runner = runner.substitute("zk://zk1:2181", &fixture.from()).substitute("ID", &decision);
    for page in commands_for(Scenario::Orphans) {
        runner.run_all(&page);
    }
    fixture.step("ran the documented commands");
}

/// Runs a complete garbage collection on the bookie.
fn collect_garbage(fixture: &mut Fixture) {
    let url = format!("{}/api/v1/bookie/gc", fixture.rig.bookie_http());
    http::request("PUT", &url, None, Some("{}")).unwrap().ok().unwrap();
    let state = || http::request("GET", &url, None, None).unwrap().ok().unwrap().json().unwrap();
    eventually!("garbage collection ends", state(), |state| state["is_in_force_gc"] == "false");
}

/// Applies a plan for one ledger, and undoes it before the bookie collects the data. Returns the decision id.
fn delete_and_undo(fixture: &mut Fixture, restored: i64) -> String {
    let (from, plan) = (fixture.from(), fixture.state.path().join("plan.json"));
    let plan = plan.to_str().unwrap();
    let planned = fixture.plan(&["--from", &from, "--topic", "persistent://attic/bare/never-was", "-o", plan]);
    let items: Vec<&Value> =
        planned["items"].as_array().unwrap().iter().filter(|i| i["decision"].is_object()).collect();
    assert_eq!(items.len(), 1, "{planned}");
    assert_eq!(items[0]["ledgers"], serde_json::json!([restored]));
    assert_eq!(items[0]["decision"]["orphan"]["collected_within_s"], 3600);
    let (value, decision) = (fixture.value(&ledger_path(restored)), items[0]["decision"]["id"].as_str().unwrap());
    let applied = fixture.trimtab(&["apply", plan, "--from", &from]).exits(0);
    assert!(applied.out.contains("trimtab undo"), "{applied:?}");
    assert_eq!(fixture.client.run(&format!("stat {}", ledger_path(restored))).unwrap(), "none");
    let undo = ["undo", decision, "--by", "test", "--from", &from];
    let undone = fixture.trimtab(&undo).exits(0);
    assert!(undone.out.contains("Undone"), "{undone:?}");
    assert_eq!(fixture.value(&ledger_path(restored)), value);
    // A second undo finds that the ledger exists.
    assert!(fixture.trimtab(&undo).exits(4).out.contains("exists"));
    // The restored ledger survives garbage collection.
    collect_garbage(fixture);
    assert_eq!(fixture.client.run(&format!("has-ledger {restored}")).unwrap(), "yes");
    // Make it old enough for the next scan.
    fixture.let_metadata_age();
    fixture.step("deleted and restored 1 ledger");
    decision.to_owned()
}

/// A snapshot yields the same plan as the live cluster, and both contain every kind of reference.
fn snapshot_yields_the_same_plan(fixture: &mut Fixture, unreferenced: &BTreeSet<i64>) {
    let (from, file) = (fixture.from(), fixture.state.path().join("ledgers.jsonl.gz"));
    let file = file.to_str().unwrap();
    let planned = |g: &Fixture, source: [&str; 2]| {
        let plan = g.plan(&[&["--explain"], &source[..]].concat());
        if !plan["problems"].is_null() {
            return None;
        }
        let named = plan["survey"]["comparison"]["named"].as_object().unwrap();
        let kinds: Vec<&str> = named.keys().map(String::as_str).collect();
        assert_eq!(kinds, ["compacted", "cursor", "delayed-bucket", "distributed-log", "schema"], "{source:?}");
        let id = |item: &Value| item["subject"].as_str().unwrap().strip_prefix("ledger/").unwrap().parse().unwrap();
        let ids: BTreeSet<i64> = plan["items"].as_array().unwrap().iter().map(id).collect();
        assert!(ids.is_superset(unreferenced), "{source:?}: {ids:?} lacks some of {unreferenced:?}");
        Some(ids)
    };
    // The broker is running. A ledger that it creates in between appears in only one plan, or makes one incomplete.
    let both = |g: &Fixture| {
        g.proxy.record().clear();
        let _ = g.trimtab(&["snapshot", "--kind", "orphan", "--from", &from, "-o", file]).exits(0);
        assert_eq!(g.proxy.record().writes().len(), 0);
        (planned(g, ["--from", &from]), planned(g, ["--snapshot", file]))
    };
    eventually!("equal plans", both(fixture), |(live, snapshot)| live.is_some() && live == snapshot);
    fixture.step("the snapshot yields the same plan");
}

/// Every owner reads its ledgers through a restarted broker, which has nothing cached.
fn owners_can_read_their_data(fixture: &mut Fixture) {
    // Advance the broker's clock so that the delayed messages are due.
    fixture.rig.stop(Part::Broker).unwrap();
    fixture.rig.set_clock(Shift::days_ago(-2));
    fixture.rig.start(Part::Broker).unwrap();
    fixture.owners.run_all(["txn-produce x attic/torn/tx 3 2", "txn-commit x"]).unwrap();
    fixture.drain("attic/torn/tx", "s", 5);
    fixture.drain("attic/torn/made", "s", 17);
    fixture.step("read a transaction and the topic of the crashed broker");
    for version in [0, 1] {
        let schema = fixture.rest("GET", &format!("schemas/attic/schema/t/schema/{version}"), None);
        assert!(schema.contains("number"), "{schema}");
    }
    assert_eq!(fixture.owners.run("compacted attic/compact/t").unwrap(), "keys=5 messages=5");
    assert_eq!(fixture.owners.run(&format!("package-get {PACKAGE}")).unwrap(), "300000 whole");
    fixture.step("schemas, a compacted topic, a package");
    // A topic partly acknowledged in a transaction, then positions in the cursor ledgers of a broker that was killed
    // during seeding.
    fixture.drain("attic/txn/t", "s", 15);
    fixture.drain("attic/crash/t", "slow", 40);
    fixture.drain("attic/delayed/t", "s", 30);
    fixture.step("acknowledgements of a transaction, a topic that crashed, delayed messages");
}

/// Asserts that the audit log's hash chain is intact, and that each action's intent holds the ledger's metadata.
fn assert_audit_log_is_complete(state: &Path) {
    let _ = run(state, &["audit", "verify"]).exits(0);
    let text = std::fs::read_to_string(state.join("audit/executor.jsonl")).unwrap();
    let records: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of = |kind: &str| records.iter().filter(|record| record["kind"] == kind).count();
    assert!(of("intent") > 0);
    assert_eq!((of("intent"), of("evidence")), (of("outcome"), of("outcome")));
    for record in records.iter().filter(|record| record["kind"] == "intent") {
        assert!(!record["body"]["evidence"]["metadata"].as_str().unwrap().is_empty(), "{record}");
    }
}
