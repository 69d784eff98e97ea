//! A mock broker with stock settings and an abandoned subscription.

use std::sync::{Arc, Mutex};

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use trimtab_tests::mock_broker::{MockBroker, ok, url_ends_with};
use trimtab_tests::ports::Port;
use wiremock::Request;

use super::fixture::start_broker;
use crate::protections::cli::{ANY_SHARE, Cli, Store, items};

pub(super) const SUBSCRIPTION: &str = "persistent://shop/orders/t0?subscription=old";
const CREATED: &str = "2020-01-01T00:00:00Z";

pub(super) struct Cluster {
    pub(super) broker: MockBroker,
    /// Nothing listens here.
    pub(super) binary: Port,
    /// The `internal-info` of `t0`, which has the ledgers 1000 to 1003.
    pub(super) topic: Arc<Mutex<Value>>,
    /// The `internal-info` of `__change_events`.
    pub(super) change_events: Arc<Mutex<Value>>,
}

fn node(mut content: Value) -> Value {
    (content["version"], content["creationDate"], content["modificationDate"]) =
        (json!(1), json!(CREATED), json!(CREATED));
    content
}

pub(super) fn position(ledger: i64, entry: i64) -> Value {
    json!({ "ledgerId": ledger, "entryId": entry })
}

pub(super) fn day(number: i64) -> String {
    (Timestamp::now() + SignedDuration::from_hours(24 * number)).to_string()
}

impl Cluster {
    pub(super) fn start() -> Cluster {
        let (broker, binary) = (start_broker(2), Port::take().unwrap());
        let settings = json!({
            "clusterName": "mock",
            "brokerServicePort": format!("Optional[{}]", binary.number()),
            "delayedDeliveryTrackerFactoryClassName": "org.apache.pulsar.broker.delayed.InMemoryDelayedDeliveryTrackerFactory",
            "topicPoliciesServiceClassName": "org.apache.pulsar.broker.service.SystemTopicBasedTopicPoliciesService",
        });
        broker.answer("/configuration/runtime", 200, settings);
        let owner = json!({ "brokerUrl": format!("pulsar://{}", binary.address()) });
        broker.answer("/lookup/v2/topic/persistent/shop/orders/t0", 200, owner);
        let serve = |topic: &str, ledgers: Value, name: &str| {
            let cursor = node(json!({ "cursorsLedgerId": -1, "markDelete": position(1000, 3) }));
            let info = Arc::new(Mutex::new(node(json!({ "ledgers": ledgers, "cursors": { name: cursor } }))));
            let (served, path) = (info.clone(), format!("/{topic}/internal-info"));
            broker.intercept(url_ends_with(&path), u64::MAX, move |_: &Request| ok(served.lock().unwrap().clone()));
            info
        };
        let closed = |id| json!({ "ledgerId": id, "entries": 10, "size": 1000, "timestamp": 1_577_836_800_000_i64 });
        let topic = serve("t0", json!([closed(1000), closed(1001), closed(1002), { "ledgerId": 1003 }]), "old");
        let change_events = serve("__change_events", json!([]), "__compaction");
        Cluster { broker, binary, topic, change_events }
    }

    pub(super) fn cli(&self, grace: &str) -> Cli {
        let rule = format!("[[rules]]\nmatch = [\"**\"]\nstale_after = \"1d\"\nsightings = 2\ngrace = {grace:?}\n");
        Cli::new(Store::Sqlite, &format!("[pulsar]\nmetadata = {:?}\n{ANY_SHARE}{rule}", self.broker.url()))
    }

    pub(super) fn set_cursor(&self, field: &str, value: Value) {
        self.topic.lock().unwrap()["cursors"]["old"][field] = value;
    }
}

/// Records a scan on a day relative to today, and returns the item of the subscription, or null.
pub(super) fn scan(cli: &Cli, number: i64, args: &[&str]) -> Value {
    let plan = cli.plan(&[&["--explain", "--remember", "--now", &day(number)], args].concat());
    items(&plan).iter().find(|item| item["subject"] == SUBSCRIPTION).cloned().unwrap_or_default()
}
