//! Compares freeing with Kafka's own retention, on seeded variations of a log dir that a real broker wrote.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use trimtab_recovery::internal::{Access, Broker, Floor, Request};
use trimtab_tests::kafka::{LoadOptions, Loader, UncleanLogDir, copy, unclean_log_dir};

use super::fixture::{append_torn_batch, set_offset};
use crate::recovery::damage::{Dir, batches, cut};
use crate::recovery::support::{in_memory, options, run_successfully};

const HOUR_MS: i64 = 3_600_000;

/// Topics of one partition with their settings. trimtab must find those in the metadata log.
pub(super) const TOPICS: [(&str, &[&str]); 9] = [
    ("aged", &[]),
    ("txn", &[]),
    ("future", &["message.timestamp.after.max.ms=9223372036854775807"]),
    ("both", &["cleanup.policy=compact,delete"]),
    ("compact", &["cleanup.policy=compact"]),
    ("sized", &["retention.bytes=50000", "retention.ms=-1"]),
    ("zero", &["retention.bytes=0"]),
    ("short", &["retention.ms=7200000"]),
    ("forever", &["retention.ms=-1", "retention.bytes=-1"]),
];
const PARTITIONS: [&str; 8] = ["aged-0", "txn-0", "future-0", "both-0", "sized-0", "zero-0", "short-0", "forever-0"];

/// The first round ends with a clean shutdown, so its segments are flushed.
pub(super) fn seeded_log_dir() -> (PathBuf, i64) {
    let create = |(name, settings): &(&str, &[&str])| {
        format!("create {name} 1 internal.segment.bytes=16384 {}", settings.join(" "))
    };
    let mut rounds = vec![TOPICS.iter().map(create).collect::<Vec<_>>(), Vec::new()];
    // The ages in hours of the records in `aged` and `future`. They are out of order, and one is in the future.
    let ages = [[(9, 9), (5, 8), (8, -900)], [(3, 7), (1, 6), (4, 5)]];
    for (i, round) in rounds.iter_mut().enumerate() {
        for (age, future) in ages[i] {
            round.extend(["aged", "short"].map(|topic| format!("produce {topic} 0 45 {}", -age * HOUR_MS)));
            round.push(format!("produce future 0 45 {}", -future * HOUR_MS));
        }
        round.push(format!("transactions txn 1 90000 400 4096 {i} {}", i == 1));
        round.extend(
            ["both", "compact", "sized", "zero", "forever"]
                .map(|topic| format!("fill {topic} 1 keyed 50000 400 4096 {i}")),
        );
    }
    unclean_log_dir(&UncleanLogDir { name: "retention", settings: &[], rounds, heap_mb: 512 }).unwrap()
}

/// Changes offsets and the ends of logs. Returns the time, and the broker's `retention.ms` and `retention.bytes`.
fn vary(dir: &Path, seeded_ms: i64, seed: u64) -> (i64, i64, i64) {
    let (mut random, logs) = (fastrand::Rng::with_seed(seed), Dir::seeded(dir));
    for name in PARTITIONS {
        let partition = logs.partition(name);
        let active = partition.file(partition.last(), "log");
        let (at, _, base) = *batches(&active).last().unwrap();
        let end = base
            + 1
            + i64::from(i32::from_be_bytes(fs::read(&active).unwrap()[at as usize + 23..][..4].try_into().unwrap()));
        let high_watermark = if random.u8(..4) == 0 { random.i64(0..end) } else { end };
        set_offset(dir, "replication-offset-checkpoint", name, Some(high_watermark));
        if random.u8(..4) == 0 {
            set_offset(dir, "log-start-offset-checkpoint", name, Some(random.i64(0..=high_watermark)));
        }
        match random.u8(..6) {
            0 => append_torn_batch(&active),
            1 => cut(&active, 1 << 20),
            _ => {}
        }
    }
    let retention_ms = random.i64(1..10) * HOUR_MS + HOUR_MS / 2;
    // The cutoff falls among the aged records, among the transactions, or after all but the future ones.
    let now_ms = match seed % 3 {
        0 => seeded_ms,
        1 => {
            let txn = logs.partition("txn-0");
            let log = fs::read(txn.file(random.choice(txn.bases()).unwrap(), "log")).unwrap();
            i64::from_be_bytes(log[35..43].try_into().unwrap()) + retention_ms + random.i64(0..2)
        }
        _ => seeded_ms + 20 * HOUR_MS,
    };
    if random.u8(..3) == 0 {
        run_successfully(&options(dir, now_ms));
    }
    (now_ms, retention_ms, if random.bool() { -1 } else { random.i64(0..150_000) })
}

