//! Measures the JetStream consumer inventory against paging through the server's own lists, and against one request per
//! consumer.

use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use async_nats::Client;
use futures::future::{BoxFuture, FutureExt};
use futures::{StreamExt, TryStreamExt};
use serde::Deserialize;
use serde_json::{Value, json};
use trimtab_bus::{Connection, NatsOptions};
use trimtab_events::{Candidate, History, Log, ScanRef, Scope, SubscriberCandidate, Verdict};
use trimtab_policy::{self as policy, Policy, PolicyConfig, Rule};
use trimtab_targets::jetstream::{
    Account, ActionPhase, ActionTimings, Connector, JetStreamAct, JetStreamInventory, NatsConnection,
};
use trimtab_targets::{Act, Inventory, Item, Mode, Permit, RateLimiter, Reads, Record, TargetError};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::now_ms;

use crate::Options;
use crate::measure::{self, mib};

pub(crate) fn run(options: &Options) -> Result<()> {
    let rounds = options.number("rounds", 5)?;
    let each = options.number("each", 1_000)?;
    let (small, large) = (options.number("small", 5_000)?, options.number("large", 50_000)?);
    let rig = NatsRig::builder().sync_interval("2m").start()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let mut peaks = Vec::new();
    let mut made = 0;
    for consumers in [small, large] {
        let streams = consumers.div_ceil(each);
        println!("{consumers} consumers on {streams} streams");
        runtime.block_on(create_streams(&rig, made, streams, each))?;
        made = streams;
        let fixture = runtime.block_on(Fixture::connect(&rig))?;
        let (mut against_list, mut against_info) = (Vec::new(), Vec::new());
        for round in 0..rounds {
            let turns = if round % 2 == 0 { [0, 1] } else { [1, 0] };
            let (mut raw_list, mut ours) = (Duration::ZERO, Duration::ZERO);
            for turn in turns {
                match turn {
                    0 => raw_list = runtime.block_on(fixture.time_raw_list(streams, consumers))?,
                    _ => ours = runtime.block_on(fixture.time_inventory(consumers))?,
                }
            }
            let sample = consumers.min(2_000);
            let info = runtime.block_on(fixture.time_info_requests(sample, each))?;
            let rate = |count: u64, took: Duration| count as f64 / took.as_secs_f64();
            println!(
                "  bare list {:.3} s, inventory {:.3} s, one by one {:.0} consumers/s against {:.0}",
                raw_list.as_secs_f64(),
                ours.as_secs_f64(),
                rate(sample, info),
                rate(consumers, ours)
            );
            against_list.push(ours.as_secs_f64() / raw_list.as_secs_f64());
            against_info.push(rate(consumers, ours) / rate(sample, info));
        }
        measure::ratio(
            &format!("consumers: inventory of {consumers} to the bare list"),
            &against_list,
            "must be at most 1.5",
        );
        measure::ratio(
            &format!("consumers: {consumers} in a second, inventory to one by one"),
            &against_info,
            "aim 10; the servers make the answers of both",
        );
        let scratch = tempfile::tempdir().context("creating a temporary directory")?;
        let mut command = Command::new(measure::trimtab()?);
        command.args(["plan", "--metadata-rate", "0", "--remember", "--from", &rig.url(), "--state-dir"]);
        let rules = scratch.path().join("rules.toml");
        std::fs::write(&rules, "[[rules]]\nname = \"idle\"\nstale_after = \"3650d\"\n")?;
        command.arg(scratch.path()).arg("--config").arg(&rules);
        let mut peak = 0;
        for _ in 0..2 {
            let took = measure::run(command.stdout(Stdio::null()), &[0])?;
            println!(
                "  plan --remember: {:.2} s, CPU {:.2} s, peak {:.1} MiB",
                took.wall.as_secs_f64(),
                took.cpu.as_secs_f64(),
                mib(took.peak)
            );
            peak = peak.max(took.peak);
        }
        peaks.push(peak as f64);
    }
    measure::ratio(&format!("consumers: peak memory, {large} to {small}"), &[peaks[1] / peaks[0]], "flat");
    Ok(())
}

