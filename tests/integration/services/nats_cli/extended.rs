//! Today's workers replace those of 224e812 on a running bus, which keeps that release's permissions.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::process::Process;
use trimtab_tests::streams::{StreamServer, let_messages_expire};
use trimtab_tests::trimtab::{CommandOutput, binary};
use trimtab_tests::{cache, eventually};

use super::shipped::{ShippedServer, new_key};

const HELD: &str = "jetstream://$G/S0";

struct Deployment {
    bus: ShippedServer,
    config: String,
    key: (String, String),
}

impl Deployment {
    fn run(&self, user: &str, args: &[&str]) -> CommandOutput {
        self.bus.run(user, &[args, &["--config", &self.config, "--output", "json"]].concat())
    }

    fn start(&self, role: &str) -> Process {
        let (seed, key) = &self.key;
        let args: &[&str] = match role {
            "scanner" => &[],
            "decider" => &["--seed-file", seed],
            "executor" => &["--apply", "--seed-file", seed, "--trust-decider", key],
            _ => &["run", "--trust-executor", key],
        };
        self.bus.start(role, role, &[&[role], args, &["--config", &self.config]].concat())
    }

    fn scan(&self, stream: usize, more: &[&str]) {
        let topic = format!("jetstream://$G/S{stream}");
        let _ = self.run("operator", &[&["scan", "--target", "east", "--topic", &topic], more].concat()).exits(0);
    }

    fn status(&self) -> Value {
        self.run("operator", &["status"]).json()
    }

    /// Waits until exactly these consumers have events.
    fn wait_for_queues(&self, consumers: &[&str]) {
        let busy = |status: &Value| {
            let queues = status["queues"].as_array().unwrap().iter().filter(|queue| queue["depth"] != 0);
            queues.map(|queue| queue["consumer"].clone()).collect::<Vec<_>>()
        };
        eventually!(format!("events wait for {consumers:?}"), self.status(), |status| busy(status) == consumers);
    }
}

fn stop(mut worker: Process) {
    assert!(worker.stop().unwrap().success(), "{}", worker.tail());
}

#[test]
#[ignore = "needs nats-server and the Git history"]
fn upgrade_of_a_running_bus_loses_no_hold_and_no_event() {
    let mut build = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/released/build"));
    let release = PathBuf::from(cache::run(&mut build, "restore it from Git").unwrap().trim());
    let mut bus = ShippedServer::with(NatsRig::builder().shipped_in(&release));
    bus.program = release.join("trimtab");
    // East has an event in every queue, and west has the stopped scan.
    let [east, west] = [6, 3].map(StreamServer::start);
    let sections = east.section("east", &[0, 1, 2, 3, 4]) + &west.section("west", &[0, 1, 2]).replace("= 1.0", "= 0.1");
    let config = bus.state.path().join("trimtab.toml").display().to_string();
    std::fs::write(&config, sections).unwrap();
    let mut deployment = Deployment { key: new_key(bus.state.path(), "seed"), bus, config };
    let_messages_expire();

    let old = &deployment;
    let _ = old.run("admin", &["nats", "setup"]).exits(0);
    let [scanner, decider, executor] = ["scanner", "decider", "executor"].map(|role| old.start(role));
    old.scan(1, &["--wait"]);
    eventually!("the old executor acts", east.purged(), |purged| *purged == [1]);
    old.wait_for_queues(&["audit"]);
    stop(executor);
    // The hold comes after a decision for its stream.
    [0, 2].into_iter().for_each(|stream| old.scan(stream, &["--wait"]));
    let _ = old.run("operator", &["protect", HELD, "--by", "legal"]).exits(0);
    let stopped = old.run("operator", &["scan", "--target", "west", "--wait"]).exits(3).json();
    let stopped = stopped["scan"]["id"].as_str().unwrap();
    old.wait_for_queues(&["executor-east", "executor-west", "audit"]);
    stop(decider);
    old.scan(3, &["--wait"]);
    stop(scanner);
    old.scan(4, &[]);
    let waiting = ["scanner-east", "decider-east", "executor-east", "executor-west", "audit"];
    old.wait_for_queues(&waiting);

    deployment.bus.program = binary().to_owned();
    let new = &deployment;
    let _ = new.run("admin", &["nats", "check"]).exits(0);
    new.wait_for_queues(&waiting);
    let _workers = ["executor", "audit", "decider", "scanner"].map(|role| new.start(role));
    // No timer runs, so only the queued events can cause this.
    eventually!("the queued work is done", east.purged(), |purged| *purged == [1, 2, 3, 4]);
    assert!(new.status()["problems"].to_string().contains(stopped), "{}", new.status());
    assert_eq!(west.purged(), [0; 0]);

    // A confirmation either has its effect, or fails and leaves the work to a new scan.
    if new.run("operator", &["confirm", stopped, "--by", "anna"]).code != 0 {
        let again = new.run("operator", &["scan", "--target", "west", "--wait"]).exits(3).json();
        let _ = new.run("operator", &["confirm", again["scan"]["id"].as_str().unwrap(), "--by", "anna"]).exits(0);
    }
    eventually!("the confirmed work is done", west.purged(), |purged| *purged == [1, 2]);
    let _ = new.run("operator", &["scan", "--wait"]).exits(0);
    new.wait_for_queues(&[]);
    let status = eventually!("no problem is left", new.run("operator", &["status"]), |status| status.code == 0).json();
    assert!(status["notes"].to_string().contains("pipeline.conf") && status["dead_letters"] == 0, "{status}");
    assert_eq!([east.purged(), west.purged()], [vec![1, 2, 3, 4], vec![1, 2]]);
    assert!(new.run("operator", &["protect", "--list"]).exits(0).out.contains(HELD));
    let listed = new.run("audit", &["audit", "list"]).exits(0).out;
    assert_eq!(listed.matches(r#""status":"done""#).count(), 6, "{listed}");
    for role in ["executor", "audit"] {
        let _ = new.run(role, &["audit", "verify"]).exits(0);
    }
}
