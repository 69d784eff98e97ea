//! Runs `plan` and `apply` against a server, and prepares the consumers that several tests need.

use std::sync::{Arc, Mutex};

use futures::StreamExt;
use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::proxy::Proxy;
use trimtab_tests::time::let_pass_async;
use trimtab_tests::trimtab::{CommandOutput, run};

use super::fixture::{Fixture, api};

/// Releases consumers named `stale*` after one second without progress.
pub(super) const STALE: &str =
    "subscription = [\"stale*\"]\nstale_after = \"1s\"\nsightings = 2\ngrace = \"0s\"\nallow_unguarded = true\n";
pub(super) const TTL: &str = "ttl = \"1s\"\noverride = true\nallow_unguarded = true\n";

pub(super) fn rule(streams: &str, settings: &str) -> String {
    format!("[[rules]]\nmatch = [\"*/{streams}\"]\n{settings}\n")
}

pub(super) struct Operator {
    folder: tempfile::TempDir,
    url: String,
}

impl Operator {
    pub(super) fn new(fixture: &Fixture, rules: &[String]) -> Operator {
        let folder = tempfile::tempdir().unwrap();
        // The tests empty whole streams, and no client returns during the probe.
        let settings = "[caps]\nmax_share = 1.0\n[jetstream]\nprobe = \"2s\"\n";
        std::fs::write(folder.path().join("rules.toml"), format!("{settings}{}", rules.concat())).unwrap();
        Operator { folder, url: fixture.rig.url() }
    }

    /// Connects through a proxy that calls `change` before the first consumer listing that follows an intent.
    pub(super) fn interrupt_last_check(&mut self, change: impl FnOnce() + Send + 'static) -> Proxy {
        let (audit, change) = (self.folder.path().join("audit"), Arc::new(Mutex::new(Some(change))));
        let tap = move |bytes: &[u8]| {
            let mut logs = std::fs::read_dir(&audit).into_iter().flatten().flatten();
            if String::from_utf8_lossy(bytes).contains(".CONSUMER.LIST.")
                && logs.any(|log| std::fs::read_to_string(log.path()).is_ok_and(|text| text.contains("\"intent\"")))
                && let Some(change) = change.lock().unwrap().take()
            {
                change();
            }
        };
        let proxy = Proxy::start(self.url.strip_prefix("nats://").unwrap(), move || tap.clone()).unwrap();
        self.url = format!("nats://{}", proxy.address());
        proxy
    }

    pub(super) fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    pub(super) fn run(&self, args: &[&str]) -> CommandOutput {
        let config = self.file("rules.toml");
        let args = [args, &["--from", &self.url, "--config", &config]].concat();
        tokio::task::block_in_place(|| run(self.folder.path(), &args))
    }

    /// Saves a plan in which all existing messages are expired and all idle consumers are stale.
    pub(super) async fn plan(&self) -> Planned {
        let _ = self.run(&["plan", "--remember"]).exits(0);
        // Elapsed time is the input: the age of the messages and the idle time.
        let_pass_async(std::time::Duration::from_millis(2_100)).await;
        let _ = self.run(&["plan", "--remember", "-o", &self.file("plan.json")]).exits(0);
        let explained = self.run(&["plan", "--remember", "--explain", "--output", "json"]).exits(0).json();
        let mut items: Vec<Value> =
            serde_json::from_str::<Value>(&std::fs::read_to_string(self.file("plan.json")).unwrap()).unwrap()["items"]
                .as_array()
                .unwrap()
                .clone();
        // The saved plan has only the actions. Its verdicts come first, because a later scan can differ.
        items.extend(explained["items"].as_array().unwrap().iter().filter(|item| item["decision"].is_null()).cloned());
        Planned(items)
    }

    pub(super) fn apply(&self) -> CommandOutput {
        self.run(&["apply", &self.file("plan.json")])
    }

    pub(super) fn audit(&self) -> Vec<Value> {
        let listed = run(self.folder.path(), &["audit", "list", "--output", "json"]).exits(0);
        listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// The items of a plan.
pub(super) struct Planned(pub(super) Vec<Value>);

impl Planned {
    /// Asserts the verdict for `STREAM` or `STREAM?subscription=NAME`, and that a reason contains `text`.
    #[track_caller]
    pub(super) fn has(&self, name: &str, verdict: &str, text: &str) {
        let subject = format!("jetstream://$G/{name}");
        let decision = self.0.iter().find(|decision| decision["subject"] == subject);
        let decision = decision.unwrap_or_else(|| panic!("no decision for {name}: {:#?}", self.0));
        let explained =
            decision["reasons"].as_array().unwrap().iter().any(|why| why["says"].as_str().unwrap().contains(text));
        assert!(decision["verdict"] == verdict && explained, "expected {verdict} with {text:?}: {decision:#}");
    }
}

impl Fixture {
    /// Pulls `count` messages and returns their acknowledgement subjects.
    pub(super) async fn pull(&self, stream: &str, consumer: &str, count: usize) -> Vec<async_nats::Subject> {
        let mut reader = self.reader(stream, consumer).await;
        reader.request_batch(count).await;
        let mut replies = Vec::new();
        for _ in 0..count {
            replies.push(reader.message().await.unwrap());
        }
        replies
    }

    pub(super) async fn answer(&self, replies: Vec<async_nats::Subject>, answer: &'static str) {
        for reply in replies {
            let request = async_nats::Request::new().payload(answer.into()).timeout(Some(eventually::LIMIT));
            self.client.send_request(reply, request).await.unwrap();
        }
    }

    /// Rejects the next `count` messages until they reach `max_deliver`.
    pub(super) async fn reject(&self, stream: &str, consumer: &str, count: usize, max_deliver: u64) {
        for _ in 0..max_deliver {
            self.answer(self.pull(stream, consumer, count).await, "-NAK").await;
        }
    }

    /// The sequences of the stored messages up to `last`.
    pub(super) async fn stored(&self, stream: &str, last: u64) -> Vec<u64> {
        let tail = format!("STREAM.MSG.GET.{stream}");
        let exists =
            async |seq| api(&self.client, &tail, json!({ "seq": seq })).await["message"].is_object().then_some(seq);
        futures::stream::iter(1..=last).filter_map(exists).collect().await
    }

    /// Removes the message limit of a full copy, so that it copies again.
    pub(super) async fn unblock(&self, stream: &str) {
        let mut config = self.api(&format!("STREAM.INFO.{stream}"), Value::Null).await["config"].take();
        config["max_msgs"] = json!(-1);
        let updated = self.api(&format!("STREAM.UPDATE.{stream}"), config).await;
        assert!(updated["error"].is_null(), "{updated}");
    }

    pub(super) async fn await_messages(&self, stream: &str, count: u64) {
        eventually!(async format!("{count} messages in {stream}"), self.stream_state(stream).await.0, |held| *held == count);
    }
}
