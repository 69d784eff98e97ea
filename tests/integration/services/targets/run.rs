//! One `run` for real JetStream servers that have the same stream names.

use std::collections::BTreeMap;

use serde_json::Value;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::streams::{StreamServer, let_messages_expire};
use trimtab_tests::trimtab::start;
use trimtab_tests::{eventually, http};

use super::Setup;

fn by_target(lines: &str) -> BTreeMap<String, Value> {
    let results = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    results.map(|result| (result["target"].as_str().unwrap().to_owned(), result)).collect()
}

#[test]
#[ignore = "needs nats-server"]
fn each_target_has_its_own_rules_caps_and_protections() {
    let [east, west, capped, mut down] = [4, 4, 4, 1].map(StreamServer::start);
    let sections = [
        east.section("east", &[0, 1, 2]),
        west.section("west", &[1, 2, 3]),
        capped.section("capped", &[0, 1]).replace("caps.", "caps.max_acts = 1\ncaps."),
        down.section("down", &[0]),
    ];
    let setup = Setup::new(&sections.concat());
    down.rig.stop(0).unwrap();
    let _ = setup.run(&["protect", "jetstream://$G/S1", "--by", "ops", "--target", "east"]).exits(0);
    let everywhere = setup.run(&["protect", "jetstream://$G/S2", "--by", "ops"]).exits(0);
    assert!(everywhere.out.contains("capped, down, east, west"), "{everywhere:?}");
    let_messages_expire();

    // `apply` takes the target from the plan.
    let plan = setup.folder.path().join("plan.json").display().to_string();
    let _ = setup.run(&["plan", "--target", "west", "--topic", "jetstream://$G/S3", "-o", &plan]).exits(0);
    let _ = setup.run(&["apply", &plan, "--target", "east"]).exits(2);
    let _ = setup.run(&["apply", &plan]).exits(0);
    assert_eq!((east.purged(), west.purged()), (vec![], vec![3]));

    let results = by_target(&setup.run(&["run", "--apply", "--output", "json"]).exits(4).out);
    assert_eq!((east.purged(), west.purged(), capped.purged()), (vec![0], vec![1, 3], vec![]));
    assert_eq!([&results["east"]["tally"]["statuses"]["done"], &results["west"]["tally"]["statuses"]["done"]], [1, 1]);
    assert!(results["capped"]["stopped"].as_str().unwrap().contains("max_acts"), "{results:?}");
    assert!(results["down"]["error"].is_string(), "{results:?}");
    let _ = setup.run(&["run", "--apply", "--target", "east", "--target", "west"]).exits(0);
    let _ = setup.run(&["audit", "verify"]).exits(0);
    let listed = by_target(&setup.run(&["audit", "list", "--output", "json"]).exits(0).out);
    assert_eq!(listed["east"]["subject"], "jetstream://$G/S0");

    // The rule that a plan suggests fits into the file.
    let suggested = setup.run(&["plan", "--target", "east"]).exits(0).out;
    let rule = suggested[suggested.find("[[").unwrap()..].split("\n\n").next().unwrap();
    let checked = Setup::new(&(sections.concat() + rule)).run(&["config", "check"]).exits(0).json();
    assert_eq!(checked["targets"]["east"]["rules"].as_array().unwrap().len(), 2);

    let doctor = setup.run(&["doctor", "--output", "json"]).exits(1).out;
    let findings = doctor.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let failed: Vec<Value> = findings.filter(|one| one["grade"] == "bad").map(|one| one["of"].clone()).collect();
    assert_eq!(failed, ["down"], "{doctor}");
}

