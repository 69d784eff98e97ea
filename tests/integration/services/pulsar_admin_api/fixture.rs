//! A mock broker with topics that are due, and an installation that reads it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use trimtab_tests::mock_broker::{MockBroker, MockTopic};
use trimtab_tests::now_ms;

use crate::protections::cli::{ANY_SHARE, Cli, Store};

pub(super) fn topic(number: usize) -> String {
    format!("shop/orders/t{number}")
}

pub(super) fn subject(number: usize) -> String {
    format!("persistent://{}", topic(number))
}

/// Each topic has 4 ledgers, of which 3 are due.
pub(super) fn start_broker(topics: usize) -> MockBroker {
    let broker = MockBroker::start().unwrap();
    (0..topics).for_each(|number| broker.seed_topic(&topic(number), 4));
    broker
}

pub(crate) fn start(topics: usize) -> (MockBroker, Cli) {
    let broker = start_broker(topics);
    let cli = Cli::new(Store::Sqlite, &format!("[pulsar]\nmetadata = {:?}\n{ANY_SHARE}", broker.url()));
    (broker, cli)
}

pub(super) fn edit_topic(broker: &MockBroker, number: usize, edit: impl FnOnce(&mut MockTopic)) {
    edit(broker.state().topics.get_mut(&topic(number)).unwrap());
}

pub(super) fn ledger_ids(broker: &MockBroker, number: usize) -> Vec<i64> {
    broker.state().topics[&topic(number)].ledger_ids()
}

/// Loading a topic changes this too.
pub(super) fn stored_topics(broker: &MockBroker) -> BTreeMap<String, MockTopic> {
    broker.state().topics.clone()
}

pub(super) const DAY_MS: i64 = 86_400_000;

/// The fields of a metadata node with these ages.
pub(super) fn node(created_ms: i64, modified_ms: i64, mut content: Value) -> Value {
    let date = |age_ms| json!(jiff::Timestamp::from_millisecond(now_ms() - age_ms).unwrap().to_string());
    content["modificationDate"] = date(modified_ms);
    (content["version"], content["creationDate"]) = (json!(1), date(created_ms));
    content
}

pub(super) fn cursor(ledger: i64, properties: Value) -> Value {
    let at = json!({ "ledgerId": ledger, "entryId": -1 });
    node(DAY_MS, DAY_MS, json!({ "cursorsLedgerId": -1, "markDelete": at, "properties": properties }))
}
