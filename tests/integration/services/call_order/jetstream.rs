//! The API requests of a JetStream action, as a proxy in front of a real server receives them.

use std::sync::Arc;
use std::time::Duration;

use async_nats::jetstream::{consumer, stream};
use trimtab_bus::{Connection, NatsOptions};
use trimtab_events::{Candidate, History, Verdict};
use trimtab_policy::Trust;
use trimtab_targets::jetstream::{Account, ActionTimings, Connector, JetStreamAct, JetStreamInventory, NatsConnection};
use trimtab_targets::{Act, Effect, Inventory, RateLimiter, TargetError};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::now_ms;
use trimtab_tests::proxy::Proxy;

use super::candidates::DAY;
use super::fixture::{decide, permit, subscriber_policy};
use super::recorder::Recorder;

const UNTIL_RESET: &[&str] =
    &["CONSUMER.INFO", "record evidence", "CONSUMER.PAUSE", "STREAM.INFO", "CONSUMER.INFO", "CONSUMER.RESET"];

/// Logs the endpoint of each API request on one connection.
fn tap(calls: Recorder) -> impl FnMut(&[u8]) + Send {
    let mut buffer = String::new();
    move |bytes| {
        buffer.push_str(&String::from_utf8_lossy(bytes));
        while let Some(end) = buffer.find('\n') {
            let line: String = buffer.drain(..=end).collect();
            if let Some((_, subject)) = line.split_once("PUB $JS.API.") {
                calls.log(&subject.split('.').take(2).collect::<Vec<_>>().join("."));
            }
        }
    }
}

async fn connect(address: &str) -> Arc<JetStreamInventory> {
    let options = NatsOptions { servers: vec![format!("nats://{address}")], brief: true, ..NatsOptions::default() };
    let dial: Connector = Arc::new(move || {
        let options = options.clone();
        Box::pin(async move {
            let connection = Connection::open(&options).await.unwrap();
            let client = connection.client.clone();
            Ok(NatsConnection { client, refusal: Arc::new(move |subject, since| connection.refusal(subject, since)) })
        })
    });
    let account = Account::open(dial().await.unwrap(), dial, Some("$G".to_owned()), None).await.unwrap();
    Arc::new(JetStreamInventory::new(vec![account], Arc::new(RateLimiter::new(0.0).unwrap())).unwrap())
}

/// Starts a server and moves an idle consumer past its only message. Requests mapped to `unanswered` time out.
async fn move_consumer(server_config: &'static str, calls: &Recorder) -> Result<Effect, TargetError> {
    let start = move || NatsRig::builder().sync_interval("2m").extra_config(server_config).start().unwrap();
    let server = tokio::task::spawn_blocking(start).await.unwrap();
    let client = async_nats::connect(server.url()).await.unwrap();
    let _unanswered = client.subscribe("unanswered").await.unwrap();
    let mut context = async_nats::jetstream::new(client);
    context.set_timeout(trimtab_tests::eventually::LIMIT);
    let config =
        stream::Config { name: "S".to_owned(), retention: stream::RetentionPolicy::Interest, ..Default::default() };
    let idle = consumer::pull::Config { durable_name: Some("idle".to_owned()), ..Default::default() };
    context.create_stream(config).await.unwrap().create_consumer(idle).await.unwrap();
    context.publish("S", "message".into()).await.unwrap().await.unwrap();

    let recorder = calls.clone();
    let proxy = Proxy::start(server.url().trim_start_matches("nats://"), move || tap(recorder.clone())).unwrap();
    let inventory = connect(proxy.address()).await;
    let evaluate = async || {
        let mut candidate = inventory.observe("jetstream://$G/S").await.unwrap().unwrap();
        let Candidate::Subscriber(log) = &mut candidate else { panic!("not a stream") };
        log.subscribers[0].history = Some(History { since_ms: now_ms() - 10 * DAY, last_ms: now_ms(), sightings: 9 });
        log.subscribers[0].alive_ms = 0;
        (decide(&candidate, subscriber_policy(Trust::History), now_ms()), candidate)
    };
    let (decision, candidate) = trimtab_tests::eventually!(async "a backlog", evaluate().await, |(decision, _)| decision.verdict == Verdict::Consume);
    calls.take();
    let (hold, within) = (Duration::from_secs(300), Duration::from_secs(120));
    let times = ActionTimings { probe: Duration::ZERO, hold, within, ..ActionTimings::default() };
    JetStreamAct::new(inventory, times).act(&decision, &candidate, calls, &permit()).await
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn consumer_is_paused_revalidated_reset_and_resumed() {
    let calls = Recorder::default();
    let effect = move_consumer("", &calls).await.unwrap();
    assert_eq!(effect.left_at.map(|position| position.entry), Some(1), "{effect:?}");
    let calls = calls.take();
    let (until_reset, rest) = calls.split_at(UNTIL_RESET.len());
    assert_eq!(until_reset, UNTIL_RESET);
    // The pause endpoint also resumes a consumer.
    assert_eq!(rest.iter().filter(|call| !call.ends_with(".INFO")).collect::<Vec<_>>(), ["CONSUMER.PAUSE"]);
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn unrecorded_evidence_prevents_the_pause() {
    let calls = Recorder::default();
    calls.fail_last(&["record evidence"]);
    move_consumer("", &calls).await.unwrap_err();
    assert_eq!(calls.take(), ["CONSUMER.INFO", "record evidence"]);
}

#[tokio::test]
#[ignore = "needs nats-server"]
async fn unanswered_reset_leaves_the_consumer_paused() {
    let calls = Recorder::default();
    move_consumer(r#"mappings { "$JS.API.CONSUMER.RESET.S.idle": "unanswered" }"#, &calls).await.unwrap_err();
    assert_eq!(calls.take(), [UNTIL_RESET, &["STREAM.INFO", "CONSUMER.INFO"]].concat());
}
