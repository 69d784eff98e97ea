//! A Pulsar cluster on loopback: ZooKeeper, one bookie and one or two brokers, each in its own JVM.
//!
//! ```no_run
//! # use trimtab_tests::pulsar::{Part, PulsarRig};
//! # fn main() -> anyhow::Result<()> {
//! let mut rig = PulsarRig::builder().start()?;
//! rig.rest("PUT", "tenants/acme", Some(r#"{"allowedClusters":["rig"]}"#))?.ok()?;
//! rig.kill9(Part::Broker)?;
//! rig.start(Part::Broker)?;
//! # Ok(()) }
//! ```
//!
//! The brokers differ from the defaults: 10 entries per ledger and no minimum rollover time, trimming every 10 s,
//! message expiry every minute, backlog quota checks every 20 s, 50 entries per cursor ledger, no deletion of inactive
//! topics, tiny delayed message buckets, and transactions enabled. Any setting can be overridden. The bookie is
//! identified by name (`rig-bookie`), so the state on disk does not depend on ports.

pub mod classes;
mod config;
mod install;
pub mod standalone;
pub(crate) mod stock;
mod version;

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use self::version::Runtime;
pub use self::version::Version;
use crate::http::{self, Reply};
use crate::java::{CLOCK, JavaClient, Shift, clock_agent};
use crate::ports::Port;
use crate::process::Process;
use crate::{cache, eventually};

pub(crate) const POM: &str = include_str!("java/pulsar/pom.xml");
const OFFLOADER: (&str, &str) = ("DiskOffloader.java", include_str!("java/pulsar/DiskOffloader.java"));
const CLIENT: [(&str, &str); 2] = [
    ("RigClient.java", include_str!("java/pulsar/RigClient.java")),
    ("Filler.java", include_str!("java/pulsar/Filler.java")),
];

const OWNERS: (&str, &str) = ("Owners.java", include_str!("java/pulsar/Owners.java"));

/// The sources that determine a rig's state on disk. They are part of the cache key of saved states.
pub(crate) const SOURCES: [&str; 6] =
    [POM, CLOCK.1, OFFLOADER.1, CLIENT[0].1, CLIENT[1].1, include_str!("pulsar/config.rs")];

/// The cluster's name.
pub const CLUSTER: &str = "rig";
/// The superuser role.
pub const SUPERUSER: &str = "admin";

/// A process of the rig.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The metadata store.
    ZooKeeper,
    /// The storage node.
    Bookie,
    /// The first broker.
    Broker,
    /// The second broker.
    Broker2,
}

impl Part {
    const ALL: [Self; 4] = [Self::ZooKeeper, Self::Bookie, Self::Broker, Self::Broker2];

    fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "zookeeper",
            Self::Bookie => "bookie",
            Self::Broker => "broker",
            Self::Broker2 => "broker2",
        }
    }
}

/// Configures a [`PulsarRig`].
#[derive(Debug, Clone)]
pub struct Builder {
    parts: Vec<Part>,
    settings: BTreeMap<String, String>,
    bookie_settings: BTreeMap<String, String>,
    clock: Shift,
    tokens: bool,
    tls: bool,
    heaps: BTreeMap<Part, u32>,
    state: Option<PathBuf>,
    stock: Option<Version>,
}

impl Builder {
    /// Runs this release with Pulsar's default broker settings, except for addresses, ledger size and replica count.
    pub(crate) fn stock(mut self, version: Version) -> Self {
        self.stock = Some(version);
        // 3.0 does not start on a virtual machine that reports no network speed.
        if version == Version::V3_0 { self.setting("loadBalancerOverrideBrokerNicSpeedGbps", "10") } else { self }
    }

    /// Starts a second broker as well.
    pub fn two_brokers(mut self) -> Self {
        self.parts = Part::ALL.to_vec();
        self
    }

    /// Starts only these parts; the others can follow with [`PulsarRig::start`].
    pub fn only(mut self, parts: &[Part]) -> Self {
        self.parts = parts.to_vec();
        self
    }

