//! `recover --exec`, `--exit-zero` and `--copy-binary`, with shell commands in place of the broker.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::process::{Pid, Signal, kill_process};
use trimtab_tests::eventually;
use trimtab_tests::trimtab::{CommandOutput, Running, binary, spawn_command};

use crate::recovery::support::{MARKER, SegmentHold, in_memory, large_log_dir, recover_command, recover_dirs};

/// Prints its process ID and exits with 42.
const BROKER: [&str; 4] = ["--exec", "/bin/sh", "-c", "echo broker $$; exit 42"];

fn unclean_log_dir() -> (tempfile::TempDir, PathBuf) {
    let top = in_memory();
    let dir = top.path().join("data");
    fs::create_dir(&dir).unwrap();
    large_log_dir(&dir, "t", 1, 1, 1);
    (top, dir)
}

fn start(dir: &Path, flags: &[&str], env: &[(&str, &str)]) -> Running {
    let mut command = recover_command(&[dir], flags);
    command.args(BROKER).envs(env.iter().copied());
    spawn_command(command)
}

/// Checks that the broker ran last, in the wrapper's process.
fn wait_for_broker(wrapper: Running) -> CommandOutput {
    let pid = wrapper.pid();
    let ended = wrapper.wait().exits(42);
    assert!(ended.out.ends_with(&format!("broker {pid}\n")), "{ended:?}");
    ended
}

/// The process that holds the lock of the log directory.
fn lock_holder(dir: &Path) -> Option<Pid> {
    let lock = File::open(dir.join(".lock")).ok()?;
    rustix::process::fcntl_getlk(&lock, &rustix::process::FlockType::WriteLock.into()).unwrap()?.pid
}

fn wait_for_recovery(dir: &Path) -> Pid {
    eventually!("the recovery takes the lock", lock_holder(dir), |holder| holder.is_some()).unwrap()
}

#[test]
fn broker_replaces_the_wrapper_after_the_recovery() {
    let (_top, dir) = unclean_log_dir();
    let ended = wait_for_broker(start(&dir, &[], &[]));
    assert!(ended.out.contains(": recovered") && !ended.err.contains("anyway"), "{ended:?}");
    assert!(dir.join(MARKER).exists());
}

#[test]
fn no_failure_keeps_the_broker_down_or_fails_an_init_container() {
    let (top, dir) = unclean_log_dir();
    let invalid = top.path().join("invalid").display().to_string();
    fs::write(&invalid, "log.recovery.threads=many\n").unwrap();
    let check = |dir: &Path, flags: &[&str], env: &[(&str, &str)], code: i32| {
        let status = format!("(exit status: {code})");
        let ended = wait_for_broker(start(dir, flags, env));
        assert!(ended.err.contains(&format!("{status}; starting the broker anyway")), "{flags:?}: {ended:?}");
        let mut init = recover_command(&[dir], &["--exit-zero"]);
        init.args(flags).envs(env.iter().copied());
        let ended = spawn_command(init).wait().exits(0);
        assert!(ended.err.contains(&status) && ended.err.lines().count() > 1, "{flags:?}: {ended:?}");
    };
    check(&top.path().join("not/mounted"), &[], &[], 2);
    check(&dir, &["--properties", "/no/such/file"], &[], 2);
    check(&dir, &["--properties", &invalid], &[], 2);
    check(&dir, &["--config", &invalid, "--nats", "nats://127.0.0.1:1", "--trust-worker", "key"], &[], 2);
    check(&dir, &["--threads", "0"], &[], 2);
    check(&dir, &["--no-such-flag"], &[], 2);
    check(&dir, &["--cut-dir"], &[], 2);
    check(&dir, &[], &[("TRIMTAB_CAPS__MAX_ACT", "1")], 2);
    check(&dir, &[], &[("OTEL_EXPORTER_OTLP_ENDPOINT", "not an address")], 2);
    // A running broker holds the lock.
    let lock = File::create(dir.join(".lock")).unwrap();
    fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
    check(&dir, &[], &[], 4);
    assert!(!dir.join(MARKER).exists());
}

