//! The scanner, decider and executor treat all target systems alike.

use trimtab_events::{Candidate, CursorKind, JetStreamConsumer, Trigger};
use trimtab_policy::Trust;

use super::candidates::{self, DAY, NOW};
use super::fixture::{Fixture, subscriber_policy};

async fn pipeline_calls(mut f: Fixture, name: &'static str) -> Vec<String> {
    f.name = name;
    let calls = [f.scan(Trigger::Cli).await, f.drain(f.decider()).await, f.drain(f.executor()).await].concat();
    assert_eq!(calls.iter().filter(|call| *call == "act").count(), 1, "{name}: {calls:?}");
    // Some store keys start with the target's name.
    calls.iter().map(|call| call.replace(name, "TARGET")).collect()
}

#[tokio::test]
async fn target_name_does_not_change_the_calls() {
    let expected = pipeline_calls(Fixture::new(), "mock").await;
    for name in ["pulsar", "hedwig", "jetstream", "bookkeeper", "kafka"] {
        assert_eq!(pipeline_calls(Fixture::new(), name).await, expected, "{name}");
    }
}

#[tokio::test]
async fn idle_subscriber_causes_the_same_calls_on_every_system() {
    let idle = || vec![candidates::subscriber("s", 10 * DAY)];
    let pulsar = |(ledger, entry)| {
        candidates::pulsar(candidates::topic(&[("s", CursorKind::Subscription, ledger, entry)]), idle())
    };
    let hedwig = |position| candidates::hedwig(&[(1, Some(100)), (2, None)], &[(position, 0)], idle());
    let jetstream = |floor| {
        let consumer = candidates::consumer(floor, 1000 - floor);
        candidates::stream(vec![("s", JetStreamConsumer { last_active_ms: Some(NOW - 10 * DAY), ..consumer }, 10)])
    };
    let mut expected = None;
    for (name, states) in [
        ("pulsar", [(1, -1), (5, 9)].map(pulsar)),
        ("hedwig", [0, 100].map(hedwig)),
        ("jetstream", [0, 1000].map(jetstream)),
    ] {
        let [before, after] = states.map(|log| Candidate::Subscriber(Box::new(log)));
        let mut f = Fixture::with_candidate(before, after);
        f.policy = subscriber_policy(Trust::Field);
        let calls = pipeline_calls(f, name).await;
        assert_eq!(&calls, expected.get_or_insert_with(|| calls.clone()), "{name}");
    }
}
