//! Topics that have a trim and two stale subscriptions each, on a running cluster with the tenant `shop`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use serde_json::Value::{self, Null};
use serde_json::json;
use trimtab_tests::{eventually, http, time};

use super::fixture::{Cli, Plan};

const TOPICS: [&str; 7] = [
    "moved",
    "expired",
    "deleted",
    "deleted-both-partition-0",
    "deleted-both-partition-1",
    "parts-partition-0",
    "parts-partition-1",
];

const RULES: &str = r#"
[limits]
broker_rate = 1000.0

[[rules]]
match = ["shop/*/parts*"]
subscription = ["a"]
stale_after = "1s"
trust = "field"
grace = "1s"

[[rules]]
match = ["shop/*/parts*"]
subscription = ["b"]
stale_after = "1s"
sightings = 2
grace = "1s"

[[rules]]
match = ["shop/*/moved"]
subscription = ["*"]
stale_after = "1s"
sightings = 2
grace = "0s"

[[rules]]
match = ["shop/*/deleted*"]
subscription = ["*"]
stale_after = "1s"
sightings = 2
grace = "0s"
action = "delete"

[[rules]]
# The TTL is longer than a move takes, so the expiry must not measure it from that move's load.
match = ["shop/*/expired"]
ttl = "5s"
override = true
stale_after = "1s"
sightings = 2
grace = "0s"
"#;

struct Broker<'a> {
    web: &'a str,
    namespace: &'a str,
}

impl Broker<'_> {
    fn call(&self, method: &str, path: &str, body: Value) -> String {
        let body = (!body.is_null()).then(|| body.to_string());
        http::request(method, &format!("{}/{path}", self.web), None, body.as_deref()).unwrap().ok().expect(path).body
    }

    fn topic(&self, method: &str, path: &str) -> String {
        self.call(method, &format!("admin/v2/persistent/{}/{path}", self.namespace), Null)
    }

    fn set_retention(&self, limit: i64) {
        let retention = json!({ "retentionTimeInMinutes": limit, "retentionSizeInMB": limit });
        self.call("POST", &format!("admin/v2/namespaces/{}/retention", self.namespace), retention);
    }

    /// Each topic gets 3 ledgers of one message. Its subscriptions are at the end of the first.
    fn seed(&self) {
        self.call("PUT", &format!("admin/v2/namespaces/{}", self.namespace), Null);
        self.set_retention(-1);
        for topic in ["parts", "deleted-both"] {
            self.call("PUT", &format!("admin/v2/persistent/{}/{topic}/partitions", self.namespace), json!(2));
        }
        let for_subscriptions = |method: &str, suffix: &str| {
            for (topic, name) in TOPICS.iter().flat_map(|topic| [(topic, "a"), (topic, "b")]) {
                self.topic(method, &format!("{topic}/subscription/{name}{suffix}"));
            }
        };
        for_subscriptions("PUT", "");
        for round in 1..=3 {
            TOPICS.iter().for_each(|topic| self.publish(topic));
            if round == 3 {
                for_subscriptions("POST", "/skip/1");
            }
            // Publishing to one partition can load another, so the unloads come last.
            for topic in TOPICS {
                self.topic("PUT", &format!("{topic}/unload"));
            }
        }
        self.set_retention(0);
    }

    /// Goes to the owner, because a broker that owns only another partition neither redirects nor answers.
    fn publish(&self, topic: &str) {
        let owner = self.call("GET", &format!("lookup/v2/topic/persistent/{}/{topic}", self.namespace), Null);
        let owner: Value = serde_json::from_str(&owner).unwrap();
        let path = format!("topics/persistent/{}/{}", self.namespace, topic.replace("-partition-", "/partitions/"));
        let body = json!({ "producerName": "rig", "messages": [{ "payload": "abc" }] });
        Broker { web: owner["httpUrl"].as_str().unwrap(), ..*self }.call("POST", &path, body);
    }
}

fn count(plan: &Plan, verdict: &str) -> usize {
    plan.items("joint/").iter().filter(|item| item["verdict"] == verdict).count()
}

/// Actions start in the plan's order, but either of these two can get the first turn.
fn put_expiry_after_first_move(plan: &Plan) {
    let mut document = plan.document.clone();
    let items = document["items"].as_array_mut().unwrap();
    let [expiry, first_move] = ["/expired", "/expired?subscription=a"]
        .map(|end| items.iter().position(|item| item["subject"].as_str().unwrap().ends_with(end)).unwrap());
    if expiry < first_move {
        items.swap(expiry, first_move);
    }
    std::fs::write(&plan.file, document.to_string()).unwrap();
}

/// Since when each subscription of a topic that has an action has been idle.
fn idle_since(plan: &Plan, topic: &str) -> BTreeMap<String, Value> {
    let stale = plan.items(topic).into_iter().filter_map(|item| item["decision"]["consume"]["stale"].as_array());
    stale.flatten().map(|one| (one["subscription"].to_string(), one["history"]["since_ms"].clone())).collect()
}

/// `source` has the options that select the cluster, and `web` is a broker's address.
pub fn trims_and_moves_keep_each_other_and_the_idle_time(web: &str, source: &[&str]) {
    let namespace = if source.contains(&web) { "shop/url-joint" } else { "shop/joint" };
    let (broker, cli) = (Broker { web, namespace }, Cli::new(source).with_file("--config", RULES));
    broker.seed();
    let past_ttl = Instant::now() + Duration::from_secs(6);
    let scan = |topics: &str| cli.plan(&["--remember", "--namespace", namespace, "--include", topics]);
    let scan_until = |topics: &str, verdicts: &[(&str, usize)]| {
        let is_due = |plan: &Plan| verdicts.iter().all(|(verdict, number)| count(plan, verdict) == *number);
        eventually!(format!("{verdicts:?}"), scan(topics), |plan| is_due(plan))
    };
    scan("shop/*/*");
    let marks = scan_until("shop/*/parts*", &[("trim", 2), ("mark", 4)]);
    let _ = cli.try_apply(&marks).1.exits(0);

    // The plan must include the last ledger of `expired`.
    time::let_pass(past_ttl.saturating_duration_since(Instant::now()));
    let moves =
        scan_until("shop/*/*", &[("trim", 4), ("expire-then-trim", 1), ("consume", 8), ("delete-subscription", 6)]);
    assert_eq!(idle_since(&moves, "parts"), idle_since(&marks, "parts"));
    if !source.contains(&web) {
        put_expiry_after_first_move(&moves);
    }
    let applied = cli.try_apply(&moves).1.exits(0);
    assert!(applied.out.contains("a later action has freed the shared backlog"), "{applied:?}");

    // These loads close only empty ledgers.
    for _ in 0..2 {
        let stats: Value = serde_json::from_str(&broker.topic("GET", "moved/stats?getPreciseBacklog=true")).unwrap();
        assert_eq!(["a", "b"].map(|name| &stats["subscriptions"][name]["msgBacklog"]), [1, 1], "moved beyond the plan");
        broker.topic("PUT", "moved/unload");
    }
    let rest = scan("shop/*/moved");
    assert_eq!(idle_since(&rest, "moved"), idle_since(&moves, "moved"), "{}", rest.document);
}
