//! Generates snapshots of a large cluster in the encodings of Pulsar and BookKeeper. Each topic has its own node, one
//! for its last ledger and one for a cursor.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use crate::orphans::LEDGERS_PER_TOPIC;
use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use trimtab_tests::formats::{self, LedgerState, Proto};

/// The snapshot's timestamp.
const TAKEN_MS: i64 = 1_790_000_000_000;
const DAY_MS: i64 = 86_400_000;
const TOPICS_PER_NAMESPACE: u64 = 1_000;
/// Ledgers in a topic's list.
const LEDGERS: i64 = 4;

/// The lowest ledger id and the BookKeeper instance id in the output of [`write_ledgers`].
pub(crate) const FIRST_LEDGER: u64 = 10_000;
pub(crate) const INSTANCE_ID: &str = "bench";

/// Which topics have data to reclaim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Due {
    /// One topic in 100.
    OneInHundred,
    /// One topic in 100, and the subscribers of all others retain 3 ledgers.
    OthersHeld,
    /// Every topic.
    All,
}

struct Writer {
    out: flate2::write::GzEncoder<BufWriter<File>>,
    lines: u64,
    zxid: i64,
    state: u64,
    due: Due,
}

impl Writer {
    fn create(path: &Path, due: Due) -> Result<Writer> {
        let file = BufWriter::with_capacity(1 << 20, File::create(path).with_context(|| path.display().to_string())?);
        let out = flate2::write::GzEncoder::new(file, flate2::Compression::default());
        Ok(Writer { out, lines: 0, zxid: 0x1_0000_0000, state: 0x9e37_79b9_7f4a_7c15, due })
    }

    fn finish(self) -> Result<()> {
        self.out.finish()?.into_inner().map_err(std::io::IntoInnerError::into_error)?.sync_all()?;
        Ok(())
    }

    /// Returns a pseudo-random number, which keeps the file from compressing unrealistically well.
    fn random(&mut self) -> u64 {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        self.state
    }

    fn node(&mut self, path: &str, value: &[u8], children: u64, mtime: i64, more: &str) -> Result<()> {
        self.lines += 1;
        self.zxid += 1 + (self.random() % 3) as i64;
        let (zxid, data) = (self.zxid, BASE64.encode(value));
        let ctime = mtime - (self.random() % 1_000_000) as i64;
        writeln!(
            self.out,
            "{{\"ctime\":{ctime},\"cversion\":{children},\"czxid\":{zxid},\"data\":\"{data}\",{more}\"ephemeralOwner\":0,\
             \"mtime\":{mtime},\"mzxid\":{},\"numChildren\":{children},\"path\":\"{path}\",\"version\":{}}}",
            zxid + 7,
            zxid % 5
        )?;
        Ok(())
    }
}

/// Writes a file unless it exists. It gets its final name only when it is complete.
pub(crate) fn write_if_missing(file: &Path, write: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if !file.exists() {
        let partial = file.with_extension("partial");
        write(&partial)?;
        std::fs::rename(&partial, file)?;
    }
    Ok(())
}

/// Writes a snapshot of `topics` topics.
pub(crate) fn write(path: &Path, topics: u64, due: Due) -> Result<()> {
    let mut writer = Writer::create(path, due)?;
    let header = format!("\"order\":\"scan-1\",\"source\":\"pulsar 2@1\",\"taken_ms\":{TAKEN_MS},");
    writer.node("/", b"", 9, TAKEN_MS, &header)?;
    let layout = "2\norg.apache.bookkeeper.meta.HierarchicalLedgerManagerFactory:1";
    for (path, value) in [
        ("/ledgers", ""),
        ("/ledgers/LAYOUT", layout),
        ("/admin/policies", ""),
        ("/admin/partitioned-topics", ""),
        ("/managed-ledgers", ""),
    ] {
        writer.node(path, value.as_bytes(), 1, TAKEN_MS, "")?;
    }
    for first in (0..topics).step_by(TOPICS_PER_NAMESPACE as usize) {
        namespace(&mut writer, first, TOPICS_PER_NAMESPACE.min(topics - first))?;
    }
    let end = format!("\"end\":{},", writer.lines + 1);
    writer.node("/", b"", 9, TAKEN_MS, &end)?;
    writer.finish()
}

