//! A client returns at each step of an action, in every possible way. An action is also interrupted at each step.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt;
use futures::future::FutureExt;
use serde_json::{Value, json};
use trimtab_events::Candidate;
use trimtab_policy::Action;
use trimtab_targets::Act;
use trimtab_targets::jetstream::ActionPhase;
use trimtab_tests::eventually;

use super::fixture::{FAST_TIMES, Fixture, Reader, RecordedEvidence, acknowledge, api, permit, reader, with_hook};

const MOMENTS: [ActionPhase; 5] =
    [ActionPhase::Checked, ActionPhase::Held, ActionPhase::Looked, ActionPhase::Called, ActionPhase::LetGo];

/// Whether the action detects a client that returns at this step, so that the client loses nothing.
fn is_detected(moment: ActionPhase) -> bool {
    matches!(moment, ActionPhase::Checked | ActionPhase::Held)
}

/// After the final read, a client is still detected if its traffic arrives before the request is sent.
fn effective(moment: ActionPhase, effect: &trimtab_targets::Effect) -> ActionPhase {
    if moment == ActionPhase::Looked && effect.skipped.is_some() { ActionPhase::Held } else { moment }
}

/// The sequences that the consumer receives, given 100 messages, a move to 100, and 5 later messages.
fn expected_sequences(moment: ActionPhase) -> Vec<u64> {
    if is_detected(moment) { (1..=105).collect() } else { (101..=105).collect() }
}

/// The client sends a waiting pull request, as most clients do.
pub(crate) async fn new_pull_request_is_detected() {
    let fixture = Fixture::new().await;
    let cases = [Action::Reclaim, Action::Delete].into_iter().flat_map(|action| MOMENTS.map(|moment| (action, moment)));
    futures::future::join_all(cases.map(async |(action, moment)| {
        let stream = format!("P{action:?}{moment:?}");
        fixture.stream(&stream, json!({})).await;
        fixture.consumer(&stream, "old", json!({})).await;
        let subject = format!("{}.a", stream.to_lowercase());
        fixture.publish(&subject, 100).await;
        let client_slot: Arc<Mutex<Option<Reader>>> = Arc::default();
        let (client, stream_name, slot) = (fixture.client.clone(), stream.clone(), client_slot.clone());
        let act = with_hook(fixture.action(FAST_TIMES), moment, move || {
            async move {
                let reader = reader(&client, &stream_name, "old").await;
                reader.request_batch(1_000).await;
                if is_detected(moment) {
                    let info = format!("CONSUMER.INFO.{stream_name}.old");
                    eventually!(async "a pull", api(&client, &info, Value::Null).await, |i| i["num_waiting"] == 1);
                }
                *slot.lock().unwrap() = Some(reader);
            }
            .boxed()
        });
        let effect = fixture.decide_and_execute(&act, &stream, "old", &[], action).await.unwrap();
        let skipped = effect.skipped.as_ref().map(|why| (why.rule, why.alive));
        let moment = effective(moment, &effect);
        assert_eq!(skipped, is_detected(moment).then_some(("online", true)), "{action:?} at {moment:?}: {effect:?}");
        fixture.publish(&subject, 5).await;
        let mut reader = client_slot.lock().unwrap().take().unwrap();
        if action == Action::Delete && !is_detected(moment) {
            // This reply follows any delivery on the same connection.
            assert_eq!(fixture.info(&stream, "old").await["error"]["code"], 404);
            assert!(reader.got_nothing(), "at {moment:?} the consumer is deleted and must deliver nothing");
        } else {
            // The original pull request is still waiting.
            assert_eq!(
                reader.take(expected_sequences(moment).len()).await,
                expected_sequences(moment),
                "{action:?} at {moment:?}"
            );
            assert!(fixture.drain_backlog(&stream, "old", 0).await.is_empty(), "{action:?} at {moment:?}");
        }
    }))
    .await;
}