#[test]
fn broker_starts_if_the_output_is_full_or_closed() {
    let full = || Stdio::from(File::options().write(true).open("/dev/full").unwrap());
    let closed = || Stdio::from(std::io::pipe().unwrap().1);
    for output in [full, closed] {
        let (_top, dir) = unclean_log_dir();
        for (flags, code) in [(&["--exec", "/bin/sh", "-c", "exit 42"][..], 42), (&["--exec", "/no/such/file"], 127)] {
            let status = recover_command(&[&dir], flags).stdout(output()).stderr(output()).status().unwrap();
            assert_eq!(status.code(), Some(code), "{status}");
        }
    }
}

#[test]
fn broker_starts_after_a_killed_recovery() {
    let ((_top, dir), hold) = (unclean_log_dir(), SegmentHold::start());
    let wrapper = start(&dir, &[], &hold.env());
    kill_process(wait_for_recovery(&dir), Signal::KILL).unwrap();
    let ended = wait_for_broker(wrapper);
    assert!(ended.err.contains("SIGKILL") && !dir.join(MARKER).exists(), "{ended:?}");
}

#[test]
fn broker_starts_if_the_recovery_hangs_beyond_its_time_limit() {
    let (top, dir) = unclean_log_dir();
    // Opening a pipe without a writer blocks forever.
    let pipe = top.path().join("server.properties");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
    let flags = ["--properties", pipe.to_str().unwrap(), "--max-interval", "1s"];
    let ended = wait_for_broker(start(&dir, &flags, &[("TRIMTAB_TEST_TIMER_DIVISOR", "6")]));
    assert!(ended.err.contains("did not stop after --max-interval"), "{ended:?}");
}

#[test]
fn stop_signal_during_the_recovery_starts_no_broker() {
    let hold = SegmentHold::start();
    let held = [(Signal::TERM, 143), (Signal::INT, 130)].map(|(signal, code)| {
        let (top, dir) = unclean_log_dir();
        let log = top.path().join("log");
        // A shell ignores SIGINT in its background jobs, such as the test runner.
        let mut command = Command::new("env");
        command.arg("--default-signal").arg(binary()).arg("recover").arg(&dir).args(BROKER).envs(hold.env());
        let output = File::create(&log).unwrap();
        let wrapper = command.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
        wait_for_recovery(&dir);
        kill_process(Pid::from_child(&wrapper), signal).unwrap();
        let text = || fs::read_to_string(&log).unwrap();
        eventually!("the recovery receives the signal", text(), |text| text.contains("received a signal"));
        (top, wrapper, code)
    });
    hold.release();
    for (top, mut wrapper, code) in held {
        assert_eq!(wrapper.wait().unwrap().code(), Some(code));
        let log = fs::read_to_string(top.path().join("log")).unwrap();
        assert!(log.contains("no broker was started"), "{log}");
    }
}

#[test]
fn killed_wrapper_leaves_no_recovery_that_holds_the_lock() {
    let ((_top, dir), hold) = (unclean_log_dir(), SegmentHold::start());
    let wrapper = start(&dir, &[], &hold.env());
    wait_for_recovery(&dir);
    wrapper.kill9();
    eventually!("the lock is free", lock_holder(&dir), |holder| holder.is_none());
    assert_eq!(wrapper.wait().out, "");
}

#[test]
fn broker_inherits_the_same_as_without_the_wrapper() {
    let (top, dir) = unclean_log_dir();
    let (input, result) = (top.path().join("input"), top.path().join("result"));
    fs::write(&input, "standard input\n").unwrap();
    let script = r#"exec > "$RESULT"; printf '%s\n' "$@"; cat; env; ls /proc/self/fd
        exec grep -E '^Sig(Blk|Ign)' /proc/self/status"#;
    let observe = |caller: &str, wrapper: &[&OsStr]| {
        let mut command = Command::new("env");
        command
            .arg(caller)
            .args(wrapper)
            .args(["/bin/sh", "-c", script, "sh", "--help", "--config", "", "--", "--exec"]);
        command.arg(OsStr::from_bytes(b"\xff")).env("RESULT", &result).env("BYTES", OsStr::from_bytes(b"\xfe"));
        command.stdin(File::open(&input).unwrap());
        let _ = spawn_command(command).wait().exits(0);
        fs::read(&result).unwrap().escape_ascii().to_string()
    };
    // The recovery must not consume the input, even if it is told to.
    let flags = ["recover", dir.to_str().unwrap(), "--properties", "/dev/stdin", "--exec"].map(OsStr::new);
    let wrapper = [&[binary().as_os_str()][..], &flags].concat();
    for caller in ["--default-signal", "--ignore-signal=HUP,INT,CHLD"] {
        let direct = observe(caller, &[]);
        assert!(direct.contains("standard input") && direct.contains("SigIgn"), "{direct}");
        assert_eq!(observe(caller, &wrapper), direct);
    }
    assert!(dir.join(MARKER).exists());
}

