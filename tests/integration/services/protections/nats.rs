//! A real nats-server as the target, with a client that seeds streams and records JetStream API requests.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use async_nats::{Client, ConnectOptions, Subscriber};
use futures::{FutureExt, StreamExt};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::NatsRig;

use super::cli::ANY_SHARE;

/// Messages in each seeded stream.
pub(crate) const MESSAGES: u64 = 5;

/// Rule settings that move an idle consumer without a grace period.
pub(crate) const CONSUME: &str = "stale_after = \"1s\"\nsightings = 2\ngrace = \"0s\"\nallow_unguarded = true\n";

/// Rule settings that purge messages older than 1 s.
pub(crate) const PURGE: &str = "ttl = \"1s\"\noverride = true\nallow_unguarded = true\n";

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Starts a server and connects to its default account, `$G`.
pub(crate) fn start_server() -> (NatsRig, Account) {
    let server = NatsRig::builder().sync_interval("2m").start().unwrap();
    let account = Account::connect(&server, ConnectOptions::new());
    (server, account)
}

/// The configuration that makes `server` the target.
pub(crate) fn target_config(server: &NatsRig) -> String {
    format!("system = \"jetstream\"\n[jetstream]\nurl = {:?}\nprobe = \"2s\"\n{ANY_SHARE}", server.url())
}

/// [`target_config`] with one rule for all streams.
pub(crate) fn config_with_rule(server: &NatsRig, settings: &str) -> String {
    format!("{}[[rules]]\nmatch = [\"**\"]\n{settings}", target_config(server))
}

pub(crate) struct Account {
    client: Client,
    requests: Option<Subscriber>,
}

impl Account {
    pub(crate) fn connect(server: &NatsRig, options: ConnectOptions) -> Account {
        let client = RUNTIME.block_on(options.request_timeout(Some(LIMIT)).connect(server.url())).unwrap();
        Account { client, requests: None }
    }

    fn request(&self, subject: String, body: String) -> Value {
        let reply = RUNTIME.block_on(self.client.request(subject.clone(), body.into())).unwrap();
        let reply: Value = serde_json::from_slice(&reply.payload).unwrap();
        assert!(reply["error"].is_null(), "{subject}: {reply}");
        reply
    }

    pub(crate) fn call_api(&self, endpoint: &str) -> Value {
        self.request(format!("$JS.API.{endpoint}"), String::new())
    }

    /// Creates an interest stream whose messages none of `consumers` has read, or a limits stream if there are none.
    pub(crate) fn seed_stream(&self, name: &str, consumers: &[&str]) {
        let retention = if consumers.is_empty() { "limits" } else { "interest" };
        let config = json!({ "name": name, "subjects": [name], "retention": retention });
        self.request(format!("$JS.API.STREAM.CREATE.{name}"), config.to_string());
        for consumer in consumers {
            let body = json!({ "stream_name": name, "config": { "durable_name": consumer, "ack_policy": "explicit" } });
            self.request(format!("$JS.API.CONSUMER.CREATE.{name}.{consumer}"), body.to_string());
        }
        for _ in 0..MESSAGES {
            self.request(name.to_owned(), "x".repeat(100));
        }
    }

    pub(crate) fn messages(&self, stream: &str) -> u64 {
        self.call_api(&format!("STREAM.INFO.{stream}"))["state"]["messages"].as_u64().unwrap()
    }

    pub(crate) fn consumers(&self, stream: &str) -> Value {
        self.call_api(&format!("CONSUMER.NAMES.{stream}"))["consumers"].take()
    }

    pub(crate) fn start_recording(&mut self) {
        self.requests = Some(RUNTIME.block_on(self.client.subscribe("$JS.API.>")).unwrap());
        self.call_api("INFO");
    }

    /// Ends the recording and returns the streams that received any request other than a read.
    pub(crate) fn written_streams(&mut self) -> BTreeSet<String> {
        // The server delivers all earlier requests before this reply.
        self.call_api("INFO");
        let _context = RUNTIME.enter();
        let mut requests = self.requests.take().unwrap();
        let mut streams = BTreeSet::new();
        while let Some(request) = requests.next().now_or_never().flatten() {
            match request.subject.split('.').skip(3).collect::<Vec<_>>()[..] {
                [] | [_] | ["INFO" | "LIST" | "NAMES", ..] | ["MSG", "GET", ..] => {}
                ["MSG", _, stream, ..] | [_, stream, ..] => streams.extend([stream.to_owned()]),
            }
        }
        streams
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        // Dropping a subscriber spawns a task.
        let _context = RUNTIME.enter();
        self.requests = None;
    }
}
