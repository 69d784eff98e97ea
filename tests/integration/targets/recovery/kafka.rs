//! Compares recovery with Kafka's own loader for every kind of damage, and starts real brokers on the result.
//!
//! Needs a JDK, Maven and its repository. The seeded log dir is created once and kept in the test cache.

use std::fs;
use std::path::{Path, PathBuf};

use trimtab_recovery::{CutPolicy, Options, Outcome};
use trimtab_tests::eventually;
use trimtab_tests::kafka::{KafkaRig, LoadOptions, LoadResult, Loader, UncleanLogDir, copy, unclean_log_dir};

use super::damage;
use super::support;

use damage::{Case, Dir, Expect};
use support::{differences, options, run, run_out_of_time, run_successfully};

const DAY_MS: i64 = 86_400_000;
/// A topic setting that trimtab must read from the metadata log. Kafka's loader receives it as an argument.
const DISORDER: &str = "disorder:index.interval.bytes:1024";

/// Seeds a log dir with every kind of data in 24 KiB segments, in 2 rounds. Only the first ends with a clean shutdown.
fn seeded_log_dir() -> (PathBuf, i64) {
    let kinds = ["gzip", "snappy", "lz4", "zstd", "headers", "keyed"];
    let mut first = vec!["create plain 2 internal.segment.bytes=24576".to_owned()];
    first.push("create idem 2 internal.segment.bytes=24576".to_owned());
    first.push("create txn 2 internal.segment.bytes=24576".to_owned());
    first.push("create lat 1 internal.segment.bytes=24576 message.timestamp.type=LogAppendTime".to_owned());
    first.push("create disorder 1 internal.segment.bytes=24576 index.interval.bytes=1024".to_owned());
    for kind in kinds {
        first.push(format!("create {kind} 1 internal.segment.bytes=24576"));
    }
    let mut rounds = vec![first, Vec::new()];
    for (i, round) in rounds.iter_mut().enumerate() {
        round.push(format!("fill plain 2 none 140000 400 4096 {i}"));
        round.push(format!("fill idem 2 idempotent 140000 400 4096 {i}"));
        round.push(format!("transactions txn 2 160000 400 4096 {i} {}", i == 1));
        round.push(format!("fill lat 1 none 60000 400 4096 {i}"));
        round.push(format!("fill disorder 1 disorder 60000 400 4096 {i}"));
        for kind in kinds {
            round.push(format!("fill {kind} 1 {kind} 60000 400 4096 {i}"));
        }
    }
    unclean_log_dir(&UncleanLogDir { name: "everything", settings: &[], rounds, heap_mb: 512 }).unwrap()
}

fn load<'a>(dir: &'a Path, now_ms: i64) -> LoadOptions<'a> {
    LoadOptions { dirs: vec![dir], threads: 1, now_ms, defaults: Vec::new(), topics: vec![DISORDER.to_owned()] }
}

/// Compares Kafka's result with ours. Kafka's marker holds a broker epoch; ours must be empty.
fn differences_from_kafka(theirs: &Path, ours: &Path) -> Vec<String> {
    assert_eq!(fs::read(ours.join(".kafka_cleanshutdown")).unwrap(), b"");
    let mut different = differences(theirs, ours);
    different.retain(|line| !line.starts_with(".kafka_cleanshutdown differs"));
    different
}