    /// Starts only ZooKeeper, so that no broker acts on the metadata. Useful for scans of many topics.
    pub fn only_zookeeper(self) -> Self {
        self.only(&[Part::ZooKeeper])
    }

    /// Overrides a broker setting.
    pub fn setting(mut self, key: &str, value: &str) -> Self {
        self.settings.insert(key.into(), value.into());
        self
    }

    /// Overrides a bookie setting.
    pub fn bookie_setting(mut self, key: &str, value: &str) -> Self {
        self.bookie_settings.insert(key.into(), value.into());
        self
    }

    /// Shifts the clock of the processes.
    pub fn clock(mut self, shift: Shift) -> Self {
        self.clock = shift;
        self
    }

    /// Enables token authentication. [`PulsarRig::token`] creates tokens.
    pub fn tokens(mut self) -> Self {
        self.tokens = true;
        self
    }

    /// Also serves the admin API over TLS ([`PulsarRig::web_tls`], [`PulsarRig::ca`]).
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Sets a part's heap in MB. The default is 256, or 512 for brokers. A ZooKeeper with 100,000 topics needs 1 GB.
    pub fn heap_mb(mut self, part: Part, megabytes: u32) -> Self {
        self.heaps.insert(part, megabytes);
        self
    }

    /// Starts from an archive written by [`PulsarRig::save`].
    pub fn restore(mut self, archive: &Path) -> Self {
        self.state = Some(archive.into());
        // Pulsar's stock value. Each collection reads the metadata of every seeded ledger.
        self.bookie_settings.entry("gcWaitTime".into()).or_insert_with(|| "900000".into());
        self
    }

    /// Starts the rig and waits until every process is ready.
    pub fn start(self) -> Result<PulsarRig> {
        PulsarRig::boot(self)
    }
}

#[derive(Debug)]
struct Ports {
    zookeeper: Port,
    bookie: Port,
    bookie_http: Port,
    /// The binary, web and TLS web ports of each broker.
    brokers: [[Port; 3]; 2],
}

/// A running cluster. Dropping it kills every process and removes its directory.
#[derive(Debug)]
pub struct PulsarRig {
    // Declared first, so that the processes are dropped before their directory and ports.
    processes: BTreeMap<Part, Process>,
    settings: BTreeMap<String, String>,
    bookie_settings: BTreeMap<String, String>,
    clock: Shift,
    secret: Option<String>,
    tls: bool,
    heaps: BTreeMap<Part, u32>,
    stock: bool,
    servers: Runtime,
    clients: Runtime,
    agent: PathBuf,
    ports: Ports,
    folder: TempDir,
}

impl PulsarRig {
    /// Returns a builder for ZooKeeper, a bookie and one broker, without authentication.
    pub fn builder() -> Builder {
        Builder {
            parts: vec![Part::ZooKeeper, Part::Bookie, Part::Broker],
            settings: BTreeMap::new(),
            bookie_settings: BTreeMap::new(),
            clock: Shift::NONE,
            tokens: false,
            tls: false,
            heaps: BTreeMap::new(),
            state: None,
            stock: None,
        }
    }

    fn boot(builder: Builder) -> Result<Self> {
        let clients = Version::V4_2.runtime()?;
        let agent = clock_agent(&clients.classpath)?;
        let folder =
            tempfile::Builder::new().prefix("trimtab-pulsar-").tempdir().context("creating the rig's directory")?;
        for name in ["zookeeper", "bookie/journal", "bookie/ledgers", "nar", "offload", "log", "tmp"] {
            fs::create_dir_all(folder.path().join(name))?;
        }
        if let Some(archive) = &builder.state {
            let mut tar = Command::new("tar");
            tar.arg("-xzf").arg(archive).arg("-C").arg(folder.path());
            cache::run(&mut tar, "install tar and gzip").context("unpacking a saved state")?;
        }
        let broker = || Ok::<_, anyhow::Error>([Port::take()?, Port::take()?, Port::take()?]);
        let secret = builder.tokens.then(|| {
            // The secret need not be strong: the rig listens on loopback for the duration of one test.
            format!("{:x}", Sha256::digest(folder.path().to_string_lossy().as_bytes()))
        });
        let mut rig = Self {
            processes: BTreeMap::new(),
            settings: builder.settings,
            bookie_settings: builder.bookie_settings,
            clock: builder.clock,
            secret,
            tls: builder.tls,
            heaps: builder.heaps,
            stock: builder.stock.is_some(),
            servers: builder.stock.unwrap_or(Version::V4_2).runtime()?,
            clients,
            agent,
            ports: Ports {
                zookeeper: Port::take()?,
                bookie: Port::take()?,
                bookie_http: Port::take()?,
                brokers: [broker()?, broker()?],
            },
            folder,
        };
        rig.prepare()?;
        for part in Part::ALL {
            if builder.parts.contains(&part) {
                rig.start(part)?;
            }
        }
        if builder.state.is_some() && builder.parts.contains(&Part::Broker) {
            rig.announce_cluster()?;
        }
        Ok(rig)
    }

