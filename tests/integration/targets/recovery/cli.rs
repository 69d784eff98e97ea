//! The output, output streams and exit codes of `trimtab recover`.

mod wrapper;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{Pid, Signal, kill_process};
use trimtab_recovery::{DirState, Outcome, PartitionState, RunReport};
use trimtab_tests::doc_commands::quickstart;
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::trimtab::{CommandOutput, run, spawn, start};

use super::support;

use support::{NOW, SegmentHold, content, fixture, large_log_dir, tear};

/// Runs `recover` on `dir`. In text output, the path is replaced by `DIR` and the duration by `TIME`, and progress lines
/// are removed.
fn recover(dir: &Path, more: &[&str]) -> CommandOutput {
    let state = tempfile::tempdir().unwrap();
    let name = dir.display().to_string();
    let mut ended = run(state.path(), &[&["recover", &name, "--now", NOW, "--threads", "2"][..], more].concat());
    if more.contains(&"json") {
        return ended;
    }
    for text in [&mut ended.out, &mut ended.err] {
        *text = without_times(&text.replace(&name, "DIR"));
    }
    ended.err = ended.err.lines().filter(|line| !is_progress(line)).collect::<Vec<_>>().join("\n");
    ended
}

/// Any run that takes longer than a second prints progress lines, and one slow sync is enough for that.
fn is_progress(line: &str) -> bool {
    line.starts_with("DIR: ") && line.contains(" partitions, ") && line.contains("/s, ")
}

