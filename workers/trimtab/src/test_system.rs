//! A complete system, to show what adding one takes: this module, and its field and registration in
//! `config/settings.rs`.
//!
//! A spool is a directory of queues. A queue is a directory with one file per message, named by its sequence. It
//! describes a queue as a stream, and so has the rules for streams.

mod tests;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::{BoxFuture, ok};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_events::{
    Aged, Candidate, Decision, JetStreamStream, Log, Scope, StreamOwner, StreamRetention, SubscriberCandidate,
};
use trimtab_policy::Policy;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_runtime::journal::Journal;
use trimtab_scanner::triggers::ScopeCheck;
use trimtab_target_api::{Act, Effect, Inventory, Item, Permit, ReadsOf, Record, Result, Shard};
use trimtab_targets::RateLimiter;

use crate::config::ProcessConfig;
use crate::config::sections::Section;
use crate::config::types::InputPath;
use crate::wiring::ConnectedTarget;
use crate::wiring::prompt::Prompter;
use crate::wiring::systems::Target;

const SPOOL: &Profile = &Profile {
    name: "spool",
    title: "Spool",
    naming: None,
    part_of: None,
    example_address: "spool:DIRECTORY",
    storage: Storage::Messages,
    log: "queue",
    subscriber: "reader",
    shard: "queue",
    group: "Spool",
};

/// A queue with this name does not report what an action freed.
const UNMEASURED: &str = "unmeasured";

/// The `[spool]` section.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct SpoolSettings {
    /// Name of the target.
    name: String,
    /// The directory of the queues.
    directory: Option<String>,
}

impl Default for SpoolSettings {
    fn default() -> Self {
        SpoolSettings { name: SPOOL.name.to_owned(), directory: None }
    }
}

impl Section for SpoolSettings {
    fn system(&self) -> &'static Profile {
        SPOOL
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn address(&self) -> Option<&str> {
        self.directory.as_deref()
    }

    fn take_address(&mut self, from: &str) -> bool {
        let Some(directory) = from.strip_prefix("spool:") else { return false };
        self.directory = Some(directory.to_owned());
        true
    }

    fn secret_files(&self) -> Vec<(&'static str, &Option<InputPath>)> {
        Vec::new()
    }
}

impl Target for SpoolSettings {
    fn connect<'a>(
        &self,
        config: &'a ProcessConfig,
        _: Option<Arc<Journal>>,
    ) -> BoxFuture<'a, anyhow::Result<ConnectedTarget>> {
        let (directory, target) = (self.directory.clone().unwrap_or_default(), self.name.clone());
        Box::pin(async move {
            let spool = Arc::new(Spool { root: std::fs::canonicalize(directory)?, target, policy: config.policy()? });
            let limiter = Arc::new(RateLimiter::new(config.limits.metadata_rate)?);
            Ok(ConnectedTarget { inventory: spool.clone(), act: spool, limiter, calls: Vec::new() })
        })
    }

    fn scope_check(&self, _: &ProcessConfig) -> ScopeCheck {
        Arc::new(|_| Ok(()))
    }

    fn write_config_section(&self, _: &mut Prompter<'_>, _: Option<&Path>, out: &mut String) -> anyhow::Result<()> {
        Ok(writeln!(out, "[spool]\ndirectory = \"/var/spool\"")?)
    }
}

struct Spool {
    root: PathBuf,
    target: String,
    policy: Policy,
}

fn list(directory: &Path) -> impl Iterator<Item = String> + use<> {
    std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap())
}

impl Spool {
    fn messages(&self, queue: &str) -> BTreeMap<u64, std::fs::Metadata> {
        let queue = self.root.join(queue);
        list(&queue).map(|name| (name.parse().unwrap(), queue.join(name).metadata().unwrap())).collect()
    }

    fn read(&self, queue: &str) -> Candidate {
        let files = self.messages(queue);
        let (first, last) = (*files.keys().min().unwrap(), *files.keys().max().unwrap());
        // The last file always stays, because it records the sequence.
        let aged = self.policy.age_to_read(&self.target, queue).map(|age_s| {
            let is_young = |at: &u64| files[at].modified().unwrap().elapsed().unwrap().as_secs() < age_s.unsigned_abs();
            Aged { age_s, first_younger: files.keys().copied().find(is_young).unwrap_or(last) }
        });
        let sizes = || files.values().map(std::fs::Metadata::len);
        let stream = JetStreamStream {
            created_ns: 1,
            read_ms: Clock::system().now_ms(),
            retention: StreamRetention::Limits,
            owner: StreamOwner::User,
            keep: None,
            first,
            last,
            messages: files.len() as u64,
            bytes: sizes().sum(),
            sealed: false,
            deny_purge: false,
            mirror: false,
            sources: 0,
            can_reset: false,
            consumers: Vec::new(),
            rest: Vec::new(),
            largest: sizes().max().unwrap(),
            aged,
            until: None,
        };
        let log =
            SubscriberCandidate { subject: queue.to_owned(), log: Log::JetStream(stream), subscribers: Vec::new() };
        Candidate::Subscriber(Box::new(log))
    }
}

impl Inventory for Spool {
    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        ok(format!("spool {}", self.root.display())).boxed()
    }

    fn has_bookies(&self) -> bool {
        false
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<Shard>>> {
        ok(list(&self.root).filter(|queue| scope.topic.as_ref().is_none_or(|only| only == queue)).collect()).boxed()
    }

    fn scan<'a>(&'a self, queue: &'a str, _: &'a Scope, _: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        ok(Item::Candidate(self.read(queue))).into_stream().boxed()
    }

    fn observe<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        ok(self.root.join(queue).is_dir().then(|| self.read(queue))).boxed()
    }

    fn operations(&self) -> u64 {
        0
    }
}

impl Act for Spool {
    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        _: &'a Candidate,
        _: &'a dyn Record,
        _: &'a Permit,
    ) -> BoxFuture<'a, Result<Effect>> {
        let (last, mut freed) = (decision.consume.as_ref().unwrap().to.entry.unsigned_abs(), 0);
        for (sequence, file) in self.messages(&decision.subject).range(..=last) {
            std::fs::remove_file(self.root.join(&decision.subject).join(sequence.to_string())).unwrap();
            freed += file.len().cast_signed();
        }
        ok(Effect { freed_bytes: (decision.subject != UNMEASURED).then_some(freed), ..Effect::default() }).boxed()
    }
}
