//! The `nats` and `dead` commands and the lifecycle of workers, with the real binary and a real server.

mod doctor;
mod documented;
mod extended;
mod forged;
mod late_target;
mod lifecycle;
mod pages;
mod rights;
pub(crate) mod shipped;
mod startup;
mod trail;
mod webhooks;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use futures::StreamExt;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use trimtab_bus::conformance::event;
use trimtab_bus::{Bus, JetStream, NatsOptions, Published, Role};
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::time::let_pass;
use trimtab_tests::trimtab::{run, start};

struct Fixture {
    nats: NatsRig,
    runtime: Runtime,
    state: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let nats = NatsRig::single().expect("nats-server");
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
        Fixture { nats, runtime, state: tempfile::tempdir().expect("directory created") }
    }

    fn state(&self) -> &Path {
        self.state.path()
    }

    /// Sends one JetStream API request.
    fn api(&self, subject: &str, request: &Value) -> Value {
        self.runtime.block_on(async {
            let client = async_nats::connect(self.nats.url()).await.expect("connected");
            let answer = client.request(format!("$JS.API.{subject}"), request.to_string().into()).await;
            serde_json::from_slice(&answer.expect("answered").payload).expect("JSON")
        })
    }

    /// How many consumers each stream has.
    fn consumers(&self) -> BTreeMap<String, u64> {
        let streams = self.api("STREAM.LIST", &json!({}));
        let streams = streams["streams"].as_array().map_or(&[][..], Vec::as_slice);
        let count = |stream: &Value| stream["state"]["consumer_count"].as_u64().expect("a number");
        let name = |stream: &Value| stream["config"]["name"].as_str().expect("a name").to_owned();
        streams.iter().map(|stream| (name(stream), count(stream))).collect()
    }

    fn bus(&self) -> JetStream {
        let options = NatsOptions { servers: vec![self.nats.url()], ..NatsOptions::default() };
        self.runtime.block_on(JetStream::connect(options)).expect("connected")
    }

    fn seed(&self) -> String {
        let file = self.state().join("seed").display().to_string();
        if !Path::new(&file).exists() {
            let _ = run(self.state(), &["keys", "new", &file]).exits(0);
        }
        file
    }

    fn dead_letters(&self) -> Vec<Value> {
        let listed = run(self.state(), &["dead", "list", "--nats", &self.nats.url(), "--output", "json"]).exits(0);
        listed.out.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    }
}

#[test]
#[ignore = "needs nats-server"]
fn printed_definitions_create_a_complete_setup() {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let directory = fixture.state().join("definitions");
    let printed = run(fixture.state(), &["nats", "setup", "--print", &directory.display().to_string()]).exits(0);
    // `--print` creates nothing and contacts no server.
    assert_eq!(fixture.consumers(), BTreeMap::new());
    let _ = run(fixture.state(), &["nats", "check", "--nats", &url]).exits(1);
    let mut made = 0;
    for line in printed.out.lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let (subject, request) = match words[..] {
            ["nats", "stream", "add", stream, "--config", file] => (
                format!("STREAM.CREATE.{stream}"),
                serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap(),
            ),
            ["nats", "consumer", "add", stream, consumer, "--config", file] => {
                let config: Value = serde_json::from_str(&std::fs::read_to_string(file).unwrap()).unwrap();
                let request = json!({ "stream_name": stream, "config": config });
                (format!("CONSUMER.DURABLE.CREATE.{stream}.{consumer}"), request)
            }
            _ => panic!("{line}"),
        };
        let answer = fixture.api(&subject, &request);
        assert_eq!(answer["error"], Value::Null, "{line}: {answer}");
        made += 1;
    }
    assert_eq!(made, std::fs::read_dir(&directory).unwrap().count());
    // The definitions match exactly: setup finds nothing to create and no difference.
    let before = fixture.consumers();
    let _ = run(fixture.state(), &["nats", "check", "--nats", &url]).exits(0);
    let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    assert_eq!(fixture.consumers(), before);
}

#[test]
#[ignore = "needs nats-server"]
fn workers_that_start_and_die_leave_no_consumers() {
    check_killed_workers(1);
}

