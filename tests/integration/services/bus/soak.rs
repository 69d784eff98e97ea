//! The bus tests that depend on timing or volume.

use std::time::Duration;

use trimtab_bus::conformance;

use super::conformance::{InProcessRig, NatsRig, SqliteRig};
use super::delivery::{assert_first_delivery, check_server_kills, close_connections, resume_after_restart};

#[tokio::test(flavor = "multi_thread")]
async fn in_process_bus_conforms() {
    conformance::bus(&InProcessRig).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_store_conforms() {
    conformance::store(&SqliteRig::new()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_bus_conforms() {
    conformance::bus(&NatsRig::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_store_conforms() {
    conformance::store(&NatsRig::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_server_kill_loses_no_events() {
    check_server_kills(4_000).await;
}

/// The consumer does not wait for its pull request to expire.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_waiting_consumer_resumes_promptly_after_restart() {
    let took = resume_after_restart().await;
    assert!(took < Duration::from_secs(6), "took {took:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_closed_connections_leave_no_consumers() {
    assert_first_delivery(&close_connections(50).await).await;
}