/// Applies the damage to two copies, recovers one with Kafka and one with trimtab, and compares them.
fn compare_with_kafka(loader: &mut Loader, source: &Path, now_ms: i64, case: &Case) -> Result<(), String> {
    let (name, expect, settings, apply_damage) = case;
    let top = tempfile::tempdir().unwrap();
    let (theirs, ours) = (top.path().join("theirs"), top.path().join("ours"));
    copy(source, &theirs).unwrap();
    apply_damage(&Dir::seeded(&theirs));
    copy(&theirs, &ours).unwrap();
    let mut load = load(&theirs, now_ms);
    load.defaults = settings.iter().map(|setting| setting.replace('=', ":")).collect();
    let verdict = loader.load(&load).unwrap();
    let mut options = Options { cut: CutPolicy::Discard, ..options(&ours, now_ms) };
    for setting in *settings {
        options.settings.add_default(setting).unwrap();
    }
    let report = run(&options);
    let fail = |what: &str| {
        Err(format!("{name}: {what}; Kafka: {verdict:?}; trimtab: {:?} {:?}", report.outcome, report.errors))
    };
    let started = matches!(verdict, LoadResult::Well { .. });
    match expect {
        Expect::Refuse if started || report.outcome != Outcome::Refused => fail("both should refuse"),
        Expect::OnlyTrimtabRefuses if report.outcome != Outcome::Refused => fail("trimtab should refuse"),
        Expect::Clean if report.outcome != Outcome::NothingToDo => fail("trimtab should have nothing to do"),
        Expect::Refuse | Expect::OnlyTrimtabRefuses => {
            if ours.join(".kafka_cleanshutdown").exists() {
                fail("a marker in a refused dir")
            } else {
                Ok(())
            }
        }
        Expect::Clean => Ok(()),
        Expect::Same | Expect::SameExcept(_) => {
            if !started || report.outcome != Outcome::Recovered {
                return fail("both should recover");
            }
            let exceptions: &[&str] = if let Expect::SameExcept(exceptions) = expect { exceptions } else { &[] };
            let mut different = differences_from_kafka(&theirs, &ours);
            different.retain(|line| !exceptions.iter().any(|part| line.contains(part)));
            if different.is_empty() { Ok(()) } else { fail(&different.join(", ")) }
        }
    }
}

fn compare_all_with_kafka(cases: &[Case], clock_shifts_ms: &[i64]) {
    let (source, seeded_ms) = seeded_log_dir();
    let mut loader = Loader::start().unwrap();
    for shift in clock_shifts_ms {
        let failed: Vec<String> = cases
            .iter()
            .filter_map(|case| compare_with_kafka(&mut loader, &source, seeded_ms + shift, case).err())
            .collect();
        assert!(failed.is_empty(), "{} of {} cases at {shift} ms:\n{}", failed.len(), cases.len(), failed.join("\n"));
    }
}

#[test]
#[ignore = "needs Kafka"]
fn damaged_logs_are_recovered_as_by_kafka() {
    compare_all_with_kafka(damage::LOGS, &[0]);
}

#[test]
#[ignore = "needs Kafka"]
fn damaged_indexes_and_snapshots_are_recovered_as_by_kafka() {
    compare_all_with_kafka(damage::INDEXES, &[0]);
}

#[test]
#[ignore = "needs Kafka"]
fn checkpoints_leftovers_and_names_are_handled_as_by_kafka() {
    compare_all_with_kafka(damage::OTHERS, &[0]);
}

#[test]
#[ignore = "needs Kafka"]
fn idle_producers_expire_as_in_kafka() {
    // No producer expires, then some (the first round is a few seconds older than the second), then all.
    compare_all_with_kafka(&damage::INDEXES[..8], &[-3_600_000, DAY_MS - 4_000, DAY_MS - 2_000, DAY_MS + 3_600_000]);
}

/// A small random number generator. Each failure prints its seed.
struct Random(u64);

impl Random {
    fn below(&mut self, n: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % n.max(1)
    }
}

