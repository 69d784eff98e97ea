//! A seeded Pulsar cluster with every combination of policy and cursor that trimtab has to distinguish.
//!
//! The cluster is started three times, with its clock set to 90 days ago, 8 days ago and now, so ledgers, cursors and
//! nodes have real ages. All topics are in the tenant `attic`, with one namespace per theme; [`TOPICS`] lists the
//! expected result for each. The seeded state is archived in the cache, and later runs unpack it within seconds. Ages
//! count from [`SeededCluster::made_ms`]. A state older than 5 days is seeded again, long before any age crosses a
//! limit.
//!
//! A namespace that must keep its old state is used only during the first start. When a client's lookup makes a broker
//! acquire a bundle, the broker loads and trims all its topics, and rewrites their cursors when it unloads them. For
//! the same reason, a test that calls a broker about one topic must not expect its neighbours to stay unchanged.

mod seed;
mod validation;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::cache;
use crate::java::JavaClient;
use crate::now_ms;
use crate::pulsar::{self, Builder, PulsarRig};

/// The expected result for a topic today, if subscriptions count as stale after a day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Fate {
    /// One trim frees this many non-empty ledgers. (Loading the topic drops an empty last ledger.)
    Trim(usize),
    /// Like `Trim`, after the messages past their TTL are expired.
    ExpireThenTrim(usize),
    /// Ledgers are past retention, but a cursor has not passed them.
    Blocked,
    /// Its only data is in the last ledger. Loading the topic starts the retention clock and frees nothing.
    StartClock,
    /// Its policy retains the data.
    Keep,
    /// There is nothing to free.
    Nothing,
    /// It must not be touched: it has no policies or a legacy name, is a shadow, or is loaded by a broker.
    Skip,
    /// An operator must review it: a partition without its partitioned topic, or a replicated topic.
    Report,
}

/// A topic of the seeded cluster.
#[derive(Debug, Clone, Copy)]
pub struct Topic {
    /// `namespace/topic` in the tenant `attic`, not encoded.
    pub name: &'static str,
    /// The expected result.
    pub fate: Fate,
    /// Subscriptions that have a backlog and have been unused for 90 days.
    pub stale: &'static [&'static str],
}