    // ---- addresses

    /// The rig's directory, which is removed on drop.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// ZooKeeper's `host:port`.
    pub fn zk(&self) -> String {
        self.ports.zookeeper.address()
    }

    /// The first broker's admin address, `http://host:port`.
    pub fn web(&self) -> String {
        format!("http://{}", self.ports.brokers[0][1].address())
    }

    /// The second broker's admin address.
    pub fn web2(&self) -> String {
        format!("http://{}", self.ports.brokers[1][1].address())
    }

    /// The first broker's TLS admin address; needs [`Builder::tls`].
    pub fn web_tls(&self) -> String {
        format!("https://{}", self.ports.brokers[0][2].address())
    }

    /// The certificate (PEM) to trust for the TLS address; needs [`Builder::tls`].
    pub fn ca(&self) -> PathBuf {
        self.folder.path().join("certificate.pem")
    }

    /// The first broker's binary address, `pulsar://host:port`.
    pub fn service(&self) -> String {
        format!("pulsar://{}", self.ports.brokers[0][0].address())
    }

    /// The second broker's binary address.
    pub fn service2(&self) -> String {
        format!("pulsar://{}", self.ports.brokers[1][0].address())
    }

    /// The bookie's HTTP address.
    pub fn bookie_http(&self) -> String {
        format!("http://{}", self.ports.bookie_http.address())
    }

    // ---- processes

    /// Starts a stopped part and waits until it is ready.
    pub fn start(&mut self, part: Part) -> Result<()> {
        if let Some(process) = self.processes.get_mut(&part)
            && process.is_running()
        {
            bail!("{} is already running", part.name());
        }
        let (heap_mb, main, args) = match part {
            Part::ZooKeeper => {
                self.write("zookeeper.cfg", &self.zookeeper_config())?;
                let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
                (256, main, vec!["zookeeper.cfg".to_owned()])
            }
            Part::Bookie => {
                self.set_up_cluster()?;
                let defaults = self.bookie_config();
                let set =
                    |line: &&str| line.split_once('=').is_some_and(|(key, _)| self.bookie_settings.contains_key(key));
                let kept = defaults.lines().filter(|line| !set(line)).map(str::to_owned);
                let lines: Vec<String> =
                    kept.chain(self.bookie_settings.iter().map(|(key, value)| format!("{key}={value}"))).collect();
                self.write("bookie.conf", &lines.join("\n"))?;
                let main = "org.apache.bookkeeper.server.Main";
                (256, main, vec!["--conf".into(), "bookie.conf".into()])
            }
            Part::Broker | Part::Broker2 => {
                let file = format!("{}.conf", part.name());
                let config = if self.stock { self.stock_broker_config(part) } else { self.broker_config(part) };
                self.write(&file, &config?)?;
                let main = "org.apache.pulsar.PulsarBrokerStarter";
                (512, main, vec!["-c".into(), file])
            }
        };
        let heap_mb = self.heaps.get(&part).copied().unwrap_or(heap_mb);
        let mut process = Process::start(&self.java(&self.servers, part.name(), heap_mb, main, &args)?)?;
        let ready: Box<dyn Fn() -> bool> = match part {
            Part::ZooKeeper => {
                let address = self.zk();
                // `ruok` succeeds before the server handles requests.
                Box::new(move || four_letter_command(&address, "srvr").is_ok_and(|s| s.contains("Zxid")))
            }
            Part::Bookie => {
                let url = format!("{}/heartbeat", self.bookie_http());
                Box::new(move || responds_ok(&url, None))
            }
            Part::Broker | Part::Broker2 => {
                let web = if part == Part::Broker { self.web() } else { self.web2() };
                let token = self.secret.as_ref().map(|_| self.token(SUPERUSER)).transpose()?;
                let url = format!("{web}/admin/v2/brokers/ready");
                Box::new(move || responds_ok(&url, token.as_deref()))
            }
        };
        process.wait_until(ready)?;
        self.processes.insert(part, process);
        Ok(())
    }

