//! Brokers whose settings or stores differ from what trimtab assumes. Only the extended tier runs these tests.

use std::fs;

use serde_json::{Value, json};
use trimtab_events::{Status, Verdict};
use trimtab_tests::eventually;
use trimtab_tests::pulsar::{Part, PulsarRig, SUPERUSER};
use trimtab_tests::stock::{MESSAGES, StockCluster, TENANT_ADMIN};

use super::comparison::check_difference;
use super::fixture::{Cli, Failures, check, is_skipped, subject};

const SYSTEM_CURSOR: &str = "additionalSystemCursorNames=audit-tap\n";

/// What planning and applying one topic must lead to.
#[derive(Debug, Clone, Copy)]
enum Expected {
    Done(Verdict),
    /// Skipped, with a message that contains this text.
    Unconfirmed(&'static str),
    /// No action, and this exit code of `plan --detailed-exitcode`.
    NotPlanned(i32),
}
use Expected::{Done, NotPlanned, Unconfirmed};

struct Cases {
    cluster: StockCluster,
    failures: Failures,
}

impl Cases {
    /// Plans and applies one topic, and compares the whole tenant before and after.
    fn run(&mut self, case: &str, cli: &Cli, topic: &str, expected: Expected) {
        eprintln!("case: {case}");
        let before = self.cluster.list().unwrap();
        let mut plan = cli.plan(&["--topic", &subject(topic)]);
        let outcome = if plan.actions.is_empty() { None } else { cli.apply(&plan).remove(topic) };
        let as_expected = match (expected, &outcome) {
            (Done(verdict), Some(outcome)) => (outcome.verdict, outcome.status) == (verdict, Status::Done),
            (Unconfirmed(text), Some(outcome)) => is_skipped(outcome, "unconfirmed", text),
            (NotPlanned(code), None) => plan.code == code,
            _ => false,
        };
        let found = outcome.map_or_else(|| plan.document.to_string(), |it| format!("{:?} {:?}", it.status, it.reasons));
        check!(self.failures, as_expected, "expected {expected:?}; plan exits {}; found {found}", plan.code);
        if !matches!(expected, Done(_)) {
            plan.actions.clear();
        }
        check_difference(&mut self.failures, (&before, &self.cluster.list().unwrap()), &plan.actions, &[]);
    }
}

#[test]
#[ignore = "needs Pulsar and, for 5.0, a JDK 21"]
fn only_an_expiry_that_the_broker_confirms_runs() {
    let builder = PulsarRig::builder().tokens().setting("additionalSystemCursorNames", "audit-tap");
    let cluster = StockCluster::start_with_separate_stores(builder).unwrap();
    let rig = &cluster.rig;
    let conf = fs::read_to_string(rig.folder().join("broker.conf")).unwrap();
    let [superuser, tenant_admin] = [SUPERUSER, TENANT_ADMIN].map(|role| rig.token(role).unwrap());
    let stores = ["/local", "/configuration", ""].map(|chroot| format!("zk://{}{chroot}", rig.zk()));
    let local = ["--from", &stores[0]];
    let (configuration, bookkeeper) = (["--configuration-metadata", &stores[1]], ["--bookkeeper-metadata", &stores[2]]);
    let alias = rig.web().replace("127.0.0.1", "localhost");

    let cli_as = |token: &str, conf: &str, options: &[&str]| {
        Cli::new(options).with_file("--token-file", token).with_file("--broker-conf", conf)
    };
    let cli = |conf: &str, options: &[&str]| cli_as(&superuser, conf, options);
    // Once a case has opened `__change_events`, a plan needs this file or `--ask-brokers` to propose an expiry.
    let without_topic_policies = |cli: Cli| cli.with_file("--topic-policies", "{}");
    let (trimmed, expired) = (Done(Verdict::Trim), Done(Verdict::ExpireThenTrim));
    let mut cases = Cases { cluster, failures: Failures::default() };

    let outdated = format!("{conf}ttlDurationDefaultInSeconds=86400\n");
    cases.run("outdated default TTL", &cli(&outdated, &[]), "week/kept", Unconfirmed("ttlDurationDefaultInSeconds"));
    cases.run("the broker's default TTL wins", &cli(&outdated, &["--ask-brokers"]), "week/kept", NotPlanned(0));

    let no_cursor = conf.replace(SYSTEM_CURSOR, "");
    let refused = Unconfirmed("additionalSystemCursorNames");
    cases.run("unknown system cursor", &cli(&no_cursor, &[]), "tapped/expired", refused);
    cases.run(
        "the system cursor holds the data",
        &cli(&no_cursor, &["--ask-brokers"]),
        "tapped/expired",
        NotPlanned(0),
    );
    assert_eq!(cases.cluster.topic("tapped/expired").unwrap().backlogs["audit-tap"], i64::from(MESSAGES));

    let restricted = cli_as(&tenant_admin, &conf, &[]);
    cases.run("a tenant admin trims", &restricted, "week/due-lagging", trimmed);
    cases.run("a tenant admin cannot expire", &restricted, "ttl/expired-0", Unconfirmed("superuser"));

    let no_bookkeeper = cli(SYSTEM_CURSOR, &[local, configuration].concat());
    cases.run("BookKeeper's store is not given", &no_bookkeeper, "global-ttl/kept", NotPlanned(4));

    cases.run("stores from the broker's file", &cli(&conf, &[]), "ttl/expired-1", expired);
    let all_stores = cli(SYSTEM_CURSOR, &[&local[..], &configuration, &bookkeeper, &["--ask-brokers"]].concat());
    cases.run("stores from options", &all_stores, "ttl/expired-2", expired);
    cases.run("unregistered broker name", &cli(&conf, &["--admin", &alias, "--ask-brokers"]), "ttl/expired-3", expired);

    cases.cluster.admin("DELETE", "namespaces/shop/ttl/messageTTL", Value::Null).unwrap();
    let no_configuration = without_topic_policies(cli(SYSTEM_CURSOR, &[local, bookkeeper].concat()));
    let refused = Unconfirmed("configurationMetadataStoreUrl");
    cases.run("outdated local copy of the TTL", &no_configuration, "ttl/expired-4", refused);
    cases.run("the configuration store wins", &all_stores, "ttl/expired-4", NotPlanned(0));

    cases.cluster.client.run_all(["remove /local/admin/policies", "remove /local/admin/partitioned-topics"]).unwrap();
    cases.run("no local copy, store not given", &no_configuration, "week/due-partition-0", NotPlanned(4));
    cases.run("no local copy", &all_stores, "week/due-partition-0", trimmed);
    cases.failures.assert_none();
}

#[test]
#[ignore = "needs Pulsar and, for 5.0, a JDK 21"]
fn a_topic_of_a_crashed_broker_is_trimmed_under_the_extensible_load_manager() {
    const TOPIC: &str = "week/due-partition-0";
    const PACKAGE: &str = "org.apache.pulsar.broker.loadbalance.extensions";
    let builder = PulsarRig::builder()
        .setting("loadManagerClassName", &format!("{PACKAGE}.ExtensibleLoadManagerImpl"))
        .setting("loadBalancerLoadSheddingStrategy", &format!("{PACKAGE}.scheduler.TransferShedder"));
    let mut cluster = StockCluster::start(builder).unwrap();
    let set_retention = |cluster: &StockCluster, minutes: i64| {
        let retention = json!({ "retentionTimeInMinutes": minutes, "retentionSizeInMB": -1 });
        cluster.admin("POST", "namespaces/shop/week/retention", retention).unwrap();
    };
    set_retention(&cluster, -1);
    cluster.admin("GET", &format!("persistent/shop/{TOPIC}/stats"), Value::Null).unwrap();
    cluster.rig.kill9(Part::Broker).unwrap();
    let mut registrations = || cluster.client.run("nodes /loadbalance/brokers").unwrap();
    eventually!("the broker's session expires", registrations(), |nodes| nodes == "{}");
    cluster.rig.start(Part::Broker).unwrap();
    set_retention(&cluster, 7 * 24 * 60);
    let crashed = cluster.topic(TOPIC).unwrap();
    assert!(crashed.is_open() && crashed.data().len() == 4, "{crashed:?}");

    let cli = Cli::new(&["--from", &format!("zk://{}", cluster.rig.zk()), "--ask-brokers"]);
    let mut cases = Cases { cluster, failures: Failures::default() };
    cases.run("open ledger without a writer", &cli, TOPIC, Done(Verdict::Trim));
    cases.run("expiry", &cli, "global-ttl/expired", Done(Verdict::ExpireThenTrim));

    // The scan must recognise a loaded topic, or it could not ask for its consumers.
    cases.cluster.admin("GET", "persistent/shop/week/kept/stats", Value::Null).unwrap();
    let cli = cli.with_file("--config", "[[rules]]\nmatch = ['**']\nstale_after = '1s'\ntrust = 'field'");
    let plan = cli.plan(&["--topic", &subject("week/kept")]).document;
    check!(cases.failures, plan["totals"]["unknown"] == 0, "the loaded topic is not evaluated: {plan}");
    cases.failures.assert_none();
}
