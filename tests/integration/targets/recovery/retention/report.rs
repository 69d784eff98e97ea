//! `disk --log-dir`.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::Value;
use trimtab_tests::kafka::{KafkaRig, copy};

use super::fixture::{ALL_EXPIRED, METADATA, PLAIN, StoppedBroker, TXN, set_offset};
use crate::recovery::damage::{UNIQUE, cut, poke};
use crate::recovery::support::{FIXTURE_NOW, all_files, content};

/// A day after the fixture's broker was killed.
const REPORT: &str = "disk --properties server.properties --now 2026-11-30T21:00:00Z --top 99";

fn bytes_of(report: &Value, cause: &str) -> u64 {
    let part = report["causes"].as_array().unwrap().iter().find(|part| part["cause"] == cause);
    part.map_or(0, |part| part["bytes"].as_u64().unwrap())
}

fn size(directory: &Path, suffix: &str) -> u64 {
    let files = all_files(directory).into_iter().filter(|file| file.to_string_lossy().ends_with(suffix));
    files.map(|file| file.metadata().unwrap().len()).sum()
}

fn topic<'a>(report: &'a Value, name: &str) -> &'a Value {
    report["topics"].as_array().unwrap().iter().find(|topic| topic["topic"] == name).unwrap()
}

#[test]
fn every_byte_has_one_cause() {
    let kept = [PLAIN, TXN, "lab-gzip-1-0", "lab-lz4-3-0", "lab-zstd-4-0", "lab-compact-7-0", "lab-idem-5-0"];
    let broker = StoppedBroker::new(&kept, "log.retention.hours=1");
    let (dir, logs) = (&broker.dir, |name: &str| size(&broker.dir.join(name), ".log"));
    let [stray, deleted] = ["stray", "delete"].map(|kind| dir.join(format!("old-0.{UNIQUE}-{kind}")));
    [&stray, &deleted].into_iter().for_each(|name| copy(&dir.join(PLAIN), name).unwrap());
    fs::write(dir.join(PLAIN).join("00000000000000000007.log.deleted"), [1; 700]).unwrap();
    fs::write(dir.join("heap.hprof"), [1; 5000]).unwrap();
    fs::create_dir(dir.join("lost+found")).unwrap();
    broker.set_topic("lab-gzip-1", "retention.ms", "-1");
    broker.set_topic("lab-gzip-1", "retention.bytes", "1000000");
    broker.set_topic("lab-gzip-1", "segment.bytes", "2000000");
    broker.set_topic("lab-lz4-3", "remote.storage.enable", "true");
    let times = broker.file("lab-zstd-4-0", 0, "timeindex");
    poke(&times, times.metadata().unwrap().len() - 12, &(FIXTURE_NOW * 2).to_be_bytes());
    set_offset(dir, "replication-offset-checkpoint", "lab-idem-5-0", None);
    // The broker ran for 2 more hours without compacting.
    broker.append_metadata(&[1, 20, 0, 0], FIXTURE_NOW + 7_200_000);
    let compacted = broker.bases("lab-compact-7-0");
    let active = broker.file("lab-compact-7-0", *compacted.last().unwrap(), "log").metadata().unwrap().len();

    let before = content(dir);
    let report = broker.run(&format!("{REPORT} --output json")).exits(0).json();
    for (cause, expected) in [
        ("expired", logs(PLAIN) + logs(TXN)),
        ("retained", logs("lab-gzip-1-0") + active),
        ("future-timestamp", logs("lab-zstd-4-0")),
        ("stalled-cleaner", logs("lab-compact-7-0") - active),
        ("stray", size(&stray, "")),
        ("moving-or-deleted", size(&deleted, "") + 700),
        ("metadata-log", size(&dir.join(METADATA), "")),
        ("unknown", logs("lab-lz4-3-0") + logs("lab-idem-5-0") + 5000),
    ] {
        assert_eq!(bytes_of(&report, cause), expected, "{cause}: {report:#}");
    }
    let sum =
        |field| report["causes"].as_array().unwrap().iter().map(|part| part[field].as_u64().unwrap()).sum::<u64>();
    assert!(sum("bytes") == size(dir, "") && report["total_bytes"] == sum("bytes"));
    let du = std::process::Command::new("du").args(["-s", "-B1"]).arg(dir).output().unwrap().stdout;
    assert_eq!(String::from_utf8(du).unwrap().split('\t').next().unwrap(), sum("allocated_bytes").to_string());
    assert_eq!(report["topics"][0]["topic"], "lab-txn-6");
    assert_eq!(topic(&report, "lab-gzip-1")["allowed_bytes"], 3_000_000);
    assert!(topic(&report, "lab-lz4-3")["expired_bytes"].is_null());
    assert_eq!(report["settings_ms"], FIXTURE_NOW + 7_200_000);
    let text = broker.run(REPORT).exits(0).out;
    for part in [
        "trimtab disk free --properties",
        "22 h 30 min old",
        "at most 2.9 MiB",
        "heap.hprof",
        "lab-zstd-4-0: segment 0",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(content(dir) == before);

    let cleaned = *compacted.last().unwrap();
    set_offset(dir, "cleaner-offset-checkpoint", "lab-compact-7-0", Some(cleaned));
    assert_eq!(bytes_of(&broker.run(&format!("{REPORT} --output json")).json(), "stalled-cleaner"), 0);
}

#[test]
fn unknown_retention_makes_the_report_incomplete() {
    let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
    let without_properties =
        broker.run(&format!("disk --log-dir {} --output json", broker.dir.display())).exits(4).json();
    cut(&broker.dir.join(METADATA).join("00000000000000000000-0000000000.checkpoint"), 100);
    let with_damage = broker.run(&format!("{REPORT} --output json")).exits(4).json();
    for report in [without_properties, with_damage] {
        assert_eq!(bytes_of(&report, "unknown"), size(&broker.dir.join(PLAIN), ".log"));
        assert!(report["complete"] == false && report["topics"][0]["expired_bytes"].is_null(), "{report}");
    }
}

#[test]
fn expired_size_of_an_unreadable_topic_is_unknown() {
    let broker = StoppedBroker::new(&[PLAIN, TXN], ALL_EXPIRED);
    broker.make_unreadable(PLAIN);
    let report = broker.run(&format!("{REPORT} --output json")).exits(4).json();
    let expired = ["lab-plain-0", "lab-txn-6"].map(|name| topic(&report, name)["expired_bytes"].as_u64());
    assert_eq!(expired, [None, Some(broker.log_bytes(TXN))]);
}

#[test]
fn time_limit_is_projected_from_the_write_rate() {
    let broker = StoppedBroker::new(&[PLAIN], "log.retention.hours=48\nlog.roll.hours=2");
    // The first batch is 10 hours older than the last. No checksum is verified.
    poke(&broker.file(PLAIN, 0, "log"), 35, &(FIXTURE_NOW - 36_000_000).to_be_bytes());
    broker.set_topic("lab-plain-0", "segment.bytes", "1000000");
    let report = broker.run(&format!("{REPORT} --output json")).exits(0).json();
    let [bytes, projected] = ["bytes", "projected_bytes"].map(|field| report["topics"][0][field].as_f64().unwrap());
    assert!((projected / bytes - 5.0).abs() < 0.01, "{report}");
}

#[test]
fn recent_future_timestamp_is_a_warning() {
    let broker = StoppedBroker::new(&[PLAIN], "");
    let written = SystemTime::UNIX_EPOCH + Duration::from_millis(FIXTURE_NOW as u64 - 7_200_000);
    fs::File::open(broker.file(PLAIN, 0, "log")).unwrap().set_modified(written).unwrap();
    let ended = broker.run(&format!("{REPORT} --output json")).exits(0);
    assert!(ended.err.contains("segment 0 has a future timestamp") && bytes_of(&ended.json(), "future-timestamp") == 0);
}

#[test]
fn padded_time_index_is_a_warning() {
    let broker = StoppedBroker::new(&[PLAIN], "");
    cut(&broker.file(PLAIN, 0, "timeindex"), 10_485_756);
    let ended = broker.run(&format!("{REPORT} --output json")).exits(0);
    assert!(ended.err.contains("segment 0 ends in zeros") && bytes_of(&ended.json(), "expired") == 0);
}

pub(in crate::recovery) fn running_broker_is_explained_but_not_freed(rig: &KafkaRig) {
    let broker = StoppedBroker::at(rig.log_dir(), ALL_EXPIRED);
    let report = broker.run("disk --properties server.properties --output json").exits(0).json();
    assert!(report["running"] == true && topic(&report, "t")["partitions"] == 2, "{report}");
    // Segments above the high watermark that the broker last stored count as unknown.
    assert!(
        bytes_of(&report, "expired") + bytes_of(&report, "unknown") > 120_000 && bytes_of(&report, "stray") == 0,
        "{report}"
    );
    assert!(broker.plan("").exits(1).err.contains(&format!("process {}", rig.pid().unwrap())));
}
