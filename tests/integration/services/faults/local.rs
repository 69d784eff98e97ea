//! Faults on trimtab's own host: a full disk, a second instance, a mistyped configuration.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_tests::eventually;
use trimtab_tests::ports::Port;
use trimtab_tests::trimtab::{binary, run, spawn};

use super::fixture::{Fixture, LEDGERS, MockBrokers, TrimResponder};

/// Fills the audit log almost to the file size limit, so that the next record does not fit.
fn fill_audit_log(path: &Path, limit: u64) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let journal = Journal::open(path, Clock::system()).unwrap();
    let note = |size: u64| Entry {
        kind: RecordKind::Note,
        id: String::new(),
        subject: String::new(),
        trace_id: String::new(),
        body: serde_json::json!({ "says": ".".repeat(usize::try_from(size).unwrap()) }),
    };
    runtime.block_on(async {
        // An empty note measures the size of a record without its text.
        journal.write(note(0)).await.unwrap();
        let rest = std::fs::metadata(path).unwrap().len();
        journal.write(note(limit - 2 * rest - 300)).await.unwrap();
    });
    let size = std::fs::metadata(path).unwrap().len();
    assert!((limit - 310..limit).contains(&size), "{size} of {limit}");
}

/// Starts trimtab with a file size limit of `limit` KiB. A write beyond it is partial and then fails.
fn start_with_file_limit(limit: u64, state: &Path, args: &[&str]) -> Child {
    let script = format!("trap '' XFSZ; ulimit -f {limit}; exec \"$0\" \"$@\"");
    let mut command = Command::new("bash");
    command.arg("-c").arg(script).arg(binary()).args(args).arg("--state-dir").arg(state);
    let log = std::fs::File::create(state.join("stderr")).unwrap();
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap()
}

fn stderr(state: &Path) -> String {
    std::fs::read_to_string(state.join("stderr")).unwrap()
}

fn wait_for_exit(state: &Path, mut child: Child) -> (i32, String) {
    (child.wait().unwrap().code().unwrap_or(-1), stderr(state))
}

/// Neither `apply` nor `run` executes an action that it cannot log first. The audit log stays intact, and is continued
/// once there is space.
#[test]
#[ignore = "needs ZooKeeper"]
fn full_audit_disk_prevents_every_action() {
    const KIB: u64 = 512;
    let fixture = Fixture::shared("faults", 16);
    let mocks = MockBrokers::new();
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let (from, url) = (fixture.metadata_url(), broker.url());
    let state = fixture.state("full");
    let plan = fixture.directory.path().join("plan.json").display().to_string();
    let _ = run(&state, &["plan", "--from", &from, "-o", &plan]).exits(0);
    let record = state.join("audit/executor.jsonl");
    fill_audit_log(&record, KIB * 1024);
    let before = std::fs::read(&record).unwrap();

    let source = ["--from", &from, "--admin", &url, "--max-share", "1"];
    let (code, err) =
        wait_for_exit(&state, start_with_file_limit(KIB, &state, &[&["apply", &plan], &source[..]].concat()));
    assert_eq!(code, 1, "{err}");
    assert!(err.contains("audit/executor.jsonl cannot be written"), "{err}");
    assert_eq!(std::fs::read(&record).unwrap(), before, "no partial record remains");

    // `run` waits for space. When stopped, it reports that work remains.
    let child = start_with_file_limit(KIB, &state, &[&["run", "--apply"], &source[..]].concat());
    eventually!("the run reports the full disk", stderr(&state), |log| log
        .contains("until the audit log can be written"));
    let pid = Pid::from_raw(i32::try_from(child.id()).unwrap()).unwrap();
    kill_process(pid, Signal::TERM).unwrap();
    let (code, err) = wait_for_exit(&state, child);
    assert!([1, 4].contains(&code), "{code}: {err}");
    assert!(err.contains("no action is executed until the audit log can be written"), "{err}");
    assert_eq!(std::fs::read(&record).unwrap(), before);

    assert!(broker.requests().is_empty(), "{:?}", broker.requests());
    assert!((0..16).all(|number| fixture.ledger_ids(number).len() == LEDGERS));

    // The limit is lifted.
    let ended = run(&state, &[&["run", "--apply"], &source[..]].concat()).exits(0);
    assert!(ended.out.contains("; deleted "), "{ended:?}");
    let _ = run(&state, &["audit", "verify"]).exits(0);
}

