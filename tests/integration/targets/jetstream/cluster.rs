//! A cluster of 3 nodes, in which leaders change and nodes crash during an action.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::FutureExt;
use serde_json::{Value, json};
use trimtab_events::{Candidate, Evidence};
use trimtab_policy::Action;
use trimtab_targets::jetstream::{ActionPhase, ActionTimings};
use trimtab_targets::{Act, Class, Effect, Inventory, TargetError};
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;

use super::fixture::{FAST_TIMES, Fixture, RecordedEvidence, api, known_state_of, permit, stream_of, with_hook};

const MOMENTS: [ActionPhase; 4] = [ActionPhase::Checked, ActionPhase::Held, ActionPhase::Looked, ActionPhase::Called];

/// Long enough for an election. An action that misses its deadline does nothing, and a delayed request still arrives
/// during the pause.
const ELECTION_TIMES: ActionTimings =
    ActionTimings { hold: Duration::from_secs(14), within: Duration::from_secs(7), ..FAST_TIMES };

/// Creates a stream of 100 messages, of which `live` has acknowledged 60 and `old` none.
async fn prepare_stream(fixture: &Fixture, stream: &str) -> String {
    fixture.stream(stream, json!({ "num_replicas": 3 })).await;
    fixture.consumer(stream, "live", json!({})).await;
    fixture.consumer(stream, "old", json!({})).await;
    // A replica of an interest stream discards messages until it knows a consumer.
    for name in ["live", "old"] {
        eventually!(async format!("{name} on every node"), fixture.info(stream, name).await, |info| {
            let followers = info["cluster"]["replicas"].as_array().into_iter().flatten();
            followers.filter(|follower| follower["current"] == true).count() == 2
        });
    }
    let subject = format!("{}.a", stream.to_lowercase());
    fixture.publish(&subject, 100).await;
    fixture.drain(stream, "live", 60).await;
    // The other nodes can lag behind the one that confirmed.
    eventually!(async "replicated consumer state", fixture.observe(stream).await, |log| {
        match (known_state_of(log, "old"), known_state_of(log, "live")) {
            (Some(old), Some(live)) => {
                (old.pending, live.pending, live.floor, stream_of(log).last) == (100, 40, 60, 100)
            }
            _ => false,
        }
    });
    subject
}

/// Asserts that `old` is at its old or its new position, and that `live` has lost nothing.
async fn assert_nothing_is_lost(fixture: &Fixture, stream: &str, outcome: &Result<Effect, TargetError>, what: &str) {
    eventually!(async format!("{what}: not paused"), fixture.info(stream, "old").await, |info| info["paused"] != true);
    let moved = match outcome {
        Ok(effect) => {
            assert!(
                effect.skipped.as_ref().is_none_or(|why| !why.alive),
                "{what}: activity was reported, but no client returned"
            );
            effect.skipped.is_none()
        }
        // The request got no reply. The pause has ended, so it has either taken effect or never will.
        Err(e) => {
            assert_eq!(e.class(), Class::Transient, "{what}");
            fixture.info(stream, "old").await["ack_floor"]["stream_seq"] == 60
        }
    };
    assert_eq!(fixture.drain_backlog(stream, "live", 40).await, (61..=100).collect::<Vec<u64>>(), "{what}");
    let expected: Vec<u64> = if moved { (61..=100).collect() } else { (1..=100).collect() };
    assert_eq!(fixture.drain_backlog(stream, "old", expected.len()).await, expected, "{what}");
}

/// All cases share one cluster, so the node crashes come last.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
#[ignore = "needs nats-server"]
async fn leader_changes_and_node_crashes_lose_no_message() {
    let fixture = Fixture::with_rig(NatsRig::builder().cluster()).await;
    futures::join!(leaders_change_during_an_action(&fixture), client_returns_during_a_leader_change(&fixture));
    let fixture = node_crashes_during_an_action(fixture).await;
    consumer_on_a_crashed_node_is_unknown(fixture).await;
}

async fn leaders_change_during_an_action(fixture: &Fixture) {
    futures::future::join_all(MOMENTS.map(async |moment| {
        let stream = format!("L{moment:?}").to_uppercase();
        prepare_stream(fixture, &stream).await;
        let (client, stream_name) = (fixture.client.clone(), stream.clone());
        let act = with_hook(fixture.action(ELECTION_TIMES), moment, move || {
            async move {
                for tail in [
                    format!("CONSUMER.LEADER.STEPDOWN.{stream_name}.old"),
                    format!("STREAM.LEADER.STEPDOWN.{stream_name}"),
                ] {
                    let answer = api(&client, &tail, Value::Null).await;
                    assert_eq!(answer["success"], true, "{answer}");
                }
            }
            .boxed()
        });
        let outcome = fixture.decide_and_execute(&act, &stream, "old", &["live"], Action::Reclaim).await;
        let what = format!("{moment:?}: {outcome:?}");
        assert_nothing_is_lost(fixture, &stream, &outcome, &what).await;
    }))
    .await;
}