/// Measures the race window of an action: from the response to the last read of a consumer to the response to RESET,
/// which includes deleting the messages.
pub(crate) fn run_window(options: &Options) -> Result<()> {
    let acts = options.number("acts", 20)?;
    let runtime = tokio::runtime::Runtime::new()?;
    for (servers, rig, replicas) in [
        ("one server", NatsRig::builder().sync_interval("2m").start()?, 1),
        ("three servers", NatsRig::builder().cluster().sync_interval("2m").start()?, 3),
    ] {
        let fixture = runtime.block_on(Fixture::connect(&rig))?;
        for held in [1, 1_000, 20_000] {
            let mut windows = Vec::new();
            for act in 0..acts {
                windows.push(
                    runtime.block_on(fixture.measure_window(&format!("W{held}x{act}"), held, replicas))?.as_secs_f64()
                        * 1e3,
                );
            }
            windows.sort_by(f64::total_cmp);
            println!(
                "FIGURE window: {servers}, {held} messages held: {:.2} ms (median), {:.2} ms (most), {acts} acts",
                measure::median(&windows),
                windows.last().copied().unwrap_or(f64::NAN)
            );
        }
    }
    Ok(())
}

struct NoRecord;

impl Record for NoRecord {
    fn record(&self, _evidence: Value) -> BoxFuture<'_, Result<(), TargetError>> {
        futures::future::ready(Ok(())).boxed()
    }
}

/// Creates the streams `from..to` (`S0000` and so on), each with `each` consumers and 3 unconsumed messages.
async fn create_streams(rig: &NatsRig, from: u64, to: u64, each: u64) -> Result<()> {
    let client = async_nats::connect(rig.urls()).await?;
    for stream in from..to {
        let name = format!("S{stream:04}");
        let config = json!({
            "name": name, "subjects": [format!("{name}.>")], "retention": "interest", "storage": "memory",
            "max_consumers": each + 10,
        });
        api_request::<Value>(&client, &format!("STREAM.CREATE.{name}"), &config).await?;
        let consumers = (0..each).map(|number| {
            let (client, name) = (client.clone(), name.clone());
            async move {
                let consumer = format!("consumer-{number:06}");
                let config = json!({
                    "durable_name": consumer, "name": consumer, "deliver_policy": "all", "ack_policy": "explicit",
                    "mem_storage": true,
                });
                let body = json!({ "stream_name": name, "config": config });
                api_request::<Value>(&client, &format!("CONSUMER.CREATE.{name}.{consumer}"), &body).await
            }
        });
        futures::stream::iter(consumers).buffer_unordered(32).try_collect::<Vec<_>>().await?;
        for _ in 0..3 {
            client.publish(format!("{name}.a"), "x".into()).await?;
        }
    }
    client.flush().await?;
    Ok(())
}

fn all_pending(log: &SubscriberCandidate, held: u64) -> bool {
    let Log::JetStream(stream) = &log.log else { return false };
    stream.last == held && stream.consumers[0].present().is_some_and(|consumer| consumer.pending == held)
}

async fn api_request<T: for<'de> Deserialize<'de>>(client: &Client, tail: &str, body: &Value) -> Result<T> {
    let payload = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    let request = async_nats::Request::new().payload(payload.into()).timeout(Some(Duration::from_secs(30)));
    let response = client.send_request(format!("$JS.API.{tail}"), request).await.with_context(|| tail.to_owned())?;
    serde_json::from_slice(&response.payload).with_context(|| tail.to_owned())
}

struct Fixture {
    client: Client,
    inventory: Arc<JetStreamInventory>,
}

/// The fields of a list page that are needed to request the next one.
#[derive(Deserialize)]
struct ListPage {
    total: u64,
    limit: u64,
}

fn wire(connection: Connection) -> NatsConnection {
    NatsConnection { client: connection.client, refusal: Arc::new(|_, _| None) }
}

impl Fixture {
    async fn connect(rig: &NatsRig) -> Result<Fixture> {
        let options = NatsOptions { servers: rig.urls(), ..NatsOptions::default() };
        let connection = Connection::open(&options).await?;
        let brief = NatsOptions { brief: true, ..options };
        let dial: Connector = Arc::new(move || {
            let brief = brief.clone();
            async move { Connection::open(&brief).await.map(wire).map_err(|e| e.to_string()) }.boxed()
        });
        let account = Account::open(wire(connection), dial, None, None).await?;
        let inventory = Arc::new(JetStreamInventory::new(vec![account], Arc::new(RateLimiter::new(0.0)?))?);
        Ok(Fixture { client: async_nats::connect(rig.urls()).await?, inventory })
    }

