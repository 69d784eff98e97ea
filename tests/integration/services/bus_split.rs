//! Several targets on one bus: each gets its own queues, and nothing is lost on the way there.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;
use trimtab_bus::conformance::event;
use trimtab_bus::{Bus, BusError, BusOptions, Credentials, JetStream, NatsOptions, NatsSettings, Role, Store};
use trimtab_events::Event;
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::trimtab::run;

const ROLES: [Role; 3] = [Role::Scanner, Role::Decider, Role::Executor];
const PAUSE_END: &str = "2999-01-01T00:00:00Z";

fn names(targets: &[&str]) -> Vec<String> {
    targets.iter().map(|name| (*name).to_owned()).collect()
}

fn settings(nats: &NatsRig, targets: &[&str], create: bool) -> NatsSettings {
    let options = NatsOptions { servers: nats.urls(), replicas: nats.urls().len(), create, ..NatsOptions::default() };
    let mut settings = NatsSettings::from(options);
    settings.targets = names(targets);
    settings
}

async fn connect(settings: NatsSettings) -> Arc<JetStream> {
    Arc::new(JetStream::connect_with(settings).await.unwrap())
}

fn event_of(role: Role, target: &str, id: &str) -> Event {
    Event { target: target.to_owned(), ..event(role, &format!("{target}-{id}"), id) }
}

/// Receives and acknowledges one event, and returns its id.
async fn take(bus: &dyn Bus, role: Role) -> String {
    let delivery = timeout(LIMIT, bus.take(role)).await.expect("an event").unwrap();
    delivery.settle.done().await.unwrap();
    delivery.event.unwrap().id
}

async fn api(bus: &JetStream, call: &str, body: Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let reply = bus.client().request(format!("$JS.API.{call}"), body.into()).await.unwrap();
    let reply: Value = serde_json::from_slice(&reply.payload).unwrap();
    assert!(reply["error"].is_null(), "{call}: {reply}");
    reply
}

