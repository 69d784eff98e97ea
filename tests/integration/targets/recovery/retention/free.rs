//! What `disk free` and `apply` keep and refuse.

use std::fs;

use trimtab_tests::kafka::copy;

use super::fixture::{
    ALL_EXPIRED, APPLY, METADATA, METADATA_LOG, PLAIN, StoppedBroker, TXN, append_torn_batch, set_offset,
};
use crate::recovery::damage::{UNIQUE, batches, cut, flip, poke};
use crate::recovery::failing_writes::run_failing;
use crate::recovery::support::{build_preload, content, differences};

#[test]
fn only_partitions_under_the_brokers_retention_are_freed() {
    let others = "lab-idem-5-0 lab-zstd-4-0 lab-gzip-1-0 lab-lz4-3-0 lab-compact-7-0 lab-lat-10-0 lab-snappy-2-0 __transaction_state-0";
    let broker = StoppedBroker::new(&Vec::from_iter([PLAIN, TXN].into_iter().chain(others.split(' '))), ALL_EXPIRED);
    let (dir, named) = (&broker.dir, |name: &str, kind: &str| format!("{name}.{UNIQUE}-{kind}"));
    for name in [named("old-0", "stray"), named("old-1", "delete"), named("lab-gzip-1-0", "future"), "other-0".into()] {
        copy(&dir.join(PLAIN), &dir.join(name)).unwrap();
    }
    copy(&dir.join("lab-idem-5-0"), &dir.join("lab-idem-5-7")).unwrap();
    fs::copy(dir.join(PLAIN).join("partition.metadata"), dir.join("lab-zstd-4-0/partition.metadata")).unwrap();
    fs::write(dir.join("lab-lat-10-0/00000000000000000000.log.swap"), "").unwrap();
    broker.set_topic("lab-lz4-3", "remote.storage.enable", "true");
    broker.set_topic("lab-snappy-2", "retention.ms", "soon");
    let untouched = broker.other.path().join("untouched");
    copy(dir, &untouched).unwrap();

    let _ = broker.plan("").exits(4);
    assert_eq!(differences(&untouched, dir), Vec::<String>::new());
    let _ = broker.apply().exits(0);
    let changed = differences(&untouched, dir);
    for (name, reason) in [
        (&named("old-0", "stray")[..], "stray"),
        ("other-0", "stray"),
        ("lab-idem-5-7", "stray"),
        ("lab-zstd-4-0", "stray"),
        ("lab-gzip-1-0", "moving"),
        (&named("lab-gzip-1-0", "future"), "moving"),
        ("lab-lz4-3-0", "tiered"),
        ("lab-compact-7-0", "compact"),
        ("__transaction_state-0", "internal"),
        ("lab-lat-10-0", "unknown"),
        ("lab-snappy-2-0", "unknown"),
    ] {
        assert_eq!(broker.kept(name).as_deref(), Some(reason), "{name}");
        assert!(!changed.iter().any(|line| line.starts_with(&format!("{name}/"))), "{name}");
    }
    assert!(
        !changed.iter().any(|line| line.contains("offset-checkpoint")) && !dir.join(named("old-1", "delete")).exists()
    );
    assert_eq!((broker.bases(PLAIN), broker.bases(TXN)), (vec![324], vec![390]));
    assert!(broker.apply().exits(0).out.contains("removed earlier"));

    let log = broker.run("audit list --subject kafka://lab-plain-0/0 --output json").exits(0).json();
    assert!(
        log["status"] == "done" && log["freed_bytes"].as_u64() > Some(100_000) && log["target"] == "kafka",
        "{log}"
    );
    assert!(broker.run("audit show kafka://lab-plain-0/0").exits(0).out.contains("offsets below 324"));
    let undo = format!("undo {} --by me", log["decision"].as_str().unwrap());
    assert!(broker.run(&undo).exits(2).err.contains("disk restore"));
    let _ = broker.run("audit verify").exits(0);
}

#[test]
fn metadata_that_may_hide_a_longer_retention_keeps_everything() {
    let damages: [fn(&StoppedBroker, u64); 7] = [
        |broker, _| fs::write(broker.dir.join("meta.properties"), "version=0\nbroker.id=1\n").unwrap(),
        |broker, _| fs::remove_dir_all(broker.dir.join(METADATA)).unwrap(),
        |broker, at| flip(&broker.dir.join(METADATA_LOG), at + 70),
        // A wrong length field looks like a torn write.
        |broker, at| poke(&broker.dir.join(METADATA_LOG), at + 9, &[1]),
        |broker, at| poke(&broker.dir.join(METADATA_LOG), at + 6, &[9]),
        |broker, _| broker.append_metadata(&[1, 4, 0, 2, 99], 0),
        |broker, _| fs::write(broker.dir.join(METADATA).join("00000000000000009999.log"), "").unwrap(),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
        broker.set_topic("other", "retention.ms", "-1");
        damage(&broker, batches(&broker.dir.join(METADATA_LOG)).last().unwrap().0);
        let _ = broker.plan("").exits(4);
        assert!(broker.planned().is_empty() && broker.kept(PLAIN).unwrap() == "unknown", "damage {number}");
        let _ = broker.plan("--topic lab-plain-0:retention.ms=1").exits(2);
    }
}

