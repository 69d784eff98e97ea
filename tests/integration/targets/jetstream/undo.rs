//! Undoing actions on consumers.

use serde_json::json;
use trimtab_events::{Candidate, Decision};
use trimtab_policy::Action;
use trimtab_targets::{Act, Effect, Undo};

use super::fixture::{FAST_TIMES, Fixture, RecordedEvidence, permit, state_of};

async fn execute_action(fixture: &Fixture, stream: &str, alive: &[&str], action: Action) -> (Decision, Undo) {
    let (decision, seen) = fixture.decide_and_revalidate(stream, "old", alive, action).await;
    let (recorded, seen) = (RecordedEvidence::default(), Candidate::Subscriber(Box::new(seen)));
    let effect = fixture.action(FAST_TIMES).act(&decision, &seen, &recorded, &permit()).await.unwrap();
    assert_eq!(effect.skipped, None);
    let evidence = recorded.0.into_inner().unwrap();
    (decision.clone(), Undo { decision, before: None, after: None, evidence })
}

async fn execute_undo(fixture: &Fixture, undo: &Undo) -> Effect {
    fixture.action(FAST_TIMES).undo(undo, &RecordedEvidence::default(), &permit()).await.unwrap()
}

/// A moved or deleted consumer gets back the messages that another consumer still retains.
pub(crate) async fn undo_restores_the_remaining_backlog() {
    let fixture = Fixture::new().await;
    let kinds = [
        ("ALL", json!({ "filter_subject": "KIND.a", "max_ack_pending": 77, "metadata": { "team": "x" } })),
        ("SEQ", json!({ "deliver_policy": "by_start_sequence", "opt_start_seq": 3 })),
        ("TIME", json!({ "deliver_policy": "by_start_time", "opt_start_time": "2020-01-01T00:00:00Z" })),
        ("PUSH", json!({ "deliver_subject": "nobody.listens", "deliver_group": "workers" })),
    ];
    let cases = kinds
        .into_iter()
        .flat_map(|(kind, config)| [Action::Reclaim, Action::Delete].map(|action| (kind, config.clone(), action)));
    futures::future::join_all(cases.map(async |(kind, config, action)| {
        let stream = format!("{kind}{action:?}");
        fixture.stream(&stream, json!({ "subjects": [format!("{stream}.>")] })).await;
        let config = serde_json::from_str(&config.to_string().replace("KIND", &stream)).unwrap();
        fixture.consumer(&stream, "old", config).await;
        fixture.consumer(&stream, "ahead", json!({})).await;
        fixture.publish(&format!("{stream}.a"), 100).await;
        assert_eq!(fixture.drain(&stream, "ahead", 50).await.len(), 50);
        let before = fixture.info(&stream, "old").await;
        let (_, undo) = execute_action(&fixture, &stream, &["ahead"], action).await;
        assert_eq!(fixture.stream_state(&stream).await.0, 50, "{stream}");
        let effect = execute_undo(&fixture, &undo).await;
        assert_eq!(effect.skipped, None, "{stream}");
        assert!(effect.notes.iter().any(|note| note.contains("cannot be restored")), "{stream}: {effect:?}");
        let after = fixture.info(&stream, "old").await;
        assert_eq!(user_config(&after["config"]), user_config(&before["config"]), "{stream}");
        assert!(before["ack_floor"]["stream_seq"].as_u64() < Some(50), "{stream}");
        assert_eq!(after["ack_floor"]["stream_seq"], 50, "{stream}: earlier messages no longer exist");
        let pending = state_of(&fixture.observe(&stream).await, "old").pending;
        assert_eq!(pending, 50, "{stream}: the remaining backlog");
        if kind != "PUSH" {
            assert_eq!(fixture.drain_backlog(&stream, "old", 50).await, (51..=100).collect::<Vec<u64>>(), "{stream}");
        }
    }))
    .await;
}

/// Removes the server's own metadata keys and the pause deadline from a consumer configuration.
fn user_config(config: &serde_json::Value) -> serde_json::Value {
    let mut config = config.clone();
    if let Some(labels) = config["metadata"].as_object_mut() {
        labels.retain(|key, _| !key.starts_with("_nats."));
    }
    let map = config.as_object_mut().unwrap();
    map.remove("pause_until");
    if map.get("metadata").is_some_and(|labels| labels.as_object().is_some_and(serde_json::Map::is_empty)) {
        map.remove("metadata");
    }
    config
}

pub(crate) async fn undo_restores_the_position_with_deliver_policy_new() {
    let fixture = Fixture::new().await;
    fixture.stream("N", json!({})).await;
    fixture.consumer("N", "ahead", json!({})).await;
    fixture.publish("n.a", 10).await;
    fixture.consumer("N", "old", json!({ "deliver_policy": "new" })).await;
    fixture.publish("n.a", 90).await;
    assert_eq!(fixture.drain("N", "ahead", 50).await.len(), 50);
    let (_, undo) = execute_action(&fixture, "N", &["ahead"], Action::Delete).await;
    let effect = execute_undo(&fixture, &undo).await;
    assert!(effect.notes.iter().any(|note| note.contains("by_start_sequence")), "{effect:?}");
    assert_eq!(fixture.drain_backlog("N", "old", 50).await, (51..=100).collect::<Vec<u64>>());
}

pub(crate) async fn undo_skips_an_advanced_or_recreated_consumer() {
    let fixture = Fixture::new().await;
    for action in [Action::Reclaim, Action::Delete] {
        let stream = format!("X{action:?}");
        fixture.stream(&stream, json!({ "subjects": [format!("{stream}.>")] })).await;
        fixture.consumer(&stream, "old", json!({})).await;
        fixture.publish(&format!("{stream}.a"), 20).await;
        let (_, undo) = execute_action(&fixture, &stream, &[], action).await;
        if action == Action::Delete {
            fixture.consumer(&stream, "old", json!({})).await;
        }
        fixture.publish(&format!("{stream}.a"), 5).await;
        assert_eq!(fixture.drain(&stream, "old", 2).await.len(), 2);
        let effect = execute_undo(&fixture, &undo).await;
        assert_eq!(effect.skipped.map(|why| (why.rule, why.alive)), Some(("changed", true)), "{stream}");
        assert_eq!(fixture.drain_backlog(&stream, "old", 3).await, [23, 24, 25]);
    }
    // A purge cannot be undone.
    fixture.stream("XP", json!({ "subjects": ["XP.>"] })).await;
    fixture.consumer("XP", "old", json!({ "deliver_policy": "new" })).await;
    fixture.publish("XP.a", 20).await;
    let (_, undo) = execute_action(&fixture, "XP", &[], Action::Reclaim).await;
    let refused = fixture.action(FAST_TIMES).undo(&undo, &RecordedEvidence::default(), &permit()).await.unwrap_err();
    assert!(refused.to_string().contains("cannot be restored"), "{refused}");
}