/// The namespace of the topic with this number.
pub(crate) fn shard_of(topic: u64) -> String {
    format!("tenant{:03}/ns{:05}", topic / TOPICS_PER_NAMESPACE / 25, topic / TOPICS_PER_NAMESPACE)
}

fn namespace(writer: &mut Writer, first: u64, topics: u64) -> Result<()> {
    let shard = shard_of(first);
    writer.node(&format!("/managed-ledgers/{shard}/persistent"), b"", topics, TAKEN_MS, "")?;
    let policies = br#"{"replication_clusters":["rig"],"bundles":{"boundaries":["0x00000000","0xffffffff"],"numBundles":1},"retention_policies":{"retentionTimeInMinutes":10080,"retentionSizeInMB":-1},"message_ttl_in_seconds":null,"deleted":false}"#;
    writer.node(&format!("/admin/policies/{shard}"), policies, 0, TAKEN_MS, "")?;
    let local = br#"{"bundles":{"boundaries":["0x00000000","0x40000000","0x80000000","0xc0000000","0xffffffff"],"numBundles":4}}"#;
    writer.node(&format!("/admin/local-policies/{shard}"), local, 0, TAKEN_MS, "")?;
    for index in first..first + topics {
        topic(writer, &shard, index)?;
    }
    Ok(())
}

fn topic(writer: &mut Writer, shard: &str, index: u64) -> Result<()> {
    let name = format!("events-{index:07}-{:06}", writer.random() % 1_000_000);
    let due = writer.due == Due::All || index % 100 == 17;
    let newest = TAKEN_MS - if due { 30 * DAY_MS } else { DAY_MS } - (writer.random() % 10_000_000) as i64;
    let first_ledger = index as i64 * LEDGERS + 1000;
    let mut list = Proto::default();
    for k in 0..LEDGERS {
        let (entries, bytes) = ((writer.random() % 50_000) as i64 + 1, (writer.random() % 500_000_000) as i64);
        let last = k + 1 == LEDGERS;
        let info = Proto::default().int(1, first_ledger + k);
        let info = if last { info } else { info.int(2, entries).int(3, bytes) };
        list = list.bytes(1, &info.int(4, if last { 0 } else { newest - (LEDGERS - k) * 3_600_000 }).0);
    }
    let last = first_ledger + LEDGERS - 1;
    let ledger = formats::ledger_path(last);
    let metadata = ledger_metadata(writer.random(), shard, &name, newest);
    writer.node(&ledger, &metadata, 0, newest, "")?;
    let path = format!("/managed-ledgers/{shard}/persistent/{name}");
    writer.node(&path, &list.0, 1, newest, "")?;
    // A subscriber that has caught up is positioned in the last ledger.
    let cursor_ledger = if writer.due == Due::OthersHeld && !due { first_ledger } else { last };
    let cursor = Proto::default().int(1, -1).int(2, cursor_ledger).int(3, 4).int(6, newest - 40 * DAY_MS);
    writer.node(&format!("{path}/subscription-{}", index % 7), &cursor.0, 0, newest, "")
}