    /// Creates a stream whose messages one consumer retains, moves that consumer and returns the race window.
    async fn measure_window(&self, name: &str, held: usize, replicas: u64) -> Result<Duration> {
        let config = json!({
            "name": name, "subjects": [name], "retention": "interest", "storage": "file", "num_replicas": replicas,
        });
        api_request::<Value>(&self.client, &format!("STREAM.CREATE.{name}"), &config).await?;
        let config = json!({ "durable_name": "old", "name": "old", "deliver_policy": "all", "ack_policy": "explicit" });
        let body = json!({ "stream_name": name, "config": config });
        api_request::<Value>(&self.client, &format!("CONSUMER.CREATE.{name}.old"), &body).await?;
        let context = async_nats::jetstream::new(self.client.clone());
        let mut acks = Vec::new();
        for number in 1..=held {
            acks.push(context.publish(name.to_owned(), vec![b'x'; 200].into()).await?);
            if acks.len() == 500 || number == held {
                futures::future::try_join_all(acks.drain(..).map(IntoFuture::into_future)).await?;
            }
        }
        let log = loop {
            let subject = format!("jetstream://$G/{name}");
            match self.inventory.observe(&subject).await?.context("there is no stream")? {
                Candidate::Subscriber(log) if log.subscribers.len() == 1 && all_pending(&log, held as u64) => {
                    break log;
                }
                _ => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        };
        let mut log = *log;
        log.subscribers[0].history = Some(History { since_ms: 1, last_ms: 2, sightings: 9 });
        let rule = Rule { stale_after_s: Some(1), grace_s: Some(0), allow_unguarded: true, ..Rule::default() };
        let policy = Policy::new(PolicyConfig { rules: vec![rule], ..PolicyConfig::default() }, "bench")?;
        let context =
            policy::Context { scan: ScanRef { id: uuid::Uuid::nil(), fence: 0 }, target: "t", now_ms: now_ms() };
        let seen = Candidate::Subscriber(Box::new(log));
        let decision = policy::decide_any(&seen, &policy, &context).remove(0);
        ensure!(decision.verdict == Verdict::Consume, "{decision:?}");
        let moments: Arc<Mutex<Vec<(ActionPhase, Instant)>>> = Arc::default();
        let noted = moments.clone();
        let times = ActionTimings { probe: Duration::from_millis(200), ..ActionTimings::default() };
        let act = JetStreamAct::new(self.inventory.clone(), times).with_phase_hook(Arc::new(move |moment| {
            noted.lock().expect("the lock is not poisoned").push((moment, Instant::now()));
            futures::future::ready(()).boxed()
        }));
        let permit = Permit::for_mode(Mode::Apply).context("no permit")?;
        let effect = act.act(&decision, &seen, &NoRecord, &permit).await?;
        ensure!(effect.skipped.is_none(), "{effect:?}");
        let moments = moments.lock().expect("the lock is not poisoned");
        let time_of = |wanted| {
            moments
                .iter()
                .find(|(moment, _)| *moment == wanted)
                .map(|(_, at)| *at)
                .context("the action did not reach this step")
        };
        Ok(time_of(ActionPhase::Called)? - time_of(ActionPhase::Looked)?)
    }

    async fn time_raw_list(&self, streams: u64, consumers: u64) -> Result<Duration> {
        let started = Instant::now();
        let mut seen = 0;
        for stream in 0..streams {
            let mut offset = 0;
            loop {
                let page: ListPage =
                    api_request(&self.client, &format!("CONSUMER.LIST.S{stream:04}"), &json!({ "offset": offset }))
                        .await?;
                offset += page.limit;
                if offset >= page.total {
                    seen += page.total;
                    break;
                }
            }
        }
        let took = started.elapsed();
        ensure!(seen == consumers, "{seen} instead of {consumers}");
        Ok(took)
    }

    async fn time_inventory(&self, consumers: u64) -> Result<Duration> {
        let started = Instant::now();
        let scope = Scope::default();
        let mut seen = 0;
        for shard in self.inventory.shards(&scope).await? {
            let mut items = self.inventory.scan(&shard, &scope, &|_| Reads::default());
            while let Some(item) = items.next().await {
                if let Item::Candidate(Candidate::Subscriber(log)) = item? {
                    seen += log.subscribers.len() as u64;
                }
            }
        }
        let took = started.elapsed();
        ensure!(seen == consumers, "{seen} instead of {consumers}");
        Ok(took)
    }

    async fn time_info_requests(&self, sample: u64, each: u64) -> Result<Duration> {
        let started = Instant::now();
        for number in 0..sample {
            let (stream, consumer) = (number / each, number % each);
            let tail = format!("CONSUMER.INFO.S{stream:04}.consumer-{consumer:06}");
            api_request::<serde::de::IgnoredAny>(&self.client, &tail, &Value::Null).await?;
        }
        Ok(started.elapsed())
    }
}
