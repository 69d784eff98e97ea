//! The binary against a real ZooKeeper: two clusters on one BookKeeper, and separate stores as chroots.

use std::collections::BTreeMap;
use std::sync::Mutex;

use serde_json::Value;
use trimtab_tests::eventually;
use trimtab_tests::formats::{self, LedgerState, ledger_path};
use trimtab_tests::java::JavaClient;
use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::subtests::run_concurrently;
use trimtab_tests::trimtab::{CommandOutput, run};

const TOPIC: &str = "t/n/persistent/x";
const MIGRATION: &str = "/pulsar/migration-coordinator/migration";
const SHARED: &str = "shared-bookkeeper";
const DATA: [(&str, &str); 2] = [("component", "managed-ledger"), ("pulsar/managed-ledger", TOPIC)];

/// A cluster with an unreferenced data ledger 1 and schema ledger 2. Its topic lists ledger 5, and `/schemas` is
/// absent.
struct Fixture<'a> {
    client: &'a Mutex<JavaClient>,
    bookkeeper: &'a str,
    local: &'a str,
    config: String,
    state: tempfile::TempDir,
}

impl<'a> Fixture<'a> {
    fn seed(zk: &str, client: &'a Mutex<JavaClient>, [local, configuration, bookkeeper]: [&'a str; 3]) -> Self {
        let config = format!(
            "system = 'bookkeeper'\n[pulsar]\nmetadata = 'zk://{zk}{local}'\n\
             configuration_metadata = 'zk://{zk}{configuration}'\nbookkeeper_metadata = 'zk+null://{zk}{bookkeeper}/ledgers'\n\
             [limits]\nmetadata_rate = 0.0\n[caps]\nmax_share = 1.0\n[bookkeeper]\nmin_age = '1s'\ngrace = '1s'\n"
        );
        let fixture = Fixture { client, bookkeeper, local, config, state: tempfile::tempdir().unwrap() };
        fixture.put(configuration, "/admin/policies/t/n", b"{}");
        fixture.put(configuration, "/admin/clusters/east", b"{}");
        fixture.put(local, &format!("/managed-ledgers/{TOPIC}"), &formats::managed_ledger(&[5]));
        (0..6).for_each(|id| fixture.put(bookkeeper, &format!("/ledgers/idgen/ID-{id}"), b""));
        for (id, custom_metadata) in
            [(1, DATA), (2, [("component", "schema"), ("pulsar/schemaId", "t/n/x")]), (5, DATA)]
        {
            let custom_metadata = [("application", "pulsar"), custom_metadata[0], custom_metadata[1]];
            let value = formats::ledger(LedgerState::Closed(1, 1), &["bookie:3181".to_owned()], None, &custom_metadata);
            fixture.put(bookkeeper, &ledger_path(id), &value);
        }
        fixture
    }

    fn put(&self, chroot: &str, path: &str, value: &[u8]) {
        self.client.lock().unwrap().put(&format!("{chroot}{path}"), value).unwrap();
    }

    fn ledgers(&self) -> String {
        self.client.lock().unwrap().run(&format!("ls {}/ledgers/00/0000", self.bookkeeper)).unwrap()
    }

    fn file(&self, name: &str) -> String {
        self.state.path().join(name).display().to_string()
    }

    fn trimtab(&self, args: &[&str]) -> CommandOutput {
        std::fs::write(self.file("config.toml"), &self.config).unwrap();
        run(self.state.path(), &[args, &["--config", &self.file("config.toml")]].concat())
    }

    /// The reason codes of a plan, in ledger order.
    fn reasons(&self, args: &[&str]) -> Vec<String> {
        // Ages count from the newest write in ZooKeeper.
        self.put(self.local, "/loadbalance/brokers/clock", b"{}");
        let plan = self.trimtab(&[&["plan", "--explain", "--output", "json"], args].concat()).json();
        let reason =
            |item: &Value| (item["subject"].to_string(), item["reasons"][0]["rule"].as_str().unwrap().to_owned());
        plan["items"].as_array().unwrap().iter().map(reason).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Scans until ledgers 1 and 2 have these reasons, compares a snapshot, and returns the saved plan.
    fn plan_until(&self, name: &str, expected: [&str; 2]) -> String {
        let (plan, snapshot) = (self.file(name), self.file("snapshot.jsonl"));
        eventually!(format!("{expected:?}"), self.reasons(&["--remember", "-o", &plan]), |found| *found == expected);
        let _ = self.trimtab(&["snapshot", "-o", &snapshot]).exits(0);
        // A snapshot may lack the sightings of the live cluster.
        let from_snapshot = self.reasons(&["--snapshot", &snapshot]).join(" ").replace("sightings", "orphan");
        assert_eq!(from_snapshot, expected.join(" "));
        plan
    }
}

