//! nats-server 2.10 can be planned but not changed. The extended tier runs this with that release.

use serde_json::json;

use super::fixture::Fixture;
use super::operator::{Operator, STALE, TTL, rule};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server 2.10"]
async fn plan_for_an_old_server_only_reports() {
    let fixture = Fixture::new().await;
    assert!(!fixture.client.is_server_compatible(2, 11, 0), "set TRIMTAB_TEST_NATS_VERSION=v2.10.27");
    fixture.stream("HELD", json!({})).await;
    fixture.consumer("HELD", "stale", json!({})).await;
    fixture.stream("AGED", json!({ "retention": "limits" })).await;
    for subject in ["held.a", "aged.a"] {
        fixture.publish(subject, 20).await;
    }
    let operator = Operator::new(&fixture, &[rule("AGED", TTL), rule("*", STALE)]);
    let planned = operator.plan().await;
    planned.has("HELD?subscription=stale", "report", "need nats-server 2.11");
    planned.has("AGED", "report", "need nats-server 2.11");
    let _ = operator.run(&["run", "--apply"]).exits(0);
    assert_eq!((fixture.stream_state("HELD").await.0, fixture.stream_state("AGED").await.0), (20, 20));
}