/// The consumers of a role with their depths, as `name=depth`.
async fn queues(bus: &JetStream, role: Role) -> String {
    let queues = bus.queues(role).await.unwrap();
    queues.iter().map(|queue| format!("{}={}", queue.consumer, queue.depth)).collect::<Vec<_>>().join(" ")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn running_workers_follow_a_split_and_receive_only_their_target() {
    let nats = NatsRig::single().unwrap();
    let first = connect(settings(&nats, &[], true)).await;
    let (east, unused) = (first.for_target("east"), first.for_target("pulsar"));
    for role in ROLES {
        first.join(role, &names(&["east"]), role != Role::Decider).await.unwrap();
        assert_eq!(queues(&first, role).await, format!("{}=0", role.name()), "one target shares the consumer");
    }
    first.join(Role::Decider, &names(&["east", "pulsar"]), false).await.unwrap();
    east.publish(&event_of(Role::Decider, "any", "shared")).await.unwrap();
    assert_eq!(take(&*unused, Role::Decider).await, "any-shared");
    first.flush().await.unwrap();
    eventually!(async "the acknowledgement", queues(&first, Role::Decider).await, |queues| queues == "decider=0");
    let spawn_take = |bus: &Arc<dyn Bus>, role| {
        let bus = bus.clone();
        tokio::spawn(async move { bus.take(role).await })
    };
    let (waiting, idle) = (spawn_take(&east, Role::Executor), spawn_take(&unused, Role::Decider));
    let pulls = async || api(&first, "CONSUMER.INFO.TT_DEC.executor", Value::Null).await["num_waiting"].clone();
    eventually!(async "an open pull request", pulls().await, |pulls| *pulls == 1);

    // The second target has a larger `max_acts`.
    let mut second = settings(&nats, &[], true);
    (second.default_target, second.options.bus.queue_events) = (Some("west".to_owned()), 20_000);
    let second = connect(second).await;
    second.join(Role::Scanner, &names(&["west"]), true).await.unwrap();
    let west = second.for_target("west");
    for role in ROLES {
        for target in ["west", "east"] {
            west.publish(&event_of(role, target, "1")).await.unwrap();
        }
        eventually!(async "one queued event", west.depth(role).await.unwrap(), |depth| *depth == 1);
    }
    assert_eq!(timeout(LIMIT, waiting).await.unwrap().unwrap().unwrap().event.unwrap().id, "east-1");
    assert_eq!(take(&*east, Role::Decider).await, "east-1");
    assert_eq!(take(&*east, Role::Scanner).await, "east-1");

    // A decider may wait for a name without a queue. A scan request for it would be stranded.
    assert_eq!(unused.depth(Role::Decider).await.unwrap(), 0);
    first.join(Role::Decider, &names(&["east", "pulsar"]), false).await.unwrap();
    assert!(unused.depth(Role::Scanner).await.is_err());
    assert!(first.require_queue("pulsar").await.unwrap_err().to_string().contains("queue of target pulsar"));
    unused.close().await;
    assert!(matches!(idle.await.unwrap(), Err(BusError::Closed)));
    east.publish(&event_of(Role::Audit, "west", "result")).await.unwrap();
    assert_eq!(take(&*east, Role::Audit).await, "west-result", "results stay shared, and `east` stays open");
    for role in ROLES {
        assert_eq!(take(&*west, role).await, "west-1");
    }

    // The first target restarts with its lower capacity.
    connect(settings(&nats, &[], true)).await.verify().await.unwrap();
    assert_eq!(api(&first, "STREAM.INFO.TT_DEC", Value::Null).await["config"]["max_msgs"], 20_000);
    let scanner = api(&first, "CONSUMER.INFO.TT_REQ.scanner-east", Value::Null).await;
    assert_eq!(scanner["config"]["max_ack_pending"], 20_000);
    assert_eq!(first.queues(Role::Scanner).await.unwrap().len(), 2);
    assert_eq!(first.dead(10).await.unwrap().len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn concurrent_workers_split_a_replicated_bus_once() {
    let nats = NatsRig::builder().cluster().sync_interval("2m").start().unwrap();
    let admin = connect(settings(&nats, &[], true)).await;
    admin.provision(&["own"]).await.unwrap();
    let targets = ["a", "b", "c", "d"];
    for role in ROLES {
        for target in targets {
            admin.publish(&event_of(role, target, "1")).await.unwrap();
        }
    }
    let start = async |(role, target): (Role, &str)| {
        connect(settings(&nats, &[], true)).await.join(role, &names(&[target]), role != Role::Decider).await.unwrap();
    };
    join_all(ROLES.into_iter().flat_map(|role| targets.map(|target| (role, target))).map(start)).await;
    admin.verify().await.unwrap();
    for role in ROLES {
        assert_eq!(admin.queues(role).await.unwrap().len(), targets.len());
        for target in targets {
            assert_eq!(take(&*admin.for_target(target), role).await, format!("{target}-1"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn interrupted_split_keeps_events_and_the_pause() {
    let mut nats = NatsRig::single().unwrap();
    let bus = connect(settings(&nats, &[], true)).await;
    bus.join(Role::Executor, &names(&["east"]), true).await.unwrap();
    for (target, id) in [("east", "1"), ("gone", "1"), ("east", "2"), ("east", "3")] {
        bus.publish(&event_of(Role::Executor, target, id)).await.unwrap();
    }
    let in_flight = bus.take(Role::Executor).await.unwrap();
    // The state after the first step of a split. The acknowledgement moves the consumer past all events.
    let mut config = api(&bus, "CONSUMER.INFO.TT_DEC.executor", Value::Null).await["config"].take();
    config["filter_subject"] = "trimtab.dec.~.*.*.*".into();
    api(&bus, "CONSUMER.CREATE.TT_DEC.executor", json!({ "stream_name": "TT_DEC", "config": config })).await;
    in_flight.settle.done().await.unwrap();
    eventually!(async "the acknowledgement", queues(&bus, Role::Executor).await, |queues| queues == "executor=0");
    api(&bus, "CONSUMER.PAUSE.TT_DEC.executor", json!({ "pause_until": PAUSE_END })).await;
    nats.restart(0).unwrap();

    let bare = connect(settings(&nats, &[], false)).await;
    for refused in [bare.verify().await, bare.join(Role::Executor, &names(&["east"]), true).await] {
        assert!(refused.unwrap_err().to_string().contains("trimtab nats setup"));
    }
    let bus = connect(settings(&nats, &[], true)).await;
    bus.join(Role::Scanner, &names(&["late"]), true).await.unwrap();
    bare.verify().await.unwrap();
    let expected = "executor-east=2 executor-gone=1 executor-late=0";
    eventually!(async expected, queues(&bus, Role::Executor).await, |queues| queues == expected);
    for (role, expected) in [(Role::Executor, PAUSE_END.parse().ok()), (Role::Decider, None)] {
        let pauses: Vec<_> = bus.queues(role).await.unwrap().iter().map(|queue| queue.paused_until).collect();
        assert_eq!(pauses, [expected; 3]);
    }
    api(&bus, "CONSUMER.PAUSE.TT_DEC.executor-east", Value::Null).await;
    assert_eq!(take(&*bus.for_target("east"), Role::Executor).await, "east-2");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn split_needs_an_administrator_and_enough_consumers() {
    // `old` has the permissions that release 0.1.0 gave an executor for its queue and the bucket `own`.
    let accounts = r#"accounts { A { jetstream { max_consumers: 2 }, users: [
        { user: admin, password: x },
        { user: old, password: x, permissions: { subscribe: ["_INBOX.>"], publish: [
            "$JS.API.CONSUMER.INFO.TT_DEC.executor", "$JS.API.CONSUMER.MSG.NEXT.TT_DEC.executor",
            "$JS.ACK.TT_DEC.executor.>", "$KV.tt_own.>", "$JS.API.STREAM.MSG.GET.KV_tt_own" ] } } ] } }"#;
    let nats = NatsRig::builder().extra_config(accounts).start().unwrap();
    let login = |user: &str, targets: &[&str]| {
        let mut settings = settings(&nats, targets, false);
        settings.options.credentials = Credentials::UserPassword { user: user.to_owned(), password: "x".to_owned() };
        connect(settings)
    };
    let (admin, old) = (login("admin", &[]).await, login("old", &[]).await);
    admin.provision(&["own"]).await.unwrap();
    old.join(Role::Executor, &names(&["east"]), true).await.unwrap();
    let configured = login("old", &["east", "west"]).await.join(Role::Executor, &names(&["east"]), true).await;
    let registered = old.join(Role::Executor, &names(&["west"]), true).await;
    for refused in [configured, registered, admin.verify().await] {
        let text = refused.unwrap_err().to_string();
        assert!(text.contains("east, west") && text.contains("trimtab nats setup"), "{text}");
    }
    let text = admin.provision(&["own"]).await.unwrap_err().to_string();
    assert!(text.contains("max_consumers is 2, and 3 are needed"), "{text}");

    old.join(Role::Executor, &names(&["east"]), true).await.expect("the first target can restart");
    admin.publish(&event_of(Role::Executor, "east", "1")).await.unwrap();
    let east = old.for_target("east");
    // The server can confirm a message before its consumers count it.
    eventually!(async "one queued event", east.depth(Role::Executor).await.unwrap(), |depth| *depth == 1);
    assert_eq!(take(&*east, Role::Executor).await, "east-1");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn exhausted_event_of_a_target_is_dead_lettered_and_retried() {
    let nats = NatsRig::single().unwrap();
    let impatient = |targets| {
        let mut settings = settings(&nats, targets, true);
        settings.options.bus =
            BusOptions { ack_wait: Duration::from_millis(200), max_deliver: 1, ..BusOptions::default() };
        connect(settings)
    };
    impatient(&[]).await;
    let bus = impatient(&["east", "west"]).await;
    bus.publish(&event_of(Role::Executor, "west", "poison")).await.unwrap();
    // A receiver that never acknowledges.
    let (client, inbox) = (bus.client(), bus.client().new_inbox());
    let _deliveries = client.subscribe(inbox.clone()).await.unwrap();
    let pull_and_pass = async || {
        let next = "$JS.API.CONSUMER.MSG.NEXT.TT_DEC.executor-west";
        client.publish_with_reply(next, inbox.clone(), r#"{"no_wait":true}"#.into()).await.unwrap();
        bus.janitor_pass().await.unwrap()
    };
    eventually!(async "a dead letter", pull_and_pass().await, |moved| *moved == 1);
    bus.retry(&bus.dead(1).await.unwrap()[0].id).await.unwrap();
    // A receiver with the short `ack_wait` would discard the only delivery after a stall of 200 ms.
    let receiver = connect(settings(&nats, &["east", "west"], false)).await;
    assert_eq!(take(&*receiver.for_target("west"), Role::Executor).await, "west-poison");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn setup_upgrades_a_bus_of_the_first_release() {
    let (mut nats, state) = (NatsRig::single().unwrap(), tempfile::tempdir().unwrap());
    nats.kill9(0).unwrap();
    nats.clean_store(0).unwrap();
    std::fs::create_dir(nats.store(0)).unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/data/format-1/nats-store.tar.gz");
    assert!(Command::new("tar").args(["-xzf", archive, "-C"]).arg(nats.store(0)).status().unwrap().success());
    nats.start(0).unwrap();
    let (url, file) = (nats.url(), state.path().join("trimtab.toml"));
    let trimtab =
        |args: &[&str]| run(state.path(), &[args, &["--nats", &url, "--config", file.to_str().unwrap()]].concat());

    let bus = connect(settings(&nats, &[], false)).await;
    let documents = async || {
        let mut all = BTreeMap::new();
        for bucket in ["scans", "history", "marks", "own", "protected"] {
            all.insert(bucket, bus.store().list(bucket, "", None, 10_000).await.unwrap());
        }
        all
    };
    let before = documents().await;
    assert!(["scans", "history", "marks", "protected"].iter().all(|bucket| !before[bucket].is_empty()));
    for role in ROLES {
        for (target, id) in [("jetstream", "1"), ("other", "1"), ("jetstream", "2")] {
            bus.publish(&event_of(role, target, id)).await.unwrap();
        }
    }
    let unacknowledged = bus.take(Role::Executor).await.unwrap();
    std::fs::write(&file, "[targets.jetstream]\nsystem = \"jetstream\"\n[targets.prod]\nsystem = \"pulsar\"\n")
        .unwrap();
    assert!(trimtab(&["nats", "check"]).exits(1).err.contains("trimtab nats setup"));
    for command in ["setup", "setup", "check"] {
        let _ = trimtab(&["nats", command]).exits(0);
    }
    drop(unacknowledged);
    assert_eq!(documents().await, before);
    for role in ROLES {
        assert_eq!(queues(&bus, role).await, format!("{0}-jetstream=2 {0}-other=1 {0}-prod=0", role.name()));
        let target = bus.for_target("jetstream");
        assert_eq!([take(&*target, role).await, take(&*target, role).await], ["jetstream-1", "jetstream-2"]);
    }

    // The printed definitions have the consumers of the configured targets.
    let printed = trimtab(&["nats", "setup", "--print", state.path().to_str().unwrap()]).exits(0).out;
    let consumers =
        printed.lines().filter_map(|line| line.strip_prefix("nats consumer add TT_DEC ")?.split(' ').next());
    assert_eq!(consumers.collect::<BTreeSet<_>>(), ["executor-jetstream", "executor-prod"].into());

    std::fs::write(&file, "").unwrap();
    let _ = trimtab(&["nats", "setup"]).exits(0);
    assert_eq!(bus.queues(Role::Executor).await.unwrap().len(), 3, "the shared consumer does not come back");
}