fn second_cluster_keeps_its_ledgers(fixture: &Fixture<'_>) {
    let outdated = fixture.plan_until("outdated.json", ["orphan"; 2]);
    fixture.put(fixture.local, &format!("/west/managed-ledgers/{TOPIC}"), &formats::managed_ledger(&[1]));
    fixture.put(fixture.local, "/west/schemas/t/n/x", &formats::schema(&[2]));
    let applied = fixture.trimtab(&["apply", &outdated]);
    assert!(applied.out.contains("bookkeeper.exclusive"), "{applied:?}");
    fixture.plan_until("shared.json", [SHARED; 2]);
    let _ = fixture.trimtab(&["run", "--apply"]).exits(0);
    assert_eq!(fixture.ledgers(), "L0001 L0002 L0005");
}

fn separate_configuration_needs_no_declaration(fixture: &Fixture<'_>) {
    fixture.put(fixture.local, "/admin/policies/t/n", br#"{"deleted":true}"#);
    let _ = fixture.trimtab(&["protect", "t/n/without-orphans", "--by", "legal"]).exits(0);
    let plan = fixture.plan_until("plan.json", ["orphan"; 2]);
    let applied = fixture.trimtab(&["apply", &plan]).exits(0);
    assert!(!applied.err.contains("without-orphans"), "a correct protection is called misspelled: {applied:?}");
    assert_eq!(fixture.ledgers(), "L0005");
    // Each ledger has one entry of 1 byte with an HMAC digest, on one bookie.
    let freed = "Storage freed: 114 B on bookies";
    assert_eq!(applied.out.matches("bookies drop its data").count(), 1, "{applied:?}");
    assert!(applied.out.contains(freed) && applied.out.contains("`trimtab disk`"), "{applied:?}");
    let storage = serde_json::from_slice::<Value>(&std::fs::read(plan).unwrap()).unwrap()["storage"].take();
    assert!(storage["bookie"]["bytes"] == 114 && storage["bookie_estimated"] == false, "{storage}");
    assert_eq!(fixture.client.lock().unwrap().run(&format!("stat {}/schemas", fixture.local)).unwrap(), "none");
}

fn separate_bookkeeper_needs_the_declaration(mut fixture: Fixture<'_>) {
    fixture.plan_until("shared.json", [SHARED; 2]);
    fixture.config += "exclusive = true\n";
    let plan = fixture.plan_until("plan.json", ["orphan", "separate-store"]);
    let _ = fixture.trimtab(&["apply", &plan]).exits(0);
    assert_eq!(fixture.ledgers(), "L0002 L0005");

    let plan: Value = serde_json::from_slice(&std::fs::read(plan).unwrap()).unwrap();
    let id = plan["items"].as_array().unwrap().iter().find_map(|item| item["decision"]["id"].as_str()).unwrap();
    let undo = ["undo", id, "--by", "test"];
    fixture.put(fixture.bookkeeper, MIGRATION, br#"{"phase":"COMPLETED","targetUrl":"oxia://new"}"#);
    for args in [&undo[..], &["plan"], &["doctor"], &["snapshot", "-o", &fixture.file("refused.jsonl")]] {
        let ended = fixture.trimtab(args);
        assert!(ended.code != 0 && format!("{ended:?}").contains("oxia://new"), "{ended:?}");
    }
    assert_eq!(fixture.ledgers(), "L0002 L0005");
    fixture.put(fixture.bookkeeper, MIGRATION, br#"{"phase":"FAILED"}"#);
    let _ = fixture.trimtab(&undo).exits(0);
    assert_eq!(fixture.ledgers(), "L0001 L0002 L0005");
}

#[test]
#[ignore = "needs ZooKeeper"]
fn deletion_depends_on_the_topology() {
    let rig = PulsarRig::builder().only_zookeeper().start().unwrap();
    let (zk, client) = (rig.zk(), Mutex::new(rig.client().unwrap()));
    let seed = |chroots| Fixture::seed(&zk, &client, chroots);
    run_concurrently(vec![
        ("two clusters".into(), Box::new(|| second_cluster_keeps_its_ledgers(&seed(["/a"; 3])))),
        ("two stores".into(), Box::new(|| separate_configuration_needs_no_declaration(&seed(["/b", "/c", "/b"])))),
        ("three stores".into(), Box::new(|| separate_bookkeeper_needs_the_declaration(seed(["/d", "/e", "/f"])))),
    ]);
}
