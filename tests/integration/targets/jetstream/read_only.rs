//! nats-server 2.10 can be planned but not changed. The extended tier runs this with that release.

use serde_json::json;

use super::ground::Ground;
use super::operator::{Operator, STALE, TTL, rule};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server 2.10"]
async fn a_plan_reports_what_an_old_server_holds_and_has_no_action() {
    let ground = Ground::new().await;
    assert!(!ground.client.is_server_compatible(2, 11, 0), "set TRIMTAB_TEST_NATS_VERSION=v2.10.27");
    ground.stream("HELD", json!({})).await;
    ground.consumer("HELD", "stale", json!({})).await;
    ground.stream("AGED", json!({ "retention": "limits" })).await;
    for subject in ["held.a", "aged.a"] {
        ground.publish(subject, 20).await;
    }
    let operator = Operator::new(&ground, &[rule("AGED", TTL), rule("*", STALE)]);
    let planned = operator.plan().await;
    planned.has("HELD?subscription=stale", "report", "need nats-server 2.11");
    planned.has("AGED", "report", "need nats-server 2.11");
    let _ = operator.run(&["run", "--apply"]).exits(0);
    assert_eq!((ground.held("HELD").await.0, ground.held("AGED").await.0), (20, 20));
}