/// A brief fetch between two polls of the consumer info is detected by listening for pull requests. That requires the
/// permission to subscribe to them.
pub(crate) async fn brief_fetch_is_detected() {
    let fixture = Fixture::new().await;
    // At `max_ack_pending` the server queues even a `no_wait` pull until redelivery, unless it expires.
    let fetches = [
        ("SHORT", json!({ "batch": 10, "expires": 1_000_000 })),
        ("NOWAIT", json!({ "batch": 10, "no_wait": true, "expires": 1_000_000 })),
    ];
    let cases = fetches
        .into_iter()
        .flat_map(|(how, pull)| [ActionPhase::Checked, ActionPhase::Held].map(|at| (how, pull.clone(), at)));
    futures::future::join_all(cases.map(async |(how, pull, moment)| {
        let stream = format!("F{how}{moment:?}");
        fixture.stream(&stream, json!({})).await;
        // The consumer reaches `max_ack_pending`, so the fetch receives nothing.
        fixture.consumer(&stream, "old", json!({ "max_ack_pending": 5 })).await;
        fixture.publish(&format!("{}.a", stream.to_lowercase()), 100).await;
        let mut holder = fixture.reader(&stream, "old").await;
        holder.request_batch(5).await;
        fixture.await_info(&stream, "old", "num_ack_pending", 5).await;
        let (client, stream_name) = (fixture.client.clone(), stream.clone());
        let act = with_hook(fixture.action(FAST_TIMES), moment, move || {
            async move {
                let reader = reader(&client, &stream_name, "old").await;
                reader.send_pull(pull).await;
                let info = format!("CONSUMER.INFO.{stream_name}.old");
                eventually!(async "the pull ends", api(&client, &info, Value::Null).await, |i| i["num_waiting"] == 0);
            }
            .boxed()
        });
        let effect = fixture.decide_and_execute(&act, &stream, "old", &[], Action::Reclaim).await.unwrap();
        let skipped = effect.skipped.map(|why| (why.rule, why.alive));
        assert_eq!(skipped, Some(("online", true)), "{how} at {moment:?}");
        let info = fixture.info(&stream, "old").await;
        let number = |key: &str| info[key].as_u64().unwrap();
        assert_eq!(info["ack_floor"]["stream_seq"], 0, "{info}");
        assert_eq!(number("num_pending") + number("num_ack_pending"), 100, "{info}");
        assert_eq!(holder.take(5).await, [1, 2, 3, 4, 5]);
    }))
    .await;
}

/// A client acknowledges a message that it received earlier.
pub(crate) async fn late_acknowledgement_is_detected() {
    let fixture = Fixture::new().await;
    futures::future::join_all(MOMENTS.map(async |moment| {
        let stream = format!("A{moment:?}");
        fixture.stream(&stream, json!({})).await;
        fixture.consumer(&stream, "old", json!({})).await;
        let subject = format!("{}.a", stream.to_lowercase());
        fixture.publish(&subject, 100).await;
        let inbox = fixture.client.new_inbox();
        let mut messages = fixture.client.subscribe(inbox.clone()).await.unwrap();
        let next = format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.old");
        fixture.client.publish_with_reply(next, inbox, "1".into()).await.unwrap();
        let ack = messages.next().await.unwrap().reply.unwrap();
        fixture.await_info(&stream, "old", "num_ack_pending", 1).await;
        let client = fixture.client.clone();
        let act = with_hook(fixture.action(FAST_TIMES), moment, move || {
            async move {
                if matches!(moment, ActionPhase::Called | ActionPhase::LetGo) {
                    // The server does not confirm this acknowledgement, because the message was released.
                    client.publish(ack, "+ACK".into()).await.unwrap();
                    return client.flush().await.unwrap();
                }
                acknowledge(&client, ack).await;
            }
            .boxed()
        });
        let effect = fixture.decide_and_execute(&act, &stream, "old", &[], Action::Reclaim).await.unwrap();
        let skipped = effect.skipped.as_ref().map(|why| (why.rule, why.alive));
        let moment = effective(moment, &effect);
        assert_eq!(skipped.map(|(_, alive)| alive), is_detected(moment).then_some(true), "{moment:?}");
        fixture.publish(&subject, 5).await;
        let expected = if is_detected(moment) { (2..=105).collect() } else { expected_sequences(moment) };
        assert_eq!(fixture.drain_backlog(&stream, "old", expected.len()).await, expected, "{moment:?}");
    }))
    .await;
}