    /// Stops a part gracefully, if it is running.
    pub fn stop(&mut self, part: Part) -> Result<()> {
        if let Some(mut process) = self.processes.remove(&part) {
            process.stop()?;
        }
        Ok(())
    }

    /// Stops all parts, in reverse order of their dependencies.
    pub fn stop_all(&mut self) -> Result<()> {
        Part::ALL.iter().rev().try_for_each(|part| self.stop(*part))
    }

    /// Kills a part with SIGKILL.
    pub fn kill9(&mut self, part: Part) -> Result<()> {
        self.process(part)?.kill9()?;
        self.processes.remove(&part);
        Ok(())
    }

    /// Kills a broker and starts it again once its ZooKeeper session has expired.
    ///
    /// A broker that starts earlier takes over the old session's locks, and can exit if that session expires meanwhile.
    pub fn crash_and_restart_broker(&mut self, part: Part) -> Result<()> {
        let web = if part == Part::Broker { self.web() } else { self.web2() };
        let registration = format!("/loadbalance/brokers/{}", web.trim_start_matches("http://"));
        let zk = self.zk();
        let registered = || four_letter_command(&zk, "dump").map(|ephemerals| ephemerals.contains(&registration));
        if !registered()? {
            bail!("ZooKeeper has no {registration}");
        }
        self.kill9(part)?;
        self.process(Part::ZooKeeper)?.wait_until(|| matches!(registered(), Ok(false)))?;
        self.start(part)
    }

    /// Stops a part gracefully and starts it again.
    pub fn restart(&mut self, part: Part) -> Result<()> {
        self.stop(part)?;
        self.start(part)
    }

    /// The process of a started part, for example to freeze it.
    pub fn process(&mut self, part: Part) -> Result<&mut Process> {
        self.processes.get_mut(&part).with_context(|| format!("{} is not running", part.name()))
    }

    /// Shifts the clock of processes that are started later.
    pub fn set_clock(&mut self, shift: Shift) {
        self.clock = shift;
    }

    /// Overrides a setting for brokers that are started later.
    pub fn set(&mut self, key: &str, value: &str) {
        self.settings.insert(key.into(), value.into());
    }

    // ---- clients

    /// Calls the first broker's admin API and follows redirects. `path` is relative to `/admin/v2/`.
    pub fn rest(&self, method: &str, path: &str, json: Option<&str>) -> Result<Reply> {
        let token = self.secret.as_ref().map(|_| self.token(SUPERUSER)).transpose()?;
        let url = format!("{}/admin/v2/{path}", self.web());
        // A broker declines trims for some seconds after ZooKeeper has answered late, as it can on a busy machine.
        let is_declined = |reply: &Reply| path.ends_with("/trim") && reply.body.contains("Request failed.");
        let send = || http::request(method, &url, token.as_deref(), json);
        Ok(eventually!(format!("the broker accepts {path}"), send()?, |reply| !is_declined(reply)))
    }

    /// Like [`PulsarRig::rest`], for a request that must succeed. A null body is not sent.
    pub fn admin(&self, method: &str, path: &str, body: serde_json::Value) -> Result<Reply> {
        let body = (!body.is_null()).then(|| body.to_string());
        self.rest(method, path, body.as_deref())?.ok().with_context(|| format!("{method} {path}"))
    }

