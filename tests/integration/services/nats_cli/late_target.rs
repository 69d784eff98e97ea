//! A process whose only target is down when it starts.

use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::streams::{StreamServer, let_messages_expire};
use trimtab_tests::trimtab::{REAL_TIMEOUTS, run, start};
use trimtab_tests::{eventually, http};

use super::shipped::new_key;

struct Worker {
    process: Process,
    port: Port,
    _state: tempfile::TempDir,
}

impl Worker {
    /// `HTTP` in `line` stands for the flag with the worker's address.
    fn start(line: &str, env: &[(&str, &str)]) -> Worker {
        let (port, state) = (Port::take().unwrap(), tempfile::tempdir().unwrap());
        let line = line.replace("HTTP", &format!("--http {}", port.address()));
        let process = start("worker", state.path(), &line.split(' ').collect::<Vec<_>>(), env).unwrap();
        Worker { process, port, _state: state }
    }

    /// Fails if the process exits first.
    fn wait_for(&mut self, path: &str, status: u16, text: &str) {
        let url = format!("http://{}{path}", self.port.address());
        let get = || http::once("GET", &url, None, None, LIMIT);
        self.process
            .wait_until(|| get().is_ok_and(|reply| reply.status == status && reply.body.contains(text)))
            .unwrap();
    }

    fn wait_for_log(&mut self, text: &str) {
        let log = self.process.log().to_owned();
        self.process.wait_until(|| std::fs::read_to_string(&log).unwrap().contains(text)).unwrap();
    }
}

#[test]
#[ignore = "needs nats-server"]
fn workers_wait_for_their_target_and_then_work() {
    let (bus, mut target, state) = (NatsRig::single().unwrap(), StreamServer::start(2), tempfile::tempdir().unwrap());
    let (config, (seed, key)) = (state.path().join("config.toml").display().to_string(), new_key(state.path(), "seed"));
    std::fs::write(&config, target.section("east", &[0])).unwrap();
    target.rig.stop(0).unwrap();
    let_messages_expire();
    let start = |line: &str| Worker::start(&format!("{line} --config {config}"), &[]);
    let scanner = format!("scanner --nats {} HTTP", bus.url());
    let executor = format!("executor --apply --seed-file {seed} --trust-decider {key} --nats {} HTTP", bus.url());
    let mut workers = ["console HTTP", "run --apply --every 1h HTTP", &scanner, &executor].map(start);
    let mut dry = start("run --every 1h");
    dry.wait_for_log("retrying");
    for worker in &mut workers {
        worker.wait_for("/livez", 200, "ok");
        worker.wait_for("/readyz?verbose", 503, "[-] target failed");
    }
    workers[0].wait_for("/", 503, "when its target is reachable");
    for single in [&["run"][..], &["run", "--apply"]] {
        let _ = run(state.path(), &[single, &["--config", &config]].concat()).exits(1);
    }

    target.rig.start(0).unwrap();
    workers.iter_mut().for_each(|worker| worker.wait_for("/readyz", 200, ""));
    workers[..2].iter_mut().for_each(|worker| worker.wait_for("/api/v1/overview", 200, "east"));
    dry.wait_for_log("Dry run");
    eventually!("the due stream is purged", target.purged(), |purged| *purged == [0]);
}

#[test]
fn worker_waits_for_zookeeper_and_for_a_broker() {
    let down = Port::take().unwrap();
    let start = |scheme| {
        Worker::start(&format!("run --apply --every 1h HTTP --from {scheme}://{}", down.address()), REAL_TIMEOUTS)
    };
    for mut worker in ["zk", "hedwig+zk", "http"].map(start) {
        worker.wait_for_log("cannot start the target; retrying");
        worker.wait_for("/livez", 200, "ok");
        assert!(worker.process.stop().unwrap().success());
    }
}

#[test]
#[ignore = "needs nats-server"]
fn missing_address_or_refused_login_ends_the_worker() {
    let target = NatsRig::builder().extra_config("authorization { user: u, password: x }").start().unwrap();
    let (state, args) = (tempfile::tempdir().unwrap(), ["run", "--apply", "--every", "1h", "--from", &target.url()]);
    let _ = run(state.path(), &args[..4]).exits(2);
    let refused = run(state.path(), &args).exits(1);
    assert!(refused.err.contains("authorization") && !refused.err.contains("\"running\""), "{refused:?}");
}
