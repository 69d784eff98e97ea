//! How the binary connects to NATS, what the bus needs from an account, and that secrets stay secret.

mod bus_limits;
mod contexts;
mod logins;
mod secrets;
mod topology;

use std::process::{Command, Stdio};

use async_nats::ConnectOptions;
use serde_json::{Value, json};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::trimtab::{CommandOutput, Running, binary, spawn_command};

const PASSWORD_LOGIN: &str = "authorization { user: app, password: \"planted/p@ss\" }";
/// The login of [`PASSWORD_LOGIN`] in a URL.
const USERINFO: &str = "app:planted%2Fp%40ss";

/// Rules that move an idle consumer at the second scan.
const STALE: &str = "[caps]\nmax_share = 1.0\n[[rules]]\nmatch = [\"ORDERS\", \"*/ORDERS\"]\nstale_after = \"1s\"\nsightings = 2\n\
                     allow_unguarded = true\n";

fn server(config: &str) -> NatsRig {
    NatsRig::builder().sync_interval("2m").extra_config(config).start().unwrap()
}

fn with_userinfo(url: &str, userinfo: &str) -> String {
    url.replacen("://", &format!("://{userinfo}@"), 1)
}

/// Sends requests over one connection, and returns the last reply.
fn request(url: &str, login: ConnectOptions, requests: &[(&str, Value)]) -> Result<Value, async_nats::RequestError> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = login.request_timeout(Some(trimtab_tests::eventually::LIMIT)).connect(url).await.unwrap();
        let mut reply = Value::Null;
        for (subject, body) in requests {
            let message = client.request(subject.to_string(), body.to_string().into()).await?;
            reply = serde_json::from_slice(&message.payload).unwrap();
            assert!(reply["error"].is_null(), "{subject}: {reply}");
        }
        Ok(reply)
    })
}

/// Creates the stream `ORDERS`, with one message that an idle consumer holds.
fn seed(url: &str, login: ConnectOptions) {
    let consumer = json!({ "stream_name": "ORDERS", "config": { "durable_name": "idle", "ack_policy": "explicit" } });
    let requests = [
        ("$JS.API.STREAM.CREATE.ORDERS", json!({ "name": "ORDERS", "subjects": ["orders"], "retention": "interest" })),
        ("$JS.API.CONSUMER.CREATE.ORDERS.idle", consumer),
        ("orders", json!({})),
    ];
    request(url, login, &requests).unwrap();
}

/// The working and home directory of the commands in a test.
struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Home {
        Home(tempfile::tempdir().unwrap())
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        let path = self.0.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    /// A command whose arguments are separated by spaces, and which inherits no variables.
    fn command(&self, line: &str, env: &[(&str, &str)]) -> Command {
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(self.0.path()).stdin(Stdio::null());
        command.env_clear().env("HOME", self.0.path()).envs(env.iter().copied());
        command
    }

    fn begin(&self, line: &str, env: &[(&str, &str)]) -> Running {
        spawn_command(self.command(line, env))
    }

    /// Runs a command, checks its exit code, and returns standard output followed by standard error.
    #[track_caller]
    fn run(&self, code: i32, line: &str, env: &[(&str, &str)]) -> String {
        let CommandOutput { code: actual, out, err } = self.begin(line, env).wait();
        assert_eq!(actual, code, "{line}\n{out}{err}");
        out + &err
    }

    /// Checks that these options connect to `url`, both as a target and as the bus.
    #[track_caller]
    fn connects(&self, url: &str, options: &str, env: &[(&str, &str)]) {
        self.run(0, format!("plan --from {url} {options}").trim(), env);
        self.run(0, format!("protect --list --nats {url} {options}").trim(), env);
    }
}

#[track_caller]
fn assert_contains(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "{part:?} is missing from:\n{text}");
    }
}