/// Writes a snapshot of a whole tree with `ledgers` ledgers, 5 per topic, in the order of a dump instead of a scan.
/// Every 20th topic omits one of its ledgers from its list.
pub(crate) fn write_ledgers(path: &Path, ledgers: u64) -> Result<()> {
    let mut writer = Writer::create(path, Due::OneInHundred)?;
    let (topics, old) = (ledgers / LEDGERS_PER_TOPIC, TAKEN_MS - 30 * DAY_MS);
    let namespaces = topics.div_ceil(TOPICS_PER_NAMESPACE);
    let folders = ledgers.div_ceil(10_000);
    let tops = (FIRST_LEDGER + ledgers).div_ceil(100_000_000);
    writer.node("/", b"", 6, TAKEN_MS, &format!("\"source\":\"pulsar 2@1\",\"taken_ms\":{TAKEN_MS},"))?;
    for (path, children) in [
        ("/admin", 1),
        ("/admin/policies", 1),
        ("/loadbalance", 1),
        ("/loadbalance/brokers", 1),
        ("/loadbalance/brokers/b:8080", 0),
        ("/managed-ledgers", 1),
        ("/managed-ledgers/tenant", namespaces),
        ("/admin/policies/tenant", namespaces),
        ("/pulsar", 0),
        ("/schemas", 0),
        ("/ledgers", 3 + tops),
        ("/ledgers/available", 0),
    ] {
        writer.node(path, b"", children, TAKEN_MS - 60_000, "")?;
    }
    writer.node("/ledgers/INSTANCEID", INSTANCE_ID.as_bytes(), 0, old, "")?;
    let idgen_cversion = 2 * (FIRST_LEDGER + ledgers + 1);
    writer.lines += 1;
    writeln!(
        writer.out,
        "{{\"ctime\":{old},\"cversion\":{idgen_cversion},\"czxid\":2,\"data\":\"\",\"ephemeralOwner\":0,\"mtime\":{old},\"mzxid\":2,\
         \"numChildren\":0,\"path\":\"/ledgers/idgen\",\"version\":0}}"
    )?;
    writer.node("/ledgers/00", b"", folders, TAKEN_MS, "")?;
    for index in 0..ledgers {
        let id = (FIRST_LEDGER + index) as i64;
        if index % 10_000 == 0 {
            let parent = formats::ledger_path(id);
            let children = (ledgers - index).min(10_000);
            writer.node(&parent[..parent.len() - "/L0000".len()], b"", children, old, "")?;
        }
        let topic = index / LEDGERS_PER_TOPIC;
        let metadata = ledger_metadata(writer.random(), &shard(topic), &name(topic), old);
        writer.node(&formats::ledger_path(id), &metadata, 0, old, "")?;
    }
    let policies = br#"{"replication_clusters":["rig"],"retention_policies":{"retentionTimeInMinutes":10080,"retentionSizeInMB":-1}}"#;
    for namespace in 0..namespaces {
        let first = namespace * TOPICS_PER_NAMESPACE;
        let path = shard(first);
        writer.node(&format!("/admin/policies/{path}"), policies, 0, old, "")?;
        writer.node(&format!("/managed-ledgers/{path}"), b"", 1, old, "")?;
        let within = TOPICS_PER_NAMESPACE.min(topics - first);
        writer.node(&format!("/managed-ledgers/{path}/persistent"), b"", within, old, "")?;
        for topic in first..first + within {
            let mut listed: Vec<i64> =
                (0..LEDGERS_PER_TOPIC).map(|k| (FIRST_LEDGER + topic * LEDGERS_PER_TOPIC + k) as i64).collect();
            if topic % 20 == 0 {
                listed.remove(2);
            }
            let node = format!("/managed-ledgers/{path}/persistent/{}", name(topic));
            writer.node(&node, &formats::managed_ledger(&listed), 1, old, "")?;
            writer.node(&format!("{node}/subscription"), &formats::cursor(-1, None, &[]), 0, old, "")?;
        }
    }
    writer.finish()
}

/// The `tenant/namespace` of a topic in [`write_ledgers`].
fn shard(topic: u64) -> String {
    format!("tenant/ns{:05}", topic / TOPICS_PER_NAMESPACE)
}

fn name(topic: u64) -> String {
    format!("events-{topic:07}")
}

/// Encodes the metadata of a topic's closed ledger.
fn ledger_metadata(random: u64, shard: &str, name: &str, closed_ms: i64) -> Vec<u8> {
    let bookie = |which: u64| format!("bookie-{}.bookkeeper.svc:3181", (random >> (which * 8)) % 30);
    let state = LedgerState::Closed((random % 50_000) as i64, (random % 500_000_000) as i64);
    let topic = format!("{shard}/persistent/{name}");
    let custom = [("application", "pulsar"), ("component", "managed-ledger"), ("pulsar/managed-ledger", &*topic)];
    formats::ledger(state, &[bookie(0), bookie(1)], Some(closed_ms - 4_000_000), &custom)
}
