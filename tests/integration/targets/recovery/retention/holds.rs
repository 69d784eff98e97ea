//! Protections and rules, and the warnings about what they cannot keep.

use std::fs;
use std::path::Path;

use trimtab_tests::kafka::copy;

use super::fixture::{ALL_EXPIRED, APPLY, METADATA, PLAIN, StoppedBroker, TXN, set_offset};
use crate::recovery::damage::{UNIQUE, cut};

/// The risk and the bytes that `plan.json` reports for a directory.
fn exposure(broker: &StoppedBroker, directory: &str) -> Option<(String, Option<u64>)> {
    let plan = broker.saved_plan();
    let mut exposed = plan["selection"]["exposed"].as_array().unwrap().iter();
    let found = exposed.find(|entry| Path::new(entry["path"].as_str().unwrap()).ends_with(directory))?;
    Some((found["risk"].as_str().unwrap().to_owned(), found["bytes"].as_u64()))
}

#[test]
fn protections_and_rules_bind_the_plan_and_its_execution() {
    let all =
        [PLAIN, "lab-plain-0-1", TXN, "lab-gzip-1-0", "lab-idem-5-0", "lab-lz4-3-0", "lab-zstd-4-0", "lab-ooo-9-0"];
    let broker = StoppedBroker::new(&all, ALL_EXPIRED);
    let config = "protect = ['kafka://lab-gzip-*']\n[[rules]]\nmatch = ['lab-idem-5']\naction = 'keep'\n\
                  [[rules]]\nmatch = ['kafka://lab-lz4-3']\nsize = '30KiB'\n[[rules]]\nmatch = ['lab-ooo-9']\nretention = '36500d'\n";
    fs::write(broker.other.path().join("trimtab.toml"), config).unwrap();
    let _ = broker.run("protect kafka://lab-plain-0/1 --by legal").exits(0);
    let _ = broker.run("protect kafka://lab-plian-0 --by legal").exits(0);
    let planned = broker.plan("--config trimtab.toml --exclude lab-zstd-4-0 --exclude typo").exits(0);
    assert_eq!(planned.err.matches("matches no partition").count(), 2, "{planned:?}");
    assert!(planned.out.contains("1 stored protection ") && planned.err.contains("the broker deletes their expired"));
    assert_eq!(broker.saved_plan()["selection"]["exposed"].as_array().unwrap().len(), 6);
    assert_eq!(broker.planned(), ["lab-lz4-3-0", PLAIN, TXN]);

    let _ = broker.run("protect lab-txn-6 --by legal").exits(0);
    let before = (broker.bases(TXN), broker.bases("lab-plain-0-1"));
    // Another state directory lacks the protections of the plan's.
    assert!(broker.run(&format!("{APPLY} --state-dir new")).exits(2).err.contains("is protected in"));
    let applied = broker.run(&format!("{APPLY} --config trimtab.toml")).exits(4);
    assert!(applied.out.contains("skipped  lab-txn-6-0: legal protects"), "{applied:?}");
    assert!(all.iter().all(|name| applied.err.contains(name) == (*name != PLAIN)), "{applied:?}");
    assert_eq!((broker.bases(TXN), broker.bases("lab-plain-0-1")), before);
    assert_eq!((broker.bases(PLAIN).len(), broker.bases("lab-lz4-3-0").len()), (1, 3));

    assert!(broker.run("protect --list").exits(0).out.contains("kafka://lab-plain-0/1"));
    assert!(broker.plan("--state-dir typo").exits(0).out.contains("2 stored protections"));
    let _ = broker.run("protect kafka://lab-plain-0/1 --by legal --remove").exits(0);
    let _ = broker.plan("").exits(0);
    assert!(broker.planned().contains(&"lab-plain-0-1".to_owned()));
}

#[test]
fn protection_survives_named_targets_and_a_replaced_state_directory() {
    let broker = StoppedBroker::new(&[PLAIN, TXN], ALL_EXPIRED);
    let config =
        "state_dir = 'configured'\n[targets.east]\nsystem = 'jetstream'\njetstream.url = 'nats://127.0.0.1:1'\n";
    fs::write(broker.other.path().join("trimtab.toml"), config).unwrap();
    let _ = broker.run("protect kafka://lab-txn-6 --by legal --config trimtab.toml").exits(0);
    for flags in ["--config trimtab.toml", "--config trimtab.toml --state-dir spare"] {
        let _ = broker.plan(flags).exits(0);
        assert_eq!(broker.planned(), [PLAIN], "{flags}");
    }
}

#[test]
fn kafka_name_keeps_its_topic_wherever_the_configuration_has_it() {
    let broker = StoppedBroker::new(&[PLAIN, TXN], ALL_EXPIRED);
    let target = "[targets.east]\nsystem = 'jetstream'\njetstream.url = 'nats://127.0.0.1:1'";
    // Only the target's own resource is meant by a name without a scheme.
    let names = "['kafka://lab-txn-6', 'lab-plain-0']";
    let configs = [
        format!("{target}\nprotect = {names}"),
        format!("{target}\n[[targets.east.rules]]\nmatch = {names}\nretention = '36500d'"),
        format!("[[rules]]\ntarget = 'pulsar'\nmatch = {names}\nprotect = {{ by = 'legal' }}"),
        "[[rules]]\nstale_after = '30d'\n[[rules]]\nmatch = ['kafka://lab-txn-6']\naction = 'keep'".to_owned(),
    ];
    let planned = configs.map(|config| {
        fs::write(broker.other.path().join("trimtab.toml"), config).unwrap();
        let _ = broker.plan("--config trimtab.toml").exits(0);
        broker.planned()
    });
    assert_eq!(planned, [[PLAIN]; 4]);
}

