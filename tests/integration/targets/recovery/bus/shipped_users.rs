//! The documented steps for recovery workers, with the NATS users of `deploy/nats`.

use std::fs;

use trimtab_tests::doc_commands::{blocks, read};
use trimtab_tests::eventually;
use trimtab_tests::nats::{NatsRig, ROLES};
use trimtab_tests::trimtab::{run, spawn, start};

use crate::recovery::support::{SegmentHold, large_log_dir};

#[test]
#[ignore = "needs nats-server"]
fn recovery_workers_run_as_the_shipped_users() {
    let top = tempfile::tempdir().unwrap();
    let (state, file) = (top.path(), |name: &str| top.path().join(name).display().to_string());
    let new_key = |name: &str| {
        let pair = nkeys::KeyPair::new_user();
        fs::write(file(name), pair.seed().unwrap()).unwrap();
        pair.public_key()
    };
    let users = ROLES.map(|role| (role, new_key(&format!("{role}.nkey"))));
    let users: Vec<(&str, &str)> = users.iter().map(|(role, key)| (*role, key.as_str())).collect();
    let nats = NatsRig::builder().shipped(&users).start().unwrap();
    let (url, dir, seed) = (nats.url(), file("data"), file("signing.seed"));
    let key = run(state, &["keys", "new", &seed]).exits(0).out.trim().to_owned();
    fs::create_dir(&dir).unwrap();
    large_log_dir(dir.as_ref(), "t", 4, 2, 1);
    let (_, documented) = blocks(&read("docs/kafka.md"), "toml").remove(0);
    let [worker_config, coordinator_config] = ["recovery", "recover"].map(|user| {
        let path = file(&format!("{user}.toml"));
        fs::write(&path, documented.replace("recovery", user).replace("/etc/trimtab/", &file(""))).unwrap();
        path
    });
    let worker = ["recovery", &dir, "--nats", &url, "--seed-file", &seed];
    let coordinator = ["recover", &dir, "--threads", "1", "--nats", &url, "--seed-file", &seed, "--trust-worker", &key];

    // Errors name the missing step or setting, and do not suggest wider permissions.
    let ended = run(state, &[&worker[..], &["--config", &worker_config]].concat()).exits(1);
    assert!(ended.err.contains("run `trimtab nats setup`") && ended.err.contains("nats.create = false"), "{ended:?}");
    assert!(!ended.err.contains("give this user"), "{ended:?}");
    let _ = run(state, &["nats", "setup", "--nats", &url, "--nkey", &file("admin.nkey")]).exits(0);
    let ended = run(state, &[&worker[..], &["--nkey", &file("recovery.nkey")]].concat()).exits(1);
    assert!(ended.err.contains("set nats.inbox_prefix"), "{ended:?}");
    let ended = run(state, &[&coordinator[..], &["--check", "--nkey", &file("recover.nkey")]].concat()).exits(0);
    assert!(ended.err.contains("set nats.inbox_prefix") && ended.err.contains("without workers"), "{ended:?}");

    let mut worker = start("worker", state, &[&worker[..], &["--config", &worker_config]].concat(), &[]).unwrap();
    let (hold, http) = (SegmentHold::start(), trimtab_tests::ports::Port::take().unwrap());
    let flags = ["--config", &coordinator_config, "--http", &http.address()];
    let running = spawn(state, &[&coordinator[..], &flags].concat(), &hold.env());
    // While the coordinator is held, only the worker verifies segments.
    let metrics = format!("http://{}/metrics", http.address());
    let page = || trimtab_tests::http::once("GET", &metrics, None, None, eventually::LIMIT).map(|answer| answer.body);
    let is_done = |line: &str| line.starts_with("trimtab_recovery_segments_done{") && !line.ends_with(" 0");
    eventually!("a verified segment", page().unwrap_or_default(), |page| page.lines().any(is_done));
    hold.release();
    let ended = running.wait().exits(0);
    assert!(ended.out.contains("verified by workers") && !ended.out.contains("\n0 segments"), "{ended:?}");
    assert!(worker.stop().unwrap().success());
    for log in [ended.err, fs::read_to_string(worker.log()).unwrap()] {
        assert!(!log.contains("Violation") && !log.contains("cannot "), "{log}");
    }
}
