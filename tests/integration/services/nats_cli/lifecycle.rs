//! Workers under an orchestrator: service discovery, readiness and shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};

use async_nats::Client;
use futures::StreamExt;
use serde_json::Value;
use trimtab_tests::cache;
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::http;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::trimtab::REAL_TIMEOUTS;

use super::forged::Deployment;
use super::shipped::new_key;

const ROLES: [&str; 4] = ["scanner", "decider", "executor", "audit"];

/// One process per role, each with a health port.
struct Pipeline {
    deployment: Deployment,
    ports: BTreeMap<&'static str, Port>,
    processes: BTreeMap<&'static str, Process>,
    keys: [(String, String); 2],
    env: &'static [(&'static str, &'static str)],
}

impl Pipeline {
    async fn start(env: &'static [(&'static str, &'static str)]) -> Pipeline {
        let deployment = Deployment::new().await;
        let state = deployment.shipped.state.path();
        let keys = ["decider", "executor"].map(|name| new_key(state, &format!("{name}.seed")));
        let ports = ROLES.map(|role| (role, Port::take().expect("a port"))).into();
        let mut pipeline = Pipeline { deployment, ports, processes: BTreeMap::new(), keys, env };
        for role in ROLES {
            pipeline.begin(role);
        }
        pipeline
    }

    fn begin(&mut self, role: &'static str) {
        let [(decider, decider_public), (executor, executor_public)] = &self.keys;
        let address = self.ports[role].address();
        let (user, args): (Option<&str>, Vec<&str>) = match role {
            "scanner" => (Some("look"), vec!["--max-share", "1"]),
            "decider" => (None, vec!["--seed-file", decider]),
            "executor" => (Some("act"), vec!["--apply", "--seed-file", executor, "--trust-decider", decider_public]),
            _ => (None, vec!["--trust-executor", executor_public]),
        };
        let process =
            self.deployment.start_with_env(role, user, &[&args[..], &["--http", &address]].concat(), self.env);
        self.processes.insert(role, process);
    }

    fn get(&self, role: &str, path: &str) -> Option<(u16, String)> {
        let url = format!("http://{}{path}", self.ports[role].address());
        let reply = http::once("GET", &url, None, None, LIMIT).ok()?;
        Some((reply.status, reply.body))
    }

    /// Waits until the role's `/readyz` returns this status and text.
    fn wait_for_readiness(&self, role: &str, status: u16, text: &str) {
        eventually!(format!("{role} reports {status} {text}"), self.get(role, "/readyz?verbose"), |reply| reply
            .as_ref()
            .is_some_and(|(is, body)| *is == status && body.contains(text)));
    }
}

/// Sends one request and collects `count` replies.
async fn collect_replies(client: &Client, subject: &str, count: usize) -> Vec<Value> {
    let inbox = client.new_inbox();
    let mut replies = client.subscribe(inbox.clone()).await.expect("subscribed");
    client.publish_with_reply(subject.to_owned(), inbox, Vec::new().into()).await.expect("sent");
    let mut all = Vec::new();
    while all.len() < count {
        let next = tokio::time::timeout(LIMIT, replies.next()).await;
        let next =
            next.unwrap_or_else(|_| panic!("{subject}: expected {count} replies, got {all:?}")).expect("a message");
        all.push(serde_json::from_slice(&next.payload).expect("JSON"));
    }
    all
}

