//! A tenant admin, trims, an expiry, a stale subscription and the quick start on one standalone.

use serde_json::{Value, json};
use trimtab_events::{Status, Verdict};
use trimtab_tests::doc_commands::quickstart;
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::pulsar::SUPERUSER;
use trimtab_tests::pulsar::standalone::StandaloneRig;
use trimtab_tests::subtests::run_in_order;
use trimtab_tests::{eventually, subtests};

use super::fixture::{Fixture, LEDGERS, ledgers, planned};
use super::tokens;
use crate::stock::fixture::{Cli, Plan, is_skipped, subject};
use crate::stock::stale;

const DUE: [&str; 5] =
    ["trim/a+b c", "trim/due", "trim/no-subscription", "trim/parts-partition-0", "trim/parts-partition-1"];

/// The topics of a namespace whose `__change_events` is partitioned.
const SPLIT: [&str; 3] = ["split/a", "split/b", "split/c"];

const STALE_RULE: &str = r#"
[caps]
max_share = 1.0

[[rules]]
match = ["shop/stale/**"]
subscription = ["gone"]
stale_after = "1s"
grace = "0s"
"#;

#[test]
#[ignore = "needs Pulsar 5.0 and a JDK 21"]
fn the_standalone_changes_exactly_as_planned() {
    let mut fixture = Fixture::new(StandaloneRig::start_with_tokens().unwrap());
    run_in_order(subtests![tokens::tenant_admin_trims_with_the_tenant_option(&mut fixture)]);
    seed(&mut fixture);
    run_in_order(subtests![plans_change_nothing_before_and_after_a_restart(&mut fixture)]);
    run_in_order(subtests![trims_free_the_planned_ledgers(&fixture)]);
    // The broker may change a trimmed topic from now on, and delete the one without subscriptions.
    fixture.forget(&DUE);
    // Each of these has its own namespace, and checks that no other topic changes.
    run_in_order(subtests![
        namespace_ttl_expires_a_backlog(&fixture),
        stale_subscription_is_moved(&fixture),
        loaded_topic_is_skipped(&fixture),
        quick_start_frees_a_topic(&fixture),
    ]);
    let web = fixture.rig.web();
    run_in_order(subtests![stale::trims_and_moves_keep_each_other_and_the_idle_time(&web, &["--from", &web])]);
}

/// The restart also turns authentication off, as the quick start assumes.
fn plans_change_nothing_before_and_after_a_restart(fixture: &mut Fixture) {
    let (superuser, before) = (fixture.cli_as(SUPERUSER), fixture.stored());
    let doctor = superuser.run(&["doctor"]).exits(0);
    assert!(doctor.out.contains("pulsar://") && !doctor.out.contains("pulsar.service"), "{doctor:?}");
    plan_without_loading(fixture, &superuser);
    assert_eq!(fixture.stored(), before);

    // Reading the metadata now would assign the bundles that the plan must find without an owner.
    fixture.rig.restart_without_tokens().unwrap();
    plan_without_loading(fixture, &fixture.cli());
    // This test's own requests would preload topics where the plan has declined to ask.
    fixture.forget(&SPLIT);
    fixture.stored().iter().for_each(|(topic, info)| assert_eq!(*info, before[topic], "{topic}"));
}

fn seed(fixture: &mut Fixture) {
    let namespaces = ["trim", "retained", "ttl", "stale", "busy", "docs", "split"];
    namespaces.iter().for_each(|name| fixture.create_namespace(name));
    // The broker creates `__change_events` like any other topic, so this makes it partitioned.
    let partitioned = json!({ "allowAutoTopicCreation": true, "topicType": "partitioned", "defaultNumPartitions": 3 });
    fixture.set_policy("split", "autoTopicCreation", &partitioned);

    let acknowledged = ["trim/due", "trim/a+b c", "trim/protected", "trim/own-retention", "retained/kept", "docs/due"];
    for topic in acknowledged.into_iter().chain(SPLIT) {
        fixture.create_topic(topic, &[], &["done"]);
    }
    fixture.create_topic("trim/no-subscription", &[], &[]);
    fixture.call("PUT", "trim/parts", "/partitions", &json!(2));
    fixture.seed("trim/parts-partition-0", &[], &["done"]);
    fixture.seed("trim/parts-partition-1", &[], &["done"]);
    fixture.create_topic("trim/backlog", &["slow"], &["done"]);
    fixture.create_topic("ttl/expired", &["slow"], &[]);
    fixture.create_topic("stale/abandoned", &["gone"], &["done"]);
    fixture.create_topic("stale/shared", &["gone", "slow"], &[]);
    fixture.create_topic("busy/loaded", &["slow"], &[]);

    let one_day = json!({ "retentionTimeInMinutes": 1440, "retentionSizeInMB": -1 });
    fixture.call("POST", "trim/own-retention", "/retention", &one_day);
    let own_retention = || fixture.call("GET", "trim/own-retention", "/retention", &Value::Null);
    eventually!("the topic's retention", own_retention(), |body| body.contains("1440"));
    fixture.unload_all();
    fixture.set_policy("retained", "retention", &one_day);
    namespaces.iter().filter(|name| **name != "retained").for_each(|name| fixture.remove_retention(name));

    let listed = fixture.rig.admin("GET", "persistent/shop/split?includeSystemTopic=true", &Value::Null).unwrap();
    assert!(listed.body.contains("__change_events-partition-2"), "{listed:?}");
}

