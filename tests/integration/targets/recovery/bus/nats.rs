//! Recovery with worker processes over a real NATS server.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use trimtab_tests::doc_commands::{Scenario, commands_for};
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::trimtab::{self as binary, REAL_TIMEOUTS};

use crate::recovery::support::{FIXTURE_NOW, SegmentHold, differences, large_log_dir, options, run_successfully};

/// A log dir, a real NATS server, and keys and state directories for separate processes.
struct ProcessFixture {
    _top: tempfile::TempDir,
    dir: PathBuf,
    twin: PathBuf,
    nats: NatsRig,
    keys: Vec<(String, String)>,
    state_dirs: Vec<PathBuf>,
}

const PARTITIONS: usize = 8;

impl ProcessFixture {
    fn new() -> ProcessFixture {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("data");
        fs::create_dir(&dir).unwrap();
        // Smaller segments are not offered to workers.
        large_log_dir(&dir, "t", PARTITIONS, 2, 1);
        let twin = top.path().join("twin");
        trimtab_tests::kafka::copy(&dir, &twin).unwrap();
        run_successfully(&options(&twin, FIXTURE_NOW));
        let state_dirs: Vec<PathBuf> = ["finisher", "one", "two", "audit"].map(|name| top.path().join(name)).into();
        let keys = state_dirs.iter().map(|folder| {
            fs::create_dir(folder).unwrap();
            let file = folder.join("seed").display().to_string();
            let public = binary::run(folder, &["keys", "new", &file]).exits(0).out.trim().to_owned();
            (file, public)
        });
        let keys = keys.collect();
        ProcessFixture { dir, twin, nats: NatsRig::single().unwrap(), keys, state_dirs, _top: top }
    }

    fn worker(&self, number: usize, env: &[(&str, &str)]) -> Process {
        let dir = self.dir.display().to_string();
        let url = self.nats.url();
        let args = ["recovery", &dir, "--nats", &url, "--seed-file", &self.keys[number].0, "--threads", "1"];
        let process = binary::start("worker", &self.state_dirs[number], &args, env).unwrap();
        eventually!("the worker starts", fs::read_to_string(process.log()).unwrap(), |log| log.contains("\"running\""));
        process
    }

    fn recover(&self, more: &[&str], env: &[(&str, &str)]) -> binary::Running {
        let (dir, url) = (self.dir.display().to_string(), self.nats.url());
        let (seed, one, two) = (&self.keys[0].0, &self.keys[1].1, &self.keys[2].1);
        let args = ["recover", &dir, "--threads", "1", "--now", "2026-11-29T00:00:00Z", "--nats", &url];
        let trust = ["--seed-file", seed, "--trust-worker", one, "--trust-worker", two];
        binary::spawn(&self.state_dirs[0], &[&args[..], &trust, more].concat(), env)
    }

    /// The number of offers in the server's job stream.
    fn offers(&self) -> u64 {
        let page = format!("{}/jsz?streams=true", self.nats.monitor(0));
        let page = trimtab_tests::http::once("GET", &page, None, None, LIMIT).unwrap().body;
        let page: serde_json::Value = serde_json::from_str(&page).unwrap();
        let streams = page["account_details"].as_array().into_iter().flatten();
        let mut streams = streams.flat_map(|account| account["stream_detail"].as_array().into_iter().flatten());
        streams
            .find(|stream| stream["name"] == "TT_JOB")
            .map_or(0, |stream| stream["state"]["messages"].as_u64().unwrap())
    }

    /// The names of the side files that process `pid` has written.
    fn side_files(&self, pid: u32) -> Vec<String> {
        let (side, owner) = (self.dir.with_file_name("data.trimtab-images"), format!("-{pid}-"));
        let lanes = fs::read_dir(side).into_iter().flatten().flatten();
        let files = lanes.flat_map(|lane| fs::read_dir(lane.path()).into_iter().flatten().flatten());
        let names = files.map(|file| file.file_name().to_string_lossy().into_owned());
        // The job's id comes first, and its digits can equal the pid.
        names.filter(|name| name[uuid::fmt::Hyphenated::LENGTH..].starts_with(&owner)).collect()
    }

    /// Waits until the held worker `pid` has begun a segment.
    fn wait_for_work(&self, pid: u32) {
        eventually!("a side file of the worker", self.side_files(pid), |names| !names.is_empty());
    }

    fn assert_equals_twin(&self) {
        assert_eq!(differences(&self.twin, &self.dir), Vec::<String>::new());
        assert!(!self.dir.with_file_name("data.trimtab-images").exists(), "the side directory must be removed");
    }
}

/// The number of segments that workers verified, from the output of `recover`.
fn verified_by_workers(ended: &binary::CommandOutput) -> usize {
    let line = ended.out.lines().find(|line| line.ends_with(" verified by workers"));
    line.and_then(|line| line.split(' ').next()?.parse().ok()).unwrap_or_else(|| panic!("{ended:?}"))
}