fn texts(all: &[Value], name: &str) -> BTreeSet<String> {
    all.iter().map(|one| one[name].as_str().unwrap_or_default().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs nats-server"]
async fn roles_are_discoverable_report_readiness_and_stop_cleanly() {
    let mut pipeline = Pipeline::start(&[]).await;
    check_service_discovery(&pipeline).await;
    check_graceful_shutdown(&mut pipeline).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs nats-server"]
async fn readiness_follows_outages_of_the_target_and_the_bus() {
    // A frozen server is noticed when a check times out.
    let mut pipeline = Pipeline::start(REAL_TIMEOUTS).await;
    tokio::task::block_in_place(|| check_readiness(&mut pipeline));
}

async fn check_service_discovery(pipeline: &Pipeline) {
    let shipped = &pipeline.deployment.shipped;
    let operator = shipped.client("operator").await;
    let names: BTreeSet<String> = ROLES.iter().map(|role| format!("trimtab-{role}")).collect();
    let pings = collect_replies(&operator, "$SRV.PING", 4).await;
    assert_eq!(texts(&pings, "name"), names);
    assert_eq!(texts(&pings, "type"), ["io.nats.micro.v1.ping_response".to_owned()].into());
    assert_eq!(texts(&pings, "id").len(), 4, "each has an id of its own");
    for info in collect_replies(&operator, "$SRV.INFO", 4).await {
        assert_eq!(info["type"], "io.nats.micro.v1.info_response");
        let role = info["metadata"]["role"].as_str().expect("a role");
        assert_eq!(info["name"], format!("trimtab-{role}"));
        assert_eq!((&info["metadata"]["instance"], &info["metadata"]["target"]), (&"one".into(), &"jetstream".into()));
        let endpoints = info["endpoints"].as_array().expect("endpoints");
        assert_eq!((endpoints.len(), &endpoints[0]["name"]), (1, &"status".into()));
        assert_eq!(endpoints[0]["subject"], format!("trimtab.status.{role}"));
    }
    for role in ROLES {
        let status = collect_replies(&operator, &format!("trimtab.status.{role}"), 1).await.remove(0);
        assert_eq!(status["ready"], true, "{status}");
        assert_eq!(status["role"], role, "{status}");
        let checks = status["checks"].as_object().expect("checks");
        let target = ["scanner", "executor"].contains(&role);
        assert_eq!((checks.contains_key("target"), checks.contains_key("store")), (target, role != "decider"));
        let stats = collect_replies(&operator, &format!("$SRV.STATS.trimtab-{role}"), 1).await.remove(0);
        assert_eq!(
            (&stats["type"], &stats["endpoints"][0]["num_requests"]),
            (&"io.nats.micro.v1.stats_response".into(), &1.into()),
            "{stats}"
        );
    }
    // The `nats` CLI finds the services too.
    let cli = cache::nats_cli().expect("the nats command line");
    let url = shipped.rig.url();
    for args in [&["ls"][..], &["info", "trimtab-executor"], &["stats", "trimtab-decider"]] {
        let access = [
            "--no-context",
            "-s",
            &url,
            "--nkey",
            shipped.seed("operator"),
            "--inbox-prefix",
            "_INBOX_operator",
            "micro",
        ];
        let ask = || {
            let ended = Command::new(&cli).args(access).args(args).output().expect("the nats command line");
            (ended.status, String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned())
        };
        let wanted: Vec<&str> = match args {
            ["ls"] => names.iter().map(String::as_str).collect(),
            ["info", _] => vec!["trimtab.status.executor", "instance: one"],
            _ => vec!["trimtab-decider", "status"],
        };
        // The CLI waits only briefly for further replies, so it can miss a slow service.
        eventually!(format!("nats micro {args:?}"), ask(), |(status, text)| {
            status.success() && wanted.iter().all(|part| text.contains(part))
        });
    }
}

fn check_readiness(pipeline: &mut Pipeline) {
    for role in ROLES {
        pipeline.wait_for_readiness(role, 200, "[+] bus ok");
    }
    // A target outage affects only the roles that need the target.
    pipeline.deployment.target.stop(0).expect("stopped");
    for role in ["scanner", "executor"] {
        pipeline.wait_for_readiness(role, 503, "[-] target failed");
    }
    for role in ["decider", "audit"] {
        pipeline.wait_for_readiness(role, 200, "[+] bus ok");
    }
    pipeline.deployment.target.start(0).expect("started");
    for role in ROLES {
        pipeline.wait_for_readiness(role, 200, "[+] bus ok");
    }
    // The bus server accepts connections but does not respond.
    pipeline.deployment.shipped.rig.process(0).expect("process is running").freeze().expect("frozen");
    for role in ["decider", "executor"] {
        pipeline.wait_for_readiness(role, 503, "[-] bus failed");
        let (status, _) = pipeline.get(role, "/livez").expect("answered");
        assert_eq!(status, 200, "{role} lives");
    }
    pipeline.wait_for_readiness("executor", 503, "[-] store failed");
    pipeline.deployment.shipped.rig.process(0).expect("process is running").thaw().expect("thawed");
    for role in ROLES {
        pipeline.wait_for_readiness(role, 200, "[+] bus ok");
    }
    // The bus server is killed and restarted.
    pipeline.deployment.shipped.rig.kill9(0).expect("killed");
    for role in ROLES {
        pipeline.wait_for_readiness(role, 503, "[-] bus failed");
    }
    pipeline.deployment.shipped.rig.start(0).expect("started");
    for role in ROLES {
        pipeline.wait_for_readiness(role, 200, "[+] bus ok");
    }
}

/// What a test observed between SIGTERM and the exit. Both values depend on the speed of the machine.
struct Shutdown {
    took: Duration,
    /// The responses of `/readyz`.
    refusals: usize,
}

/// An executor gets SIGTERM during an action, with another decision queued. It ends and records the action, leaves
/// the other decision to the next executor, and never reports readiness in the meantime.
async fn check_graceful_shutdown(pipeline: &mut Pipeline) -> Shutdown {
    let executor = |pipeline: &mut Pipeline| pipeline.processes.remove("executor").expect("process is running");
    let status = executor(pipeline).stop().expect("stopped");
    assert_eq!(status.code(), Some(0), "an idle executor exits with 0");
    let decisions = pipeline.deployment.decisions().await;
    pipeline.begin("executor");
    let user = pipeline.deployment.shipped.client("decider").await;
    for (subject, event) in &decisions {
        user.publish(subject.clone(), event.to_bytes().expect("event within the size limit").into())
            .await
            .expect("sent");
    }
    let directory = pipeline.deployment.shipped.state_dir("executor");
    let journal = directory.join("audit/executor-one.jsonl");
    let records = |kind: &str| {
        let text = std::fs::read_to_string(&journal).unwrap_or_default();
        text.lines().filter(|line| line.contains(&format!("\"kind\":\"{kind}\""))).count()
    };
    // An action pauses its consumer for 2 s before it changes anything.
    eventually!(async "an action starts", records("evidence"), |count| *count > 0);
    let signalled_at = Instant::now();
    pipeline
        .processes
        .get_mut("executor")
        .expect("process is running")
        .signal(rustix::process::Signal::TERM)
        .expect("signal sent");
    let mut ending = executor(pipeline);
    // The idle executor before it logged the same line.
    let log = || std::fs::read_to_string(ending.log()).expect("a log");
    eventually!(async "the executor handles the signal", log(), |log| log.matches("stopping: finishing").count() == 2);
    let mut refusals = 0;
    let mut probe = || {
        if let Some((status, body)) = pipeline.get("executor", "/readyz") {
            assert!(status == 503 && body.contains("the process is shutting down"), "{status}: {body}");
            refusals += 1;
        }
        ending.is_running().then(|| ending.tail())
    };
    eventually!(async "the executor exits", probe(), |log| log.is_none());
    let shutdown = Shutdown { took: signalled_at.elapsed(), refusals };
    let status = ending.stop().expect("ended by itself");
    assert_eq!(status.code(), Some(0));
    assert_eq!(records("intent"), records("outcome"), "every started action has an outcome");
    pipeline.begin("executor");
    eventually!(async "both outcomes are recorded", records("outcome"), |count| *count >= 2);
    // On a slow machine, the signal comes too late to cancel the action.
    let cancelled = std::fs::read_to_string(&journal).expect("a log").matches(r#""rule":"cancelled""#).count();
    let held = async || [pipeline.deployment.held("A").await, pipeline.deployment.held("B").await];
    eventually!(async "only cancelled actions leave data", held().await, |held| held.iter().filter(|n| **n > 0).count() == cancelled);
    assert_eq!(records("intent"), 2, "no action was started twice");
    for (role, mut process) in std::mem::take(&mut pipeline.processes) {
        assert_eq!(process.stop().expect("stopped").code(), Some(0), "{role}");
    }
    shutdown
}

#[test]
#[ignore = "needs nats-server"]
fn systemd_is_notified_of_readiness_and_liveness() {
    let fixture = super::Fixture::new();
    let url = fixture.nats.url();
    let _ = trimtab_tests::trimtab::run(fixture.state(), &["nats", "setup", "--nats", &url]).exits(0);
    let path = fixture.state().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).expect("a socket");
    // The socket may hold only 10 notifications, and the sender blocks when it is full.
    let (sender, notifications) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let mut buffer = [0; 256];
        while let Ok(length) = socket.recv(&mut buffer) {
            let _ = sender.send(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
    });
    let receive = || notifications.recv_timeout(LIMIT).expect("a notification arrives");
    let seed = fixture.seed();
    let (address, port) = (path.display().to_string(), Port::take().expect("a port"));
    // The watchdog is notified at half this interval.
    let env = [("NOTIFY_SOCKET", address.as_str()), ("WATCHDOG_USEC", "200000")];
    let args = ["decider", "--nats", &url, "--seed-file", &seed, "--http", &port.address()];
    let running = trimtab_tests::trimtab::spawn(fixture.state(), &args, &env);
    assert_eq!(receive().trim(), "READY=1");
    let health = || trimtab_tests::trimtab::run(fixture.state(), &["health", "--ready", "--http", &port.address()]);
    assert_eq!(health().exits(0).out, "ok\n");
    assert_eq!([receive(), receive()].map(|text| text.trim().to_owned()), ["WATCHDOG=1", "WATCHDOG=1"]);
    running.stop();
    while receive().trim() == "WATCHDOG=1" {}
    let _ = running.wait().exits(0);
    let _ = trimtab_tests::trimtab::run(fixture.state(), &["health", "--http", &port.address()]).exits(1);
}

mod soak {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    #[ignore = "needs nats-server"]
    async fn stopping_executor_answers_probes_and_exits_in_time() {
        let Shutdown { took, refusals } = check_graceful_shutdown(&mut Pipeline::start(REAL_TIMEOUTS).await).await;
        assert!(refusals > 0, "the executor answers probes while it finishes the action");
        assert!(took < Duration::from_secs(30), "{took:?}");
    }
}
