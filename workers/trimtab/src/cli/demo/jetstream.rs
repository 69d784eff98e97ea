//! Part 2 of the demo: frees the storage that an abandoned consumer holds on a temporary nats-server. It runs and prints
//! the commands that an operator would use.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use async_nats::jetstream::{self, consumer, stream};
use futures::TryStreamExt;
use trimtab_runtime::values::show_bytes;

use super::print_step;
use crate::wiring::spawn::SpawnedServer;

const STREAM: &str = "ORDERS";
const ACTIVE: &str = "billing";
const ABANDONED: &str = "old-report";
const MESSAGES: usize = 2_000;
const MESSAGE_BYTES: usize = 1_000;
/// The messages that the abandoned consumer acknowledges before it stops.
const ACKNOWLEDGED: usize = 20;
/// Below the default `max_ack_pending` of 1,000, so that a batch does not wait for acknowledgements and expire.
const BATCH: usize = 500;
/// Longer than `stale_after`.
const SCAN_INTERVAL: Duration = Duration::from_millis(1_600);
/// How long the demo waits for a busy server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

const RULES: &str = r#"[[rules]]
name = "abandoned"
match = ["*/ORDERS"]
stale_after = "1s"       # in production, for example "14d"
sightings = 3            # scans that must see the consumer idle
grace = "0s"             # the default announces the action and waits 1 day
allow_unguarded = true   # JetStream does not refuse to move a consumer that is in use; trimtab checks that itself

[caps]
max_share = 1.0          # the default stops a run that frees more than half of the data
"#;

pub(super) async fn run(directory: &Path) -> anyhow::Result<()> {
    let server = SpawnedServer::start_temporary(&directory.join("nats")).await?;
    let url = server.url().to_owned();
    print_step(&format!("Part 2: a real cleanup on a temporary nats-server at {url}."));
    let stream = DemoStream::create(&url).await?;
    let before = stream.usage().await?;
    print_step(&format!(
        "The interest stream {STREAM} received {MESSAGES} messages. Consumer {ACTIVE} acknowledged all of them.\n\
         # Consumer {ABANDONED} stopped after {ACKNOWLEDGED}, so the stream keeps {before}."
    ));
    let rules = directory.join("rules.toml");
    std::fs::write(&rules, RULES).with_context(|| format!("cannot write {}", rules.display()))?;
    print_step(&format!("The rules, in rules.toml:\n\n{RULES}"));

    print_step("A consumer is stale once 3 scans have seen it idle.");
    let trimtab = Trimtab { directory, program: std::env::current_exe().context("cannot find the trimtab program")? };
    let source = ["--from", &url, "--config", "rules.toml"];
    for _ in 0..2 {
        trimtab.run(&[&["plan", "--remember"][..], &source].concat())?;
        tokio::time::sleep(SCAN_INTERVAL).await;
    }
    trimtab.run(&[&["plan", "--remember", "-o", "plan.json"][..], &source].concat())?;

    print_step(
        "`apply` revalidates the plan, pauses the consumer, checks that it stays idle, moves it and resumes it.",
    );
    trimtab.run(&[&["apply", "plan.json"][..], &source].concat())?;
    let after = stream.usage_once_empty().await?;
    print_step(&format!("The stream held {before}, and holds {after}. The audit log has the action:"));
    trimtab.run(&["audit", "list"])?;
    trimtab.run(&["audit", "show", &format!("jetstream://$G/{STREAM}?subscription={ABANDONED}")])?;
    trimtab.run(&["audit", "verify"])?;

    stream.publish(3).await?;
    let received = stream.consume(ABANDONED, 10).await?;
    print_step(&format!("Consumer {ABANDONED} still works: it receives {received} of 3 new messages."));
    ensure!(received == 3 && after.messages == 0, "the demo did not empty {STREAM} as expected; please report this");
    Ok(())
}

/// An interest stream with an active and an abandoned consumer.
struct DemoStream {
    context: jetstream::Context,
}

struct Usage {
    messages: u64,
    bytes: u64,
}

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} messages, {}", self.messages, show_bytes(i64::try_from(self.bytes).unwrap_or(i64::MAX)))
    }
}