/// Holds 4 actions, each at a different step, and kills the node that leads all 4 consumers.
async fn node_crashes_during_an_action(mut fixture: Fixture) -> Fixture {
    const NODE: usize = 1;
    let mut cases = Vec::new();
    for moment in MOMENTS {
        let stream = format!("D{moment:?}").to_uppercase();
        prepare_stream(&fixture, &stream).await;
        let leader = format!("node{NODE}");
        eventually!(async format!("{leader} leads the consumer"), {
            let current = fixture.info(&stream, "old").await["cluster"]["leader"].take();
            if current.is_string() && current != leader {
                let placement = json!({ "placement": { "preferred": leader } });
                fixture.api(&format!("CONSUMER.LEADER.STEPDOWN.{stream}.old"), placement).await;
            }
            current
        }, |current| *current == leader);
        let (decision, seen) = fixture.decide_and_revalidate(&stream, "old", &["live"], Action::Reclaim).await;
        cases.push((moment, stream, decision, Candidate::Subscriber(Box::new(seen))));
    }
    let held = Arc::new(tokio::sync::Barrier::new(MOMENTS.len() + 1));
    let killed = Arc::new(tokio::sync::Barrier::new(MOMENTS.len() + 1));
    let running: Vec<_> = cases
        .into_iter()
        .map(|(moment, stream, decision, seen)| {
            let (held, killed) = (held.clone(), killed.clone());
            let act = with_hook(fixture.action(ELECTION_TIMES), moment, move || {
                async move {
                    held.wait().await;
                    killed.wait().await;
                }
                .boxed()
            });
            tokio::spawn(async move {
                let outcome = act.act(&decision, &seen, &RecordedEvidence::default(), &permit()).await;
                (moment, stream, outcome)
            })
        })
        .collect();
    held.wait().await;
    fixture = blocking(fixture, |fixture| fixture.rig.kill9(NODE).unwrap()).await;
    killed.wait().await;
    let mut ended = Vec::new();
    for act in running {
        ended.push(act.await.unwrap());
    }
    fixture = blocking(fixture, |fixture| fixture.rig.rejoin(NODE).unwrap()).await;
    futures::future::join_all(ended.iter().map(async |(moment, stream, outcome)| {
        let what = format!("node {NODE} at {moment:?}: {outcome:?}");
        assert_nothing_is_lost(&fixture, stream, outcome, &what).await;
    }))
    .await;
    fixture
}

async fn blocking(mut fixture: Fixture, call: impl FnOnce(&mut Fixture) + Send + 'static) -> Fixture {
    let called = tokio::task::spawn_blocking(move || {
        call(&mut fixture);
        fixture
    });
    called.await.unwrap()
}

/// The new leader reports a client that has returned.
async fn client_returns_during_a_leader_change(fixture: &Fixture) {
    futures::future::join_all([ActionPhase::Checked, ActionPhase::Held].map(async |moment| {
        let stream = format!("B{moment:?}").to_uppercase();
        prepare_stream(fixture, &stream).await;
        let (client, stream_name) = (fixture.client.clone(), stream.clone());
        let reader = fixture.reader(&stream, "old").await;
        let kept = Arc::new(Mutex::new(Some(reader)));
        let slot = kept.clone();
        let act = with_hook(fixture.action(FAST_TIMES), moment, move || {
            async move {
                let info = format!("CONSUMER.INFO.{stream_name}.old");
                let leader = || async { api(&client, &info, Value::Null).await["cluster"]["leader"].take() };
                let old = eventually!(async "a leader", leader().await, |leader| leader.is_string());
                eventually!(async "another leader", {
                    let current = leader().await;
                    if current == old {
                        api(&client, &format!("CONSUMER.LEADER.STEPDOWN.{stream_name}.old"), Value::Null).await;
                    }
                    current
                }, |current| current.is_string() && *current != old);
                let reader = slot.lock().unwrap().take().unwrap();
                // A request that is sent while there is no leader is lost.
                eventually!(async "the new leader has the pull request", {
                    reader.request_batch(1_000).await;
                    api(&client, &info, Value::Null).await
                }, |info| info["num_waiting"].as_u64() > Some(0) || info["num_ack_pending"].as_u64() > Some(0));
                *slot.lock().unwrap() = Some(reader);
            }
            .boxed()
        });
        let effect = fixture.decide_and_execute(&act, &stream, "old", &["live"], Action::Reclaim).await.unwrap();
        assert_eq!(effect.skipped.as_ref().map(|why| why.alive), Some(true), "{moment:?}: {effect:?}");
        let mut reader = kept.lock().unwrap().take().unwrap();
        let got = reader.take(100).await;
        assert_eq!(got, (1..=100).collect::<Vec<u64>>(), "{moment:?}");
    }))
    .await;
}

/// A consumer whose servers are down is reported as unknown, not as deleted.
async fn consumer_on_a_crashed_node_is_unknown(mut fixture: Fixture) {
    fixture.stream("M", json!({ "num_replicas": 3, "retention": "limits" })).await;
    for index in 0..6 {
        fixture.consumer("M", &format!("c{index}"), json!({ "num_replicas": 1 })).await;
    }
    fixture.publish("m.a", 10).await;
    let mut leaders: Vec<String> = Vec::new();
    for index in 0..6 {
        leaders.push(fixture.info("M", &format!("c{index}")).await["cluster"]["leader"].as_str().unwrap().to_owned());
    }
    let node: usize = leaders[0].strip_prefix("node").unwrap().parse().unwrap();
    fixture = blocking(fixture, move |fixture| fixture.rig.kill9(node).unwrap()).await;
    // An election may be needed first. Until then the observation fails; it is never wrong.
    let log = eventually!(async "a reply", fixture.inventory.observe("jetstream://$G/M").await, |log| log.is_ok());
    let Ok(Some(Candidate::Subscriber(log))) = log else { panic!("{log:?}") };
    assert_eq!(log.subscribers.len(), 6);
    for (index, state) in stream_of(&log).consumers.iter().enumerate() {
        let away = leaders[index] == leaders[0];
        assert_eq!(matches!(state, Evidence::Unknown(_)), away, "c{index} on {}: {state:?}", leaders[index]);
        assert_eq!(log.subscribers[index].progress.unknown().is_some(), away);
    }
}
