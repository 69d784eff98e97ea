//! A plan through the brokers' admin API, compared with the plan from ZooKeeper on the same cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{PlanItem, Verdict};
use trimtab_policy::not_evaluated;
use trimtab_tests::http::request;
use trimtab_tests::java::JavaClient;
use trimtab_tests::seeded_cluster::{Fate, SeededCluster, full_name};
use trimtab_tests::trimtab::run;

use super::fixture::Fixture;

/// The namespaces whose topics a broker does not list: one without policies, and one with a legacy name.
const UNLISTED: [&str; 2] = ["persistent://attic/halfgone/", "persistent://oldprop/"];

type Items = BTreeMap<String, PlanItem>;

/// Brokers create and load their system topics at any time, so two plans can differ in them.
fn is_system_topic(subject: &str) -> bool {
    subject.starts_with("persistent://pulsar/")
        || subject.contains("/__")
        || subject.ends_with("__transaction_pending_ack")
}

/// Plans the whole cluster, and returns the items of the user topics.
fn plan(state: &Path, source: &[&str]) -> Items {
    let ended = run(state, &[&["plan", "--explain", "--output", "json"], source].concat());
    let items: Vec<PlanItem> = serde_json::from_value(ended.json()["items"].take()).unwrap();
    let (system, user): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| is_system_topic(&item.subject));
    assert!(system.iter().all(|item| !item.verdict.acts()), "{system:#?}");
    user.into_iter().map(|item| (item.subject.clone(), item)).collect()
}

/// The verdict and the ledgers that it frees, if the item is an action.
fn action(item: &PlanItem) -> Option<(Verdict, &[i64])> {
    item.verdict.acts().then_some((item.verdict, &item.ledgers))
}

/// Whether `item` removes no ledger and expires no message that `reference` keeps.
fn stays_within(item: &PlanItem, reference: &PlanItem) -> bool {
    let Some((verdict, ledgers)) = action(item) else { return true };
    let Some((allowed, due)) = action(reference) else { return false };
    (verdict == allowed || (verdict, allowed) == (Verdict::Trim, Verdict::ExpireThenTrim))
        && ledgers.iter().all(|id| due.contains(id))
}

/// Whether `item` says that it may free all ledgers of `reference`.
fn announces(item: &PlanItem, reference: &PlanItem) -> bool {
    LoadEffects::of(&item.reasons).through_ledger >= reference.ledgers.last().copied()
}

/// The stored ledger list of each topic. A broker that loads a topic adds a ledger to it.
fn stored_lists(client: &mut JavaClient) -> BTreeMap<String, Vec<u8>> {
    let read = |(topic, _): (String, Fate)| {
        let stored = client.get(&format!("/managed-ledgers/{}", SeededCluster::managed_ledger(&topic))).unwrap();
        (topic, stored)
    };
    SeededCluster::topics().into_iter().map(read).collect()
}

/// The topics that a broker has loaded.
fn loaded_topics(broker: &str) -> BTreeSet<String> {
    let metrics = request("GET", &format!("{broker}/metrics/"), None, None).unwrap().ok().unwrap().body;
    let labels = metrics.lines().filter(|line| line.starts_with("pulsar_storage_size{"));
    labels.filter_map(|line| Some(line.split_once("topic=\"")?.1.split_once('"')?.0.to_owned())).collect()
}

/// No user topic may be loaded yet.
pub(super) fn admin_api_plan_matches_zookeeper_or_reports_the_gap(fixture: &Fixture, brokers: &[String]) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let before = stored_lists(&mut fixture.client());

    // Only the first broker is given, so the topics of a second are reached through redirects.
    let api = plan(state, &["--from", &brokers[0], "--broker-rate", "0"]);
    let after = stored_lists(&mut fixture.client());
    let loaded_now: Vec<_> = brokers.iter().map(|broker| loaded_topics(broker)).collect();
    let zookeeper = plan(state, &["--from", &fixture.from, "--ask-brokers"]);
    let changed: Vec<_> = before.keys().filter(|topic| before[*topic] != after[*topic]).collect();
    assert!(changed.is_empty(), "the plan loaded {changed:?}");
    for (broker, loaded) in brokers.iter().zip(&loaded_now) {
        assert!(loaded.iter().all(|topic| is_system_topic(topic)), "{broker} has loaded {loaded:?}");
        // The split depends on the brokers' load reports, so it is not asserted.
        println!("system topics loaded on {broker}: {}", loaded.len());
    }
    let events = full_name("bulk/__change_events");
    assert!(loaded_now.iter().all(|loaded| !loaded.contains(&events)), "not released: {loaded_now:?}");
    // The metrics do show a loaded topic.
    let stats = format!("{}/admin/v2/{}/stats", brokers[0], events.replace("://", "/"));
    request("GET", &stats, None, None).unwrap().ok().unwrap();
    assert!(brokers.iter().any(|broker| loaded_topics(broker).contains(&events)));

    let (mut same_actions, mut same_without_action) = (0, 0);
    let (mut gaps, mut wrong) = (BTreeMap::<&str, Vec<&str>>::new(), Vec::new());
    for subject in api.keys().chain(zookeeper.keys()).collect::<BTreeSet<_>>() {
        let sides = (api.get(subject), zookeeper.get(subject));
        let mut fail = |why: &str| wrong.push(format!("{subject}: {why}\n  API: {:?}\n  ZK: {:?}", sides.0, sides.1));
        if UNLISTED.iter().any(|namespace| subject.starts_with(namespace)) {
            if sides.0.into_iter().chain(sides.1).any(|item| item.verdict.acts()) {
                fail("an action on a topic that brokers do not list");
            }
            continue;
        }
        let (Some(item), Some(reference)) = sides else {
            fail("only one source lists it");
            continue;
        };
        if !stays_within(item, reference) {
            fail("the admin API source removes what the ZooKeeper source keeps");
        }
        match (not_evaluated(&item.reasons), action(item)) {
            (Some((reason, _)), _) => gaps.entry(&reason.rule).or_default().push(subject),
            (None, Some((verdict, _))) if verdict == reference.verdict && announces(item, reference) => {
                same_actions += 1
            }
            (None, own) if own != action(reference) => fail("the difference is not reported"),
            (None, Some(_)) => same_actions += 1,
            (None, None) => same_without_action += 1,
        }
    }
    println!("same action: {same_actions}; no action in both plans: {same_without_action}");
    for (reason, subjects) in &gaps {
        println!("not evaluated ({reason}): {} {subjects:?}", subjects.len());
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let topics = SeededCluster::topics();
    assert!(topics.iter().all(|(topic, _)| zookeeper.contains_key(topic)), "{:?}", zookeeper.keys());
    let due = topics.iter().filter(|(_, fate)| matches!(fate, Fate::Trim(_) | Fate::ExpireThenTrim(_))).count();
    assert!(same_actions * 100 >= due * 99, "only {same_actions} of {due} actions are the same; gaps: {gaps:#?}");
    // These topics override their namespace's retention.
    assert_eq!(api[&full_name("topical/short")].verdict, Verdict::Trim);
    assert_eq!(api[&full_name("topical/long")].verdict, Verdict::Keep);
}