const fn topic(name: &'static str, fate: Fate, stale: &'static [&'static str]) -> Topic {
    Topic { name, fate, stale }
}

use Fate::{Blocked, ExpireThenTrim, Keep, Nothing, Report, Skip, StartClock, Trim};

/// The tenant's topics, except system topics and the [`BULK`] plain ones (`bulk/t000` and so on, each `Trim(3)`).
pub const TOPICS: &[Topic] = &[
    // no policy: the broker's default retention of 0/0 frees even the last ledger
    topic("bare/consumed", Trim(1), &[]),
    topic("bare/backlog", Blocked, &["s"]),
    topic("bare/nosubs", Trim(1), &[]),
    topic("zero/consumed", Trim(1), &[]),
    // retention of 7 days, no size limit
    topic("week/caught-up", Trim(4), &[]),
    topic("week/lagging", Trim(1), &["slow"]),
    topic("week/abandoned", Blocked, &["gone"]),
    topic("week/nosubs", Trim(4), &[]),
    topic("week/holes", Blocked, &["s"]),
    topic("week/boundary", Trim(2), &["s"]),
    topic("week/exact", Trim(4), &[]),
    topic("week/tiny", StartClock, &[]),
    // retention by size: 1 MB; 2 MB, set after the topic was closed; 2 MB or 7 days
    topic("size/big", Keep, &[]),
    topic("size/small", Keep, &[]),
    topic("shrunk/big", Trim(2), &[]),
    topic("either/big", Trim(2), &[]),
    topic("forever/caught-up", Keep, &[]),
    // TTL of 1 day, without retention and with 7 days
    topic("ttl/abandoned", ExpireThenTrim(5), &["gone"]),
    topic("ttlweek/abandoned", ExpireThenTrim(4), &["gone"]),
    // policies that a broker applies only to loaded topics
    topic("quota/abandoned", Blocked, &["gone"]),
    topic("agequota/abandoned", Blocked, &["gone"]),
    topic("expiry/abandoned", Blocked, &["gone"]),
    // topic policies that override 7 days: retention of 1 hour, infinite retention, TTL of 1 hour
    topic("topical/short", Trim(4), &[]),
    topic("topical/long", Keep, &[]),
    topic("topical/ttl", ExpireThenTrim(4), &["gone"]),
    // names that must be encoded
    topic("names/plain", Trim(2), &[]),
    topic("names/a b", Trim(2), &[]),
    topic("names/a+b", Trim(2), &[]),
    topic("names/a%20b", Trim(2), &[]),
    topic("names/a:b", Trim(2), &[]),
    topic("names/über", Trim(2), &[]),
    topic("names/名前", Trim(2), &[]),
    topic("names/x&y=z", Trim(2), &[]),
    topic("names/UPPER.low_er-1", Trim(2), &[]),
    topic("names/subs", Blocked, &["a/b", "a b", "ü#?"]),
    // partitions, two of them without their partitioned topic
    topic("parts/p-partition-0", Trim(3), &[]),
    topic("parts/p-partition-1", Trim(3), &[]),
    topic("parts/p-partition-2", Trim(3), &[]),
    topic("parts/stray-partition-0", Report, &[]),
    topic("parts/stray-partition-1", Report, &[]),
    // cursors and ledgers created by broker features
    topic("dedup/t", Trim(6), &[]),
    topic("compact/t", Trim(4), &[]),
    topic("txn/t", Trim(1), &["s"]),
    topic("schema/t", Trim(3), &[]),
    topic("repl/t", Report, &[]),
    topic("offload/t", Trim(4), &[]),
    topic("delayed/t", Keep, &[]),
    // edge cases
    topic("odd/terminated", Trim(4), &[]),
    topic("odd/empty", Keep, &[]),
    topic("odd/zero-bytes", Nothing, &[]),
    topic("odd/shadow", Skip, &[]),
    topic("odd/shadow-source", Blocked, &["s"]),
    topic("lost/first", Trim(4), &[]),
    topic("lost/last", Trim(4), &[]),
    topic("halfgone/t", Skip, &[]),
    // each metadata compression type; every second message is acknowledged
    topic("zip/lz4", Blocked, &["s"]),
    topic("zip/zstd", Blocked, &["s"]),
    topic("zip/zlib", Blocked, &["s"]),
    topic("zip/snappy", Blocked, &["s"]),
    // closed 8 days ago; the topics in `live` are in use today
    topic("recent/eight-days", Trim(1), &[]),
    topic("live/mixed", Keep, &[]),
    topic("live/fresh", Keep, &[]),
    // its broker was killed
    topic("crash/t", Keep, &[]),
];

/// The number of plain topics in addition to [`TOPICS`].
pub const BULK: usize = 24;

/// The ids of ledgers that no topic lists.
#[derive(Debug, Clone, Default)]
pub struct Ledgers {
    /// Unreferenced, closed and tagged as Pulsar's. They are to be deleted.
    pub orphans: Vec<i64>,
    /// Like `orphans`, but never closed, so a writer may still be alive.
    pub open: Vec<i64>,
    /// Just created, so a topic may be about to list them.
    pub young: Vec<i64>,
    /// Owned by other applications. They must not be touched.
    pub foreign: Vec<i64>,
}

/// The running seeded cluster: ZooKeeper, a bookie and a broker by default.
#[derive(Debug)]
pub struct SeededCluster {
    /// The cluster.
    pub rig: PulsarRig,
    /// When seeding finished. Ages count from this time.
    pub made_ms: i64,
    /// The ledgers that no topic lists.
    pub ledgers: Ledgers,
}

const MAX_AGE_MS: i64 = 5 * 86_400_000;

impl SeededCluster {
    /// Starts the cluster with one broker.
    pub fn start() -> Result<Self> {
        Self::start_with(PulsarRig::builder())
    }

    /// Starts the cluster in a custom rig, for example with a second broker, tokens, other settings or only ZooKeeper.
    pub fn start_with(builder: Builder) -> Result<Self> {
        let folder = Self::seeded()?;
        let note: Value = serde_json::from_str(&fs::read_to_string(folder.join("note.json"))?)?;
        let ids = |key: &str| {
            let list = note.get(key).and_then(Value::as_array);
            list.into_iter().flatten().filter_map(Value::as_i64).collect()
        };
        Ok(Self {
            rig: builder.restore(&folder.join("state.tar.gz")).start()?,
            made_ms: made_ms(&note).context("the seeded cluster's note.json has no made_ms")?,
            ledgers: Ledgers {
                orphans: ids("orphans"),
                open: ids("open"),
                young: ids("young"),
                foreign: ids("foreign"),
            },
        })
    }

    /// Seeds and validates the cluster unless the cache has a recent one. Returns its directory.
    pub fn seeded() -> Result<PathBuf> {
        let fates = format!("{:?}", Self::topics());
        let own = [include_str!("seeded_cluster/seed.rs"), include_str!("seeded_cluster/validation.rs"), &fates];
        let sources = pulsar::SOURCES.into_iter().chain(own);
        let is_recent = |folder: &Path| {
            fs::read_to_string(folder.join("note.json"))
                .ok()
                .and_then(|text| made_ms(&serde_json::from_str(&text).ok()?))
                .is_some_and(|made| (0..MAX_AGE_MS).contains(&(now_ms() - made)))
        };
        Self::remove_expired(is_recent)?;
        cache::entry(&format!("mess/{}", cache::key(sources)), is_recent, |folder| {
            let started = Instant::now();
            let note = seed::Seeder::seed(folder)?;
            validation::validate(&folder.join("state.tar.gz"), &note).context("validating the seeded cluster")?;
            fs::write(folder.join("note.json"), note.to_string())?;
            eprintln!("rig: seeded the cluster in {} s", started.elapsed().as_secs());
            Ok(())
        })
    }

    /// Removes expired states, including those seeded from earlier sources.
    fn remove_expired(is_recent: impl Fn(&Path) -> bool) -> Result<()> {
        let Ok(states) = fs::read_dir(cache::root()?.join("mess")) else {
            return Ok(());
        };
        for state in states.filter_map(Result::ok).map(|entry| entry.path()) {
            // A state without a note is still being seeded.
            if state.join("note.json").exists() && !is_recent(&state) {
                fs::remove_dir_all(&state).ok();
            }
        }
        Ok(())
    }

    /// The full name and expected result of each topic in [`TOPICS`] and each plain topic.
    pub fn topics() -> Vec<(String, Fate)> {
        let bulk = (0..BULK).map(|i| (format!("persistent://attic/bulk/t{i:03}"), Trim(3)));
        let listed = TOPICS.iter().map(|t| (full_name(t.name), t.fate));
        listed.chain(bulk).collect()
    }

    /// The path of a topic's managed ledger below `/managed-ledgers`.
    pub fn managed_ledger(full_name: &str) -> String {
        let path = full_name.trim_start_matches("persistent://");
        let mut parts = path.splitn(3, '/');
        let mut next = || parts.next().unwrap_or_default();
        let (tenant, namespace, local) = (next(), next(), next());
        format!("{tenant}/{namespace}/persistent/{}", node_name(local))
    }

    /// Connects an idle consumer (`idle-but-connected`) to `live/mixed` and a reader to `live/fresh`. They stay
    /// connected until the client is dropped.
    pub fn connect_clients(&self) -> Result<JavaClient> {
        let mut client = self.rig.client()?;
        client.run_all(["hold consumer attic/live/mixed idle-but-connected", "watch reader attic/live/fresh 3"])?;
        Ok(client)
    }
}

/// The full topic name, `persistent://attic/…`.
pub fn full_name(name: &str) -> String {
    format!("persistent://attic/{name}")
}

/// Encodes a local topic name as Pulsar does for its node: form encoding, with spaces as `+`.
pub fn node_name(local: &str) -> String {
    let mut out = String::new();
    for byte in local.bytes() {
        match byte {
            b' ' => out.push('+'),
            b'.' | b'-' | b'*' | b'_' => out.push(char::from(byte)),
            b if b.is_ascii_alphanumeric() => out.push(char::from(b)),
            b => out += &format!("%{b:02X}"),
        }
    }
    out
}

fn made_ms(note: &Value) -> Option<i64> {
    note.get("made_ms")?.as_i64()
}