#[test]
fn name_that_covers_no_partition_is_reported_and_not_counted() {
    let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
    let config =
        "protect = ['listed', 'acme/listed']\n[[rules]]\nmatch = ['kafka://ruled', 'acme/ruled/*']\nsize = '1MiB'";
    fs::write(broker.other.path().join("trimtab.toml"), config).unwrap();
    for name in ["stored", "acme/orders", "ledger/42"] {
        let _ = broker.run(&format!("protect {name} --by legal")).exits(0);
    }
    let planned = broker.plan("--config trimtab.toml").exits(0);
    let warnings = planned.err.lines().filter(|line| line.contains("matches no partition"));
    assert_eq!(
        Vec::from_iter(warnings.filter_map(|line| line.split('"').nth(1))),
        ["stored", "listed", "kafka://ruled"]
    );
    assert!(planned.out.contains("No protection is stored"), "{planned:?}");
}

#[test]
fn every_held_directory_that_the_broker_can_shorten_is_named() {
    let kept @ [unreadable, invalid, moving, tiered, padded, unexpired, compacted] =
        ["lab-idem-5-0", "lab-snappy-2-0", "lab-gzip-1-0", "lab-lz4-3-0", "lab-zstd-4-0", TXN, "lab-compact-7-0"];
    let broker = StoppedBroker::new(&[&kept[..], &[PLAIN]].concat(), ALL_EXPIRED);
    let [future, deleted, stray] = ["future", "delete", "stray"].map(|kind| format!("{moving}.{UNIQUE}-{kind}"));
    for name in [&future, &deleted, &stray] {
        copy(&broker.dir.join(moving), &broker.dir.join(name)).unwrap();
    }
    broker.make_unreadable(unreadable);
    broker.set_topic("lab-snappy-2", "retention.ms", "soon");
    broker.set_topic("lab-lz4-3", "remote.storage.enable", "true");
    ["lab-zstd-4", "lab-txn-6"].iter().for_each(|topic| broker.set_topic(topic, "retention.ms", "1000000000000"));
    cut(&broker.file(padded, 0, "timeindex"), 10_485_756);
    set_offset(&broker.dir, "replication-offset-checkpoint", PLAIN, Some(0));
    let _ = broker.run("protect kafka://lab-* --by legal").exits(0);

    let (planned, applied) = (broker.plan("").exits(4), broker.apply().exits(0));
    for (name, expected) in [
        (unreadable, Some(("unknown", None))),
        (invalid, Some(("unknown", None))),
        (tiered, Some(("unknown", None))),
        (PLAIN, Some(("expired", Some(broker.log_bytes(PLAIN))))),
        (moving, Some(("expired", Some(broker.log_bytes(moving))))),
        (&future, Some(("expired", Some(broker.log_bytes(moving))))),
        (&deleted, Some(("deleted", Some(broker.log_bytes(moving))))),
        (padded, Some(("expired", Some(broker.file(padded, 0, "log").metadata().unwrap().len())))),
        (unexpired, None),
        (compacted, None),
        (&stray, None),
    ] {
        assert_eq!(exposure(&broker, name), expected.map(|(risk, bytes)| (risk.to_owned(), bytes)), "{name}");
        for ended in [&planned, &applied] {
            assert_eq!(ended.err.contains(&format!("/{name} (at risk")), expected.is_some(), "{name}: {ended:?}");
        }
    }
    fs::remove_dir_all(broker.dir.join(METADATA)).unwrap();
    let _ = broker.plan("").exits(4);
    assert_eq!(exposure(&broker, unexpired), Some(("unknown".to_owned(), None)));
}

#[test]
fn longer_topic_retention_and_later_protection_get_the_warning() {
    let broker = StoppedBroker::new(&[PLAIN, TXN, "lab-gzip-1-0"], "log.retention.ms=-1\nlog.retention.bytes=0");
    set_offset(&broker.dir, "replication-offset-checkpoint", "lab-gzip-1-0", Some(0));
    broker.set_topic("lab-txn-6", "retention.bytes", "90000");
    let _ = broker.plan("--topic lab-plain-0:retention.bytes=30000 --topic lab-txn-6:retention.bytes=30000").exits(0);
    let _ = broker.run("protect kafka://lab-gzip-1 --by legal").exits(0);
    let applied = broker.apply().exits(0);
    assert_eq!([PLAIN, TXN, "lab-gzip-1-0"].map(|name| applied.err.contains(name)), [true, false, true], "{applied:?}");
    assert_eq!(exposure(&broker, PLAIN), Some(("expired".to_owned(), Some(broker.log_bytes(PLAIN)))));
}

#[test]
fn empty_plan_warns_of_a_later_protection() {
    let broker = StoppedBroker::new(&[PLAIN], ALL_EXPIRED);
    set_offset(&broker.dir, "replication-offset-checkpoint", PLAIN, Some(0));
    let _ = broker.plan("--move-to moved").exits(0);
    let _ = broker.run("protect kafka://lab-plain-0 --by legal").exits(0);
    let applied = broker.apply().exits(0);
    assert!(applied.out.contains("no actions") && applied.err.contains(&format!("{PLAIN} (at risk")), "{applied:?}");
    assert_eq!(broker.run("apply plan.json --output json").exits(0).out, "");
    assert!(!broker.other.path().join("moved").exists());
}