/// Damages 1 to 3 random files of random partitions, and returns a description.
fn random_damage(dir: &Path, seed: u64) -> String {
    let mut random = Random(seed);
    let mut description = Vec::new();
    for _ in 0..=random.below(3) {
        let folders: Vec<PathBuf> =
            ["plain-0", "idem-0", "txn-0", "txn-1", "disorder-0"].iter().map(|name| dir.join(name)).collect();
        let folder = &folders[random.below(folders.len() as u64) as usize];
        let mut files: Vec<PathBuf> = fs::read_dir(folder).unwrap().map(|e| e.unwrap().path()).collect();
        files.retain(|path| path.file_name().unwrap().to_str().unwrap().starts_with('0'));
        files.sort();
        let file = &files[random.below(files.len() as u64) as usize];
        let size = fs::metadata(file).unwrap().len().min(100_000);
        let kind = random.below(8);
        description.push(format!("{kind} on {}", file.display()));
        match kind {
            0 => fs::remove_file(file).unwrap(),
            1 => damage::cut(file, random.below(size)),
            2 | 3 if size > 0 => damage::flip(file, random.below(size)),
            4 if size > 0 => damage::poke(file, random.below(size), &[0; 64][..(1 + random.below(63)) as usize]),
            5 => fs::write(dir.join("recovery-point-offset-checkpoint"), "").unwrap(),
            // The checksum does not cover offsets and epochs, so damage there is the hardest to handle.
            _ if file.extension().is_some_and(|e| e == "log") => {
                let all = damage::batches(file);
                if !all.is_empty() {
                    let batch = all[random.below(all.len() as u64) as usize];
                    let moved = batch.2 + random.below(60) as i64 - 30;
                    damage::poke(file, batch.0, &moved.to_be_bytes());
                }
            }
            _ => fs::write(file, vec![0xA5; random.below(200) as usize]).unwrap(),
        }
    }
    description.join(", ")
}

/// `TRIMTAB_DAMAGE_ROUNDS` sets the number of rounds (default 60), and `TRIMTAB_DAMAGE_SEED` the first seed.
#[test]
#[ignore = "needs Kafka"]
fn random_damage_is_recovered_as_by_kafka() {
    let number = |name: &str, default| std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default);
    let (source, seeded_ms) = seeded_log_dir();
    let mut loader = Loader::start().unwrap();
    let first = number("TRIMTAB_DAMAGE_SEED", 1);
    let mut failed = Vec::new();
    let mut refused = 0;
    for seed in first..first + number("TRIMTAB_DAMAGE_ROUNDS", 60) {
        let top = tempfile::tempdir().unwrap();
        let (theirs, ours) = (top.path().join("theirs"), top.path().join("ours"));
        copy(&source, &theirs).unwrap();
        let description = random_damage(&theirs, seed * 7_919);
        copy(&theirs, &ours).unwrap();
        let verdict = loader.load(&load(&theirs, seeded_ms)).unwrap();
        let report = run(&Options { cut: CutPolicy::Discard, ..options(&ours, seeded_ms) });
        let outcome = match (&verdict, report.outcome) {
            (LoadResult::Not(_), Outcome::Refused) => {
                refused += 1;
                continue;
            }
            (LoadResult::Well { .. }, Outcome::Recovered) => differences_from_kafka(&theirs, &ours).join("; "),
            _ => format!("Kafka {verdict:?}, trimtab {:?} {:?}", report.outcome, report.errors),
        };
        if !outcome.is_empty() {
            failed.push(format!("seed {seed} ({description}): {outcome}"));
        }
    }
    eprintln!("{refused} rounds were refused by both");
    assert!(failed.is_empty(), "{} rounds:\n{}", failed.len(), failed.join("\n"));
}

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

