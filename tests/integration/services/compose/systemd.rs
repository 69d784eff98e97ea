//! The units in `deploy/systemd` run valid commands, allow enough time for shutdown, and are sandboxed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

const UNITS: [&str; 3] = ["trimtab.service", "trimtab@.service", "trimtab-audit.service"];
/// The unit that a timer of the same name starts.
const DISK_UNIT: &str = "trimtab-disk.service";
/// The roles that the template unit supports.
const ROLES: [&str; 3] = ["scanner", "decider", "executor"];

fn unit_directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/systemd")
}

/// The last value of each setting in a unit's `[Service]` section.
fn service(unit: &str) -> BTreeMap<String, String> {
    let text = std::fs::read_to_string(unit_directory().join(unit)).unwrap();
    let lines = text.lines().skip_while(|line| *line != "[Service]").skip(1).take_while(|line| !line.starts_with('['));
    let pairs = lines.filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once('='));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[test]
fn units_run_valid_commands_and_allow_time_to_stop() {
    for unit in UNITS {
        let service = service(unit);
        let roles = if unit.contains('@') { &ROLES[..] } else { &[""] };
        for role in roles {
            let line = service["ExecStart"].replace("%i", role).replace("%H", "host");
            let args: Vec<&str> = line.split_whitespace().collect();
            assert_eq!(args[0], "/usr/bin/trimtab");
            let parsed = trimtab::cli::command().try_get_matches_from(&args);
            assert!(parsed.is_ok(), "{unit} {role}: {:?}", parsed.err());
        }
        // `--help` guarantees an exit within 30 s of the stop signal.
        let stop: u64 = service["TimeoutStopSec"].trim_end_matches('s').parse().unwrap();
        assert!(stop > 30, "{unit}");
        for (key, value) in [("Type", "notify"), ("DynamicUser", "yes"), ("RestartPreventExitStatus", "2 3")] {
            assert_eq!(service[key], value, "{unit}");
        }
    }
    let states: Vec<String> = UNITS.map(|unit| service(unit)["StateDirectory"].clone()).to_vec();
    assert!(states[1].ends_with("%i") && states[0] != states[2], "each unit has its own state directory: {states:?}");
}

#[test]
fn disk_unit_runs_a_valid_command_without_write_access() {
    let (service, text) = (service(DISK_UNIT), std::fs::read_to_string(unit_directory().join(DISK_UNIT)).unwrap());
    let variables = text.lines().filter_map(|line| line.strip_prefix("Environment=")?.split_once('='));
    let line = variables
        .fold(service["ExecStart"].clone(), |line, (name, value)| line.replace(&format!("${{{name}}}"), value));
    assert!(!line.contains('$'), "{line}");
    trimtab::cli::command().try_get_matches_from(line.split_whitespace()).unwrap();
    for (key, value) in [("Type", "oneshot"), ("DynamicUser", "yes"), ("ProtectSystem", "strict")] {
        assert_eq!(service[key], value);
    }
    assert!(!service.contains_key("ReadWritePaths"));
}

/// If `systemd-analyze` is installed, it must find no unknown key and an exposure of at most 2 out of 10.
#[test]
fn systemd_accepts_the_units_with_low_exposure() {
    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        eprintln!("skipped: systemd-analyze is not installed");
        return;
    }
    let copies = tempfile::tempdir().unwrap();
    let mut files = Vec::new();
    for unit in UNITS.into_iter().chain([DISK_UNIT]) {
        let text = std::fs::read_to_string(unit_directory().join(unit)).unwrap();
        // The binary is not installed on the test host.
        let text = text.replace("/usr/bin/trimtab", "/bin/true");
        let roles = if unit.contains('@') { &ROLES[..] } else { &[""] };
        for role in roles {
            let name = unit.replace('@', &format!("@{role}"));
            let file = copies.path().join(&name);
            std::fs::write(&file, &text).unwrap();
            let keys = unit_directory().join(format!("{name}.d"));
            if keys.exists() {
                let to = copies.path().join(format!("{name}.d"));
                std::fs::create_dir(&to).unwrap();
                std::fs::copy(keys.join("keys.conf"), to.join("keys.conf")).unwrap();
            }
            files.push(file);
        }
    }
    let timer = copies.path().join("trimtab-disk.timer");
    std::fs::copy(unit_directory().join("trimtab-disk.timer"), &timer).unwrap();
    let verified =
        Command::new("systemd-analyze").args(["verify", "--man=no"]).args(&files).arg(timer).output().unwrap();
    let stderr = String::from_utf8_lossy(&verified.stderr);
    assert!(verified.status.success() && stderr.is_empty(), "{stderr}");
    for file in &files {
        let mut security = Command::new("systemd-analyze");
        let scored = security.args(["security", "--offline=true", "--threshold=20", "--no-pager"]).arg(file).output();
        let scored = scored.unwrap();
        let last = String::from_utf8_lossy(&scored.stdout).lines().rev().take(2).collect::<String>();
        assert!(scored.status.success(), "{}: {last}", file.display());
    }
}
