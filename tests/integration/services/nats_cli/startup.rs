//! A process that gets SIGTERM or SIGINT before it has connected.

use std::net::TcpListener;
use std::path::Path;

use rustix::fs::{CWD, Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::proxy::Proxy;
use trimtab_tests::streams::StreamServer;
use trimtab_tests::trimtab::{Running, spawn};

use super::shipped::new_key;

/// Sends the signal, and checks the exit code. The caller keeps the process from finishing its start-up.
fn assert_stops(mut running: Running, signal: Signal, line: &str, code: i32) {
    kill_process(Pid::from_raw(running.pid().try_into().unwrap()).unwrap(), signal).unwrap();
    eventually!(format!("`{line}` exits"), running.is_running(), |is_running| !*is_running);
    let ended = running.wait();
    assert_eq!(ended.code, code, "{line}: {ended:?}");
}

/// Starts the command `line`, in which `KEYS` stands for the flags of an executor's keys.
fn spawn_line(state: &Path, line: &str, (seed, key): &(String, String), env: &[(&str, &str)]) -> Running {
    let line = line.replace("KEYS", &format!("--seed-file {seed} --trust-decider {key}"));
    spawn(state, &line.split(' ').collect::<Vec<_>>(), env)
}

/// Waits until `reached` returns a value, and fails if the process exits first.
fn wait_for<T>(mut running: Running, line: &str, reached: impl Fn() -> Option<T>) -> (Running, T) {
    let mut found = None;
    let mut has_ended = || {
        found = reached();
        found.is_some() || !running.is_running()
    };
    eventually!(format!("`{line}` connects"), has_ended(), |has_ended| *has_ended);
    match found {
        Some(found) => (running, found),
        None => panic!("{line}: {:?}", running.wait()),
    }
}

#[test]
fn signal_before_the_bus_is_connected_stops_every_long_running_command() {
    let (directory, unused) = (tempfile::tempdir().unwrap(), Port::take().unwrap());
    let (keys, logs) = (new_key(directory.path(), "seed"), directory.path().join("logs"));
    std::fs::create_dir(&logs).unwrap();
    let meta = "version=1\nnode.id=1\ncluster.id=AAAAAAAAAAAAAAAAAAAAAQ\ndirectory.id=BAAAAAAAAAAAAAAAAAAAAQ\n";
    std::fs::write(logs.join("meta.properties"), meta).unwrap();
    let (url, (seed, key)) = (format!("nats://{}", unused.address()), &keys);
    let commands = [
        (format!("scanner --from {url}"), 0),
        (format!("decider --seed-file {seed}"), 0),
        (format!("executor --apply KEYS --from {url}"), 0),
        (format!("audit run --trust-executor {key}"), 0),
        (format!("recovery {} --seed-file {seed}", logs.display()), 0),
        (format!("console --from {url} --http {}", unused.address()), 0),
        (format!("run --apply --every 1h --from {url}"), 0),
        ("nats bury --every 1h".to_owned(), 0),
        // These commands have not done their work.
        (format!("run --apply --from {url}"), 4),
        ("scan --wait".to_owned(), 4),
    ];
    for ((line, code), signal) in commands.iter().zip([Signal::TERM, Signal::INT].into_iter().cycle()) {
        // The process reads its login from a pipe, which holds it without a time limit.
        let state = tempfile::tempdir().unwrap();
        let login = state.path().join("login");
        rustix::fs::mkfifoat(CWD, &login, Mode::RWXU).unwrap();
        let env = [("TRIMTAB_NATS__URL", url.as_str()), ("TRIMTAB_NATS__NKEY_FILE", login.to_str().unwrap())];
        let open = || rustix::fs::open(&login, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).ok();
        let (running, _writer) = wait_for(spawn_line(state.path(), line, &keys, &env), line, open);
        assert_stops(running, signal, line, *code);
    }
}

#[test]
#[ignore = "needs nats-server"]
fn signal_ends_the_wait_for_a_silent_target() {
    let (bus, directory, port) = (NatsRig::single().unwrap(), tempfile::tempdir().unwrap(), Port::take().unwrap());
    let keys = new_key(directory.path(), "seed");
    for (line, code) in [
        (format!("scanner --nats {}", bus.url()), 0),
        (format!("executor --apply KEYS --nats {}", bus.url()), 0),
        (format!("console --http {}", port.address()), 0),
        ("run --apply --every 1h".to_owned(), 0),
        ("run --every 1h".to_owned(), 0),
        ("run --apply".to_owned(), 4),
        ("run".to_owned(), 4),
    ] {
        let (broker, state) = (TcpListener::bind("127.0.0.1:0").unwrap(), tempfile::tempdir().unwrap());
        broker.set_nonblocking(true).unwrap();
        let line = format!("{line} --from http://{}", broker.local_addr().unwrap());
        let running = spawn_line(state.path(), &line, &keys, &[("TRIMTAB_LIMITS__BROKER_TIMEOUT", "10min")]);
        let (running, _connection) = wait_for(running, &line, || broker.accept().ok());
        assert_stops(running, Signal::TERM, &line, code);
    }
}

#[test]
fn signal_ends_a_start_up_that_is_blocked_on_a_file() {
    let (state, port) = (tempfile::tempdir().unwrap(), Port::take().unwrap());
    let snapshot = state.path().join("snapshot");
    rustix::fs::mkfifoat(CWD, &snapshot, Mode::RWXU).unwrap();
    let line = format!("console --snapshot {} --http {}", snapshot.display(), port.address());
    let open = || rustix::fs::open(&snapshot, OFlags::WRONLY | OFlags::NONBLOCK, Mode::empty()).ok();
    let (running, _writer) = wait_for(spawn_line(state.path(), &line, &Default::default(), &[]), &line, open);
    assert_stops(running, Signal::TERM, &line, 0);
}

#[test]
#[ignore = "needs nats-server"]
fn signal_ends_the_scan_of_a_dry_run() {
    let server = StreamServer::start(1);
    for (command, code) in [("run", 4), ("run --every 1h", 0)] {
        let proxy = Proxy::plain(server.rig.url().trim_start_matches("nats://")).unwrap();
        let (state, held) = (tempfile::tempdir().unwrap(), proxy.hold_request(&["$JS.API.STREAM."]));
        let line = format!("{command} --from nats://{}", proxy.address());
        let running = spawn_line(state.path(), &line, &Default::default(), &[]);
        let _held = held.wait();
        assert_stops(running, Signal::INT, &line, code);
    }
}
