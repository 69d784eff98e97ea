//! Compares recovery with Kafka's own loader for every kind of damage.
//!
//! Needs a JDK, Maven and its repository. The seeded log dir is created once and kept in the test cache.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use trimtab_recovery::{CutPolicy, Options, Outcome, RunReport};
use trimtab_tests::kafka::{LoadOptions, LoadResult, Loader, UncleanLogDir, copy, unclean_log_dir};

use super::damage::{self, Case, Dir, Expect};
use super::support::{differences, in_memory, keep_only, options, run, run_out_of_time};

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

pub(super) fn load<'a>(dir: &'a Path, now_ms: i64) -> LoadOptions<'a> {
    LoadOptions { dirs: vec![dir], threads: 1, now_ms, defaults: Vec::new(), topics: vec![DISORDER.to_owned()] }
}

/// Compares Kafka's result with ours. Kafka's marker holds a broker epoch; ours must be empty.
pub(super) fn differences_from_kafka(theirs: &Path, ours: &Path) -> Vec<String> {
    assert_eq!(fs::read(ours.join(".kafka_cleanshutdown")).unwrap(), b"");
    let mut different = differences(theirs, ours);
    different.retain(|line| !line.starts_with(".kafka_cleanshutdown differs"));
    different
}

/// Kafka keeps a faulty index of a flushed segment. trimtab must name the segment, and restore the indexes of `pristine`
/// if the segment itself is intact.
fn differences_besides_faulty_indexes(theirs: &Path, ours: &Path, pristine: &Path, report: &RunReport) -> Vec<String> {
    let mut different = differences_from_kafka(theirs, ours);
    for partition in &report.dirs[0].partitions {
        let named =
            partition.warnings.iter().filter_map(|warning| warning.strip_prefix("segment ")?.split_once(" is flushed"));
        for segment in named.map(|(base, _)| format!("{}/{base:0>20}", partition.folder)) {
            let is_pristine = |suffix| {
                fs::read(ours.join(&segment).with_extension(suffix)).ok()
                    == fs::read(pristine.join(&segment).with_extension(suffix)).ok()
            };
            for suffix in ["index", "timeindex"].into_iter().filter(|suffix| !is_pristine("log") || is_pristine(suffix))
            {
                different.retain(|line| !line.starts_with(&format!("{segment}.{suffix} ")));
            }
        }
    }
    different
}

/// Applies the damage to two copies, recovers one with Kafka and one with trimtab, and compares them.
fn compare_with_kafka(loader: &Loader, source: &Path, now_ms: i64, case: &Case) -> Result<(), String> {
    let (name, expect, settings, apply_damage) = case;
    let top = in_memory();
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
        // The marker is added to a killed broker's files, whose preallocated indexes are then faulty.
        Expect::Clean if !report.errors.is_empty() || !report.dirs[0].partitions.is_empty() => {
            fail("trimtab should recover no partition")
        }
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
            let mut different = differences_besides_faulty_indexes(&theirs, &ours, source, &report);
            different.retain(|line| !exceptions.iter().any(|part| line.contains(part)));
            if different.is_empty() { Ok(()) } else { fail(&different.join(", ")) }
        }
    }
}

/// The partitions that the kinds of damage change, and the metadata log.
const DAMAGED: &[&str] = &["plain-0", "idem-0", "txn-0", "__cluster_metadata-0"];

/// No producer expires, then some (the first round is a few seconds older than the second), then all.
const EXPIRY_SHIFTS_MS: &[i64] = &[-3_600_000, DAY_MS - 4_000, DAY_MS - 2_000, DAY_MS + 3_600_000];

/// Compares the results for the partitions `only`, or else for the whole log dir.
fn compare_all_with_kafka(loader: &Loader, cases: &[Case], clock_shifts_ms: &[i64], only: Option<&[&str]>) {
    let ((seeded, seeded_ms), top) = (seeded_log_dir(), in_memory());
    let source = top.path().join("source");
    copy(&seeded, &source).unwrap();
    if let Some(only) = only {
        keep_only(&source, only);
    }
    for shift in clock_shifts_ms {
        let failed: Vec<String> = cases
            .iter()
            .filter_map(|case| compare_with_kafka(loader, &source, seeded_ms + shift, case).err())
            .collect();
        assert!(failed.is_empty(), "{} of {} cases at {shift} ms:\n{}", failed.len(), cases.len(), failed.join("\n"));
    }
}