#[test]
#[ignore = "needs ZooKeeper"]
fn second_instance_on_same_state_directory_is_refused() {
    let fixture = Fixture::shared("faults", 16);
    let mocks = MockBrokers::new();
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let (from, url) = (fixture.metadata_url(), broker.url());
    let state = fixture.state("shared");
    let source = ["--from", &from, "--admin", &url];
    let first = spawn(&state, &[&["run", "--apply", "--every", "1h"], &source[..]].concat(), &[]);
    eventually!("the audit log exists", state.join("audit/executor.jsonl"), |log| log.exists());
    for command in [&["run", "--apply"][..], &["run", "--apply", "--every", "1h"]] {
        let second = run(&state, &[command, &source[..]].concat()).exits(1);
        assert!(second.err.contains("another") && second.err.contains("state"), "{second:?}");
    }
    // `plan` needs no lock.
    let _ = run(&state, &["plan", "--from", &from]).exits(0);
    first.stop();
    let _ = first.wait().exits(0);
    // The lock is released.
    let third = run(&state, &[&["run", "--apply", "--max-share", "1"], &source[..]].concat()).exits(0);
    assert!(third.out.contains("; deleted "), "{third:?}");
}

/// The next run does not wait for a scan that was interrupted, whether by SIGTERM or SIGKILL.
#[test]
#[ignore = "needs ZooKeeper"]
fn interrupted_scan_does_not_block_next_run() {
    let fixture = Fixture::shared("faults", 16);
    let mocks = MockBrokers::new();
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let (from, url) = (fixture.metadata_url(), broker.url());
    let source = ["--from", &from, "--admin", &url, "--max-share", "1"];
    for (name, signal) in [("asked", Signal::TERM), ("killed", Signal::KILL)] {
        let state = fixture.state(name);
        // 1 operation per second keeps the scan running for long enough.
        let slow = [&["run", "--apply", "--metadata-rate", "1"], &source[..]].concat();
        let first = spawn(&state, &slow, &[]);
        let leads = || {
            let written = std::fs::read(state.join("state.db-wal")).unwrap_or_default();
            String::from_utf8_lossy(&written).contains("leader/pulsar")
        };
        eventually!("the scan has a leader", leads(), |stored| *stored);
        kill_process(Pid::from_raw(i32::try_from(first.pid()).unwrap()).unwrap(), signal).unwrap();
        let _ = first.wait();
        let mut second = spawn(&state, &[&["run", "--apply", "--metadata-rate", "0"], &source[..]].concat(), &[]);
        // The limit of this wait is much shorter than the leader's heartbeat timeout.
        eventually!("the next run ends", second.is_running(), |running| !running);
        let second = second.wait().exits(0);
        assert_eq!(
            second.out.contains("no action was needed"),
            name == "killed",
            "only the first pass has ledgers to delete: {second:?}"
        );
    }
}

#[test]
fn plan_reports_unusable_temporary_directory() {
    let directory = tempfile::tempdir().unwrap();
    let snapshot = concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/metadata-small.jsonl.gz");
    let ended = spawn(directory.path(), &["plan", "--snapshot", snapshot], &[("TMPDIR", "/nowhere")]).wait().exits(1);
    assert!(ended.err.contains("in /nowhere") && ended.err.contains("set TMPDIR"), "{ended:?}");
}

