//! Domains, clusters and server versions.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use async_nats::ConnectOptions;
use serde_json::json;
use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::process::{Process, Spec};

use super::{Home, assert_contains, request, seed, server};

#[test]
#[ignore = "needs nats-server"]
fn bus_and_target_work_through_a_leaf_node() {
    let home = Home::new();
    let [hub, link, leaf] = [(); 3].map(|()| Port::take().unwrap());
    let start = |name: &str, port: &Port, config: String| {
        home.write(&format!("{name}.conf"), format!("listen: {:?}\n{config}", port.address().to_string()));
        let spec = Spec {
            name: name.to_owned(),
            program: trimtab_tests::cache::nats_server().unwrap(),
            args: vec!["-c".to_owned(), format!("{name}.conf")],
            env: Vec::new(),
            folder: home.0.path().to_owned(),
            log: home.0.path().join(format!("{name}.log")),
        };
        let process = Process::start(&spec).unwrap();
        eventually!("a ready server", std::fs::read_to_string(&spec.log).unwrap(), |log| log
            .contains("Server is ready"));
        process
    };
    let link = link.address();
    let _hub =
        start("hub", &hub, format!("jetstream {{ domain: hub, store_dir: hub }}\nleafnodes {{ listen: \"{link}\" }}"));
    let remote = format!("leafnodes {{ remotes: [{{ url: \"nats://{link}\" }}] }}");
    let _leaf = start("leaf", &leaf, format!("jetstream {{ domain: leaf, store_dir: leaf }}\n{remote}"));
    let [hub, leaf] = [&hub, &leaf].map(|port| format!("nats://{}", port.address()));
    seed(&hub, ConnectOptions::new());
    let info = |domain: &str| request(&leaf, ConnectOptions::new(), &[(&format!("$JS.{domain}.API.INFO"), json!({}))]);
    eventually!("a leaf connection", info("hub"), |reply| reply.is_ok()).unwrap();

    home.write("hub.toml", format!("[nats]\nurl = '{leaf}'\ndomain = 'hub'\nprofile = 'small'"));
    assert!(!home.run(0, "nats setup --config hub.toml", &[]).contains("warning"));
    home.run(0, "protect jetstream://$G/ORDERS --by ops --config hub.toml", &[]);
    let target = format!("--config hub.toml --from {leaf} --js-domain hub");
    assert_contains(&home.run(0, &format!("plan --explain {target}"), &[]), &["ORDERS", "ops"]);
    home.run(0, &format!("run --apply {target}"), &[]);
    home.run(0, "nats bury --config hub.toml", &[]);
    // A flag for the target never selects another store of protections.
    assert_contains(&home.run(0, "protect --list --config hub.toml --js-domain leaf", &[]), &["ORDERS"]);
    let ambiguous = home.run(2, &format!("run --apply --from {leaf} --nats {leaf} --js-domain hub"), &[]);
    assert_contains(&ambiguous, &["nats.domain"]);
    assert_eq!([&info("hub").unwrap()["streams"], &info("leaf").unwrap()["streams"]], [19, 0]);
}

#[test]
#[ignore = "needs nats-server"]
fn setup_warns_of_one_replica_on_a_cluster() {
    let (home, nats) = (Home::new(), NatsRig::builder().cluster().sync_interval("2m").start().unwrap());
    let setup = format!("nats setup --nats {}", nats.url());
    assert_contains(&home.run(0, &setup, &[]), &["1 replica on cluster rig", "nats.replicas = 3"]);
    assert!(!home.run(0, &setup, &[("TRIMTAB_NATS__REPLICAS", "1")]).contains("warning"));
}

/// Forwards connections to a real server, whose greeting gets another version.
fn pose_as(version: &'static str, nats: &NatsRig) -> String {
    let (listener, real) = (TcpListener::bind("127.0.0.1:0").unwrap(), nats.url().replace("nats://", ""));
    let url = format!("nats://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut client in listener.incoming().map_while(Result::ok) {
            let mut upstream = std::net::TcpStream::connect(&real).unwrap();
            let (mut replies, mut greeting) = (BufReader::new(upstream.try_clone().unwrap()), String::new());
            replies.read_line(&mut greeting).unwrap();
            let mut info: serde_json::Value = serde_json::from_str(&greeting["INFO ".len()..]).unwrap();
            info["version"] = version.into();
            client.write_all(format!("INFO {info}\r\n").as_bytes()).unwrap();
            let mut requests = client.try_clone().unwrap();
            std::thread::spawn(move || std::io::copy(&mut requests, &mut upstream));
            std::thread::spawn(move || std::io::copy(&mut replies, &mut client));
        }
    });
    url
}

#[test]
#[ignore = "needs nats-server"]
fn target_needs_2_10_and_bus_needs_2_11() {
    let (home, nats) = (Home::new(), server(""));
    let (older, old) = (pose_as("2.9.25", &nats), pose_as("2.10.27", &nats));
    home.run(0, &format!("plan --from {old}"), &[]);
    assert_contains(&home.run(1, &format!("nats setup --nats {old}"), &[]), &["2.10.27", "2.11 or newer"]);
    let advice = ["2.9.25", "-> upgrade the servers: plans need nats-server 2.10", "-> upgrade to nats-server 2.11"];
    assert_contains(&home.run(1, &format!("doctor --from {older} --nats {old}"), &[]), &advice);
}