#[test]
fn aborted_or_torn_change_of_a_setting_does_not_count() {
    let broker = StoppedBroker::new(&[PLAIN], "log.retention.ms=-1");
    broker.append_metadata(&[1, 23, 0, 0], 0);
    broker.set_topic("lab-plain-0", "retention.ms", "1");
    broker.append_metadata(&[1, 25, 0, 0], 0);
    broker.set_topic("lab-plain-0", "retention.ms", "2");
    let log = broker.dir.join(METADATA_LOG);
    let length = log.metadata().unwrap().len();
    cut(&log, length + 4096);
    let _ = broker.plan("").exits(0);
    assert_eq!(broker.saved_plan()["selection"]["removals"][0]["retention_ms"], 2);
    cut(&log, length - 3);
    let _ = broker.plan("").exits(0);
    assert!(broker.planned().is_empty());
}

#[test]
fn wrong_time_index_does_not_make_records_expire() {
    for length in [10_485_756, 0, 12] {
        let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
        let log = broker.file(PLAIN, 0, "log");
        let modified = log.metadata().unwrap().modified().unwrap();
        poke(&log, batches(&log)[1].0 + 35, &i64::MAX.to_be_bytes());
        fs::File::open(&log).unwrap().set_modified(modified).unwrap();
        cut(&broker.file(PLAIN, 0, "timeindex"), length);
        let _ = broker.plan("").exits(0);
        assert!(broker.planned().is_empty(), "time index of {length} bytes");
    }
}

#[test]
fn damage_keeps_its_segment_unless_it_is_an_unfinished_write() {
    let broker = StoppedBroker::new(&[PLAIN, TXN, "lab-gzip-1-0", "lab-idem-5-0"], ALL_EXPIRED);
    let last = |partition| *broker.bases(partition).last().unwrap();
    let active = |partition| broker.file(partition, last(partition), "log");
    let damaged = [last(TXN), last("lab-gzip-1-0")];
    append_torn_batch(&active(PLAIN));
    cut(&active("lab-idem-5-0"), 1 << 24);
    flip(&active(TXN), batches(&active(TXN))[1].0 + 70);
    poke(&active("lab-gzip-1-0"), batches(&active("lab-gzip-1-0")).last().unwrap().0 + 9, &[1]);
    let _ = broker.plan("");
    let _ = broker.apply().exits(0);
    assert_eq!(
        [PLAIN, "lab-idem-5-0", TXN, "lab-gzip-1-0"].map(|name| broker.bases(name)),
        [324, 335, damaged[0], damaged[1]].map(|base| [base])
    );
}

#[test]
fn passing_read_error_never_selects_a_damaged_segment() {
    let (broker, tools) = (StoppedBroker::new(&[PLAIN], ALL_EXPIRED), tempfile::tempdir().unwrap());
    let (bases, preload) = (broker.bases(PLAIN), build_preload(tools.path(), "failing_writes"));
    let damaged = *bases.last().unwrap();
    set_offset(&broker.dir, "recovery-point-offset-checkpoint", PLAIN, Some(damaged));
    flip(&broker.file(PLAIN, damaged, "log"), batches(&broker.file(PLAIN, damaged, "log"))[1].0 + 70);
    for at in 1.. {
        let plan = broker.command("disk free --properties server.properties --output json");
        let ended = run_failing(plan, &broker.file(PLAIN, bases[1], ""), &preload, "read", at).exits(4);
        let first_kept = ended.json()["selection"]["removals"][0]["first_kept"].as_i64().unwrap();
        if !ended.err.contains("injected: ") {
            assert!(at > 3 && first_kept == damaged, "{at}: {ended:?}");
            break;
        }
        assert_eq!(first_kept, bases[1], "read {at}");
    }
}

#[test]
fn plan_is_applied_exactly_and_within_the_safety_limits() {
    let broker = StoppedBroker::new(&[PLAIN, TXN, "lab-gzip-1-0"], ALL_EXPIRED);
    let (plain, gzip) = (broker.bases(PLAIN), broker.bases("lab-gzip-1-0"));
    set_offset(&broker.dir, "replication-offset-checkpoint", PLAIN, Some(plain[2] + 1));
    let planned = broker.plan("").exits(0);
    assert!(
        planned.out.contains("trimtab apply plan.json --approve ")
            && planned.out.contains("metadata ends at 2026-11-29")
    );
    assert!(
        planned.out.contains("No protection is stored in")
            && broker.plan("--apply").exits(2).err.contains("only plans")
    );
    let before = content(&broker.dir);
    for flags in ["", "--max-share 1 --max-acts 2", "--max-share 1 --max-bytes 1KiB"] {
        let _ = broker.run(&format!("apply plan.json {flags}")).exits(3);
    }
    let state = broker.dir.with_file_name("state");
    assert!(broker.run(&format!("{APPLY} --state-dir {}", state.display())).exits(2).err.contains("another"));
    let lock = broker.lock();
    assert!(broker.apply().exits(1).err.contains("is in use"));
    drop(lock);
    assert!(content(&broker.dir) == before && !state.exists());

    // More has expired in one partition, and less in another.
    set_offset(&broker.dir, "replication-offset-checkpoint", PLAIN, Some(324));
    broker.set_topic("lab-gzip-1", "retention.ms", "-1");
    assert!(broker.apply().exits(4).out.contains("skipped  lab-gzip-1-0"));
    assert_eq!((broker.bases(PLAIN), broker.bases("lab-gzip-1-0")), (plain[2..].to_vec(), gzip));
}