/// Frees `dir`, and returns the topic and the reason of each removed segment.
pub(super) fn free(dir: &Path, settings: &str, now_ms: i64) -> BTreeSet<String> {
    let properties = dir.with_extension("properties");
    fs::write(&properties, format!("process.roles=broker\nnode.id=1\n{settings}")).unwrap();
    let broker = Broker::open(&[dir.to_owned()], Some(&properties), Access::Locked).unwrap();
    let request = Request { now_ms, overrides: &BTreeMap::new(), guard: &|_, _| Ok(Floor::default()) };
    let (selection, mut reasons) = (broker.select(request).unwrap(), BTreeSet::new());
    assert!(selection.complete, "{:?}", selection.kept);
    let report = broker.report(now_ms, 99).unwrap();
    for removal in &selection.removals {
        let reported = report.topics.iter().find(|topic| topic.topic == removal.topic).unwrap();
        assert!(reported.expired_bytes >= Some(removal.bytes()), "{reported:?}, {removal:?}");
        broker.revalidate(removal, request).unwrap().unwrap().execute(None, &mut 0).unwrap();
        reasons.extend(removal.segments.iter().map(|segment| format!("{} {:?}", removal.topic, segment.reason)));
    }
    assert_eq!(report.topics.iter().filter(|topic| topic.expired_bytes > Some(0)).count(), selection.removals.len());
    reasons
}

pub(super) fn load_options(dir: &Path, now_ms: i64, defaults: Vec<String>) -> LoadOptions<'_> {
    let topics = TOPICS.iter().flat_map(|(name, settings)| {
        settings.iter().map(move |setting| format!("{name}:{}", setting.replace('=', ":")))
    });
    // A broker's internal topics are compacted.
    let topics = topics.chain(["__transaction_state:cleanup.policy:compact".to_owned()]).collect();
    LoadOptions { dirs: vec![dir], threads: 1, now_ms, defaults, topics }
}

pub(super) fn compare_with_kafka(loader: &Loader, seeds: Range<u64>) {
    let ((source, seeded_ms), mut covered) = (seeded_log_dir(), BTreeSet::new());
    for seed in seeds {
        let top = in_memory();
        let [theirs, ours] = ["theirs", "ours"].map(|name| top.path().join(name));
        copy(&source, &theirs).unwrap();
        let (now_ms, ms, bytes) = vary(&theirs, seeded_ms, seed);
        copy(&theirs, &ours).unwrap();
        covered.extend(free(&ours, &format!("log.retention.ms={ms}\nlog.retention.bytes={bytes}"), now_ms));
        if seed % 2 == 0 && !ours.join(".kafka_cleanshutdown").exists() {
            run_successfully(&options(&ours, now_ms));
        }
        let defaults = vec![format!("retention.ms:{ms}"), format!("retention.bytes:{bytes}")];
        let [expected, found] = [(&theirs, true), (&ours, false)]
            .map(|(dir, retain)| loader.read_logs(&load_options(dir, now_ms, defaults.clone()), retain).unwrap());
        assert!(expected.keys().eq(found.keys()));
        for (name, log) in &expected {
            assert_eq!(found[name], *log, "seed {seed}, {name}");
        }
    }
    for case in ["aged Time", "txn Time", "future Time", "both Time", "short Time", "sized Size", "zero Size"] {
        assert!(covered.contains(case), "no seed had {case}: {covered:?}");
    }
}

pub(in crate::recovery) fn freeing_leaves_what_kafkas_retention_leaves(loader: &Loader) {
    compare_with_kafka(loader, 0..4);
}
