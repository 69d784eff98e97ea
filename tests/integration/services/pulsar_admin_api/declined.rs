//! A broker loads a topic and declines its trim, as it does while its metadata store is slow.

use serde_json::json;
use trimtab_tests::mock_broker::MockBroker;
use trimtab_tests::proxy::Proxy;
use wiremock::ResponseTemplate;
use wiremock::matchers::path_regex;

use super::fixture::{edit_topic, ledger_ids, start, subject};
use crate::protections::cli::{ANY_SHARE, outcome};

fn decline_trims(broker: &MockBroker, times: u64) {
    let answer = ResponseTemplate::new(500).set_body_json(json!({ "message": "Request failed.", "status": "500" }));
    broker.intercept(path_regex("/trim$"), times, answer);
}

#[test]
fn declined_trim_is_repeated() {
    let (broker, cli) = start(1);
    cli.plan(&[]);
    decline_trims(&broker, 2);
    assert_eq!(outcome(&cli.apply(&[]).exits(0), &subject(0)), "done");
    assert_eq!([broker.count_requests("/t0/trim"), broker.count_requests("/t0/unload")], [3, 1]);
}

#[test]
fn new_protection_ends_the_repetition_and_the_topic_is_unloaded() {
    let (broker, cli) = start(1);
    let proxy = Proxy::plain(&broker.address()).unwrap();
    cli.configure(&format!("[pulsar]\nmetadata = 'http://{}'\n{ANY_SHARE}", proxy.address()));
    cli.plan(&[]);
    decline_trims(&broker, 1);
    let (before, held) = (ledger_ids(&broker, 0), proxy.hold_request(&["t0/trim"]));
    let applied = std::thread::scope(|scope| {
        let applying = scope.spawn(|| cli.apply(&[]));
        let held = held.wait();
        edit_topic(&broker, 0, |topic| topic.is_loaded = true);
        cli.protect(&subject(0));
        held.release();
        applying.join().unwrap()
    });
    assert!(applied.out.contains("remaining requests were not sent"), "{applied:?}");
    assert_eq!([broker.count_requests("/t0/trim"), broker.count_requests("/t0/unload")], [1, 1]);
    assert_eq!(ledger_ids(&broker, 0), before);
}

/// Waits for the whole 30 s of repetitions.
mod soak {
    use super::*;

    #[test]
    fn trim_that_stays_declined_fails_with_a_next_step() {
        let (broker, cli) = start(1);
        cli.plan(&[]);
        decline_trims(&broker, u64::MAX);
        let applied = cli.apply(&[]);
        assert!(outcome(&applied, &subject(0)).starts_with("failed"), "{applied:?}");
        assert!(applied.out.contains("connection to the metadata store"), "{applied:?}");
        assert!((2..=61).contains(&broker.count_requests("/t0/trim")), "{:?}", broker.calls());
        assert_eq!(broker.count_requests("/t0/unload"), 1);
    }
}
