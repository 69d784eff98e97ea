//! Broker settings that are unknown, indirect or specific to a version.

use std::fs;
use std::path::Path;

use trimtab_tests::trimtab::{CommandOutput, spawn_command};

use super::support::{MARKER, fixture, recover_command, recover_dirs, second_log_dir};

const PROVIDERS: &str = "config.providers=env,file,dir,vault\n\
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider\n\
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider\n\
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider\n\
    config.providers.vault.class=com.example.VaultProvider\n\
    ssl.key.password=${vault:kafka:password}\n";

/// Runs with `lines` as the broker's properties, and with the parent of `dir` in the environment variable TOP.
fn recover_with(dir: &Path, lines: &str, flags: &[&str]) -> CommandOutput {
    let file = dir.with_file_name("server.properties");
    fs::write(&file, format!("{PROVIDERS}{lines}\n")).unwrap();
    let mut command = recover_command(&[], &[&["--properties", file.to_str().unwrap()], flags].concat());
    command.env("TOP", dir.parent().unwrap()).env("THREE", "3");
    spawn_command(command).wait()
}

fn make_zookeeper_mode(dir: &Path) {
    fs::remove_dir_all(dir.join("__cluster_metadata-0")).unwrap();
    fs::write(dir.join("meta.properties"), "version=0\nbroker.id=1\n").unwrap();
}

#[test]
fn placeholders_are_resolved() {
    let (top, dir) = fixture();
    fs::write(top.path().join("values"), format!("dirs={}\n", dir.display())).unwrap();
    fs::write(top.path().join("interval"), "4096\n").unwrap();
    let top = top.path().display();
    for dirs in ["${env:TOP}/unclean-small".to_owned(), format!("${{file:{top}/values:dirs}}")] {
        let lines = format!(
            "log.dirs={dirs}\nlog.recovery.threads=${{env:THREE}}\nlog.index.interval.bytes=${{dir:{top}:interval}}"
        );
        assert_eq!(recover_with(&dir, &lines, &["--output", "json"]).exits(0).json()["threads"], 3);
        fs::remove_file(dir.join(MARKER)).expect("the recovery must write the marker");
    }
}

#[test]
fn unresolved_placeholder_is_an_error_unless_a_flag_overrides_it() {
    let (_top, dir) = fixture();
    for (line, flag) in [
        ("log.dirs=${env:NO_SUCH_VARIABLE}", dir.to_str().unwrap()),
        ("log.dirs=${KAFKA_DATA}", dir.to_str().unwrap()),
        ("num.recovery.threads.per.data.dir=${other:key}", "--threads=1"),
        ("log.index.interval.bytes=${vault:kafka:interval}", "--default=index.interval.bytes=4096"),
        (
            "remote.log.storage.system.enable=${file:/no/such/file:key}",
            "--default=remote.log.storage.system.enable=true",
        ),
    ] {
        let lines = format!("log.dirs={}\n{line}", dir.display());
        let ended = recover_with(&dir, &lines, &[]).exits(2);
        assert!(ended.err.contains(line) && !dir.join(MARKER).exists(), "{}", ended.err);
        let _ = recover_with(&dir, &lines, &[flag, "--check"]).exits(0);
    }
}

#[test]
fn missing_log_dir_is_never_reported_as_clean() {
    let (_top, dir) = fixture();
    let new = recover_with(&dir, "log.dirs=${env:TOP}/new", &[]).exits(0);
    assert!(new.out.contains("new: not checked") && new.out.contains("does not exist"), "{}", new.out);
    let unmounted = recover_with(&dir, "log.dirs=${env:TOP}/volume/data,${env:TOP}/unclean-small", &[]).exits(4);
    assert!(unmounted.err.contains("do not exist") && dir.join(MARKER).exists(), "{}", unmounted.err);
}

#[test]
fn stock_properties_use_all_cores_and_no_fewer_threads_than_the_broker() {
    let (top, dir) = fixture();
    second_log_dir(&dir, &top.path().join("second"), &["lab-plain-0-1"]);
    let cores = std::thread::available_parallelism().unwrap().get();
    for (lines, expected) in [
        ("log.dirs=${env:TOP}/second\nnum.recovery.threads.per.data.dir=1", cores),
        ("num.recovery.threads.per.data.dir=20", cores.max(40)),
        ("num.recovery.threads.per.data.dir=20\nlog.recovery.threads=1", 1),
    ] {
        let lines = format!("log.dirs=${{env:TOP}}/unclean-small,${{env:TOP}}/second\n{lines}");
        assert_eq!(recover_with(&dir, &lines, &["--check", "--output", "json"]).exits(0).json()["threads"], expected);
    }
}

#[test]
fn the_log_start_stays_unless_the_topic_is_known_to_be_local() {
    for (zookeeper, flags, stays) in [
        (false, &["--topic=lab-plain-0:remote.storage.enable=true"][..], true),
        (true, &[], true),
        (true, &["--default=remote.log.storage.system.enable=false"], false),
        (false, &[], false),
    ] {
        let (_top, dir) = fixture();
        for base in [0, 56] {
            fs::remove_file(dir.join(format!("lab-plain-0-0/{base:020}.log"))).unwrap();
        }
        fs::write(dir.join("log-start-offset-checkpoint"), "0\n1\nlab-plain-0 0 30\n").unwrap();
        if zookeeper {
            make_zookeeper_mode(&dir);
        }
        let _ = recover_dirs(&[&dir], flags).exits(0);
        let starts = fs::read_to_string(dir.join("log-start-offset-checkpoint")).unwrap();
        assert_eq!(starts.contains("lab-plain-0 0 30\n"), stays, "{zookeeper} {flags:?}: {starts}");
    }
}

#[test]
fn a_broker_that_may_be_old_keeps_idle_producers_and_has_no_strays() {
    for zookeeper in [true, false] {
        let (_top, dir) = fixture();
        fs::remove_file(dir.join("lab-idem-5-0/partition.metadata")).unwrap();
        if zookeeper {
            make_zookeeper_mode(&dir);
        }
        let two_days_later = super::support::options(&dir, super::support::FIXTURE_NOW + 2 * 86_400_000);
        let report = super::support::run_successfully(&two_days_later);
        let partition = report.dirs[0].partitions.iter().find(|partition| partition.folder == "lab-idem-5-0").unwrap();
        assert_eq!(partition.producers == 6, zookeeper, "{partition:?}");
        assert_eq!(partition.warnings.iter().any(|warning| warning.contains("stray")), !zookeeper);
    }
}

#[test]
fn a_lost_log_start_is_not_repaired_if_a_partition_may_be_tiered() {
    let (_top, dir) = fixture();
    let starts = dir.join("log-start-offset-checkpoint");
    fs::write(&starts, [0; 20]).unwrap();
    let repair = |flag: &str| recover_dirs(&[&dir], &["--repair-checkpoints", flag]);
    assert!(repair("--topic=lab-plain-0:remote.storage.enable=true").exits(4).err.contains("tiered"));
    make_zookeeper_mode(&dir);
    fs::remove_file(dir.join("lab-plain-0-0/00000000000000000000.log")).unwrap();
    assert!(repair("--threads=2").exits(4).err.contains("lab-plain-0-0 is or may be tiered"));
    assert_eq!(fs::read(&starts).unwrap(), [0; 20]);
    let _ = repair("--default=remote.storage.enable=false").exits(0);
}
