//! Recovery on real small file systems: nearly full ones, and log dirs that are mount points.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use trimtab_tests::kafka::{LoadOptions, LoadResult, Loader, copy};
use trimtab_tests::small_disk::{self, free_kib, leave_kib};

use super::damage::{UNIQUE, cut};
use super::support::{ACTIVE, FIXTURE_NOW, MARKER, content, fixture, recover_dirs, tear};

pub(super) fn on_small_disk(test: impl FnOnce(&Path)) {
    small_disk::run_on(16, test);
}

fn fresh_log_dir(disk: &Path) -> PathBuf {
    let dir = disk.join("data");
    for old in ["filler", "data", "data.trimtab-cut"].map(|name| disk.join(name)) {
        fs::remove_dir_all(&old).or_else(|_| fs::remove_file(&old)).ok();
    }
    copy(&fixture().1, &dir).unwrap();
    dir
}

/// The logs that Kafka's loader leaves, if it starts.
fn logs_after_load(loader: &Loader, dirs: &Path) -> Option<Vec<(String, Vec<u8>)>> {
    let topics = vec!["lab-ooo-9:index.interval.bytes:1024".to_owned()];
    let loaded =
        loader.load(&LoadOptions { dirs: vec![dirs], threads: 1, now_ms: FIXTURE_NOW, defaults: vec![], topics });
    let logs = content(dirs).into_iter().filter(|(name, _)| name.contains('/') && name.ends_with(".log"));
    matches!(loaded.unwrap(), LoadResult::Well { .. }).then(|| logs.collect())
}

pub(super) fn kafka_loads_the_same_records_however_little_space_is_free(loader: &Loader, disk: &Path) {
    let prepare = |kib| {
        let dir = fresh_log_dir(disk);
        tear(&dir, ACTIVE);
        leave_kib(disk, kib);
        dir
    };
    let complete = logs_after_load(loader, &prepare(4096));
    assert!(complete.is_some());
    let mut codes = Vec::new();
    for (kib, flags) in
        [(0, "--discard"), (128, "--discard"), (1488, "--threads=2"), (1488, "--discard"), (2048, "--threads=2")]
    {
        let dir = prepare(kib);
        let before = content(&dir);
        let predicted = recover_dirs(&[&dir], &[flags, "--check"]);
        let ended = recover_dirs(&[&dir], &[flags]).exits(predicted.code);
        codes.push(ended.code);
        if ended.code == 0 {
            assert!(logs_after_load(loader, &dir) == complete, "{kib} KiB, {flags}");
        } else {
            // The broker finds exactly what it would have found without trimtab.
            assert!(content(&dir) == before && free_kib(disk) == kib, "{kib} KiB, {flags}");
            assert_eq!(ended.err.matches("recovery needs").count(), 1, "{}", ended.err);
        }
    }
    assert_eq!(codes, [1, 1, 1, 0, 0]);
}

#[test]
fn leftovers_are_removed_first_on_a_full_disk() {
    on_small_disk(|disk| {
        let dir = fresh_log_dir(disk);
        // In the last partition, so that the others need its space before its own turn.
        let leftover = dir.join("lab-zstd-4-1/00000000000000000000.log.deleted");
        fs::write(&leftover, vec![1; 2 << 20]).unwrap();
        leave_kib(disk, 0);
        let _ = recover_dirs(&[&dir], &["--check"]).exits(0);
        assert!(leftover.exists());
        // The temporary directory is full too.
        let mut command = super::support::recover_command(&[&dir], &[]);
        command.env("TMPDIR", disk);
        let _ = trimtab_tests::trimtab::spawn_command(command).wait().exits(0);
        let (_top, roomy) = fixture();
        let _ = recover_dirs(&[&roomy], &[]).exits(0);
        assert!(content(&dir) == content(&roomy) && !leftover.exists());
    });
}