/// Each round starts and kills 5 workers, with every role among them.
fn check_killed_workers(rounds: usize) {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    let before = fixture.consumers();
    assert_eq!(before["TT_CAND"], 1, "{before:?}");
    let (seed, key) = (fixture.seed(), run(fixture.state(), &["keys", "public", &fixture.seed()]).exits(0).out);
    let key = key.trim();
    // The target of scanners and executors is the same server, which has no other streams.
    let config = fixture.state().join("config.toml").display().to_string();
    std::fs::write(&config, "system = \"jetstream\"\n").unwrap();
    for round in 0..rounds {
        let mut workers: Vec<_> = (0..5)
            .map(|number| {
                let name = format!("worker-{round}-{number}");
                let state = fixture.state().join(&name);
                std::fs::create_dir_all(&state).unwrap();
                let work = ["--from", &url, "--config", &config];
                let args = match number {
                    0 => vec!["audit", "run", "--trust-executor", key],
                    1 => [&["scanner"][..], &work].concat(),
                    2 => [&["executor", "--apply", "--seed-file", &seed, "--trust-decider", key][..], &work].concat(),
                    _ => vec!["decider", "--seed-file", &seed],
                };
                let args = [&args[..], &["--nats", &url]].concat();
                (state.join(format!("{name}.log")), start(&name, &state, &args, &[]).unwrap())
            })
            .collect();
        for (log, _) in &workers {
            eventually!("a worker runs", std::fs::read_to_string(log).unwrap_or_default(), |log| log
                .contains("running"));
        }
        for (_, worker) in &mut workers {
            worker.kill9().unwrap();
        }
    }
    assert_eq!(fixture.consumers(), before, "{} workers", rounds * 5);
}

#[test]
#[ignore = "needs nats-server"]
fn dead_letters_can_be_listed_shown_retried_and_dropped() {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    let bus = fixture.bus();
    let sent = [event(Role::Decider, "a", "x"), event(Role::Decider, "b", "y")];
    for event in &sent {
        fixture.runtime.block_on(bus.publish(event)).unwrap();
    }
    let seed = fixture.seed();
    let decide = ["decider", "--nats", &url, "--seed-file", &seed, "--exit-when-idle", "1s"];
    // The events do not match their schema. The decider dead-letters them and exits when idle.
    let _ = run(fixture.state(), &decide).exits(0);
    let letters = fixture.dead_letters();
    assert_eq!(letters.len(), 2, "{letters:?}");
    let number = |letter: &Value| letter["id"].as_str().unwrap().to_owned();
    for letter in &letters {
        assert_eq!((&letter["role"], &letter["tries"]), (&json!("decider"), &json!(1)));
        assert!(!letter["why"].as_str().unwrap().is_empty());
    }
    let bytes = |index: usize| String::from_utf8(sent[index].to_bytes().unwrap()).unwrap();
    let mut kept: Vec<&str> = letters.iter().map(|letter| letter["event"].as_str().unwrap()).collect();
    kept.sort_unstable();
    assert_eq!(kept, [bytes(0), bytes(1)]);
    let shown = run(fixture.state(), &["dead", "show", &number(&letters[0]), "--nats", &url]).exits(0).out;
    assert!(shown.contains("role      decider") && shown.contains("\"specversion\": \"1.0\""), "{shown}");
    let table = run(fixture.state(), &["dead", "list", "--nats", &url]).exits(0).out;
    assert!(table.lines().count() == 3 && table.contains("decider"), "{table}");
    // A retry is queued immediately despite deduplication, and is dead-lettered again.
    let _ = run(fixture.state(), &["dead", "retry", &number(&letters[0]), "--nats", &url]).exits(0);
    eventually!("one queued event", fixture.runtime.block_on(bus.depth(Role::Decider)).unwrap(), |depth| *depth == 1);
    let _ = run(fixture.state(), &decide).exits(0);
    let again = fixture.dead_letters();
    assert_eq!((again.len(), &again[0], &again[1]["event"]), (2, &letters[1], &letters[0]["event"]));
    // Drops 1 missing and 1 existing dead letter, then only a missing one.
    let (gone, there) = (number(&letters[0]), number(&letters[1]));
    let _ = run(fixture.state(), &["dead", "drop", &gone, &there, "--nats", &url]).exits(4);
    let _ = run(fixture.state(), &["dead", "drop", &there, "--nats", &url]).exits(1);
    let _ = run(fixture.state(), &["dead", "retry", &there, "--nats", &url]).exits(1);
    let _ = run(fixture.state(), &["dead", "show", &there, "--nats", &url]).exits(2);
    assert_eq!(fixture.dead_letters(), again[1..]);
}