/// A client subscribes to a push consumer.
pub(crate) async fn new_push_subscriber_is_detected() {
    let fixture = Fixture::new().await;
    futures::future::join_all(MOMENTS.map(async |moment| {
        let stream = format!("U{moment:?}");
        fixture.stream(&stream, json!({})).await;
        let deliver = format!("to.{moment:?}");
        fixture.consumer(&stream, "old", json!({ "deliver_subject": deliver })).await;
        let subject = format!("{}.a", stream.to_lowercase());
        fixture.publish(&subject, 100).await;
        let client_slot: Arc<Mutex<Option<async_nats::Subscriber>>> = Arc::default();
        let (client, slot, stream_name) = (fixture.client.clone(), client_slot.clone(), stream.clone());
        let act = with_hook(fixture.action(FAST_TIMES), moment, move || {
            async move {
                let subscriber = client.subscribe(deliver).await.unwrap();
                let info = format!("CONSUMER.INFO.{stream_name}.old");
                eventually!(async "a subscriber", api(&client, &info, Value::Null).await, |i| i["push_bound"] == true);
                *slot.lock().unwrap() = Some(subscriber);
            }
            .boxed()
        });
        let effect = fixture.decide_and_execute(&act, &stream, "old", &[], Action::Reclaim).await.unwrap();
        // At the first step the consumer is not paused yet, so the action detects the deliveries.
        let skipped = effect.skipped.as_ref().map(|why| why.alive);
        assert_eq!(skipped, is_detected(moment).then_some(true), "{moment:?}: {effect:?}");
        fixture.publish(&subject, 5).await;
        let mut subscriber = client_slot.lock().unwrap().take().unwrap();
        let mut got = 0;
        while got < expected_sequences(moment).len() {
            let message = tokio::time::timeout(eventually::LIMIT, subscriber.next())
                .await
                .expect("the subscriber must receive its backlog");
            got += usize::from(message.unwrap().reply.is_some());
        }
        fixture.await_info(&stream, "old", "num_pending", 0).await;
        assert!(subscriber.next().now_or_never().is_none(), "{moment:?}: unexpected extra message");
    }))
    .await;
}

/// Between the observation and the action, the consumer moves, is deleted, paused or recreated, or its stream is
/// recreated.
pub(crate) async fn consumer_changed_since_the_decision_is_skipped() {
    let fixture = Fixture::new().await;
    for (stream, how) in
        [("MOVED", "changed"), ("GONE", "gone"), ("ANEW", "changed"), ("PAUSED", "paused"), ("FRESH", "changed")]
    {
        fixture.stream(stream, json!({})).await;
        fixture.consumer(stream, "old", json!({})).await;
        fixture.consumer(stream, "other", json!({})).await;
        let subject = format!("{}.a", stream.to_lowercase());
        fixture.publish(&subject, 100).await;
        fixture.drain(stream, "other", 100).await;
        let (decision, seen) = fixture.decide_and_revalidate(stream, "old", &["other"], Action::Reclaim).await;
        match stream {
            "MOVED" => drop(fixture.drain(stream, "old", 1).await),
            "PAUSED" => {
                let until = json!({ "pause_until": "2100-01-01T00:00:00Z" });
                fixture.api("CONSUMER.PAUSE.PAUSED.old", until).await;
            }
            "FRESH" => {
                fixture.api("STREAM.DELETE.FRESH", Value::Null).await;
                fixture.stream(stream, json!({})).await;
                fixture.consumer(stream, "old", json!({})).await;
                fixture.publish(&subject, 100).await;
            }
            _ => drop(fixture.api(&format!("CONSUMER.DELETE.{stream}.old"), Value::Null).await),
        }
        if stream == "ANEW" {
            fixture.consumer(stream, "old", json!({})).await;
        }
        let before = fixture.stream_state(stream).await;
        let seen = Candidate::Subscriber(Box::new(seen));
        let effect =
            fixture.action(FAST_TIMES).act(&decision, &seen, &RecordedEvidence::default(), &permit()).await.unwrap();
        assert_eq!(effect.skipped.map(|why| why.rule), Some(how), "{stream}");
        assert_eq!(fixture.stream_state(stream).await, before, "{stream}");
        let paused = fixture.info(stream, "old").await["paused"].as_bool().unwrap_or(false);
        assert_eq!(paused, stream == "PAUSED", "{stream}: only the user's pause must remain");
    }
}