#[test]
fn full_disk_reports_its_usage_and_deletes_nothing() {
    on_small_disk(|disk| {
        let dir = fresh_log_dir(disk);
        let [stray, deleted] = ["stray", "delete"].map(|kind| format!("old-0.{UNIQUE}-{kind}"));
        for name in [&stray, &deleted] {
            copy(&dir.join("lab-gzip-1-0"), &dir.join(name)).unwrap();
        }
        fs::write(dir.join("heap.hprof"), vec![1; 1 << 20]).unwrap();
        leave_kib(disk, 0);
        let before = content(&dir);
        let settings = tempfile::NamedTempFile::new().unwrap();
        let report = |retention: &str| {
            fs::write(&settings, retention).unwrap();
            recover_dirs(&[&dir], &["--properties", settings.path().to_str().unwrap()]).exits(1).out
        };
        let line = |out: &str, what: &str| out.lines().find(|line| line.contains(what)).unwrap_or_default().to_owned();
        let out = report("log.retention.ms=1");
        assert!(line(&out, "in stray directories").contains(&format!("{stray} (")), "{out}");
        assert!(line(&out, "in directories that the broker deletes").contains(&format!("{deleted} (")), "{out}");
        assert!(line(&out, "belong to no partition").contains("heap.hprof (1.00 MiB)"), "{out}");
        let expired = line(&out, "past their topic's retention");
        assert!(expired.contains("lab-plain-0-0 (") && !expired.contains("compact"), "{out}");
        assert!(
            line(&out, "next step").contains("trimtab disk free") && out.contains("all that it has missed"),
            "{out}"
        );
        assert!(line(&report("log.retention.hours=168"), "largest first").contains("lab-txn-6-0 ("));
        assert_eq!(line(&report("log.retention.hours=168"), "past their topic's retention"), "");
        assert!(line(&report(""), "retention is unknown").contains("lab-"));
        assert!(content(&dir) == before);
    });
}

/// Needs an empty disk, and leaves it empty.
pub(super) fn a_mount_point_keeps_cut_data_in_files_that_kafka_ignores(loader: &Loader, disk: &Path) {
    copy(&fixture().1.join("."), disk).unwrap();
    let middle = disk.join("lab-plain-0-0/00000000000000000217.log");
    let (damaged, later) = (fs::read(&middle).unwrap(), fs::read(disk.join(ACTIVE)).unwrap());
    cut(&middle, 12_000);
    fs::set_permissions(disk.join("lab-plain-0-0"), fs::Permissions::from_mode(0o700)).unwrap();
    let _ = recover_dirs(&[disk], &["--check"]).exits(0);
    let report = recover_dirs(&[disk], &["--output", "json"]).exits(0).json();
    assert!(report["dirs"][0]["cut_folder"].is_null() && disk.join(MARKER).exists(), "{report}");
    assert!(logs_after_load(loader, disk).is_some());
    let list = content(disk).into_iter().find(|(name, _)| name.ends_with("cut-list.jsonl")).unwrap().1;
    let entries = serde_json::Deserializer::from_slice(&list).into_iter::<serde_json::Value>();
    let files: Vec<PathBuf> = entries.map(|entry| disk.join(entry.unwrap()["file"].as_str().unwrap())).collect();
    assert!(files.iter().map(|file| fs::read(file).unwrap()).eq([damaged[11_591..12_000].to_vec(), later]));
    assert!(files.iter().all(|file| file.metadata().unwrap().permissions().mode() & 0o077 == 0));
    for path in fs::read_dir(disk).unwrap().map(|entry| entry.unwrap().path()) {
        fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).unwrap();
    }
}

#[test]
fn a_preallocated_segment_is_trimmed_without_a_copy_of_its_zeros() {
    on_small_disk(|disk| {
        for torn in [false, true] {
            let dir = fresh_log_dir(disk);
            let records = fs::read(dir.join(ACTIVE)).unwrap();
            if torn {
                tear(&dir, ACTIVE);
            }
            cut(&dir.join(ACTIVE), 1 << 30);
            let report = recover_dirs(&[&dir], &["--output", "json"]).exits(0).json();
            let partitions = report["dirs"][0]["partitions"].as_array().unwrap();
            let cuts = partitions.iter().flat_map(|partition| partition["cuts"].as_array().unwrap());
            let lost: u64 = cuts.map(|cut| cut["bytes"].as_u64().unwrap()).sum();
            let size = dir.join(ACTIVE).metadata().unwrap().size();
            assert_eq!(fs::read(dir.join(ACTIVE)).unwrap(), records[..size as usize]);
            let missing = records.len() as u64 - size;
            assert!((missing > 0) == torn && (missing..missing + 4096).contains(&lost), "{lost} for {missing}");
            assert_eq!(disk.join("data.trimtab-cut").exists(), torn);
        }
    });
}

#[test]
fn cut_data_does_not_take_the_last_inodes() {
    on_small_disk(|disk| {
        let dir = fresh_log_dir(disk);
        tear(&dir, ACTIVE);
        for number in 123..rustix::fs::statvfs(disk).unwrap().f_favail {
            fs::write(disk.join(number.to_string()), "").unwrap();
        }
        let before = content(&dir);
        for flag in ["--check", "--threads=2"] {
            assert!(recover_dirs(&[&dir], &[flag]).exits(1).err.contains(" and has 123 inodes"));
        }
        assert!(content(&dir) == before);
        let _ = recover_dirs(&[&dir], &["--discard"]).exits(0);
    });
}