pub(super) fn every_kind_of_data_is_recovered_as_by_kafka(loader: &Loader) {
    compare_all_with_kafka(loader, &[*damage::named("none")], &[0], None);
}

pub(super) fn damaged_logs_are_recovered_as_by_kafka(loader: &Loader) {
    compare_all_with_kafka(loader, damage::LOGS, &[0], Some(DAMAGED));
}

pub(super) fn damaged_indexes_and_snapshots_are_recovered_as_by_kafka(loader: &Loader) {
    compare_all_with_kafka(loader, damage::INDEXES, &[0], Some(DAMAGED));
}

pub(super) fn checkpoints_leftovers_and_names_are_handled_as_by_kafka(loader: &Loader) {
    compare_all_with_kafka(loader, damage::OTHERS, &[0], Some(DAMAGED));
}

pub(super) fn idle_producers_expire_as_in_kafka(loader: &Loader) {
    let cases = ["none", "no offset index and no snapshot anywhere, transactional"].map(|name| *damage::named(name));
    compare_all_with_kafka(loader, &cases, EXPIRY_SHIFTS_MS, Some(DAMAGED));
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

pub(super) fn random_damage_is_recovered_as_by_kafka(loader: &Loader) {
    compare_random_damage(loader, 1..4);
}

fn compare_random_damage(loader: &Loader, seeds: Range<u64>) {
    let (source, seeded_ms) = seeded_log_dir();
    let mut failed = Vec::new();
    let mut refused = 0;
    for seed in seeds {
        let top = in_memory();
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
            (LoadResult::Well { .. }, Outcome::Recovered) => {
                differences_besides_faulty_indexes(&theirs, &ours, &source, &report).join("; ")
            }
            _ => format!("Kafka {verdict:?}, trimtab {:?} {:?}", report.outcome, report.errors),
        };
        if !outcome.is_empty() {
            failed.push(format!("seed {seed} ({description}): {outcome}"));
        }
    }
    eprintln!("{refused} rounds were refused by both");
    assert!(failed.is_empty(), "{} rounds:\n{}", failed.len(), failed.join("\n"));
}

/// Kafka finishes a recovery that the time limit interrupted, with the same result as on an untouched copy.
pub(super) fn kafka_finishes_a_recovery_stopped_by_the_time_limit(loader: &Loader) {
    let (source, now_ms) = seeded_log_dir();
    let top = in_memory();
    let (ours, theirs) = (top.path().join("ours"), top.path().join("theirs"));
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

mod soak {
    use trimtab_tests::random::SeededRng;

    use super::{EXPIRY_SHIFTS_MS, Loader, compare_all_with_kafka, compare_random_damage, damage};

    #[test]
    #[ignore = "needs Kafka"]
    fn all_damage_is_recovered_as_by_kafka_beside_other_partitions() {
        let cases = [damage::LOGS, damage::INDEXES, damage::OTHERS].concat();
        compare_all_with_kafka(&Loader::start().unwrap(), &cases, &[0], None);
    }

    #[test]
    #[ignore = "needs Kafka"]
    fn idle_producers_expire_as_in_kafka() {
        compare_all_with_kafka(&Loader::start().unwrap(), &damage::INDEXES[..8], EXPIRY_SHIFTS_MS, None);
    }

    /// `TRIMTAB_DAMAGE_ROUNDS` sets the number of rounds (default 60), and `TRIMTAB_DAMAGE_SEED` the first seed.
    #[test]
    #[ignore = "needs Kafka"]
    fn random_damage_is_recovered_as_by_kafka() {
        let number = |name: &str, default| std::env::var(name).ok().and_then(|v| v.parse().ok()).unwrap_or(default);
        let first = number("TRIMTAB_DAMAGE_SEED", SeededRng::new().below(1_000_000));
        compare_random_damage(&Loader::start().unwrap(), first..first + number("TRIMTAB_DAMAGE_ROUNDS", 60));
    }
}
