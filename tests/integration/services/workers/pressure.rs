//! Backpressure: a publisher waits for a full queue indefinitely, and no event is lost.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::runtime::Runtime;
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::roles::{Role, WorkerId, WorkerSet};

use super::fixture::{Fixture, MockBrokers, TrimResponder};
use super::support::{count_due_topics, settings};

/// 3 of every 4 topics are due, which makes 8 pages of candidates.
const TOPICS: usize = 320;
const PAGES: u64 = 8;
const SCANNER: WorkerId = (Role::Scanner, "one");
const DECIDER: WorkerId = (Role::Decider, "one");
const EXECUTOR: WorkerId = (Role::Executor, "one");
/// Longer than the lease of a scan with short timers.
const STALL: Duration = Duration::from_secs(14);

fn nats_request(nats: &NatsRig, subject: String, request: &Value) -> Value {
    let answer = Runtime::new().unwrap().block_on(async {
        let client = async_nats::connect(nats.url()).await.unwrap();
        client.request(subject, request.to_string().into()).await.unwrap()
    });
    let answer: Value = serde_json::from_slice(&answer.payload).unwrap();
    assert_eq!(answer["error"], Value::Null, "{answer}");
    answer
}

fn api(nats: &NatsRig, subject: &str, request: &Value) -> Value {
    nats_request(nats, format!("$JS.API.{subject}"), request)
}

/// Sets a stream's `max_msgs` and returns the previous value.
fn set_max_messages(nats: &NatsRig, stream: &str, messages: u64) -> u64 {
    let mut config = api(nats, &format!("STREAM.INFO.{stream}"), &json!({}))["config"].clone();
    let before = config["max_msgs"].as_u64().unwrap();
    config["max_msgs"] = json!(messages);
    api(nats, &format!("STREAM.UPDATE.{stream}"), &config);
    before
}

#[test]
#[ignore = "needs ZooKeeper, nats-server"]
fn a_full_queue_slows_the_scanner_and_nothing_is_dropped() {
    let (nats, fixture, mocks) = (NatsRig::single().unwrap(), Fixture::new("pressure", TOPICS), MockBrokers::new());
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let config =
        fixture.file("config.toml", "[limits]\nmetadata_rate = 0.0\nbroker_rate = 0.0\nbroker_concurrency = 64\n");
    let mut workers =
        WorkerSet::new(&fixture.state("crew"), settings(&nats.url(), &fixture.metadata_url(), &broker, &config));
    let candidates = || api(&nats, "STREAM.INFO.TT_CAND", &json!({}))["state"].clone();
    for worker in [SCANNER, DECIDER, EXECUTOR] {
        workers.start(worker);
        workers.wait_until_running(worker, 1);
    }
    // Workers refuse to start on a misconfigured stream, so lower the limit only now. Then pause the decider.
    let before = set_max_messages(&nats, "TT_CAND", 2);
    workers.worker(DECIDER).freeze().unwrap();
    nats_request(&nats, "trimtab.scan.request".to_owned(), &json!({}));
    eventually!("the queue is full", candidates(), |state| state["messages"] == 2);
    // The queue stays full for so long that a lease would expire without renewal.
    std::thread::sleep(STALL);
    assert_eq!(candidates()["last_seq"], 2);
    assert!(workers.action_records("intent", &[EXECUTOR]).is_empty());
    workers.worker(DECIDER).thaw().unwrap();
    eventually!("no topic is due", count_due_topics(&fixture, TOPICS), |due| *due == 0);
    eventually!("every outcome is recorded", workers.action_records("outcome", &[EXECUTOR]).len(), |count| *count
        == TOPICS / 4 * 3);
    // The leader never changed: each page was stored once and each topic was decided once.
    assert_eq!((candidates()["last_seq"].as_u64(), candidates()["messages"].as_u64()), (Some(PAGES), Some(0)));
    assert!(!workers.log(SCANNER).contains("lost"), "{}", workers.log(SCANNER));
    workers.assert_executed_once(&[EXECUTOR]);
    set_max_messages(&nats, "TT_CAND", before);
    let dead = workers.run(&["dead", "list", "--output", "json"]).exits(0);
    assert_eq!(dead.out, "");
}
