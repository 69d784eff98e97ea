//! Runs the bus and store conformance suites on every implementation, and tests behaviour that needs a real NATS
//! server.

use std::collections::HashSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};
use trimtab_bus::conformance::{self, BUS_CHECKS, BusRig, BusUnderTest, STORE_CHECKS, StoreRig, event, quick};
use trimtab_bus::{
    Bus, BusError, BusOptions, Credentials, Expect, InProcess, JetStream, KvStore, MemoryStore, NatsOptions, Published,
    Role, SqliteStore, Store, Tls,
};
use trimtab_events::Event;
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats;
use trimtab_tests::time::let_pass_async;

mod soak;

/// The conformance checks whose result a stall can change, because they race an ack timeout or a lease.
const TIMED_CHECKS: [&str; 11] = [
    "unacknowledged_event_is_redelivered",
    "progress_extends_ack_deadline",
    "late_ack_is_accepted",
    "nak_delays_redelivery",
    "worker_can_dead_letter_an_event",
    "max_deliver_dead_letters_an_event",
    "concurrent_receivers_get_each_event_once",
    "cancelled_takes_lose_nothing",
    "cancelled_takes_wake_other_receivers",
    "lanes_redeliver_and_deduplicate",
    "renewal_extends_a_lease",
];

/// The conformance checks that are not in [`TIMED_CHECKS`]. Each name is printed, to show which one failed.
fn untimed<F>(checks: &'static [(&str, F)]) -> impl Iterator<Item = &'static F> {
    let untimed = checks.iter().filter(|(name, _)| !TIMED_CHECKS.contains(name));
    untimed.inspect(|(name, _)| eprintln!("check: {name}")).map(|(_, check)| check)
}

/// Options with which a stall causes no redelivery and fails no publish.
fn patient() -> BusOptions {
    BusOptions { ack_wait: LIMIT * 5, full_wait: LIMIT, ..quick() }
}

/// A server for one test.
struct Nats(nats::NatsRig);

/// Starts a server with the stock sync interval and this additional configuration.
fn start_nats(more: &str) -> Nats {
    Nats(nats::NatsRig::builder().sync_interval("2m").extra_config(more).start().expect("nats-server"))
}

impl Nats {
    fn kill(&mut self) {
        self.0.kill9(0).expect("killed");
    }

    fn start_again(&mut self) {
        self.0.start(0).expect("started");
    }

    fn url(&self) -> String {
        self.0.url()
    }

    async fn consumer(&self, stream: &str, name: &str) -> async_nats::jetstream::consumer::Info {
        let stream = self.client().await.get_stream(stream).await.expect("the stream");
        stream.consumer_info(name).await.expect("the consumer")
    }

    fn options(&self, bus: BusOptions) -> NatsOptions {
        NatsOptions { servers: vec![self.url()], bus, create: true, ..NatsOptions::default() }
    }

    async fn bus(&self, bus: BusOptions) -> Arc<JetStream> {
        Arc::new(JetStream::connect(self.options(bus)).await.expect("connected"))
    }

    async fn client(&self) -> async_nats::jetstream::Context {
        async_nats::jetstream::new(async_nats::connect(self.url()).await.expect("connected"))
    }
}

struct InProcessRig;

impl BusRig for InProcessRig {
    fn fresh(&self, options: BusOptions) -> BoxFuture<'_, BusUnderTest> {
        Box::pin(async move {
            let bus = Arc::new(InProcess::new(options));
            let queue = Arc::clone(&bus);
            let inject = move |role, bytes| -> BoxFuture<'static, ()> {
                let queue = Arc::clone(&queue);
                Box::pin(async move { queue.publish_bytes(role, bytes).await.expect("queue has capacity") })
            };
            BusUnderTest { bus, inject: Box::new(inject) }
        })
    }
}

struct SqliteRig(tempfile::TempDir, AtomicU32);

impl SqliteRig {
    fn new() -> SqliteRig {
        SqliteRig(tempfile::tempdir().expect("directory created"), AtomicU32::new(0))
    }
}

impl StoreRig for SqliteRig {
    fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        let path = self.0.path().join(format!("{}.db", self.1.fetch_add(1, Ordering::Relaxed)));
        Box::pin(async move { Arc::new(SqliteStore::open(path).expect("new")) as Arc<dyn Store> })
    }
}

/// Starts a new server for each check. The last one stops when the rig is dropped.
#[derive(Default)]
struct NatsRig(tokio::sync::Mutex<Vec<Nats>>);

