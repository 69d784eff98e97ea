//! Workers with the shipped permissions, and a JetStream target whose streams `S*` are purged.

use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::http::request;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::ports::Port;
use trimtab_tests::process::Process;
use trimtab_tests::streams::let_messages_expire;
use trimtab_tests::trimtab::CommandOutput;

use crate::nats_cli::shipped::{ShippedServer, new_key};
use crate::protections::nats::RUNTIME;

pub(super) fn call(client: &async_nats::Client, subject: &str, body: &Value) -> Value {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    serde_json::from_slice(&RUNTIME.block_on(client.request(subject.to_owned(), body.into())).unwrap().payload).unwrap()
}

pub(super) struct Target {
    pub(super) client: async_nats::Client,
    pub(super) config: String,
    _rig: NatsRig,
}

impl Target {
    /// Has `streams` empty streams.
    pub(super) fn start(streams: usize, settings: &str) -> Target {
        let rig = NatsRig::single().unwrap();
        let (client, config) =
            (RUNTIME.block_on(async_nats::connect(rig.url())).unwrap(), rig.folder().join("tt.toml"));
        let rule = "[[rules]]\nmatch = ['*/S*']\nttl = '1s'\noverride = true\nallow_unguarded = true";
        std::fs::write(&config, format!("system = 'jetstream'\njetstream.url = '{}'\n{settings}\n{rule}", rig.url()))
            .unwrap();
        for n in 0..streams {
            call(&client, &format!("$JS.API.STREAM.CREATE.S{n}"), &json!({ "name": format!("S{n}") }));
        }
        Target { client, config: config.display().to_string(), _rig: rig }
    }

    /// Adds a stream that no rule covers, so that the share of the bytes stops nothing.
    pub(super) fn add_ballast(&self) {
        call(&self.client, "$JS.API.STREAM.CREATE.KEPT", &json!({ "name": "KEPT" }));
        call(&self.client, "KEPT", &json!("x".repeat(100_000)));
    }

    /// Adds a message to each stream, and waits until it is due.
    pub(super) fn fill(&self, streams: std::ops::Range<usize>) {
        streams.for_each(|n| drop(call(&self.client, &format!("S{n}"), &json!(n))));
        let_messages_expire();
    }

    /// The numbers of messages.
    pub(super) fn held(&self, streams: std::ops::Range<usize>) -> Vec<u64> {
        let info = |n| call(&self.client, &format!("$JS.API.STREAM.INFO.S{n}"), &json!({}));
        streams.map(|n| info(n)["state"]["messages"].as_u64().unwrap()).collect()
    }
}

pub(super) struct Fleet {
    _workers: [Process; 4],
    pub(super) target: Target,
    pub(super) bus: ShippedServer,
    pub(super) admin: async_nats::Client,
    pub(super) port: Port,
}

impl Fleet {
    pub(super) fn start(streams: usize, settings: &str) -> Fleet {
        let (target, bus, port) = (Target::start(streams, settings), ShippedServer::new(), Port::take().unwrap());
        let config = ["--config", &target.config];
        let _ = bus.run("admin", &[&["nats", "setup"], &config[..]].concat()).exits(0);
        let [decider, executor] = ["decider.seed", "executor.seed"].map(|name| new_key(bus.state.path(), name));
        let start = |args: &[&str]| bus.start(args[0], args[0], &[args, &config].concat());
        let _workers = [
            start(&["scanner", "--http", &port.address()]),
            start(&["decider", "--seed-file", &decider.0]),
            start(&["executor", "--apply", "--seed-file", &executor.0, "--trust-decider", &decider.1]),
            start(&["audit", "run", "--trust-executor", &executor.1]),
        ];
        Fleet { _workers, target, admin: RUNTIME.block_on(bus.client("admin")), bus, port }
    }

    pub(super) fn run(&self, args: &[&str]) -> CommandOutput {
        self.bus.run("operator", &[args, &["--config", &self.target.config, "--output", "json"]].concat())
    }

    /// Runs a full scan, and returns its id.
    pub(super) fn scan(&self, code: i32) -> String {
        self.run(&["scan", "--wait"]).exits(code).json()["scan"]["id"].as_str().unwrap().to_owned()
    }

    pub(super) fn confirm(&self, scan: &str) -> CommandOutput {
        self.run(&["confirm", scan, "--by", "anna"])
    }

    /// Sends one notification with an alert for each stream.
    pub(super) fn alert(&self, streams: std::ops::Range<usize>) {
        let alert = |n| json!({ "status": "firing", "labels": { "account": "$G", "stream_name": format!("S{n}") } });
        post(&self.port, &json!({ "alerts": streams.map(alert).collect::<Vec<_>>() }));
    }

    pub(super) fn pause(&self, consumer: &str, paused: bool) {
        let body = if paused { json!({ "pause_until": "2999-01-01T00:00:00Z" }) } else { json!({}) };
        assert_eq!(call(&self.admin, &format!("$JS.API.CONSUMER.PAUSE.{consumer}"), &body)["paused"], paused);
    }

    /// A field of the state of a stream of the bus.
    pub(super) fn state(&self, stream: &str, field: &str) -> u64 {
        call(&self.admin, &format!("$JS.API.STREAM.INFO.{stream}"), &json!({}))["state"][field].as_u64().unwrap()
    }

    pub(super) fn drain(&self, streams: &[&str]) {
        for stream in streams {
            eventually!(stream, self.state(stream, "messages"), |messages| *messages == 0);
        }
    }

    /// Waits until no work is pending, and returns the ids of the stopped scans.
    pub(super) fn settle(&self) -> Vec<String> {
        self.drain(&["TT_REQ", "TT_CAND", "TT_DEC"]);
        stopped_scans(&eventually!("no pending work", self.run(&["status"]).json(), |all| all["notes"] == json!([])))
    }
}

pub(super) fn post(port: &Port, body: &Value) {
    let reply = request("POST", &format!("http://{}/v1/scans", port.address()), None, Some(&body.to_string())).unwrap();
    assert_eq!(reply.status, 202, "{}", reply.body);
}

/// The scans that the status says to confirm.
pub(super) fn stopped_scans(status: &Value) -> Vec<String> {
    let id = |problem: &Value| Some(problem["message"].as_str()?.split_once("trimtab confirm ")?.1[..36].to_owned());
    status["problems"].as_array().unwrap().iter().filter_map(id).collect()
}