fn recovered_lines(log: &str) -> Vec<&str> {
    log.lines()
        .filter(|line| line.contains("Recovering unflushed segment") && !line.contains("__cluster_metadata"))
        .collect()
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

/// Kafka finishes a recovery that the time limit interrupted, with the same result as on an untouched copy.
#[test]
#[ignore = "needs Kafka"]
fn kafka_finishes_a_recovery_stopped_by_the_time_limit() {
    let (source, now_ms) = seeded_log_dir();
    let top = tempfile::tempdir().unwrap();
    let (ours, theirs) = (top.path().join("ours"), top.path().join("theirs"));
    let mut loader = Loader::start().unwrap();
    for good in [5, 40] {
        for dir in [&ours, &theirs] {
            fs::remove_dir_all(dir).ok();
            copy(&source, dir).unwrap();
            let damaged = dir.join("plain-0");
            let logs = fs::read_dir(&damaged).unwrap().map(|e| e.unwrap().path());
            let log = logs.filter(|p| p.extension().is_some_and(|e| e == "log")).max().unwrap();
            let size = fs::metadata(&log).unwrap().len();
            fs::File::options().write(true).open(&log).unwrap().set_len(size - 7).unwrap();
        }
        let report = run_out_of_time(&options(&ours, now_ms), good);
        assert_eq!(report.outcome, Outcome::Stopped);
        assert!(!ours.join(".kafka_cleanshutdown").exists());
        for dir in [&ours, &theirs] {
            assert!(matches!(loader.load(&load(dir, now_ms)).unwrap(), LoadResult::Well { .. }));
        }
        fs::remove_file(ours.join(".trimtab-recovery.journal")).unwrap();
        assert_eq!(differences(&theirs, &ours), Vec::<String>::new(), "after {good} segments");
    }
}

#[test]
#[ignore = "needs Kafka"]
fn an_open_transaction_continues_and_every_record_is_read_back() {
    let mut rig = KafkaRig::builder().start().unwrap();
    let mut client = rig.client().unwrap();
    for command in [
        "create t 2 internal.segment.bytes=24576",
        "fill t 2 none 120000 400 4096 1",
        "begin one",
        "send one t 0 50",
        "begin two",
        "send two t 1 50",
    ] {
        client.run(command).unwrap();
    }
    let before = client.run("read t uncommitted").unwrap();
    rig.kill9().unwrap();
    run_successfully(&options(rig.log_dir(), trimtab_tests::now_ms()));
    rig.start().unwrap();
    assert!(rig.log_text().unwrap().contains("Skipping recovery of"));
    assert_eq!(client.run("read t uncommitted").unwrap(), before);
    // The same producers continue their open transactions.
    client.run("send one t 0 7").unwrap();
    client.run("commit one").unwrap();
    client.run("abort two").unwrap();
    let count = |text: &str| text.split(' ').next().unwrap().parse::<u64>().unwrap();
    let all = client.run("read t uncommitted").unwrap();
    assert_eq!(count(&all), count(&before) + 7);
    // The broker writes transaction markers after it replies.
    eventually!("all but the 50 aborted records", count(&client.run("read t committed").unwrap()), |committed| {
        *committed == count(&before) + 7 - 50
    });
}

#[test]
#[ignore = "needs Kafka"]
fn broker_killed_under_load_does_not_repeat_the_recovery() {
    let mut rig = KafkaRig::builder().start().unwrap();
    let mut client = rig.client().unwrap();
    client.run("create load 3 internal.segment.bytes=262144").unwrap();
    for partition in 0..3 {
        // A new leader could reject the first batch of a stream and accept the second, which blocks the producer.
        client.run(&format!("produce load {partition} 1")).unwrap();
        client.run(&format!("stream load {partition} 600")).unwrap();
    }
    let segments = |partition| {
        let files = fs::read_dir(rig.log_dir().join(format!("load-{partition}"))).into_iter().flatten().flatten();
        files.filter(|file| file.path().extension().is_some_and(|e| e == "log")).count()
    };
    eventually!("10 segments in each partition", [0, 1, 2].map(segments), |counts| counts.iter().all(|n| *n >= 10));
    rig.kill9().unwrap();
    drop(client);
    let copied = tempfile::tempdir().unwrap();
    let theirs = copied.path().join("logs");
    copy(rig.log_dir(), &theirs).unwrap();
    let now = trimtab_tests::now_ms();
    run_successfully(&options(rig.log_dir(), now));
    Loader::start().unwrap().load(&LoadOptions { topics: Vec::new(), ..load(&theirs, now) }).unwrap();
    assert_eq!(differences_from_kafka(&theirs, rig.log_dir()), Vec::<String>::new());
    rig.start().unwrap();
    assert_eq!(recovered_lines(&rig.log_text().unwrap()), Vec::<&str>::new());
    let read = rig.client().unwrap().run("read load uncommitted").unwrap();
    assert!(!read.starts_with("0 "), "{read}");
    log_dir_lock_excludes_both_trimtab_and_the_broker(rig);
}

fn log_dir_lock_excludes_both_trimtab_and_the_broker(mut rig: KafkaRig) {
    for check in [false, true] {
        let report = run(&Options { check, ..options(rig.log_dir(), 0) });
        assert_eq!(report.outcome, Outcome::Refused);
        let pid = rig.pid().unwrap().to_string();
        assert!(report.errors[0].contains(&format!("process {pid}")), "{:?}", report.errors);
    }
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