#[test]
#[ignore = "needs nats-server"]
fn a_target_that_is_down_at_start_joins_later_and_delays_no_other() {
    let (bus, port) = (NatsRig::single().unwrap(), Port::take().unwrap());
    let [mut east, west] = [3, 3].map(StreamServer::start);
    let setup = Setup::new(&(east.section("east", &[0, 1]) + &west.section("west", &[1, 2])));
    east.rig.stop(0).unwrap();
    let_messages_expire();
    let (url, address) = (bus.url(), port.address());
    let args = ["run", "--apply", "--every", "1h", "--config", &setup.file, "--nats", &url, "--http", &address];
    let mut process = start("run", setup.folder.path(), &args, &[]).unwrap();
    let call =
        |method, path: &str, body| http::request(method, &format!("http://{address}{path}"), None, body).unwrap();

    eventually!("west is cleaned", (west.purged(), process.tail()), |(purged, _)| *purged == [1, 2]);
    // A readiness check fails if it takes more than 2 s.
    let ready = eventually!("west is ready", call("GET", "/readyz", None).ok(), |reply| {
        reply.as_ref().is_ok_and(|reply| reply.body.contains("[+] target:west ok"))
    });
    let ready = ready.unwrap().body;
    assert!(ready.contains("[-] target:east failed"), "{ready}");

    let trim = Some(r#"{"topic": "jetstream://$G/S0"}"#);
    assert!(call("POST", "/v1/trims", trim).body.contains("add ?target= with one of east, west"));
    assert_eq!(call("POST", "/v1/trims?target=north", trim).status, 400);
    assert_eq!(call("POST", "/v1/trims?target=west", trim).status, 202);
    assert_eq!(call("POST", "/v1/scans", Some("{}")).json().unwrap()["scans"].as_array().unwrap().len(), 2);
    let protection = Some(r#"{"subject": "jetstream://$G/S0", "by": "ops"}"#);
    call("POST", "/v1/protections?target=east", protection).ok().unwrap();

    east.rig.start(0).unwrap();
    eventually!("east is cleaned", (east.purged(), process.tail()), |(purged, _)| !purged.is_empty());
    for name in ["east", "west"] {
        let series = format!("trimtab_scan_interval_seconds{{target=\"{name}\"}} 3600");
        eventually!(series, call("GET", "/metrics", None).body, |page| page.contains(&series));
    }
    assert!(process.stop().unwrap().success());
    assert_eq!((east.purged(), west.purged()), (vec![1], vec![1, 2]));
    let dead = setup.run(&["dead", "list", "--nats", &url, "--output", "json"]).exits(0);
    assert_eq!(dead.out.trim().trim_matches(['[', ']']), "");
}

#[test]
#[ignore = "needs nats-server"]
fn a_login_from_the_environment_reaches_no_target() {
    let secured = NatsRig::builder().extra_config("authorization { user: u, password: p }").start().unwrap();
    let section = |name: &str| format!("[targets.{name}]\nsystem = 'jetstream'\njetstream.url = '{}'\n", secured.url());
    let run = |config: &str| {
        let setup = Setup::new(config);
        let args = ["run", "--apply", "--target", "a", "--config", &setup.file];
        trimtab_tests::trimtab::spawn(setup.folder.path(), &args, &[("NATS_USER", "u"), ("NATS_PASSWORD", "p")]).wait()
    };
    let _ = run(&section("a")).exits(0);
    let refused = run(&(section("a") + &section("b"))).exits(1);
    assert!(refused.err.to_lowercase().contains("authorization"), "{refused:?}");
}

#[test]
#[ignore = "needs nats-server"]
fn a_process_for_one_of_several_targets_changes_nothing_of_the_others() {
    let ([east, west], port) = ([2, 2].map(StreamServer::start), Port::take().unwrap());
    let capped = west.section("west", &[0, 1]).replace("caps.", "caps.max_acts = 1\ncaps.");
    let setup = Setup::new(&(east.section("east", &[0]) + &capped));
    let_messages_expire();
    let stopped = by_target(&setup.run(&["run", "--apply", "--output", "json"]).exits(4).out);
    let (scan, address) = (stopped["west"]["scan"].as_str().unwrap(), port.address());
    let call = |method, path: &str, body| http::request(method, &format!("http://{address}{path}"), None, body);
    for (name, is_shown) in [("west", true), ("east", false)] {
        let args = ["console", "--target", name, "--config", &setup.file, "--http", &address];
        let mut console = start("console", setup.folder.path(), &args, &[]).unwrap();
        let page = eventually!("the console", call("GET", "/limits", None), |reply| reply.is_ok()).unwrap();
        assert_eq!(page.ok().unwrap().body.contains(scan), is_shown, "{name}");
        assert!(console.stop().unwrap().success());
    }

    let args = ["run", "--apply", "--every", "1h", "--target", "east", "--config", &setup.file, "--http", &address];
    let _run = start("run", setup.folder.path(), &args, &[]).unwrap();
    let other_system = Some(r#"{"subject": "persistent://acme/a/b", "by": "ops"}"#);
    let reply = eventually!("the webhook", call("POST", "/v1/protections", other_system), |reply| reply.is_ok());
    assert_eq!(reply.unwrap().status, 400);
}

#[test]
#[ignore = "needs nats-server"]
fn a_worker_without_its_configuration_does_not_split_the_bus() {
    let (bus, east) = (NatsRig::single().unwrap(), StreamServer::start(1));
    let (setup, url) = (Setup::new(&east.section("east", &[1])), bus.url());
    let _ = setup.run(&["run", "--apply", "--nats", &url]).exits(0);
    let _ = Setup::new("").run(&["scanner", "--nats", &url]).exits(2);
    let _ = setup.run(&["nats", "setup", "--nats", &url]).exits(0);
    let state = http::request("GET", &(bus.monitor(0) + "/jsz?consumers=true"), None, None).unwrap().body;
    assert!(state.contains("\"scanner\"") && !state.contains("scanner-"), "{state}");
}
