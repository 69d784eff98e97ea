//! When the decider publishes decisions and acknowledges a page of candidates.

use std::sync::Arc;

use trimtab_bus::{Bus, Role};
use trimtab_decider::Decider;
use trimtab_events::{Candidate, MAX_EVENT_BYTES, Page};
use trimtab_policy::{Policy, PolicyConfig};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::sign::Signer;

use super::candidates::NOW;
use super::fixture::{Fixture, SCAN, decide, topic};
use super::mock_target::SHARD;

async fn with_page(candidate: Candidate) -> Fixture {
    let (f, candidates) = (Fixture::new(), vec![candidate.topic().unwrap().clone()]);
    let page = Page { scan: SCAN, shard: SHARD.to_owned(), page: 0, candidates, traces: vec![String::new()] };
    f.bus.inner.publish(&f.event(page)).await.unwrap();
    f
}

#[tokio::test]
async fn page_is_acknowledged_after_its_decisions_are_published() {
    let f = with_page(topic(3).0).await;
    f.calls.fail_last(&["publish decision"]);
    assert_eq!(f.drain(f.decider()).await, ["publish decision", "nak", "publish decision", "ack"]);
}

#[tokio::test]
async fn candidate_without_an_action_publishes_nothing() {
    let f = with_page(topic(3).1).await;
    assert_eq!(f.drain(f.decider()).await, ["ack"]);
}

#[tokio::test]
async fn second_decision_for_a_resource_is_dropped() {
    let f = with_page(topic(3).0).await;
    f.bus.inner.publish(&f.signed(decide(&topic(2).0, PolicyConfig::default(), NOW))).await.unwrap();
    assert_eq!(f.drain(f.decider()).await, ["publish decision", "ack"]);
    assert_eq!(f.bus.depth(Role::Executor).await.unwrap(), 1);
}

#[tokio::test]
async fn page_with_an_oversized_decision_is_dead_lettered_after_the_others_are_published() {
    // A decision has the topic's name and the policy's, so either fits into an event but both do not.
    let (f, long_name) = (Fixture::new(), "x".repeat(MAX_EVENT_BYTES / 2));
    let policy = Policy::new(PolicyConfig::default(), &long_name).unwrap();
    let decider = Decider::new(policy, Signer::ephemeral(), Clock::fixed(NOW), "test", Arc::default());
    let [normal, mut oversized] = [(); 2].map(|()| topic(3).0.topic().unwrap().clone());
    oversized.subject += &long_name;
    let (candidates, traces) = (vec![oversized, normal], vec![String::new(); 2]);
    f.bus
        .inner
        .publish(&f.event(Page { scan: SCAN, shard: SHARD.to_owned(), page: 0, candidates, traces }))
        .await
        .unwrap();
    assert_eq!(f.drain(decider).await, ["publish decision", "dead-letter"]);
    assert_eq!(f.bus.depth(Role::Executor).await.unwrap(), 1);
}
