//! `pulsar standalone` 5.0 on loopback: a broker, a bookie and RocksDB metadata in one JVM.

use std::collections::BTreeSet;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::{PulsarRig, SUPERUSER, Version, responds_ok};
use crate::http::{self, Reply, percent_encoded};
use crate::process::Process;

/// The settings that differ from Pulsar's built-in defaults, besides ports and authentication.
const SETTINGS: &[&str] = &[
    // As in the distribution's `standalone.conf`, which the Maven artifacts lack: there is only one bookie.
    "clusterName=standalone",
    "managedLedgerDefaultEnsembleSize=1",
    "managedLedgerDefaultWriteQuorum=1",
    "managedLedgerDefaultAckQuorum=1",
    // Tests listen only on loopback.
    "bindAddress=127.0.0.1",
    "advertisedAddress=127.0.0.1",
    "listeningInterface=lo",
    "allowLoopback=true",
    // The bookie must stay writable on a nearly full build machine.
    "diskUsageThreshold=0.99",
    "diskUsageWarnThreshold=0.99",
];

/// A running standalone. Dropping it kills the process and removes its directory.
///
/// Topics are named `tenant/namespace/topic`, without any encoding.
#[derive(Debug)]
pub struct StandaloneRig {
    // Declared first, so that the process is dropped before its directory and ports.
    process: Process,
    /// A rig without processes, for its directory, ports, JVM and tokens.
    base: PulsarRig,
}

impl StandaloneRig {
    /// Starts a standalone that requires tokens. The rig's own requests use [`SUPERUSER`].
    pub fn start_with_tokens() -> Result<Self> {
        let base = PulsarRig::builder().tokens().stock(Version::V5_0).only(&[]).start()?;
        Ok(Self { process: start_process(&base)?, base })
    }

    /// Stops the standalone gracefully and starts it again on the same ports, without authentication. No bundle has an
    /// owner afterwards.
    pub fn restart_without_tokens(&mut self) -> Result<()> {
        self.process.stop()?;
        self.base.secret = None;
        self.process = start_process(&self.base)?;
        Ok(())
    }

    /// The admin address, `http://host:port`.
    pub fn web(&self) -> String {
        self.base.web()
    }

    /// Creates a token for a role. Fails after [`StandaloneRig::restart_without_tokens`].
    pub fn token(&self, role: &str) -> Result<String> {
        self.base.token(role)
    }

    /// Calls the admin API, and fails unless the status is 2xx. `path` is relative to `/admin/v2/`.
    pub fn admin(&self, method: &str, path: &str, body: &Value) -> Result<Reply> {
        self.request(method, &format!("admin/v2/{path}"), body)
    }

    /// Calls the admin API of a topic. `suffix` is empty, a subpath or a query.
    pub fn topic_admin(&self, method: &str, topic: &str, suffix: &str, body: &Value) -> Result<Reply> {
        self.admin(method, &format!("{}{suffix}", topic_path(topic)), body)
    }

    /// Loads a topic or partition and writes two messages. After an unload, they go to a new ledger.
    pub fn produce(&self, topic: &str) -> Result<()> {
        let path = match topic.rsplit_once("-partition-") {
            Some((base, index)) => format!("topics/{}/partitions/{index}", topic_path(base)),
            None => format!("topics/{}", topic_path(topic)),
        };
        let messages = json!({ "producerName": "rig", "messages": [{ "payload": "abc" }, { "payload": "def" }] });
        self.request("POST", &path, &messages).map(drop)
    }

    /// Runs the real `pulsar-admin` without a token. Spaces separate the arguments.
    pub fn pulsar_admin(&self, arguments: &str) -> Result<()> {
        let tools = crate::cache::maven_classpath("pulsar-admin", include_str!("../java/pulsar/pom-admin.xml"))?;
        self.base.write("client.conf", &format!("webServiceUrl={}", self.web()))?;
        let mut java = std::process::Command::new(&self.base.servers.java);
        java.args(["-XX:TieredStopAtLevel=1", "-cp", &format!("{}:{tools}", self.base.servers.classpath)]);
        java.args(["org.apache.pulsar.admin.cli.PulsarAdminTool", "client.conf"]).args(arguments.split(' '));
        let ended = crate::cache::run(java.current_dir(self.base.folder()), "install a JDK, 21 or newer");
        ended.map(drop).with_context(|| format!("pulsar-admin {arguments}"))
    }

    /// The topics that are loaded now, including system topics.
    pub fn loaded_topics(&self) -> Result<BTreeSet<String>> {
        let metrics = self.request("GET", "metrics/", &Value::Null)?.body;
        let topic = |line: &str| Some(line.split_once("topic=\"persistent://")?.1.split_once('"')?.0.to_owned());
        Ok(metrics.lines().filter(|line| line.starts_with("pulsar_storage_size{")).filter_map(topic).collect())
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Result<Reply> {
        let (url, body) = (format!("{}/{path}", self.web()), (!body.is_null()).then(|| body.to_string()));
        let reply = http::request(method, &url, superuser_token(&self.base)?.as_deref(), body.as_deref())?;
        reply.ok().with_context(|| format!("{method} {url}"))
    }
}

fn topic_path(topic: &str) -> String {
    let segments: Vec<String> = topic.split('/').map(percent_encoded).collect();
    format!("persistent/{}", segments.join("/"))
}

fn superuser_token(base: &PulsarRig) -> Result<Option<String>> {
    base.secret.as_ref().map(|_| base.token(SUPERUSER)).transpose()
}

fn config(base: &PulsarRig) -> Result<String> {
    let [binary, web, _] = &base.ports.brokers[0];
    let mut lines = vec![
        SETTINGS.join("\n"),
        format!("brokerServicePort={}", binary.number()),
        format!("webServicePort={}", web.number()),
    ];
    if let Some(token) = superuser_token(base)? {
        lines.extend([
            "authenticationEnabled=true".into(),
            "authorizationEnabled=true".into(),
            "authenticationProviders=org.apache.pulsar.broker.authentication.AuthenticationProviderToken".into(),
            format!("tokenSecretKey=file://{}", base.folder().join("token.secret").display()),
            format!("superUserRoles={SUPERUSER}"),
            "brokerClientAuthenticationPlugin=org.apache.pulsar.client.impl.auth.AuthenticationToken".into(),
            format!("brokerClientAuthenticationParameters=token:{token}"),
        ]);
    }
    Ok(lines.join("\n"))
}

fn start_process(base: &PulsarRig) -> Result<Process> {
    base.write("standalone.conf", &config(base)?)?;
    // The Maven artifacts include neither the functions worker's runtime nor its stream storage.
    let args = ["-c", "standalone.conf", "--no-functions-worker", "--no-stream-storage"].map(String::from);
    let spec = base.java(&base.servers, "standalone", 700, "org.apache.pulsar.PulsarStandaloneStarter", &args)?;
    let mut process = Process::start(&spec)?;
    let token = superuser_token(base)?;
    // The first start creates `public/default` last. After a restart, that namespace exists before the broker is ready.
    let responds = |path: &&str| responds_ok(&format!("{}/admin/v2/{path}", base.web()), token.as_deref());
    process.wait_until(|| ["brokers/ready", "namespaces/public/default"].iter().all(responds))?;
    Ok(process)
}