    /// Like [`PulsarRig::rest`], as `role`; needs [`Builder::tokens`].
    pub fn rest_as(&self, role: &str, method: &str, path: &str, json: Option<&str>) -> Result<Reply> {
        let url = format!("{}/admin/v2/{path}", self.web());
        http::request(method, &url, Some(&self.token(role)?), json)
    }

    /// Starts a client process; see [`JavaClient::run`].
    pub fn client(&self) -> Result<JavaClient> {
        self.client_through(&self.zk())
    }

    /// Starts a client process that connects to ZooKeeper at another address, such as a proxy's.
    pub fn client_through(&self, zk: &str) -> Result<JavaClient> {
        self.java_client("RigClient", client_jar(&self.clients.classpath)?, zk)
    }

    /// Starts `java/pulsar/Owners.java`, a client for features that own ledgers. It does not support tokens.
    pub fn ledger_owner_client(&self) -> Result<JavaClient> {
        self.client_of("rig-owners", OWNERS)
    }

    /// Compiles and starts a client of one source file.
    pub(crate) fn client_of(&self, name: &str, source: (&str, &str)) -> Result<JavaClient> {
        let jar = crate::java::client_jar(name, &[source], &self.clients.classpath)?;
        self.java_client(source.0.trim_end_matches(".java"), jar, &self.zk())
    }

    fn java_client(&self, main: &str, jar: PathBuf, zk: &str) -> Result<JavaClient> {
        let mut args = vec![self.service(), zk.to_owned()];
        if self.secret.is_some() {
            args.push(self.token(SUPERUSER)?);
        }
        let mut spec = self.java(&self.clients, "client", 256, main, &args)?;
        let cp = spec
            .args
            .iter_mut()
            .find(|arg| **arg == self.clients.classpath)
            .context("no class path among the arguments")?;
        *cp = format!("{}:{}", self.clients.classpath, jar.display());
        JavaClient::start(&spec)
    }

    /// ZooKeeper's metrics (`mntr`), such as `zk_packets_received` and `zk_znode_count`.
    pub fn zk_metrics(&self) -> Result<BTreeMap<String, String>> {
        Ok(four_letter_command(&self.zk(), "mntr")?
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .map(|(k, v)| (k.to_owned(), v.trim().to_owned()))
            .collect())
    }

    /// ZooKeeper's last transaction id. If it is unchanged, nothing was written.
    pub fn zk_last_zxid(&self) -> Result<u64> {
        let response = four_letter_command(&self.zk(), "srvr")?;
        let zxid =
            response.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).context("the srvr response has no zxid")?;
        u64::from_str_radix(zxid.trim(), 16).context("parsing the zxid")
    }

    /// Archives the on-disk state of a stopped rig for [`Builder::restore`].
    pub fn save(&mut self, archive: &Path) -> Result<()> {
        ensure!(self.processes.values_mut().all(|p| !p.is_running()), "stop everything before saving the state");
        let mut tar = Command::new("tar");
        tar.arg("-czf").arg(archive).arg("-C").arg(self.folder.path());
        tar.args(["zookeeper", "bookie", "offload", "cluster-made"]);
        cache::run(&mut tar, "install tar and gzip").context("packing the state")?;
        Ok(())
    }
}

/// Fetches and compiles what a [`PulsarRig`] needs, without booting one.
pub fn install() -> Result<()> {
    let classpath = cache::maven_classpath("pulsar", POM)?;
    clock_agent(&classpath)?;
    install::offloader(&classpath)?;
    crate::java::client_jar("rig-owners", &[OWNERS], &classpath)?;
    client_jar(&classpath).map(drop)
}

pub(crate) fn client_jar(classpath: &str) -> Result<PathBuf> {
    crate::java::client_jar("rig-client", &CLIENT, classpath)
}

fn responds_ok(url: &str, token: Option<&str>) -> bool {
    http::once("GET", url, token, None, Duration::from_secs(30)).is_ok_and(|r| r.status == 200)
}

/// Sends a four-letter command to ZooKeeper and returns the response.
pub fn four_letter_command(address: &str, command: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).with_context(|| format!("connecting to {address}"))?;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(command.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}