/// The server eventually stops delivering an event that crashes every worker. The event then blocks its topic until
/// `nats bury` moves it.
#[test]
#[ignore = "needs nats-server"]
fn bury_dead_letters_event_with_exhausted_deliveries() {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    let bus = fixture.bus();
    let sent = event(Role::Executor, "poison", "x");
    fixture.runtime.block_on(bus.publish(&sent)).unwrap();
    // Lowers the delivery limit from 1,003 to 4.
    let mut config = fixture.api("CONSUMER.INFO.TT_DEC.executor", &json!({}))["config"].clone();
    config["max_deliver"] = json!(4);
    let request = json!({ "stream_name": "TT_DEC", "config": config, "action": "update" });
    let answer = fixture.api("CONSUMER.DURABLE.CREATE.TT_DEC.executor", &request);
    assert_eq!(answer["error"], Value::Null, "{answer}");
    let nothing = run(fixture.state(), &["nats", "bury", "--nats", &url]).exits(0);
    assert!(nothing.out.starts_with("0 events"), "{}", nothing.out);
    // Naks each delivery, because an unacknowledged event would be redelivered only after 60 s.
    let deliveries = fixture.runtime.block_on(async {
        let client = async_nats::connect(&url).await.expect("connected");
        let mut exhausted = client.subscribe("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.>").await.expect("subscribed");
        let consumer: async_nats::jetstream::consumer::PullConsumer =
            async_nats::jetstream::new(client).get_consumer_from_stream("executor", "TT_DEC").await.expect("exists");
        let (mut deliveries, mut messages) = (0, consumer.messages().await.expect("pulling"));
        // The advisory proves that no further delivery follows.
        loop {
            tokio::select! {
                Some(message) = messages.next() => {
                    let nak = async_nats::jetstream::AckKind::Nak(None);
                    message.expect("a message").ack_with(nak).await.expect("nak sent");
                    deliveries += 1;
                }
                advisory = tokio::time::timeout(LIMIT, exhausted.next()) => {
                    advisory.expect("the server stops delivering");
                    break deliveries;
                }
            }
        }
    });
    assert_eq!(deliveries, 4);
    assert_eq!(fixture.dead_letters(), [] as [Value; 0]);
    eventually!(
        "the event becomes a dead letter",
        run(fixture.state(), &["nats", "bury", "--nats", &url]).exits(0).out,
        |out| out.starts_with("1 event moved")
    );
    let letters = fixture.dead_letters();
    assert_eq!((letters.len(), &letters[0]["role"], &letters[0]["tries"]), (1, &json!("executor"), &json!(deliveries)));
    assert_eq!(fixture.runtime.block_on(bus.publish(&sent)).unwrap(), Published::Stored, "its key is free");
}

/// A worker is not idle while its queue has an unacknowledged event, even if another process holds that event.
#[test]
#[ignore = "needs nats-server"]
fn exit_when_idle_waits_for_unacknowledged_events() {
    let fixture = Fixture::new();
    let url = fixture.nats.url();
    let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    let bus = fixture.bus();
    fixture.runtime.block_on(bus.publish(&event(Role::Decider, "a", "x"))).unwrap();
    // The test holds the event.
    let taken = fixture.runtime.block_on(bus.take(Role::Decider)).unwrap();
    let seed = fixture.seed();
    let state = fixture.state().join("idle");
    std::fs::create_dir_all(&state).unwrap();
    let args = ["decider", "--nats", &url, "--seed-file", &seed, "--exit-when-idle", "200ms"];
    let mut worker = trimtab_tests::trimtab::spawn(&state, &args, &[]);
    let pulls = || fixture.api("CONSUMER.INFO.TT_CAND.decider", &json!({}))["num_waiting"].as_u64().unwrap();
    eventually!("the worker asks for events", pulls(), |pulls| *pulls > 0);
    // Ten times the idle limit.
    let_pass(Duration::from_secs(2));
    assert!(worker.is_running(), "{:?}", worker.wait());
    fixture.runtime.block_on(taken.settle.done()).unwrap();
    assert_eq!(worker.wait().code, 0);
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "needs nats-server"]
    fn workers_that_start_and_die_leave_no_consumers() {
        check_killed_workers(10);
    }

    /// Prints the time from starting a worker until it acknowledges its first event. Use a release build to measure it.
    #[test]
    #[ignore = "needs nats-server"]
    fn measure_worker_startup_latency() {
        const ROUNDS: usize = 11;
        let fixture = Fixture::new();
        let url = fixture.nats.url();
        let _ = run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
        let (bus, seed) = (fixture.bus(), fixture.seed());
        let mut settled = fixture.runtime.block_on(async {
            let client = async_nats::connect(fixture.nats.url()).await.expect("connected");
            let settled = client.subscribe("$JS.ACK.>").await.expect("subscribed");
            client.flush().await.expect("sent");
            settled
        });
        let mut took: Vec<u128> = (0..ROUNDS)
            .map(|round| {
                fixture.runtime.block_on(bus.publish(&event(Role::Decider, &round.to_string(), "x"))).unwrap();
                let begun = Instant::now();
                let args = ["decider", "--nats", &url, "--seed-file", &seed];
                let mut worker = start(&format!("worker-{round}"), fixture.state(), &args, &[]).unwrap();
                let settled = async { tokio::time::timeout(LIMIT, settled.next()).await };
                fixture.runtime.block_on(settled).expect("acknowledged in time").expect("an acknowledgement");
                let took = begun.elapsed().as_millis();
                worker.kill9().unwrap();
                // An event that is delivered to the killed worker would be redelivered only after 60 s.
                let consumer = || fixture.api("CONSUMER.INFO.TT_CAND.decider", &json!({}));
                eventually!("no pull request is left", consumer(), |consumer| consumer["num_waiting"] == 0);
                took
            })
            .collect();
        took.sort_unstable();
        println!("from start to the first acknowledged event: median {} ms of {took:?}", took[ROUNDS / 2]);
    }
}