#[test]
#[ignore = "needs nats-server"]
fn recovery_completes_when_one_of_two_workers_is_killed() {
    let fixture = ProcessFixture::new();
    let spans = trimtab_tests::otlp::Receiver::start().unwrap();
    let otlp = [("OTEL_EXPORTER_OTLP_ENDPOINT", spans.url())];
    let env: Vec<(&str, &str)> = otlp.iter().map(|(k, v)| (*k, v.as_str())).collect();
    let url = fixture.nats.url();
    let audit_args = ["audit", "run", "--nats", &url, "--trust-executor", &fixture.keys[0].1, "--name", "one"];
    let mut audit = binary::start("audit", &fixture.state_dirs[3], &audit_args, &[]).unwrap();
    // The first worker is killed in its first segment. While the recovery is held, only workers verify segments.
    let (worker_hold, recovery_hold) = (SegmentHold::start(), SegmentHold::start());
    let mut first = fixture.worker(1, &[&env[..], &worker_hold.env()].concat());
    let http = Port::take().unwrap();
    let address = http.address();
    let running = fixture.recover(&["--http", &address], &[&env[..], &recovery_hold.env()].concat());
    fixture.wait_for_work(first.pid());
    let mut second = fixture.worker(2, &env);
    first.kill9().unwrap();
    // The running recovery exports its progress.
    let metrics = format!("http://{address}/metrics");
    let page = || trimtab_tests::http::once("GET", &metrics, None, None, LIMIT).unwrap().body;
    let names = ["done_bytes", "size_bytes", "segments_done", "partitions_all", "rate_bytes_per_second"];
    let has_progress =
        |page: &str| names.iter().all(|name| page.contains(&format!("trimtab_recovery_{name}{{log_dir=")));
    eventually!("progress metrics", page(), |page| has_progress(page));
    let segments_done = || {
        let page = page();
        let line = page.lines().find(|line| line.starts_with("trimtab_recovery_segments_done{")).unwrap();
        line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap()
    };
    eventually!("a segment from the second worker", segments_done(), |done| *done >= 1.0);
    recovery_hold.release();
    let ended = running.wait().exits(0);
    assert!(verified_by_workers(&ended) >= 1, "{ended:?}");
    fixture.assert_equals_twin();

    // The audit log has a record for each partition and one for the log dir.
    let state = &fixture.state_dirs[3];
    let recoveries = || {
        let listed = binary::run(state, &["audit", "list", "--output", "json"]);
        let lines = listed.out.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        lines.filter(|line| line["verdict"] == "recover").collect::<Vec<_>>()
    };
    let all = eventually!("a complete audit log", recoveries(), |all| all.len() == PARTITIONS + 1);
    assert!(all.iter().all(|line| line["status"] == "recovered"), "{all:#?}");
    assert!(audit.stop().unwrap().success());
    assert!(second.stop().unwrap().success());

    // Each partition has one trace across all processes.
    let mut by_workers = 0;
    for recovery in all.iter().filter(|line| line["subject"].as_str().unwrap().contains("/t-")) {
        let trace = spans.trace(recovery["trace_id"].as_str().unwrap());
        let names: Vec<&str> = trace.iter().map(|span| span.name.as_str()).collect();
        for name in ["recover partition", "verify segment", "fold", "repair"] {
            assert!(names.contains(&name), "{recovery}: {names:?}");
        }
        assert_eq!(names.iter().filter(|name| **name == "recover partition").count(), 1);
        let read: Vec<_> = trace.iter().filter(|span| span.name == "read segment").collect();
        assert!(read.iter().all(|span| span.role == "recovery"));
        by_workers += read.len();
    }
    assert!(by_workers >= verified_by_workers(&ended) - 1, "{by_workers}");
}

#[test]
#[ignore = "needs nats-server"]
fn worker_joins_a_running_recovery_and_stops_gracefully() {
    let fixture = ProcessFixture::new();
    let (worker_hold, recovery_hold) = (SegmentHold::start(), SegmentHold::start());
    let running = fixture.recover(&[], &recovery_hold.env());
    // The recovery starts without workers and offers segments. It is held, so a worker can join however fast the disk
    // is.
    eventually!("an offered segment", fixture.offers(), |offers| *offers > 0);
    let mut worker = fixture.worker(1, &worker_hold.env());
    fixture.wait_for_work(worker.pid());
    // A worker that is asked to stop finishes its current segment.
    worker.signal(Signal::TERM).unwrap();
    worker_hold.release();
    eventually!("the worker exits", worker.is_running(), |is_running| !is_running);
    assert!(worker.stop().unwrap().success());
    eventually!("the recovery imports its side files", fixture.side_files(worker.pid()), |names| names.is_empty());
    recovery_hold.release();
    let ended = running.wait().exits(0);
    assert!((1..2 * PARTITIONS).contains(&verified_by_workers(&ended)), "the work was not shared: {ended:?}");
    fixture.assert_equals_twin();
}