/// Replaces the parts that vary between runs: `(0.3 s, 2 threads)` and the name of the directory for cut data.
fn without_times(text: &str) -> String {
    let line = |line: &str| match (line.rfind(" ("), line.ends_with(" threads)")) {
        (Some(at), true) => format!("{} (TIME)", &line[..at]),
        _ => match line.split_once(".trimtab-cut/") {
            Some((before, _)) => format!("{before}.trimtab-cut/RUN"),
            None => line.to_owned(),
        },
    };
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

#[test]
fn quick_start_commands_work() {
    let ((_top, dir), state) = (fixture(), tempfile::tempdir().unwrap());
    let dir = dir.display().to_string();
    DocCommandRunner::new(state.path()).substitute("LOG_DIR", &dir).run_all(&quickstart("Kafka"));
}

fn report(ended: &CommandOutput) -> RunReport {
    serde_json::from_str(&ended.out).unwrap_or_else(|e| panic!("{e}: {ended:?}"))
}

fn flip(dir: &Path, log: &str, at: usize) {
    let path = dir.join(log);
    let mut bytes = fs::read(&path).unwrap();
    bytes[at] ^= 4;
    fs::write(path, bytes).unwrap();
}

#[test]
fn second_run_has_nothing_to_do() {
    let (_top, dir) = fixture();
    let ended = recover(&dir, &[]).exits(0);
    assert_eq!(
        ended.out,
        "DIR: recovered\n  24 partitions, 72 unflushed segments, 1.36 MiB read, 0 verified earlier, 0 B cut\n\
         recovered (TIME)"
    );
    assert_eq!(ended.err, "");
    let ended = recover(&dir, &[]).exits(0);
    assert_eq!(ended.out, "DIR: clean, nothing to do\nnothing to do (TIME)");
    let ended = recover(&dir, &["--output", "json"]).exits(0);
    assert_eq!(report(&ended).outcome, Outcome::NothingToDo);
}

#[test]
fn api_reports_and_recovers_what_the_command_would() {
    let (top, dir) = fixture();
    let options = trimtab::api::RecoveryOptions::new(top.path().join("server.properties"));
    assert_eq!(trimtab::api::recover(&options).unwrap_err().kind(), trimtab::api::ErrorKind::Invalid);
    fs::write(top.path().join("server.properties"), format!("log.dirs={}\n", dir.display())).unwrap();
    let expected = report(&recover(&dir, &["--check", "--output", "json"]).exits(0));
    let ends = |report: &RunReport| report.dirs[0].partitions.iter().map(|one| one.log_end).collect::<Vec<_>>();
    let unfinished = trimtab::api::recover(&options.clone().dry_run().time_limit(std::time::Duration::ZERO)).unwrap();
    assert_eq!((unfinished.is_complete(), unfinished.cut_bytes()), (false, None));
    for (options, state) in [(options.clone().dry_run(), DirState::WouldRecover), (options, DirState::Recovered)] {
        let recovery = trimtab::api::recover(&options).unwrap();
        let found: RunReport = serde_json::from_str(&recovery.to_json().unwrap()).unwrap();
        assert_eq!((recovery.is_complete(), found.dirs[0].state, ends(&found)), (true, state, ends(&expected)));
    }
    assert_eq!(report(&recover(&dir, &["--output", "json"]).exits(0)).outcome, Outcome::NothingToDo);
}

#[test]
fn output_lists_the_cuts() {
    let (_top, dir) = fixture();
    flip(&dir, "lab-plain-0-0/00000000000000000217.log", 12_000);
    let check = recover(&dir, &["--check"]).exits(0);
    let ended = recover(&dir, &[]).exits(0);
    let cut = "  lab-plain-0-0: segment 217 cut at byte 11591, 11.35 KiB from offset 244 on (a checksum mismatch at byte 11591)";
    for (out, would_be) in [(&check.out, "would be "), (&ended.out, "")] {
        let cut = cut.replacen("217 ", &format!("217 {would_be}"), 1);
        assert!(out.lines().any(|line| line == cut), "{out}");
        let gone = &format!("  lab-plain-0-0: segment 268 {would_be}removed, ");
        assert!(
            out.lines().any(|line| line.starts_with(gone) && line.ends_with("(an earlier segment, 217, is damaged)")),
            "{out}"
        );
    }
    assert!(check.out.starts_with("DIR: would be recovered\n"), "{}", check.out);
    assert!(check.out.ends_with("check only: recovery would succeed (TIME)"), "{}", check.out);
    assert!(!check.out.contains("trimtab-cut"), "{}", check.out);
    assert!(
        ended.out.contains("\n  the removed data is saved in ") && ended.out.contains(".trimtab-cut/RUN\n"),
        "{}",
        ended.out
    );
}

#[test]
fn json_output_has_the_whole_report() {
    let (_top, dir) = fixture();
    flip(&dir, "lab-plain-0-0/00000000000000000217.log", 12_000);
    let ended = recover(&dir, &["--output", "json"]).exits(0);
    let value: serde_json::Value = ended.json();
    for key in ["outcome", "check", "dirs", "threads", "now_ms", "duration_ms", "errors"] {
        assert!(!value[key].is_null(), "{key}: {value}");
    }
    assert_eq!((&value["outcome"], &value["now_ms"]), (&"recovered".into(), &1_795_984_174_072_u64.into()));
    assert_eq!(value["dirs"][0]["state"], "recovered");
    let report = report(&ended);
    assert_eq!((report.threads, report.dirs.len(), report.dirs[0].partitions.len()), (2, 1, 24));
    let partition = report.dirs[0].partitions.iter().find(|p| p.folder == "lab-plain-0-0").unwrap();
    assert_eq!((partition.cuts[0].segment, partition.state), (217, PartitionState::Recovered));
    assert!(report.dirs[0].cut_folder.as_ref().unwrap().join("cut-list.jsonl").is_file());
}

#[test]
fn check_finds_the_same_and_writes_nothing() {
    let (_top, dir) = fixture();
    let before = content(&dir);
    let ended = recover(&dir, &["--check", "--output", "json"]).exits(0);
    let found = report(&ended);
    assert_eq!((found.outcome, found.check, found.dirs[0].state), (Outcome::Recovered, true, DirState::WouldRecover));
    assert!(content(&dir) == before);
}

#[test]
fn a_failure_names_every_segment_and_exits_with_1() {
    let (_top, dir) = fixture();
    // A symlink to itself is unreadable, even for root.
    for (folder, log) in [("lab-plain-0-0", "00000000000000000217"), ("lab-gzip-1-1", "00000000000000000000")] {
        let path = dir.join(folder).join(format!("{log}.log"));
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
    }
    let ended = recover(&dir, &[]).exits(1);
    assert!(ended.out.starts_with("DIR: failed, no clean-shutdown marker\n"), "{}", ended.out);
    assert!(ended.out.ends_with("log recovery failed (TIME)"), "{}", ended.out);
    assert!(ended.err.starts_with("errors:\n"), "{}", ended.err);
    for folder in ["lab-plain-0-0", "lab-gzip-1-1"] {
        assert!(
            ended.err.contains(&format!("  DIR/{folder}: could not read the metadata of DIR/{folder}/")),
            "{}",
            ended.err
        );
    }
    assert_eq!(ended.err.lines().count(), 3, "{}", ended.err);
    assert!(!dir.join(".kafka_cleanshutdown").exists());
}

#[test]
fn wrong_usage_exits_with_2_and_touches_nothing() {
    let (_top, dir) = fixture();
    let before = content(&dir);
    let properties = dir.with_file_name("server.properties");
    fs::write(&properties, "node.id=1\n").unwrap();
    let properties = properties.display().to_string();
    let bad_threads = dir.with_file_name("threads.properties");
    fs::write(&bad_threads, format!("log.dirs={}\nlog.recovery.threads=none\n", dir.display())).unwrap();
    let bad_threads = bad_threads.display().to_string();
    let name = dir.display().to_string();
    let cases: &[(&[&str], &str)] = &[
        (&[], "<DIR>"),
        (&["--properties", &properties], "names no log.dirs"),
        (&["--properties", "/no/such/file"], "/no/such/file"),
        (&["--properties", &bad_threads], "log.recovery.threads=none"),
        (&[&name, "--topic", "x"], "cannot use"),
        (&[&name, "--default", "no.such.key=1"], "cannot use"),
        (&[&name, "--threads", "0"], "--threads"),
        (&[&name, "--max-interval", "soon"], "--max-interval"),
        (&[&name, "--now", "yesterday"], "--now"),
        (&[&name, "--cut-dir", "/tmp", "--discard"], "--discard"),
        (&[&name, "--nats", "nats://127.0.0.1:1"], "--trust-worker"),
        (&[&name, "--trust-worker", "UA"], "--nats"),
        (&[&name, "--nats", "nats://127.0.0.1:1", "--trust-worker", "UA"], "the finisher needs a signing key"),
        (&["/no/such/dir"], "/no/such/dir"),
    ];
    let state = tempfile::tempdir().unwrap();
    for (args, expected) in cases {
        let ended = run(state.path(), &[&["recover"], *args].concat()).exits(2);
        assert!(ended.err.contains(expected), "{args:?}: {}", ended.err);
        assert_eq!(ended.out, "", "{args:?}");
    }
    assert!(content(&dir) == before);
}

#[test]
fn refusal_names_the_next_step_and_exits_with_4() {
    let (_top, dir) = fixture();
    fs::write(dir.join("recovery-point-offset-checkpoint"), [0; 20]).unwrap();
    let ended = recover(&dir, &[]).exits(4);
    assert_eq!(
        ended.out,
        "DIR: refused, no clean-shutdown marker\nlog recovery refused a directory or partition (TIME)"
    );
    assert!(ended.err.starts_with("errors:\n  refused DIR/recovery-point-offset-checkpoint: "));
    assert!(ended.err.contains("--repair-checkpoints"), "{}", ended.err);
    let ended = recover(&dir, &["--repair-checkpoints"]).exits(0);
    assert!(ended.out.contains("  recovery-point-offset-checkpoint is unreadable ("), "{}", ended.out);
}

#[test]
fn a_log_dir_in_use_is_refused_with_the_holder() {
    let (_top, dir) = fixture();
    let lock = fs::File::options().write(true).open(dir.join(".lock")).unwrap();
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
    for more in [&[][..], &["--check"]] {
        let ended = recover(&dir, more).exits(4);
        let expected = format!("log dir DIR is in use by process {}: stop that broker", std::process::id());
        assert!(ended.err.contains(&expected), "{}", ended.err);
    }
    drop(lock);
    let _ = recover(&dir, &[]).exits(0);
}

/// The log dirs, thread count and time limit come from `server.properties`, and flags override them.
#[test]
fn properties_are_read_and_flags_win() {
    let (top, dir) = fixture();
    let properties = top.path().join("server.properties");
    let text = format!(
        "node.id=1\nlog.dirs={}, {}\nlog.recovery.threads=3\nlog.recovery.max.interval.ms=1\n",
        dir.display(),
        top.path().join("never-used").display(),
    );
    fs::write(&properties, text).unwrap();
    let name = properties.display().to_string();
    let state = tempfile::tempdir().unwrap();
    let args = ["recover", "--properties", &name, "--now", NOW, "--output", "json"];
    let stopped = report(&run(state.path(), &args).exits(3));
    assert_eq!((stopped.threads, stopped.outcome, stopped.dirs.len()), (3, Outcome::Stopped, 2));
    let args = [&args[..], &["--max-interval", "10m", "--threads", "1"]].concat();
    let done = report(&run(state.path(), &args).exits(0));
    assert_eq!((done.threads, done.outcome), (1, Outcome::Recovered));
    assert_eq!(
        done.dirs.iter().filter(|dir| dir.state == DirState::Clean).count(),
        1,
        "the unused log dir must be clean"
    );
}

/// A log dir that takes a while to recover.
fn large() -> (tempfile::TempDir, PathBuf) {
    let top = tempfile::tempdir().unwrap();
    let dir = top.path().join("data");
    fs::create_dir(&dir).unwrap();
    large_log_dir(&dir, "t", 6, 4, 1);
    (top, dir)
}

#[test]
fn time_limit_exits_with_3_and_the_next_run_resumes() {
    let (_top, dir) = large();
    tear(&dir, "t-0/00000000000000000480.log");
    let mut limit_ms = 1;
    // Where a limit stops a run depends on the load, so only what holds at every point is asserted.
    let last = loop {
        let ended = recover(&dir, &["--max-interval", &format!("{limit_ms}ms")]);
        if ended.code == 0 {
            break ended;
        }
        let ended = ended.exits(3);
        assert!(ended.out.starts_with("DIR: not finished, no clean-shutdown marker\n"), "{}", ended.out);
        assert!(ended.out.ends_with("log recovery stopped before it was finished (TIME)"), "{}", ended.out);
        assert!(ended.err.contains("the time limit was reached"), "{}", ended.err);
        assert!(ended.err.contains("run again, finished segments are not read twice"), "{}", ended.err);
        assert!(!dir.join(".kafka_cleanshutdown").exists());
        limit_ms *= 4;
    };
    assert!(limit_ms > 1, "24 MiB were verified within 1 ms");
    assert!(last.out.contains("  t-0: segment 480 cut at byte "), "{}", last.out);
    assert!(dir.join(".kafka_cleanshutdown").exists());
}

/// Holds the recovery of [`large`] after a third of its segments.
fn hold_midway() -> SegmentHold {
    SegmentHold::after(8)
}

fn wait_for_verified_segments(dir: &Path) {
    let journal_size = || fs::metadata(dir.join(".trimtab-recovery.journal")).map_or(0, |file| file.len());
    eventually!("verified segments in the journal", journal_size(), |bytes| *bytes > 2_000);
}

fn output_of(process: &Process) -> String {
    fs::read_to_string(process.log()).unwrap()
}

/// Returns the exit code and the output.
fn wait_for_exit(mut process: Process) -> (Option<i32>, String) {
    eventually!("the recovery exits", process.is_running(), |is_running| !is_running);
    (process.stop().unwrap().code(), output_of(&process))
}

#[test]
fn signal_during_recovery_exits_with_3() {
    let (_top, dir) = large();
    let state = tempfile::tempdir().unwrap();
    let name = dir.display().to_string();
    let hold = hold_midway();
    let mut running = start("recover", state.path(), &["recover", &name, "--threads", "1"], &hold.env()).unwrap();
    wait_for_verified_segments(&dir);
    running.signal(Signal::TERM).unwrap();
    eventually!("the signal arrives", output_of(&running), |output| output.contains("received a signal"));
    hold.release();
    let (code, output) = wait_for_exit(running);
    assert!(code == Some(3) && output.contains("the run was cancelled; segments not verified yet: "), "{output}");
    assert!(!dir.join(".kafka_cleanshutdown").exists());
    let ended = recover(&dir, &[]).exits(0);
    assert!(!ended.out.contains(" 0 verified earlier"), "{}", ended.out);
}

/// Piped progress has a plain line per log dir: bytes, segments, partitions, rate and remaining time.
#[test]
fn piped_progress_is_printed_line_by_line() {
    let (top, dir) = large();
    let more = top.path().join("more");
    fs::create_dir(&more).unwrap();
    large_log_dir(&more, "u", 4, 4, 1);
    let state = tempfile::tempdir().unwrap();
    let names = [dir.display().to_string(), more.display().to_string()];
    let hold = hold_midway();
    // With JSON output, only progress lines start with a log dir.
    let args = ["recover", &names[0], &names[1], "--threads", "1", "--output", "json"];
    let running = start("recover", state.path(), &args, &hold.env()).unwrap();
    wait_for_verified_segments(&dir);
    let of_dirs = names.each_ref().map(|name| format!("{name}: "));
    eventually!("a line for each log dir", output_of(&running), |output| of_dirs.iter().all(|of| output.contains(of)));
    hold.release();
    let (code, output) = wait_for_exit(running);
    assert_eq!(code, Some(0), "{output}");
    for of_dir in &of_dirs {
        let lines: Vec<&str> = output.lines().filter_map(|line| line.strip_prefix(of_dir)).collect();
        assert!(!lines.is_empty(), "{output}");
        for line in lines {
            let parts: Vec<&str> = line.split(", ").collect();
            assert_eq!(parts.len(), 5, "{line}");
            assert!(parts[0].contains(" of ") && parts[1].ends_with(" segments"), "{line}");
            assert!(parts[2].ends_with(" partitions") && parts[3].ends_with("/s"), "{line}");
            assert!(parts[4].ends_with(" left") || parts[4] == "remaining time not known yet", "{line}");
        }
    }
    assert!(!output.contains('\r') && !output.contains('\u{1b}'), "{output:?}");
}

/// The recoveries that the console on this port reports.
fn recoveries(port: &Port) -> serde_json::Value {
    let url = format!("http://{}/api/v1/recoveries", port.address());
    trimtab_tests::http::once("GET", &url, None, None, eventually::LIMIT).unwrap().json().unwrap()
}

#[test]
fn console_shows_progress_and_a_heartbeat_timeout() {
    let (_top, dir) = large();
    let (state, port) = (tempfile::tempdir().unwrap(), Port::take().unwrap());
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar/metadata-small.jsonl.gz").display().to_string();
    let policies = data.replace("metadata-small.jsonl.gz", "topic-policies.json");
    let args = ["console", "--snapshot", &data, "--topic-policies", &policies, "--http", &port.address()];
    let mut console = start("console", state.path(), &args, &[]).unwrap();
    eventually!("the console starts", fs::read_to_string(console.log()).unwrap(), |log| log.contains("\"running\""));
    assert_eq!(recoveries(&port), serde_json::json!([]));
    let name = dir.display().to_string();
    let hold = hold_midway();
    let begin = || spawn(state.path(), &["recover", &name, "--now", NOW, "--threads", "1"], &hold.env());
    let running = begin();
    wait_for_verified_segments(&dir);
    // After a stall, the console shows a heartbeat timeout until the next report.
    let is_current = |one: &serde_json::Value| one["state"] == "under way" && one["progress"]["partitions"][1] == 6;
    let shown = eventually!("a progress report", recoveries(&port)[0].clone(), |one| is_current(one));
    assert_eq!((&shown["log_dir"], &shown["state"]), (&name.as_str().into(), &"under way".into()), "{shown}");
    let progress = &shown["progress"];
    assert_eq!((&progress["partitions"][1], &progress["silent_s"]), (&6.into(), &serde_json::Value::Null), "{shown}");
    let page = |path: &str| {
        let url = format!("http://{}{path}", port.address());
        trimtab_tests::http::once("GET", &url, None, None, eventually::LIMIT).unwrap().ok().unwrap().body
    };
    let read = eventually!("a running recovery", page("/recovery"), |read| read.contains("in progress"));
    assert!(read.contains(&name) && read.contains("Segments"), "{read}");

    // After the recovery is killed, the live page reports the heartbeat timeout.
    let mut live_stream = TcpStream::connect(port.address()).unwrap();
    let request = format!("GET /live/recovery HTTP/1.1\r\nHost: {}\r\n\r\n", port.address());
    live_stream.write_all(request.as_bytes()).unwrap();
    live_stream.set_read_timeout(Some(eventually::LIMIT)).unwrap();
    let pid = i32::try_from(running.pid()).ok().and_then(Pid::from_raw).unwrap();
    kill_process(pid, Signal::KILL).unwrap();
    assert_eq!(running.wait().code, -1);
    let (mut received, mut buffer) = (String::new(), [0; 4096]);
    while !received.contains("No progress report for") {
        let count = live_stream.read(&mut buffer).unwrap();
        assert!(count > 0, "{received}");
        received.push_str(&String::from_utf8_lossy(&buffer[..count]));
    }
    let shown = eventually!("the timeout in the API", recoveries(&port)[0].clone(), |one| one["state"] == "no word");
    assert!(shown["progress"]["silent_s"].as_u64().unwrap() >= 10, "{shown}");
    assert!(page("/recovery").contains("This is its last reported progress"));

    // The next run resumes, and the console shows its outcome.
    hold.release();
    let _ = begin().wait().exits(0);
    let shown = eventually!("the final report", recoveries(&port), |all| all[0]["state"] == "recovered");
    assert_eq!((shown.as_array().unwrap().len(), &shown[0]["state"]), (1, &"recovered".into()), "{shown}");
    let progress = &shown[0]["progress"];
    assert_eq!((&progress["phase"], &progress["partitions"]), (&"done".into(), &serde_json::json!([6, 6])));
    assert_eq!((&progress["segments"][0], &progress["bytes"][0]), (&progress["segments"][1], &progress["bytes"][1]));
    assert!(page("/recovery").contains("recovered"));
    assert!(console.stop().unwrap().success());
}

#[test]
fn progress_records_refusals_and_its_write_errors_are_not_fatal() {
    let ((_top, dir), (_other, twice)) = (fixture(), fixture());
    let state = tempfile::tempdir().unwrap();
    let names = [dir.display().to_string(), twice.display().to_string()];
    let _ = run(state.path(), &["recover", &names[0], &names[1], "--now", NOW]).exits(4);
    let reports: Vec<serde_json::Value> = fs::read_dir(state.path().join("recovery"))
        .unwrap()
        .map(|entry| serde_json::from_slice(&fs::read(entry.unwrap().path()).unwrap()).unwrap())
        .collect();
    assert_eq!(reports.len(), 2);
    for dir in reports {
        assert_eq!(dir["state"], "refused", "{dir}");
        assert!(dir["failed"].as_u64().unwrap() > 0 && dir["partitions"][0] == dir["partitions"][1], "{dir}");
        assert!(
            dir["errors"][0].as_str().unwrap().contains("the same partition also exists in another log dir"),
            "{dir}"
        );
    }

    // The progress directory is a regular file.
    let state = tempfile::tempdir().unwrap();
    fs::write(state.path().join("recovery"), "").unwrap();
    let (_top, dir) = fixture();
    let ended = run(state.path(), &["recover", &dir.display().to_string(), "--now", NOW]).exits(0);
    let expected = "cannot write the recovery progress for the console";
    assert_eq!(ended.err.matches(expected).count(), 1, "{}", ended.err);
}