fn item<'a>(plan: &'a Plan, topic: &str) -> &'a Value {
    let found = plan.items(topic).into_iter().find(|item| item["subject"] == subject(topic));
    found.unwrap_or_else(|| panic!("no item for {topic}: {}", plan.document))
}

fn plan_without_loading(fixture: &Fixture, cli: &Cli) {
    cli.protect("trim/protected");
    let plan = cli.plan(&[]);
    assert_eq!(fixture.loaded(), [""; 0]);
    let (split, others): (Vec<_>, Vec<_>) = planned(&plan).into_iter().partition(|topic| topic.starts_with("split/"));
    assert_eq!(others, [&["docs/due"], &DUE[..]].concat(), "{}", plan.document);
    for topic in SPLIT.into_iter().filter(|topic| !split.contains(topic)) {
        let item = item(&plan, topic);
        let is_reported = plan.document["accounting"]["not_evaluated"].as_object().is_some_and(|all| !all.is_empty());
        assert!(is_reported && item["reasons"].to_string().contains("preload"), "{item}: {}", plan.document);
    }
}

fn trims_free_the_planned_ledgers(fixture: &Fixture) {
    let cli = fixture.cli();
    cli.protect("trim/protected");
    let plan = cli.plan(&["--tenant", "shop", "--exclude", "shop/{docs,split}/**"]);
    assert_eq!(planned(&plan), DUE, "{}", plan.document);
    assert_eq!(item(&plan, "trim/backlog")["holder"]["cursor"], "slow");
    for topic in ["retained/kept", "trim/own-retention"] {
        assert_eq!(item(&plan, topic)["verdict"], "keep", "{}", item(&plan, topic));
    }
    fixture.apply_exactly(&cli, &plan);
}

/// Sets a TTL of 1 s, and returns the first plan that frees the topic's earlier ledgers.
fn plan_expiry(fixture: &Fixture, cli: &Cli, topic: &str) -> Plan {
    let namespace = topic.split_once('/').unwrap().0;
    fixture.set_policy(namespace, "messageTTL", &json!(1));
    // The restart alone has taken longer than the TTL.
    let plan = cli.plan(&["--namespace", &format!("shop/{namespace}")]);
    assert_eq!(planned(&plan), [topic], "{}", plan.document);
    assert_eq!(plan.actions[topic].verdict, Verdict::ExpireThenTrim);
    plan
}

fn namespace_ttl_expires_a_backlog(fixture: &Fixture) {
    let cli = fixture.cli();
    fixture.apply_exactly(&cli, &plan_expiry(fixture, &cli, "ttl/expired"));
}

fn stale_subscription_is_moved(fixture: &Fixture) {
    let (cli, before) = (fixture.cli().with_file("--config", STALE_RULE), fixture.stored());
    let first = *ledgers(&before["stale/abandoned"]).first().unwrap();
    let scan = || (cli.run(&["run", "--apply", "--namespace", "shop/stale"]).exits(0), fixture.info("stale/abandoned"));
    assert_eq!(scan().1, before["stale/abandoned"], "one scan cannot show that a subscription is idle");
    let (_, after) = eventually!("a freed ledger", scan(), |(_, info)| !ledgers(info).contains(&first));
    assert!(after["cursors"]["gone"].is_object(), "{after}");
    assert_eq!(fixture.info("stale/shared"), before["stale/shared"]);
    assert_eq!(fixture.backlog("stale/shared", "slow"), 2 * LEDGERS);
}

/// Uses an expired backlog, which the broker itself checks only every 5 minutes.
fn loaded_topic_is_skipped(fixture: &Fixture) {
    let (cli, topic) = (fixture.cli(), "busy/loaded");
    let plan = plan_expiry(fixture, &cli, topic);
    fixture.rig.produce(&format!("shop/{topic}")).unwrap();
    assert!(fixture.loaded().contains(&topic.to_owned()));

    let outcome = &cli.apply(&plan)[topic];
    assert_eq!((outcome.status, outcome.freed_bytes), (Status::Skipped, 0), "{outcome:?}");
    assert!(is_skipped(outcome, "loaded", ""), "{outcome:?}");
    let plan = cli.plan(&["--namespace", "shop/busy"]);
    assert_eq!(item(&plan, topic)["reasons"][0]["rule"], "loaded", "{}", plan.document);
    assert!(plan.actions.is_empty(), "{}", plan.document);
    assert!(fixture.loaded().contains(&topic.to_owned()));
}

/// The commands cover the whole cluster, so this must come last.
fn quick_start_frees_a_topic(fixture: &Fixture) {
    let (state, before) = (tempfile::tempdir().unwrap(), fixture.stored());
    // Exit code 4: the topics of `split` may be reported as not evaluated.
    let runner = DocCommandRunner::new(state.path()).allow(&[4]).substitute("http://HOST:8080", &fixture.rig.web());
    runner.substitute("TOPIC", &subject("docs/due")).run_all(&quickstart("Pulsar"));
    let after = fixture.stored();
    assert!(!ledgers(&after["docs/due"]).contains(ledgers(&before["docs/due"]).first().unwrap()));
    for topic in ["trim/backlog", "trim/own-retention", "retained/kept"] {
        assert_eq!(after[topic], before[topic], "{topic}");
    }
}