#[test]
#[ignore = "needs nats-server"]
fn recovery_completes_locally_after_nats_crashes() {
    let mut fixture = ProcessFixture::new();
    let hold = SegmentHold::start();
    let worker = fixture.worker(1, &hold.env());
    let running = fixture.recover(&[], &[&hold.env()[..], REAL_TIMEOUTS].concat());
    fixture.wait_for_work(worker.pid());
    fixture.nats.kill9(0).unwrap();
    hold.release();
    let ended = running.wait().exits(0);
    assert!(ended.err.contains("cannot send the recovery outcomes to the audit log"), "{ended:?}");
    assert!(
        ended.err.contains("the connection to NATS is lost") && !ended.err.contains("publishing timed out"),
        "{ended:?}"
    );
    assert_eq!(differences(&fixture.twin, &fixture.dir), Vec::<String>::new());
}

#[test]
#[ignore = "needs nats-server"]
fn recovery_completes_when_nats_is_unreachable() {
    let mut fixture = ProcessFixture::new();
    fixture.nats.kill9(0).unwrap();
    let ended = fixture.recover(&[], REAL_TIMEOUTS).wait().exits(0);
    assert!(ended.err.contains("recovering without workers"), "{ended:?}");
    fixture.assert_equals_twin();
}

#[test]
#[ignore = "needs nats-server"]
fn console_shows_progress_and_outcome() {
    let fixture = ProcessFixture::new();
    let (url, port) = (fixture.nats.url(), Port::take().unwrap());
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar/metadata-small.jsonl.gz").display().to_string();
    let policies = data.replace("metadata-small.jsonl.gz", "topic-policies.json");
    let address = port.address();
    let plan = ["console", "--snapshot", &data, "--topic-policies", &policies, "--http", &address];
    let bus_args = ["--nats", &url, "--trust-executor", &fixture.keys[0].1];
    let mut console = binary::start("console", &fixture.state_dirs[3], &[&plan[..], &bus_args].concat(), &[]).unwrap();
    let recoveries = || {
        let url = format!("http://{address}/api/v1/recoveries");
        let answer = trimtab_tests::http::once("GET", &url, None, None, LIMIT).ok()?;
        answer.json().ok()?.as_array().cloned()
    };
    eventually!("the console starts", (recoveries(), console.tail()), |(all, _)| all.is_some());
    let hold = SegmentHold::start();
    let running = fixture.recover(&[], &hold.env());
    // The first report can precede the count of the partitions.
    let counted = |all: &[serde_json::Value]| {
        all.first().is_some_and(|one| one["state"] == "under way" && one["progress"]["partitions"][1] != 0)
    };
    let first = eventually!("a progress report", recoveries().unwrap(), |all| counted(all)).remove(0);
    hold.release();
    assert_eq!(first["progress"]["partitions"][1], PARTITIONS, "{first}");
    let _ = running.wait().exits(0);
    // The outcome comes from the signed events, and the progress is reported next to it.
    let recorded = |all: &[serde_json::Value]| {
        all.iter().any(|one| one["state"] == "recovered" && one["partitions"]["recovered"] == PARTITIONS)
    };
    let all = eventually!("the final report", recoveries().unwrap(), |all| {
        recorded(all) && all[0]["progress"]["phase"] == "done"
    });
    assert_eq!((all.len(), &all[0]["run"]), (1, &first["run"]), "{all:?}");
    assert_eq!(
        (&all[0]["progress"]["phase"], &all[0]["segments"]),
        (&"done".into(), &(2 * PARTITIONS).into()),
        "{all:?}"
    );
    assert!(console.stop().unwrap().success());
    fixture.assert_equals_twin();
}

/// Runs the documented commands, with and without workers.
#[test]
#[ignore = "needs nats-server"]
fn documented_recovery_commands_work() {
    let top = tempfile::tempdir().unwrap();
    let dir = top.path().join("data");
    fs::create_dir(&dir).unwrap();
    large_log_dir(&dir, "t", 2, 1, 2);
    let (dir, properties) = (dir.display().to_string(), top.path().join("server.properties"));
    fs::write(&properties, format!("log.dirs={dir}\n")).unwrap();
    let nats = NatsRig::single().unwrap();
    let runner = DocCommandRunner::new(top.path())
        .substitute("/var/lib/kafka/data", &dir)
        .substitute("DIR…", &dir)
        .substitute("URL", &nats.url());
    let runner = runner.substitute("/etc/kafka/server.properties", &properties.display().to_string());
    let mut runner = runner.substitute("/var/lib/trimtab", &top.path().display().to_string());
    let keys = ["finisher", "worker"].map(|of| ["keys", "new", &format!("{of}.seed")].map(str::to_owned).to_vec());
    runner.run_all(&keys);
    for page in commands_for(Scenario::Recovery) {
        runner.run_all(&page);
    }
}