#[test]
fn unusable_broker_command_has_the_exit_code_of_a_shell() {
    let (_top, dir) = unclean_log_dir();
    let ended = recover_dirs(&[&dir], &["--exec"]).exits(127);
    assert!(ended.err.contains("--exec has no command"), "{ended:?}");
    let not_executable = dir.join("meta.properties").display().to_string();
    for (program, code) in [("/no/such/file", 127), (&not_executable, 126)] {
        let ended = recover_dirs(&[&dir], &["--exit-zero", "--exec", program]).exits(code);
        assert!(ended.err.contains(&format!("cannot execute the broker's command {program}: ")), "{ended:?}");
    }
}

#[test]
fn copied_binary_replaces_an_earlier_one_and_runs_for_every_user() {
    let volume = tempfile::tempdir().unwrap();
    let copy = volume.path().join("trimtab");
    fs::write(&copy, "earlier").unwrap();
    let earlier = File::open(&copy).unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", r#"umask 077; exec "$0" recover --copy-binary trimtab"#]).arg(binary()).current_dir(&volume);
    let _ = spawn_command(command).wait().exits(0);
    assert_eq!(std::io::read_to_string(earlier).unwrap(), "earlier", "the file is replaced, not rewritten");
    assert_eq!(fs::metadata(&copy).unwrap().permissions().mode() & 0o7777, 0o755);
    assert!(Command::new(&copy).arg("--version").output().unwrap().status.success());
    assert_eq!(fs::read_dir(&volume).unwrap().count(), 1);

    let ended = recover_dirs(&[], &["--copy-binary", "/no/such/directory/trimtab"]).exits(1);
    assert!(ended.err.contains("to /no/such/directory/trimtab; check"), "{ended:?}");
    let _ = recover_dirs(&[volume.path()], &["--copy-binary", copy.to_str().unwrap()]).exits(2);
}

mod soak {
    use trimtab_tests::kafka::KafkaRig;
    use trimtab_tests::trimtab::binary;

    #[test]
    #[ignore = "needs Kafka"]
    fn killed_broker_restarts_through_the_wrapper_and_skips_recovery() {
        let mut rig = KafkaRig::builder().build().unwrap();
        let properties = rig.properties().display().to_string();
        let wrapper = [binary().to_str().unwrap(), "recover", "--properties", &properties, "--exec"];
        rig.start_through(&wrapper).unwrap();
        let mut client = rig.client().unwrap();
        client.run_all(["create t 2", "fill t 2 none 1000000 500 8192 1"]).unwrap();
        let records = client.run("read t uncommitted").unwrap();
        rig.kill9().unwrap();

        rig.start_through(&wrapper).unwrap();
        let log = rig.log_text().unwrap();
        assert!(log.contains(&format!("{}: recovered", rig.log_dir().display())), "{log}");
        assert!(log.contains("Skipping recovery of "), "{log}");
        assert_eq!(client.run("read t uncommitted").unwrap(), records);
        let program = std::fs::read_link(format!("/proc/{}/exe", rig.pid().unwrap())).unwrap();
        assert!(program.ends_with("java"), "{program:?}");
        // The broker itself handles SIGTERM. Its marker has content, unlike trimtab's.
        rig.stop().unwrap();
        assert!(!std::fs::read(rig.log_dir().join(super::MARKER)).unwrap().is_empty());
    }
}
