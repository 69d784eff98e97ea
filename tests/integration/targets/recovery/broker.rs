//! A real broker is killed, and starts on the recovered log dir.

use std::fs;

use trimtab_recovery::{Options, Outcome};
use trimtab_tests::eventually;
use trimtab_tests::kafka::{KafkaRig, LoadOptions, Loader, copy};

use super::kafka::{differences_from_kafka, load};
use super::support::{options, run, run_successfully};

fn recovered_lines(log: &str) -> Vec<&str> {
    log.lines()
        .filter(|line| line.contains("Recovering unflushed segment") && !line.contains("__cluster_metadata"))
        .collect()
}

pub(super) fn broker_killed_under_load_skips_recovery_and_continues_its_transactions(loader: &Loader) {
    let mut rig = KafkaRig::builder().start().unwrap();
    let (mut client, mut streaming) = (rig.client().unwrap(), rig.client().unwrap());
    for command in [
        "create t 2 internal.segment.bytes=24576",
        "fill t 2 none 120000 400 4096 1",
        "begin one",
        "send one t 0 50",
        "begin two",
        "send two t 1 50",
        "create load 3 internal.segment.bytes=65536",
    ] {
        client.run(command).unwrap();
    }
    let before = client.run("read t uncommitted").unwrap();
    // A new leader could reject the first batch of a stream and accept the second, which blocks the producer.
    for command in ["produce load {} 1", "stream load {} 600"] {
        for partition in ["0", "1", "2"] {
            streaming.run(&command.replace("{}", partition)).unwrap();
        }
    }
    let segments = |partition| {
        let files = fs::read_dir(rig.log_dir().join(format!("load-{partition}"))).into_iter().flatten().flatten();
        files.filter(|file| file.path().extension().is_some_and(|e| e == "log")).count()
    };
    eventually!("10 segments in each partition", [0, 1, 2].map(segments), |counts| counts.iter().all(|n| *n >= 10));
    rig.kill9().unwrap();
    drop(streaming);

    let (copied, now) = (tempfile::tempdir().unwrap(), trimtab_tests::now_ms());
    let theirs = copied.path().join("logs");
    copy(rig.log_dir(), &theirs).unwrap();
    run_successfully(&options(rig.log_dir(), now));
    loader.load(&LoadOptions { topics: Vec::new(), ..load(&theirs, now) }).unwrap();
    assert_eq!(differences_from_kafka(&theirs, rig.log_dir()), Vec::<String>::new());

    rig.start().unwrap();
    let log = rig.log_text().unwrap();
    assert!(log.contains("Skipping recovery of"), "{log}");
    assert_eq!(recovered_lines(&log), Vec::<&str>::new());
    assert_eq!(client.run("read t uncommitted").unwrap(), before);
    let count = |text: &str| text.split(' ').next().unwrap().parse::<u64>().unwrap();
    assert!(count(&client.run("read load uncommitted").unwrap()) > 0);
    // The same producers continue their open transactions.
    client.run("send one t 0 7").unwrap();
    client.run("commit one").unwrap();
    client.run("abort two").unwrap();
    assert_eq!(count(&client.run("read t uncommitted").unwrap()), count(&before) + 7);
    // The broker writes transaction markers after it replies.
    eventually!("all but the 50 aborted records", count(&client.run("read t committed").unwrap()), |committed| {
        *committed == count(&before) + 7 - 50
    });
    drop(client);
    log_dir_lock_excludes_both_trimtab_and_the_broker(rig);
}

fn log_dir_lock_excludes_both_trimtab_and_the_broker(mut rig: KafkaRig) {
    for check in [false, true] {
        let report = run(&Options { check, ..options(rig.log_dir(), 0) });
        assert_eq!(report.outcome, Outcome::Refused);
        let pid = rig.pid().unwrap().to_string();
        assert!(report.errors[0].contains(&format!("process {pid}")), "{:?}", report.errors);
    }
    super::retention::report::running_broker_is_explained_but_not_freed(&rig);
    rig.kill9().unwrap();
    // A broker exits if another process holds the lock.
    let lock = fs::File::options().write(true).open(rig.log_dir().join(".lock")).unwrap();
    lock_exclusively(&lock);
    assert!(rig.start().is_err());
    assert!(rig.log_text().unwrap().contains("Failed to acquire lock"));
}

fn lock_exclusively(file: &fs::File) {
    rustix::fs::fcntl_lock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
}

mod soak {
    use trimtab_tests::kafka::{KafkaRig, copy};

    use super::recovered_lines;
    use crate::recovery::support::{differences, options, run_successfully};

    /// Starts a broker, produces and kills it. The log dir is new, so its producers have not expired.
    fn killed_broker(builder: trimtab_tests::kafka::Builder) -> KafkaRig {
        let mut rig = builder.start().unwrap();
        let mut client = rig.client().unwrap();
        for command in [
            "create plain 2 internal.segment.bytes=24576",
            "create txn 2 internal.segment.bytes=24576",
            "fill plain 2 idempotent 140000 400 4096 1",
            "transactions txn 2 160000 400 4096 1 true",
            // A new producer waits for the markers of its predecessor. Otherwise the next start could write them, with its
            // own timestamps.
            "begin txn-2",
            "begin txn-3",
        ] {
            client.run(command).unwrap();
        }
        drop(client);
        rig.kill9().unwrap();
        rig
    }

    #[test]
    #[ignore = "needs Kafka"]
    fn broker_skips_recovery_and_has_the_same_files_as_its_twin() {
        let mut rig = killed_broker(KafkaRig::builder());
        let twin = tempfile::tempdir().unwrap();
        let twin_logs = twin.path().join("logs");
        copy(rig.log_dir(), &twin_logs).unwrap();
        run_successfully(&options(rig.log_dir(), trimtab_tests::now_ms()));
        rig.start().unwrap();
        let log = rig.log_text().unwrap();
        assert!(log.contains("Skipping recovery of"), "{log}");
        assert_eq!(recovered_lines(&log), Vec::<&str>::new());
        rig.stop().unwrap();
        let mut other = KafkaRig::builder().log_dirs(&[&twin_logs]).folder(twin.path()).start().unwrap();
        assert!(!recovered_lines(&other.log_text().unwrap()).is_empty(), "the twin must recover by itself");
        other.stop().unwrap();
        let mut different = differences(rig.log_dir(), &twin_logs);
        different.retain(|line| !line.starts_with(".kafka_cleanshutdown "));
        assert_eq!(different, Vec::<String>::new());
    }
}