impl DemoStream {
    async fn create(url: &str) -> anyhow::Result<DemoStream> {
        let mut context = jetstream::new(async_nats::connect(url).await.context("cannot connect to the demo server")?);
        context.set_timeout(SERVER_TIMEOUT);
        let config = stream::Config {
            name: STREAM.to_owned(),
            subjects: vec!["orders.>".to_owned()],
            retention: stream::RetentionPolicy::Interest,
            ..stream::Config::default()
        };
        context.create_stream(config).await.context("cannot create the demo stream")?;
        let stream = DemoStream { context };
        for name in [ACTIVE, ABANDONED] {
            let config =
                consumer::pull::Config { durable_name: Some(name.to_owned()), ..consumer::pull::Config::default() };
            stream.context.create_consumer_on_stream(config, STREAM).await.context("cannot create a demo consumer")?;
        }
        stream.publish(MESSAGES).await?;
        ensure!(stream.consume(ACTIVE, MESSAGES).await? == MESSAGES, "{ACTIVE} did not receive all messages");
        ensure!(
            stream.consume(ABANDONED, ACKNOWLEDGED).await? == ACKNOWLEDGED,
            "{ABANDONED} did not receive its messages"
        );
        Ok(stream)
    }

    async fn publish(&self, messages: usize) -> anyhow::Result<()> {
        let mut acks = Vec::new();
        for number in 0..messages {
            acks.push(self.context.publish(format!("orders.{}", number % 7), vec![b'.'; MESSAGE_BYTES].into()).await?);
            if acks.len() == 256 || number + 1 == messages {
                for ack in acks.drain(..) {
                    ack.await.context("cannot publish to the demo stream")?;
                }
            }
        }
        Ok(())
    }

    /// Acknowledges up to `limit` messages, stopping when none arrives for 2 s.
    async fn consume(&self, name: &str, limit: usize) -> anyhow::Result<usize> {
        let consumer: consumer::PullConsumer =
            self.context.get_consumer_from_stream(name, STREAM).await.context("cannot find a demo consumer")?;
        let mut consumed = 0;
        while consumed < limit {
            let batch =
                consumer.batch().max_messages(BATCH.min(limit - consumed)).expires(Duration::from_secs(2)).messages();
            let batch = batch.await.context("cannot request messages")?;
            let messages: Vec<_> =
                batch.try_collect().await.map_err(|e| anyhow::anyhow!("cannot receive messages: {e}"))?;
            if messages.is_empty() {
                break;
            }
            for message in messages {
                message.double_ack().await.map_err(|e| anyhow::anyhow!("cannot acknowledge a message: {e}"))?;
                consumed += 1;
            }
        }
        Ok(consumed)
    }

    /// On a slow disk, the server can still be removing messages after the action.
    async fn usage_once_empty(&self) -> anyhow::Result<Usage> {
        let deadline = Instant::now() + SERVER_TIMEOUT;
        loop {
            let usage = self.usage().await?;
            if usage.messages == 0 || Instant::now() > deadline {
                return Ok(usage);
            }
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    async fn usage(&self) -> anyhow::Result<Usage> {
        let state =
            self.context.get_stream(STREAM).await.context("cannot read the demo stream")?.cached_info().state.clone();
        Ok(Usage { messages: state.messages, bytes: state.bytes })
    }
}

/// Runs this program in the demo's directory.
struct Trimtab<'a> {
    directory: &'a Path,
    program: PathBuf,
}

impl Trimtab<'_> {
    fn run(&self, args: &[&str]) -> anyhow::Result<()> {
        let quoted =
            args.iter().map(|arg| if arg.contains(['?', '$']) { format!("'{arg}'") } else { (*arg).to_owned() });
        println!("\n$ trimtab {}", quoted.collect::<Vec<_>>().join(" "));
        let mut command = Command::new(&self.program);
        // The user's variables could select their own bus, state or webhook.
        for (name, _) in std::env::vars_os() {
            if ["TRIMTAB_", "NATS_"].iter().any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes())) {
                command.env_remove(name);
            }
        }
        command.env("RUST_LOG", std::env::var_os("RUST_LOG").unwrap_or_else(|| "warn".into()));
        command.args(args).arg("--state-dir").arg(self.directory.join("state"));
        let status = command.current_dir(self.directory).stdin(Stdio::null()).status().context("cannot run trimtab")?;
        match status.success() {
            true => Ok(()),
            false => bail!("trimtab {} ended with {status}", args.join(" ")),
        }
    }
}