#[test]
fn invalid_configuration_is_refused_at_startup() {
    let directory = tempfile::tempdir().unwrap();
    let (file, closed) = (directory.path().join("trimtab.toml"), Port::take().unwrap());
    let from = format!("zk://{}", closed.address());
    for (text, named) in [
        ("metadta = \"zk://x:1\"", "metadta"),
        ("[caps]\nmax_act = 1", "max_act"),
        ("[[rules]]\nmtach = [\"**\"]", "mtach"),
        ("[[rules]]\nttl = \"7\"", "ttl"),
        ("[pulsar]\nzookeeper = \"x\"", "zookeeper"),
        ("[caps]\nmax_share = 50", "max_share"),
        ("mode = \"Apply\"", "Apply"),
        ("[[rules]\n", "trimtab.toml"),
    ] {
        std::fs::write(&file, text).unwrap();
        let config = file.display().to_string();
        for command in [&["run", "--apply", "--from", &from][..], &["plan", "--from", &from], &["config", "check"]] {
            let ended = run(directory.path(), &[command, &["--config", &config]].concat()).exits(2);
            assert!(ended.err.contains(named), "{text:?}: {ended:?}");
        }
    }
    let ended = run(directory.path(), &["plan", "--config", "/nowhere/trimtab.toml"]).exits(2);
    assert!(ended.err.contains("/nowhere/trimtab.toml"), "{ended:?}");
    let directory = directory.path().display().to_string();
    assert!(!std::path::Path::new(&directory).join("audit").exists(), "no audit log is created");
}

/// A TTL mistyped as 0 makes everything due. The safety limit stops the run before the first action, with its own exit
/// code.
#[test]
#[ignore = "needs ZooKeeper"]
fn safety_limit_stops_rule_that_matches_everything() {
    let fixture = Fixture::shared("faults", 80);
    let mocks = MockBrokers::new();
    let broker = mocks.broker(TrimResponder::new(&fixture));
    let (from, url) = (fixture.metadata_url(), broker.url());
    let rule = "[[rules]]\nname = \"oops\"\nmatch = [\"**\"]\nretention = \"0s\"\nttl = \"1s\"\noverride = true\n";
    let config = fixture.file("oops.toml", rule);
    let plan = |more: &[&str]| {
        let args = [&["plan", "--output", "json", "--metadata-rate", "0", "--from", &from][..], more].concat();
        run(fixture.directory.path(), &args).exits(0).json()["totals"]["proposed"]["acts"].as_u64().unwrap()
    };
    let (without, with) = (plan(&[]), plan(&["--config", &config]));
    // Not all 80: a rule cannot delete data that the brokers keep by retention.
    assert_eq!((without, with), (60, 70));

    // The default limits, a share that the plan without the rule stays below, and an action count.
    for (name, more) in
        [("default", &[][..]), ("share", &["--max-share", "0.8"]), ("acts", &["--max-share", "1", "--max-acts", "69"])]
    {
        let state = fixture.state(name);
        let args = [
            &["run", "--apply", "--metadata-rate", "0", "--from", &from, "--admin", &url, "--config", &config][..],
            more,
        ];
        let ended = run(&state, &args.concat()).exits(3);
        assert!(ended.err.contains("stopped before the first action"), "{ended:?}");
        let record = std::fs::read_to_string(state.join("audit/executor.jsonl")).unwrap();
        let kinds: Vec<Value> =
            record.lines().map(|l| serde_json::from_str::<Value>(l).unwrap()["kind"].clone()).collect();
        assert_eq!(kinds, ["note", "scan"], "the audit log has the trigger, the scan and no action");
    }
    // The limit also stops a saved plan.
    let file = fixture.directory.path().join("plan.json").display().to_string();
    let state = fixture.state("plan");
    let _ = run(&state, &["plan", "--metadata-rate", "0", "--from", &from, "--config", &config, "-o", &file]).exits(0);
    let args = ["apply", &file, "--metadata-rate", "0", "--from", &from, "--admin", &url, "--config", &config];
    let ended = run(&state, &args).exits(3);
    assert!(ended.err.contains("stopped before the first action"), "{ended:?}");
    assert!(broker.requests().is_empty(), "{:?}", broker.requests());
}
