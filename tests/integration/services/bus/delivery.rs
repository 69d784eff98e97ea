//! Delivery on a real nats-server: redelivery, restarts, closed connections and dead letters.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use tokio::time::{Instant, timeout};
use trimtab_bus::conformance::{event, quick};
use trimtab_bus::{Bus, BusOptions, JetStream, NatsOptions, Published, Role};
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::time::let_pass_async;

use super::fixture::{Nats, patient, start_nats};

/// The timed conformance checks also require that nothing is redelivered early or after its acknowledgement.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_redelivers_after_a_nak_or_an_ack_timeout_until_the_limit() {
    let take = async |bus: &JetStream| timeout(LIMIT, bus.take(Role::Executor)).await.expect("in time").expect("taken");
    let nats = start_nats("");
    let bus = nats.bus(patient()).await;
    bus.publish(&event(Role::Executor, "a", "x")).await.expect("published");
    for tries in 1..=patient().max_deliver {
        let got = take(&bus).await;
        assert_eq!(got.tries, tries);
        got.settle.again(Duration::ZERO).await.expect("settled");
    }
    let letters = async || bus.dead(10).await.expect("dead letters");
    // The bus dead-letters the event when a worker next asks for one.
    tokio::select! {
        got = take(&bus) => panic!("delivery {}", got.tries),
        letters = async { eventually!(async "a dead letter", letters().await, |letters| !letters.is_empty()) } => {
            assert_eq!(letters[0].tries, patient().max_deliver);
        }
    }

    let nats = start_nats("");
    let bus = nats.bus(BusOptions { max_deliver: 1_000, ..quick() }).await;
    bus.publish(&event(Role::Executor, "a", "x")).await.expect("published");
    let first = take(&bus).await.tries;
    let again = take(&bus).await;
    assert!(again.tries > first && again.event.is_ok_and(|event| event.id == "a"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_server_kill_loses_no_events() {
    check_server_kills(400).await;
}

/// Publishers and consumers continue after the server is killed, and each event is handled at least once.
pub(super) async fn check_server_kills(events: usize) {
    let mut nats = start_nats("");
    let bus = nats.bus(BusOptions { ack_wait: Duration::from_secs(3), max_deliver: 1_000, ..patient() }).await;
    let seen = Arc::new(std::sync::Mutex::new(HashSet::new()));
    let consumer_tasks: Vec<_> = (0..4)
        .map(|_| {
            let (bus, seen) = (Arc::clone(&bus), Arc::clone(&seen));
            tokio::spawn(async move {
                while let Ok(got) = bus.take(Role::Executor).await {
                    let id = got.event.as_ref().expect("an event").id.clone();
                    let_pass_async(Duration::from_micros(300)).await;
                    // An acknowledgement can be lost with the server. The event is then redelivered.
                    if got.settle.done().await.is_ok() {
                        seen.lock().expect("no panic").insert(id);
                    }
                }
            })
        })
        .collect();
    let publishers: Vec<_> = (0..8)
        .map(|p| {
            let bus = Arc::clone(&bus);
            tokio::spawn(async move {
                for n in (p..events).step_by(8) {
                    let event = event(Role::Executor, &n.to_string(), &n.to_string());
                    bus.publish(&event).await.expect("publish succeeds after retries");
                }
            })
        })
        .collect();
    let handled = || seen.lock().expect("no panic").len();
    for _ in 0..2 {
        let wanted = (handled() + events / 4).min(events);
        eventually!(async "another quarter of the events is handled", handled(), |count| *count >= wanted);
        nats.kill();
        let_pass_async(Duration::from_millis(700)).await;
        nats.start_again();
    }
    for publisher in publishers {
        publisher.await.expect("no panic");
    }
    eventually!(async "every event is handled", handled(), |count| *count >= events);
    eventually!(async "the queue is empty", bus.depth(Role::Executor).await.expect("depth"), |depth| *depth == 0);
    bus.close().await;
    for task in consumer_tasks {
        task.await.expect("no panic");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_waiting_consumer_resumes_after_restart() {
    resume_after_restart().await;
}

/// Restarts the server while a consumer waits. Returns how long the next event then takes to reach that consumer.
pub(super) async fn resume_after_restart() -> Duration {
    let mut nats = start_nats("");
    let bus = nats.bus(patient()).await;
    let waiting = {
        let bus = Arc::clone(&bus);
        tokio::spawn(async move { bus.take(Role::Scanner).await.map(|got| got.event.map(|event| event.id)) })
    };
    eventually!(async "a pull is waiting", nats.consumer("TT_REQ", "scanner").await, |info| info.num_waiting > 0);
    nats.kill();
    nats.start_again();
    bus.publish(&event(Role::Scanner, "a", "x")).await.expect("published");
    // Not earlier: a publish that is sent on the old connection is retried after 5 s.
    let started = Instant::now();
    let got = timeout(LIMIT, waiting).await.expect("in time").expect("no panic").expect("taken");
    assert_eq!(got.as_deref(), Ok("a"));
    started.elapsed()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_closed_connections_leave_no_consumers() {
    let nats = close_connections(3).await;
    let pulls = async || nats.consumer("TT_DEC", "executor").await.num_waiting;
    eventually!(async "the server notices the closed connections", pulls().await, |pulls| *pulls == 0);
    assert_first_delivery(&nats).await;
}

/// Opens and closes connections that ask for events, and checks that the consumers stay the same.
pub(super) async fn close_connections(connections: usize) -> Nats {
    let nats = start_nats("");
    let _admin = nats.bus(patient()).await;
    let client = nats.client().await;
    let count = async || {
        let mut consumers = Vec::new();
        for stream in ["TT_REQ", "TT_CAND", "TT_DEC", "TT_RES", "TT_DLQ", "TT_ADV"] {
            let info = client.get_stream(stream).await.expect("exists").get_info().await.expect("exists");
            consumers.push(info.state.consumer_count);
        }
        consumers
    };
    let before = count().await;
    assert_eq!(before, [1, 1, 1, 1, 0, 1]);
    for _ in 0..connections {
        let bus =
            JetStream::connect(NatsOptions { create: false, ..nats.options(patient()) }).await.expect("connected");
        let takes = Role::ALL.map(|role| timeout(Duration::from_millis(20), bus.take(role)));
        assert!(join_all(takes).await.iter().all(Result::is_err));
    }
    assert_eq!(count().await, before);
    nats
}

/// Pull requests of closed connections must not use up a delivery.
pub(super) async fn assert_first_delivery(nats: &Nats) {
    let bus = nats.bus(patient()).await;
    bus.publish(&event(Role::Executor, "a", "x")).await.expect("published");
    let got = timeout(LIMIT, bus.take(Role::Executor)).await.expect("in time").expect("taken");
    assert_eq!(got.tries, 1);
}

/// Events that a process prefetched but did not take are redelivered immediately when it closes the bus.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_close_returns_prefetched_events() {
    let nats = start_nats("");
    let options = patient();
    let (first, second) = (nats.bus(options.clone()).await, nats.bus(options).await);
    for n in 0..10 {
        first.publish(&event(Role::Audit, &n.to_string(), "x")).await.expect("published");
    }
    // The audit role prefetches, so this process also holds the other 9 events.
    let taken = first.take(Role::Audit).await.expect("taken");
    eventually!(async "all ten are delivered", nats.consumer("TT_RES", "audit").await, |info| info.num_ack_pending == 10);
    first.close().await;
    for _ in 0..9 {
        let got = timeout(LIMIT, second.take(Role::Audit)).await.expect("in time").expect("taken");
        assert!(got.tries <= 2, "the closed connection received the event again: {} deliveries", got.tries);
        got.settle.done().await.expect("acknowledged");
    }
    taken.settle.done().await.expect("acknowledged");
    first.flush().await.expect("sent");
}

/// A user with read permission can make the server store a message anywhere by giving a bus subject as the reply
/// subject.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_copy_from_direct_get_is_rejected() {
    let nats = start_nats("");
    let bus = nats.bus(patient()).await;
    let client = nats.client().await;
    let config = async_nats::jetstream::stream::Config {
        name: "SRC".to_owned(),
        subjects: vec!["src".to_owned()],
        allow_direct: true,
        ..Default::default()
    };
    client.create_stream(config).await.expect("created");
    let forged = event(Role::Executor, "forged", "x");
    client
        .publish("src", forged.to_bytes().expect("event within the size limit").into())
        .await
        .expect("sent")
        .await
        .expect("stored");
    let reply = format!("trimtab.dec.t.trim.{}.{}", forged.shard(), forged.key);
    client.client().publish_with_reply("$JS.API.DIRECT.GET.SRC", reply, "{\"seq\":1}".into()).await.expect("sent");
    let got = timeout(LIMIT, bus.take(Role::Executor)).await.expect("in time").expect("taken");
    let malformed = got.event.expect_err("refused");
    assert!(malformed.why.contains("stream SRC"), "{}", malformed.why);
    assert_eq!(malformed.bytes, forged.to_bytes().expect("event within the size limit"));
    got.settle.dead(malformed.why).await.expect("acknowledged");
    assert_eq!(bus.dead(10).await.expect("dead letters").len(), 1);
}

/// Pages are compressed. A damaged page is treated like any malformed event, and dead letters contain the decompressed
/// page.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_damaged_compressed_page_is_dead_lettered() {
    let nats = start_nats("");
    // A redelivery would be taken in place of the next page.
    let bus = nats.bus(patient()).await;
    let client = nats.client().await;
    let mut page = event(Role::Decider, "page", "x");
    let text = format!("[{}0]", r#"{"a candidate":1},"#.repeat(1_000));
    page.data = serde_json::value::RawValue::from_string(text).expect("JSON").into();
    bus.publish(&page).await.expect("published");
    let stored = client.get_stream("TT_CAND").await.expect("exists").get_raw_message(1).await.expect("stored");
    let whole = page.to_bytes().expect("event within the size limit");
    let encoding = stored.headers.get("Content-Encoding").map(async_nats::HeaderValue::as_str);
    assert_eq!(encoding, Some("snappy"));
    assert!(stored.payload.len() < whole.len() / 4, "{} of {}", stored.payload.len(), whole.len());

    let taken = async || {
        let got = timeout(LIMIT, bus.take(Role::Decider)).await.expect("in time").expect("taken");
        (got.event, got.settle)
    };
    let (event, settle) = taken().await;
    assert_eq!(event.expect("an event").to_bytes().expect("event within the size limit"), whole);
    settle.dead("as a test".to_owned()).await.expect("acknowledged");
    assert_eq!(bus.dead(10).await.expect("dead letters")[0].event.as_bytes(), whole);

    let cut = stored.payload.slice(..stored.payload.len() / 2);
    let plain = bytes::Bytes::from(whole.clone());
    let damaged =
        [("snappy", cut), ("snappy", plain), ("gzip", stored.payload.clone()), ("snappy", bytes::Bytes::new())];
    for (encoding, payload) in damaged {
        let mut headers = async_nats::HeaderMap::new();
        headers.insert("Content-Encoding", encoding);
        let sent = client.publish_with_headers(stored.subject.clone(), headers, payload.clone()).await.expect("sent");
        sent.await.expect("stored");
        let (event, settle) = taken().await;
        let malformed = event.expect_err("damaged");
        assert!(malformed.why.contains("Content-Encoding"), "{}", malformed.why);
        assert_eq!(malformed.bytes, payload);
        settle.dead(malformed.why).await.expect("acknowledged");
    }
    assert_eq!(bus.dead(10).await.expect("dead letters").len(), 5);
}

/// The janitor dead-letters an event that crashes every worker before the worker can dead-letter it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_janitor_dead_letters_event_with_exhausted_deliveries() {
    let nats = start_nats("");
    let bus = nats.bus(BusOptions { ack_wait: Duration::from_millis(200), max_deliver: 1, ..quick() }).await;
    let sent = event(Role::Executor, "poison", "x");
    bus.publish(&sent).await.expect("published");
    let client = nats.client().await;
    let consumer: async_nats::jetstream::consumer::PullConsumer =
        client.get_consumer_from_stream("executor", "TT_DEC").await.expect("exists");
    // The server notices exhausted deliveries only on the next pull, so keep pulling after the last delivery.
    let pull = async || {
        let mut batch = consumer.fetch().max_messages(1).messages().await.expect("fetched");
        let mut messages = 0;
        while let Some(message) = batch.next().await {
            drop(message.expect("a message"));
            messages += 1;
        }
        messages
    };
    let mut deliveries = 0;
    let mut pass = async || {
        deliveries += pull().await;
        bus.janitor_pass().await.expect("a pass")
    };
    let dead_lettered = eventually!(async "a dead letter", pass().await, |count| *count > 0);
    assert_eq!(deliveries, 4, "1 attempt and 3 spare deliveries");
    assert_eq!(dead_lettered, 1);
    assert_eq!(bus.janitor_pass().await.expect("a pass"), 0);
    let letters = bus.dead(10).await.expect("dead letters");
    assert_eq!((letters.len(), letters[0].role.as_str()), (1, "executor"));
    assert_eq!(letters[0].event.as_bytes(), sent.to_bytes().expect("event within the size limit"));
    assert_eq!(bus.publish(&sent).await.expect("published"), Published::Stored, "its key is free");
}