impl BusRig for NatsRig {
    fn fresh(&self, options: BusOptions) -> BoxFuture<'_, BusUnderTest> {
        Box::pin(async move {
            let nats = start_nats("");
            let (bus, client) = (nats.bus(options).await, nats.client().await);
            let mut servers = self.0.lock().await;
            servers.clear();
            servers.push(nats);
            let number = AtomicU32::new(0);
            let inject = move |role, bytes: Vec<u8>| -> BoxFuture<'static, ()> {
                let subject = raw_subject(role, number.fetch_add(1, Ordering::Relaxed));
                let client = client.clone();
                Box::pin(async move {
                    client.publish(subject, bytes.into()).await.expect("sent").await.expect("stored");
                })
            };
            BusUnderTest { bus, inject: Box::new(inject) }
        })
    }
}

impl StoreRig for NatsRig {
    fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        Box::pin(async move {
            let nats = start_nats("");
            let store = KvStore::connect(&nats.options(BusOptions::default())).await.expect("connected");
            let mut servers = self.0.lock().await;
            servers.clear();
            servers.push(nats);
            Arc::new(store) as Arc<dyn Store>
        })
    }
}

fn raw_subject(role: Role, number: u32) -> String {
    match role {
        Role::Scanner => "trimtab.req.t".to_owned(),
        Role::Decider => "trimtab.cand.t.ledger.0".to_owned(),
        Role::Executor => format!("trimtab.dec.t.trim.0.raw{number}"),
        Role::Audit => "trimtab.res.t.done".to_owned(),
        Role::Recovery => format!("trimtab.job.t.0.raw{number}"),
        Role::Finisher => "trimtab.rep.t.verified".to_owned(),
    }
}