/// A user pauses the consumer during the action's own pause. The user's pause remains, and the action is skipped.
pub(crate) async fn pause_by_a_user_is_preserved() {
    let fixture = Fixture::new().await;
    fixture.stream("W", json!({})).await;
    fixture.consumer("W", "old", json!({})).await;
    fixture.publish("w.a", 100).await;
    let client = fixture.client.clone();
    let act = with_hook(fixture.action(FAST_TIMES), ActionPhase::Held, move || {
        async move {
            let until = json!({ "pause_until": "2100-01-01T00:00:00Z" });
            api(&client, "CONSUMER.PAUSE.W.old", until).await;
        }
        .boxed()
    });
    let effect = fixture.decide_and_execute(&act, "W", "old", &[], Action::Reclaim).await.unwrap();
    assert_eq!(effect.skipped.map(|why| (why.rule, why.alive)), Some(("paused", false)));
    assert_eq!(fixture.stream_state("W").await.0, 100);
    let info = fixture.info("W", "old").await;
    assert_eq!(
        (info["paused"].as_bool(), info["config"]["pause_until"].as_str()),
        (Some(true), Some("2100-01-01T00:00:00Z"))
    );
}

/// A crash between any two steps leaves a pause that expires, and the consumer at either its old or its new position.
pub(crate) async fn pause_of_an_interrupted_action_expires() {
    let fixture = Fixture::new().await;
    futures::future::join_all(MOMENTS.map(async |moment| {
        let stream = format!("C{moment:?}");
        fixture.stream(&stream, json!({})).await;
        fixture.consumer(&stream, "old", json!({})).await;
        let subject = format!("{}.a", stream.to_lowercase());
        fixture.publish(&subject, 100).await;
        let (reached, mut step_reached) = tokio::sync::mpsc::channel::<()>(1);
        let act = with_hook(fixture.action(FAST_TIMES), moment, move || {
            async move {
                reached.send(()).await.unwrap();
                futures::future::pending::<()>().await;
            }
            .boxed()
        });
        let (decision, seen) = fixture.decide_and_revalidate(&stream, "old", &[], Action::Reclaim).await;
        let seen = Candidate::Subscriber(Box::new(seen));
        let task =
            tokio::spawn(async move { act.act(&decision, &seen, &RecordedEvidence::default(), &permit()).await });
        step_reached.recv().await.unwrap();
        task.abort();
        assert!(task.await.unwrap_err().is_cancelled());
        let info = fixture.info(&stream, "old").await;
        let paused = info["paused"].as_bool().unwrap_or(false);
        assert_eq!(
            paused,
            matches!(moment, ActionPhase::Held | ActionPhase::Looked | ActionPhase::Called),
            "{moment:?}"
        );
        if paused {
            let remaining = Duration::from_nanos(info["pause_remaining"].as_u64().unwrap());
            assert!(remaining <= FAST_TIMES.hold, "{moment:?}: {info}");
            // Bring the end of the pause forward instead of waiting for it.
            let soon = json!({ "pause_until": jiff::Timestamp::now() + Duration::from_secs(1) });
            fixture.api(&format!("CONSUMER.PAUSE.{stream}.old"), soon).await;
        }
        eventually!(async "the hold expires", fixture.info(&stream, "old").await, |info| info["paused"] != true);
        fixture.publish(&subject, 5).await;
        let expected: Vec<u64> = match moment {
            ActionPhase::Called | ActionPhase::LetGo => (101..=105).collect(),
            _ => (1..=105).collect(),
        };
        assert_eq!(fixture.drain_backlog(&stream, "old", expected.len()).await, expected, "{moment:?}");
    }))
    .await;
}