#[test]
fn edited_or_foreign_plan_removes_nothing() {
    let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
    let _ = broker.plan("").exits(0);
    let (plan, before) = (broker.saved_plan(), content(&broker.dir));
    type Edit = fn(&mut serde_json::Value);
    let edits: [(i32, Edit); 7] = [
        (4, |plan| drop(plan["selection"]["removals"][0]["segments"].as_array_mut().unwrap().remove(0))),
        (4, |plan| drop(plan["selection"]["removals"][0]["segments"].as_array_mut().unwrap().remove(2))),
        (4, |plan| plan["selection"]["removals"][0]["directory"] = METADATA.into()),
        (4, |plan| plan["selection"]["removals"][0]["first_kept"] = serde_json::Value::Null),
        (2, |plan| plan["broker"] = "2".into()),
        (2, |plan| plan["expires_ms"] = 1.into()),
        (2, |plan| plan["only_on_sundays"] = true.into()),
    ];
    for (number, (code, edit)) in edits.into_iter().enumerate() {
        let mut edited = plan.clone();
        edit(&mut edited);
        fs::write(broker.other.path().join("plan.json"), edited.to_string()).unwrap();
        assert!(broker.apply().code == code && content(&broker.dir) == before, "edit {number}");
    }
}

#[test]
fn shorter_retention_needs_a_named_topic() {
    let broker = StoppedBroker::new(&[PLAIN, TXN, "lab-compact-7-0", "__transaction_state-0"], "log.retention.ms=-1");
    let nothing = broker.plan("").exits(0).out;
    assert!(nothing.contains("LARGEST PARTITION") && nothing.contains(TXN) && nothing.contains("--topic"), "{nothing}");
    for wrong in [
        "typo:retention.ms=1",
        "lab-compact-7:retention.ms=1",
        "__transaction_state:retention.ms=1",
        "lab-txn-6:retention.ms=-5",
        "lab-txn-6=1d",
    ] {
        let _ = broker.plan(&format!("--topic {wrong}")).exits(2);
    }
    let (plain, txn) = (broker.bases(PLAIN), broker.bases(TXN));
    let _ = broker.plan("--topic lab-txn-6:retention.bytes=30KiB").exits(0);
    let _ = broker.apply().exits(0);
    assert_eq!((broker.bases(PLAIN), broker.bases(TXN)), (plain, txn[txn.len() - 2..].to_vec()));
}

#[test]
fn properties_must_be_this_brokers() {
    let broker = StoppedBroker::new(&[PLAIN], "");
    let dir = format!("--log-dir {}", broker.dir.display());
    assert!(broker.run(&format!("disk free {dir}")).exits(2).err.contains("--properties"));
    for text in ["", "bootstrap.servers=localhost:9092", "version=1\nnode.id=1", "process.roles=broker\nnode.id=2"] {
        fs::write(broker.other.path().join("server.properties"), text).unwrap();
        assert!(broker.plan(&dir).exits(2).err.contains("server.properties"), "{text}");
    }
}

#[test]
fn shown_plan_is_approved_by_its_printed_command() {
    let broker = StoppedBroker::new(&[PLAIN, TXN], ALL_EXPIRED);
    let _ = broker.plan("").exits(0);
    let mut show = broker.command("show plan.json");
    show.env("COLUMNS", "80");
    let shown = trimtab_tests::trimtab::spawn_command(show).wait().exits(0).out;
    assert!(shown.lines().all(|line| line.chars().count() <= 80), "{shown}");
    let (view, next) = shown.split_once("\nThe plan has the digest").unwrap();
    let age = view.find("  - The topic settings").unwrap()..view.find("  - These deletions").unwrap();
    insta::assert_snapshot!("kafka", view.replace(&view[age], "  - (the age of the settings)\n"));
    for name in [TXN, "lab-txn-6", "kafka://lab-txn-6/0"] {
        let listed = broker.run(&format!("show plan.json {name} --output json")).exits(0).json();
        assert!(listed["items"][0]["directory"] == TXN && listed["items"][1].is_null(), "{name}: {listed}");
    }
    let _ = broker.run("apply plan.json --approve 0000000000000000").exits(3);
    let _ = broker.run(next.split_once("  trimtab ").unwrap().1).exits(0);
    assert_eq!(broker.bases(PLAIN), [324]);
}