#[tokio::test(start_paused = true)]
async fn in_process_bus_conforms() {
    conformance::bus(&InProcessRig).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_store_conforms() {
    let rig = SqliteRig::new();
    for check in untimed(STORE_CHECKS) {
        check(&rig).await;
    }
}

#[tokio::test(start_paused = true)]
async fn memory_store_conforms() {
    struct MemoryRig;
    impl StoreRig for MemoryRig {
        fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>> {
            Box::pin(async { Arc::new(MemoryStore::default()) as Arc<dyn Store> })
        }
    }
    conformance::store(&MemoryRig).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_bus_conforms() {
    let rig = NatsRig::default();
    for check in untimed(BUS_CHECKS) {
        check(&rig).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_store_conforms() {
    let rig = NatsRig::default();
    for check in untimed(STORE_CHECKS) {
        check(&rig).await;
    }
}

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
async fn check_server_kills(events: usize) {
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
async fn resume_after_restart() -> Duration {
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
async fn close_connections(connections: usize) -> Nats {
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
async fn assert_first_delivery(nats: &Nats) {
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_setup_is_idempotent_and_never_alters_streams() {
    let nats = start_nats("");
    let bus = nats.bus(quick()).await;
    bus.setup().await.expect("repeated setup succeeds");
    bus.verify().await.expect("configuration matches");
    for role in Role::ALL {
        bus.verify_role(role).await.expect("configuration matches");
    }
    // The owner may choose another limit: workers accept it, and setup reports the difference.
    let other = NatsOptions { create: false, ..nats.options(BusOptions { queue_events: 5, ..quick() }) };
    let other = JetStream::connect(other).await.expect("connected");
    other.verify().await.expect("workers accept a different limit");
    let text = other.setup().await.expect_err("differs").to_string();
    assert!(text.contains("TT_REQ") && text.contains("max_msgs is 10000, wanted 5"), "{text}");
    // Correctness depends on `ack_wait`, so workers reject a different value.
    let other =
        NatsOptions { create: false, ..nats.options(BusOptions { ack_wait: Duration::from_secs(77), ..quick() }) };
    let other = JetStream::connect(other).await.expect("connected");
    let text = other.verify_role(Role::Decider).await.expect_err("differs").to_string();
    assert!(
        text.contains("consumer decider of stream TT_CAND") && text.contains("ack_wait is 1s, wanted 77s"),
        "{text}"
    );

    let nats = start_nats("");
    let client = nats.client().await;
    let config = async_nats::jetstream::stream::Config {
        name: "TT_DEC".to_owned(),
        subjects: vec!["trimtab.dec.>".to_owned()],
        ..Default::default()
    };
    client.create_stream(config).await.expect("created");
    let text = JetStream::connect(nats.options(quick())).await.err().expect("refused").to_string();
    for part in ["stream TT_DEC", "retention is Limits, wanted WorkQueue", "max_msgs_per_subject is -1, wanted 1"] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    let info = client.get_stream("TT_DEC").await.expect("exists").get_info().await.expect("exists");
    assert_eq!(info.config.subjects, ["trimtab.dec.>"], "nothing was changed");

    let nats = start_nats("");
    let bare = JetStream::connect(NatsOptions { create: false, ..nats.options(quick()) }).await.expect("connected");
    let text = bare.verify().await.expect_err("the streams are missing").to_string();
    assert!(text.contains("TT_REQ") && text.contains("does not exist"), "{text}");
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

/// A publish without permission gets no reply and times out. The error must still name the cause.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_missing_permissions_are_named() {
    let users = r#"authorization { users: [
        { user: admin, password: a },
        { user: audit, password: b, permissions: {
            publish: ["$JS.API.CONSUMER.INFO.TT_RES.audit", "$JS.API.CONSUMER.MSG.NEXT.TT_RES.audit", "$JS.ACK.TT_RES.audit.>"],
            subscribe: ["_INBOX_audit.>"] } } ] }"#;
    let nats = start_nats(users);
    let as_user = |user: &str, password: &str| NatsOptions {
        credentials: Credentials::UserPassword { user: user.to_owned(), password: password.to_owned() },
        ..nats.options(patient())
    };
    let admin = JetStream::connect(as_user("admin", "a")).await.expect("connected");
    admin.publish(&event(Role::Audit, "a", "x")).await.expect("published");
    let text = JetStream::connect(as_user("admin", "wrong")).await.err().expect("refused").to_string();
    assert!(text.contains("refused") && !text.contains("wrong"), "{text}");
    let options = NatsOptions { create: false, inbox_prefix: Some("_INBOX_audit".to_owned()), ..as_user("audit", "b") };
    let audit = JetStream::connect(options).await.expect("connected");
    audit.verify_role(Role::Audit).await.expect("allowed");
    let got = timeout(LIMIT, audit.take(Role::Audit)).await.expect("in time").expect("taken");
    got.settle.done().await.expect("acknowledged");
    let refused = audit.publish(&event(Role::Executor, "a", "x")).await;
    let Err(BusError::Refused { why, .. }) = refused else { panic!("{refused:?}") };
    assert!(why.contains("Permissions Violation") && why.contains("give this user"), "{why}");
    let refused = audit.verify_role(Role::Executor).await;
    assert!(matches!(refused, Err(BusError::Refused { .. })), "{refused:?}");
}

/// Runs both sides of a recovery as the users of the shipped configuration.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_recovery_lanes_work_with_shipped_permissions() {
    let pairs = nats::ROLES.map(|role| (role, nkeys::KeyPair::new_user()));
    let directory = tempfile::tempdir().expect("directory created");
    let keys: Vec<(&str, String)> = pairs
        .iter()
        .map(|(role, pair)| {
            std::fs::write(directory.path().join(role), pair.seed().expect("a seed")).expect("written");
            (*role, pair.public_key())
        })
        .collect();
    let rig = tokio::task::spawn_blocking(move || {
        let keys: Vec<(&str, &str)> = keys.iter().map(|(role, key)| (*role, key.as_str())).collect();
        nats::NatsRig::builder().shipped(&keys).start().expect("nats-server")
    })
    .await
    .expect("a rig");
    let role = async |user: &str| {
        let options = NatsOptions {
            servers: rig.urls(),
            credentials: Credentials::NkeySeedFile(directory.path().join(user)),
            inbox_prefix: Some(format!("_INBOX_{user}")),
            create: user == "admin",
            bus: patient(),
            ..NatsOptions::default()
        };
        JetStream::connect(options).await.expect("connected")
    };
    let _admin = role("admin").await;
    let (recover, recovery) = (role("recover").await, role("recovery").await);
    recover.publish(&event(Role::Recovery, "job", "x")).await.expect("published");
    let got = timeout(LIMIT, recovery.take_lane(Role::Recovery, "t")).await.expect("in time").expect("taken");
    recovery.publish(&event(Role::Finisher, "report", "x")).await.expect("published");
    got.settle.done().await.expect("acknowledged");
    let got = timeout(LIMIT, recover.take_lane(Role::Finisher, "t")).await.expect("in time").expect("taken");
    got.settle.dead("to see that it may".to_owned()).await.expect("dead-lettered");
    let outcome = Event { action: "recovered".to_owned(), ..event(Role::Audit, "outcome", "x") };
    recover.publish(&outcome).await.expect("published");
    let refused = recovery.publish(&event(Role::Recovery, "forged", "y")).await;
    assert!(matches!(refused, Err(BusError::Refused { .. })), "{refused:?}");
}

/// The example key pair from the NATS documentation.
const NKEY: &str = "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4";
const NKEY_SEED: &str = "SUACSSL3UAHUDXKFSNVUZRF5UHPMWZ6BFDTJ7M6USDXIEDNPPQYYYCU3VY";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_nkey_login_and_credential_file_errors() {
    let nats = start_nats(&format!("authorization {{ users: [ {{ nkey: {NKEY} }} ] }}"));
    let seed = nats.0.folder().join("seed");
    std::fs::write(&seed, format!("{NKEY_SEED}\n")).expect("written");
    let with = |credentials| NatsOptions { credentials, ..nats.options(quick()) };
    JetStream::connect(with(Credentials::NkeySeedFile(seed.clone()))).await.expect("connected");
    let text = JetStream::connect(with(Credentials::None)).await.err().expect("refused").to_string();
    assert!(text.contains("refused"), "{text}");
    let absent = nats.0.folder().join("absent");
    for credentials in [Credentials::NkeySeedFile(absent.clone()), Credentials::CredsFile(absent.clone())] {
        let text = JetStream::connect(with(credentials)).await.err().expect("refused").to_string();
        assert!(text.contains(&absent.display().to_string()), "{text}");
    }
    // No error quotes the file: a damaged seed, a seed in place of credentials, or the seed of an unknown user.
    let stranger = nkeys::KeyPair::new_user().seed().expect("a seed");
    for (content, credentials) in [
        ("not a seed", Credentials::NkeySeedFile(seed.clone())),
        (&NKEY_SEED[..NKEY_SEED.len() - 1], Credentials::NkeySeedFile(seed.clone())),
        (NKEY_SEED, Credentials::CredsFile(seed.clone())),
        (&stranger, Credentials::NkeySeedFile(seed.clone())),
    ] {
        std::fs::write(&seed, content).expect("written");
        let error = JetStream::connect(with(credentials)).await.err().expect("refused");
        let text = format!("{error} {error:?}");
        assert!(text.contains("connect to NATS") && !text.contains(&content[..10]), "{text}");
    }
    let tls = Tls { ca: Some(absent), ..Tls::default() };
    let text =
        JetStream::connect(NatsOptions { tls, ..nats.options(quick()) }).await.err().expect("refused").to_string();
    assert!(text.contains("absent"), "{text}");
    let unreachable = NatsOptions { servers: vec!["nats://127.0.0.1:1".to_owned()], ..nats.options(quick()) };
    let refused = JetStream::connect(unreachable).await.err().expect("no server is listening");
    assert!(matches!(refused, BusError::Unavailable { .. }), "{refused}");
}

/// Mutual TLS, with the user name taken from the client certificate.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server and openssl"]
async fn nats_over_tls_with_certificates() {
    let directory = tempfile::tempdir().expect("directory created");
    let path = |name: &str| directory.path().join(name);
    let openssl = |arguments: &str| {
        let output = Command::new("openssl").args(arguments.split(' ')).current_dir(directory.path()).output();
        let output = output.expect("openssl on the path");
        assert!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    };
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes";
    openssl(&format!("req -x509 {key} -keyout ca.key -out ca.pem -subj /CN=ca -days 2"));
    for (name, usage) in [("server", "subjectAltName=IP:127.0.0.1"), ("client", "subjectAltName=email:worker@trimtab")]
    {
        openssl(&format!("req {key} -keyout {name}.key -out {name}.csr -subj /CN={name}"));
        std::fs::write(path(&format!("{name}.ext")), usage).expect("written");
        openssl(&format!(
            "x509 -req -in {name}.csr -CA ca.pem -CAkey ca.key -CAcreateserial -out {name}.pem -days 2 -extfile {name}.ext"
        ));
    }
    let server = |file: &str| format!("{:?}", path(file));
    let nats = start_nats(&format!(
        "tls {{ cert_file: {}, key_file: {}, ca_file: {}, verify_and_map: true }}
         authorization {{ users: [ {{ user: \"worker@trimtab\" }} ] }}",
        server("server.pem"),
        server("server.key"),
        server("ca.pem")
    ));
    let tls =
        Tls { ca: Some(path("ca.pem")), cert: Some(path("client.pem")), key: Some(path("client.key")), required: true };
    let bus = JetStream::connect(NatsOptions { tls: tls.clone(), ..nats.options(quick()) }).await.expect("connected");
    bus.publish(&event(Role::Audit, "a", "x")).await.expect("published");
    for tls in
        [Tls { cert: None, ..tls.clone() }, Tls { cert: None, key: None, ..tls.clone() }, Tls { ca: None, ..tls }]
    {
        let text =
            JetStream::connect(NatsOptions { tls, ..nats.options(quick()) }).await.err().expect("refused").to_string();
        assert!(text.contains("connect to NATS at"), "{text}");
    }
}

/// Leases survive a server kill. Fencing tokens and revisions keep increasing even after a bucket is lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_leases_survive_server_kill() {
    let mut nats = start_nats("");
    let bus = nats.bus(quick()).await;
    let store = bus.store();
    // The first TTL outlasts a slow restart. The renewal sets the short one.
    let (first_ttl, ttl) = (Duration::from_secs(600), Duration::from_secs(4));
    let mut lease = store.acquire("scan/x", "a", first_ttl).await.expect("store call succeeds").expect("lease is free");
    let revision = store.put("checkpoints", "x", b"1", Expect::Absent).await.expect("store call succeeds");
    nats.kill();
    nats.start_again();
    assert_eq!(store.acquire("scan/x", "b", ttl).await.expect("store call succeeds"), None, "still held");
    lease.ttl = ttl;
    store.renew(&mut lease, "a").await.expect("still held");
    let acquire = async || store.acquire("scan/x", "b", ttl).await.expect("store call succeeds");
    let second = eventually!(async "the lease expires", acquire().await, |lease| lease.is_some()).unwrap();
    assert!(second.fence > lease.fence);
    let client = nats.client().await;
    for bucket in ["KV_tt_lease", "KV_tt_checkpoints"] {
        client.delete_stream(bucket).await.expect("deleted");
    }
    // The first access may fail while it detects the missing bucket.
    let _ = store.get("checkpoints", "x").await;
    let _ = store.acquire("scan/x", "c", ttl).await;
    assert_eq!(store.get("checkpoints", "x").await.expect("bucket recreated"), None);
    let stale = store.put("checkpoints", "x", b"2", Expect::Revision(revision)).await;
    assert!(matches!(stale, Err(BusError::Conflict { .. })), "{stale:?}");
    assert!(store.put("checkpoints", "x", b"2", Expect::Absent).await.expect("store call succeeds") > revision);
    let third = store.acquire("scan/y", "c", ttl).await.expect("store call succeeds").expect("lease is free");
    assert!(third.fence > second.fence, "{} after {}", third.fence, second.fence);
}

/// If a write fails on a full disk, the restarted server rebuilds the bucket. A released lease comes back without its timer.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_lease_that_the_server_fails_to_expire_is_taken_over() {
    let mut nats = Nats(nats::NatsRig::builder().sync_interval("2m").disk(16).start().expect("nats-server"));
    let store = nats.bus(quick()).await.store();
    let (ttl, other_ttl) = (Duration::from_secs(4), Duration::from_secs(8));
    let mut first = store.acquire("scan/x", "a", ttl).await.expect("store call succeeds").expect("lease is free");
    store.acquire("shard/x", "a", other_ttl).await.expect("store call succeeds").expect("lease is free");
    store.release(first.clone()).await.expect("released");
    // The release marker expires, and the server saves its timers when it stops.
    let_pass_async(Duration::from_secs(3)).await;
    nats.0.restart(0).expect("restarted");
    // The other lease expires while the disk is full.
    let filler = nats.0.fill_disk().expect("filled");
    let_pass_async(other_ttl).await;
    std::fs::remove_file(filler).expect("removed");
    nats.0.restart(0).expect("restarted");

    let acquire = async || store.acquire("scan/x", "b", ttl).await.ok().flatten();
    let second = eventually!(async "the lease is free", acquire().await, |lease| lease.is_some());
    assert!(second.unwrap().fence > first.fence);
    let renewed = store.renew(&mut first, "a").await;
    assert!(matches!(renewed, Err(BusError::Conflict { .. })), "{renewed:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_lease_lasts_for_the_ttl_of_its_holder() {
    let nats = start_nats("");
    let store = nats.bus(quick()).await.store();
    let mut lease = store
        .acquire("scan/x", "a", Duration::from_secs(600))
        .await
        .expect("store call succeeds")
        .expect("lease is free");
    for _ in 0..5 {
        assert_eq!(store.acquire("scan/x", "b", Duration::from_secs(1)).await.expect("store call succeeds"), None);
        let_pass_async(Duration::from_secs(1)).await;
    }
    store.renew(&mut lease, "a").await.expect("still held");
}
