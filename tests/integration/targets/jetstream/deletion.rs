//! Actions free what they release, or report that they did not. The extended tier also runs this on older servers.

use serde_json::{Value, json};

use super::fixture::Fixture;
use super::operator::{Operator, STALE, TTL, rule};

impl Fixture {
    /// Uses up more sequences than the server checks when it deletes a consumer. No consumer may read `subject`.
    pub(super) async fn skip_sequences(&self, subject: &str) {
        for _ in 0..21 {
            for _ in 0..4_800 {
                self.client.publish(subject.to_owned(), "".into()).await.unwrap();
            }
            self.publish(subject, 1).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn released_messages_are_freed_or_the_action_is_pending() {
    let fixture = Fixture::new().await;
    for (stream, max_deliver) in [("large", -1), ("failed", 2)] {
        let [log, pay, unread] = ["log", "pay", "unread"].map(|token| format!("{stream}.{token}"));
        fixture.stream(stream, json!({ "storage": "memory" })).await;
        fixture.consumer(stream, "stale", json!({ "filter_subject": log, "deliver_policy": "new" })).await;
        fixture.consumer(stream, "stale2", json!({ "filter_subject": log })).await;
        fixture.consumer(stream, "live", json!({ "filter_subject": pay, "max_deliver": max_deliver })).await;
        fixture.publish(&pay, 2).await;
        fixture.publish(&log, 50).await;
        fixture.skip_sequences(&unread).await;
    }
    fixture.reject("failed", "live", 1, 2).await;
    fixture.drain("failed", "live", 1).await;
    // The estimate cannot see that the narrower consumer needs every message.
    fixture.stream("held", json!({})).await;
    fixture.consumer("held", "stale", json!({})).await;
    fixture.consumer("held", "live", json!({ "filter_subject": "held.a" })).await;
    fixture.publish("held.a", 10).await;
    fixture.stream("ordered", json!({ "retention": "limits" })).await;
    fixture.consumer("ordered", "reader", json!({ "ack_policy": "none", "max_deliver": 1 })).await;
    fixture.publish("ordered.a", 10).await;
    fixture.pull("ordered", "reader", 10).await;

    let operator = Operator::new(&fixture, &[rule("ordered", TTL), rule("*", &format!("{STALE}action = \"delete\""))]);
    let planned = operator.plan().await;
    planned.has("failed?subscription=stale", "report", "other consumers' messages past max_deliver");
    planned.has("ordered", "purge", "older than 1 second");
    let plan = operator.run(&["plan", "--output", "json"]).exits(0).json();
    assert_eq!(super::causes::checked_causes(&plan)["max-deliver"]["messages"], 1);
    let applied = operator.apply().exits(4);
    assert!(applied.out.contains("3 done, 1 pending"), "{applied:?}");
    for (stream, messages) in [("large", 2), ("failed", 51), ("held", 10), ("ordered", 0)] {
        assert_eq!(fixture.stream_state(stream).await.0, messages, "{stream}: {applied:?}");
    }
    assert_eq!(fixture.api("CONSUMER.NAMES.large", Value::Null).await["consumers"], json!(["live"]));
    assert_eq!(fixture.drain("large", "live", 2).await, [1, 2]);
}
