//! A Hedwig region on loopback: ZooKeeper, one bookie, two hubs and optionally a remote region's hub, each in a JVM.
//!
//! ```no_run
//! # use trimtab_tests::hedwig::{HedwigRig, Part};
//! # fn main() -> anyhow::Result<()> {
//! let mut rig = HedwigRig::builder().start()?;
//! let mut client = rig.client()?;
//! // Subscribe first: a hub that finds a topic without subscribers never collects its ledgers until it restarts.
//! client.prepare("t", &["idle"])?;
//! client.run("publish t 250")?;
//! rig.kill9(Part::Hub1)?;
//! # Ok(()) }
//! ```
//!
//! The hubs differ from the defaults: 20 messages per ledger, garbage collection every second, no rebalancing and 6 s
//! sessions. Any setting can be overridden. Hubs have no graceful shutdown: SIGTERM loses their in-memory state as
//! SIGKILL does, and their nodes remain until the session expires.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use tempfile::TempDir;

use crate::cache;
use crate::java::{JavaClient, Shift, clock_agent, flags, self_signed, word};
use crate::ports::Port;
use crate::process::{Process, Spec};
use crate::pulsar::four_letter_command;

const POM: &str = include_str!("java/hedwig/pom.xml");
const SOURCES: [(&str, &str); 4] = [
    ("HedwigDriver.java", include_str!("java/hedwig/HedwigDriver.java")),
    ("NothingFilter.java", include_str!("java/hedwig/NothingFilter.java")),
    ("PausingFilter.java", include_str!("java/hedwig/PausingFilter.java")),
    ("StatelessFilter.java", include_str!("java/hedwig/StatelessFilter.java")),
];

/// The region's name.
pub const REGION: &str = "rig";
/// The ZooKeeper path of the region's topics.
pub const TOPICS: &str = "/hedwig/rig/topics";

/// The longest session that ZooKeeper grants.
const LONG_SESSION_MS: u32 = 600_000;

/// A process of the rig.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Part {
    /// The metadata store.
    ZooKeeper,
    /// The storage node.
    Bookie,
    /// The first hub.
    Hub1,
    /// The second hub.
    Hub2,
    /// The hub of region `remote`.
    Remote,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::ZooKeeper => "zookeeper",
            Self::Bookie => "bookie",
            Self::Hub1 => "hub1",
            Self::Hub2 => "hub2",
            Self::Remote => "remote",
        }
    }
}

/// Configures a [`HedwigRig`].
#[derive(Debug, Clone)]
pub struct Builder {
    parts: Vec<Part>,
    settings: BTreeMap<String, String>,
    clock: Shift,
    tls: bool,
}

impl Builder {
    /// Overrides a hub setting.
    pub fn setting(mut self, key: &str, value: &str) -> Self {
        self.settings.insert(key.into(), value.into());
        self
    }

    /// Lengthens the sessions and the hubs' timeouts for the bookie, so that a stall does not count as a failure. The
    /// nodes of a killed hub then remain until the test deletes them.
    pub fn long_timeouts(self) -> Self {
        self.setting("zk_timeout", &LONG_SESSION_MS.to_string())
            .setting("addEntryTimeoutSec", "120")
            .setting("readEntryTimeoutSec", "120")
    }

    /// Also starts a hub in another region. Each region is configured with the other.
    pub fn remote(mut self) -> Self {
        self.parts.push(Part::Remote);
        self
    }

    /// Starts ZooKeeper alone.
    pub fn only_zookeeper(mut self) -> Self {
        self.parts = vec![Part::ZooKeeper];
        self
    }

    /// Shifts ZooKeeper's clock, which sets the timestamps of nodes.
    pub fn clock(mut self, shift: Shift) -> Self {
        self.clock = shift;
        self
    }

    /// Makes the hubs also serve TLS, with [`HedwigRig::certificate`].
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Starts the rig and waits until every process is ready.
    pub fn start(self) -> Result<HedwigRig> {
        HedwigRig::boot(self)
    }
}

#[derive(Debug)]
struct Ports {
    zookeeper: Port,
    bookie: Port,
    /// The plain and TLS ports of each hub.
    hubs: BTreeMap<Part, [Port; 2]>,
}

/// A running region. Dropping it kills every process and removes its directory.
#[derive(Debug)]
pub struct HedwigRig {
    // Declared first, so that the processes are dropped before their directory and ports.
    processes: BTreeMap<Part, Process>,
    parts: Vec<Part>,
    settings: BTreeMap<String, String>,
    clock: Shift,
    certificate: Option<String>,
    classpath: String,
    agent: PathBuf,
    ports: Ports,
    folder: TempDir,
}

/// The class path of Hedwig and the rig's own classes.
fn classpath() -> Result<String> {
    let hedwig = cache::maven_jars("hedwig", POM)?;
    let rig_jar = crate::java::client_jar("hedwig-rig", &SOURCES, &hedwig)?;
    Ok(format!("{}:{hedwig}", rig_jar.display()))
}

/// Fetches and compiles what a [`HedwigRig`] needs, without booting one.
pub fn install() -> Result<()> {
    clock_agent(&classpath()?).map(drop)
}

impl HedwigRig {
    /// Returns a builder for ZooKeeper, a bookie and two hubs.
    pub fn builder() -> Builder {
        Builder {
            parts: vec![Part::ZooKeeper, Part::Bookie, Part::Hub1, Part::Hub2],
            settings: BTreeMap::new(),
            clock: Shift::NONE,
            tls: false,
        }
    }

    fn boot(builder: Builder) -> Result<Self> {
        let classpath = classpath()?;
        let agent = clock_agent(&classpath)?;
        let folder =
            tempfile::Builder::new().prefix("trimtab-hedwig-").tempdir().context("creating the rig's directory")?;
        for name in ["zookeeper", "bookie", "log", "tmp"] {
            fs::create_dir_all(folder.path().join(name))?;
        }
        let hub = |part| Ok::<_, anyhow::Error>((part, [Port::take()?, Port::take()?]));
        let hubs = [Part::Hub1, Part::Hub2, Part::Remote].map(hub).into_iter().collect::<Result<_>>()?;
        let store = folder.path().join("keystore.p12");
        let mut rig = Self {
            processes: BTreeMap::new(),
            parts: builder.parts.clone(),
            settings: builder.settings,
            clock: builder.clock,
            certificate: builder.tls.then(|| self_signed(&store)).transpose()?,
            classpath,
            agent,
            ports: Ports { zookeeper: Port::take()?, bookie: Port::take()?, hubs },
            folder,
        };
        rig.write_shared_files()?;
        for part in builder.parts {
            rig.start(part)?;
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

    /// A hub's address as it announces it, `host:port:sslport`.
    pub fn hub(&self, part: Part) -> String {
        let [plain, tls] = &self.ports.hubs[&part];
        format!("{}:{}", plain.address(), tls.number())
    }

    /// A hub's `host:port`.
    pub fn hub_plain(&self, part: Part) -> String {
        self.ports.hubs[&part][0].address()
    }

    /// The hubs' certificate (PEM); needs [`Builder::tls`].
    pub fn certificate(&self) -> &str {
        self.certificate.as_deref().unwrap_or_default()
    }

    // ---- processes

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.folder.path().join(name);
        fs::write(&path, text).with_context(|| format!("writing {}", path.display()))
    }

    fn write_shared_files(&self) -> Result<()> {
        // Hubs and the bookie advertise the address that the host name resolves to.
        let name = rustix::system::uname();
        let name = name.nodename().to_string_lossy().into_owned();
        self.write("hosts", &format!("127.0.0.1 localhost\n127.0.0.1 {name}\n"))?;
        self.write(
            "log4j.properties",
            "log4j.rootLogger=${rig.level},out\nlog4j.appender.out=org.apache.log4j.ConsoleAppender\n\
             log4j.appender.out.target=System.err\nlog4j.appender.out.layout=org.apache.log4j.PatternLayout\n\
             log4j.appender.out.layout.ConversionPattern=%d{ISO8601} %-5p %c{1} - %m%n\n",
        )
    }

    fn java(&self, name: &str, heap_mb: u32, main: &str, args: &[String]) -> Spec {
        let folder = self.folder.path();
        let clock = if name == Part::ZooKeeper.name() { self.clock } else { Shift::NONE };
        let mut all = flags(heap_mb, clock, &self.agent);
        let file = |name: &str| folder.join(name).display().to_string();
        let hub = name.starts_with("hub") || name == Part::Remote.name();
        all.push(format!("-Djdk.net.hosts.file={}", file("hosts")));
        all.push(format!("-Dlog4j.configuration=file:{}", file("log4j.properties")));
        all.push(format!("-Drig.level={}", if hub { "INFO" } else { "WARN" }));
        all.push(format!("-Djava.io.tmpdir={}", file("tmp")));
        // The data is disposable, so tests need not wait for the disk.
        all.push("-Dzookeeper.forceSync=no".into());
        all.extend(["-cp".into(), self.classpath.clone(), main.into()]);
        all.extend_from_slice(args);
        Spec {
            name: name.into(),
            program: "java".into(),
            args: all,
            env: vec![],
            folder: folder.into(),
            log: folder.join(format!("log/{name}.log")),
        }
    }

    fn zookeeper_config(&self) -> String {
        format!(
            "tickTime=1000\ndataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\nmaxClientCnxns=0\n\
             maxSessionTimeout={LONG_SESSION_MS}\n",
            self.folder.path().join("zookeeper").display(),
            self.ports.zookeeper.number(),
        )
    }

    fn bookie_config(&self) -> String {
        let folder = self.folder.path().join("bookie");
        format!(
            "bookiePort={}\nallowLoopback=true\nzkServers={}\nzkTimeout={}\njournalDirectory={}\n\
             ledgerDirectories={}\nlogSizeLimit=1048576\njournalMaxSizeMB=8\njournalMaxBackups=1\njournalPreAllocSizeMB=1\n\
             gcWaitTime=3000\nminorCompactionInterval=10\nmajorCompactionInterval=20\nflushInterval=500\npageLimit=256\n\
             skipListSizeLimit=8388608\ndiskUsageThreshold=0.999\ndiskUsageWarnThreshold=0.99\ndiskUsageLwmThreshold=0.99\n",
            self.ports.bookie.number(),
            self.zk(),
            self.settings.get("zk_timeout").map_or("10000", String::as_str),
            folder.join("journal").display(),
            folder.join("ledgers").display(),
        )
    }

    fn hub_config(&self, part: Part) -> String {
        let [plain, tls] = &self.ports.hubs[&part];
        let (region, other) = if part == Part::Remote { ("remote", Part::Hub1) } else { (REGION, Part::Remote) };
        let has_remote = self.parts.contains(&Part::Remote);
        let mut all: BTreeMap<&str, String> = BTreeMap::from([
            ("zk_host", self.zk()),
            ("zk_timeout", "6000".into()),
            ("server_port", plain.number().to_string()),
            ("ssl_server_port", tls.number().to_string()),
            ("ssl_enabled", self.certificate.is_some().to_string()),
            ("region", region.into()),
            ("regions", if has_remote { self.hub(other) } else { String::new() }),
            ("max_entries_per_ledger", "20".into()),
            ("messages_consumed_thread_run_interval", "1000".into()),
            ("rebalance_interval_sec", "0".into()),
            ("bk_ensemble_size", "1".into()),
            ("bk_write_quorum_size", "1".into()),
            ("bk_ack_quorum_size", "1".into()),
            ("num_readahead_cache_threads", "1".into()),
            ("num_delivery_threads", "1".into()),
        ]);
        if self.certificate.is_some() {
            all.insert("cert_path", self.folder.path().join("keystore.p12").display().to_string());
            all.insert("password", "rig-password".into());
        }
        all.extend(self.settings.iter().map(|(key, value)| (key.as_str(), value.clone())));
        all.iter().map(|(key, value)| format!("{key}={value}\n")).collect()
    }

    /// Formats BookKeeper's metadata, unless that was already done.
    fn format_metadata(&self) -> Result<()> {
        let marker = self.folder.path().join("formatted");
        if marker.exists() {
            return Ok(());
        }
        let args = ["-conf", "bookie.conf", "metaformat", "-nonInteractive"].map(str::to_owned);
        let spec = self.java("format", 64, "org.apache.bookkeeper.bookie.BookieShell", &args);
        let mut command = Command::new(&spec.program);
        command.args(&spec.args).current_dir(&spec.folder);
        cache::run(&mut command, "install a JDK, 17 or newer").context("formatting BookKeeper's metadata")?;
        fs::write(marker, "").context("marking BookKeeper's metadata as formatted")
    }

    /// Starts a stopped part and waits until it is ready.
    pub fn start(&mut self, part: Part) -> Result<()> {
        if let Some(process) = self.processes.get_mut(&part)
            && process.is_running()
        {
            bail!("{} is already running", part.name());
        }
        let name = part.name();
        let (heap_mb, main, args, address) = match part {
            Part::ZooKeeper => {
                self.write("zookeeper.cfg", &self.zookeeper_config())?;
                let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
                (128, main, vec!["zookeeper.cfg".to_owned()], self.zk())
            }
            Part::Bookie => {
                self.write("bookie.conf", &self.bookie_config())?;
                self.format_metadata()?;
                let main = "org.apache.bookkeeper.proto.BookieServer";
                (160, main, vec!["--conf".to_owned(), "bookie.conf".to_owned()], self.ports.bookie.address())
            }
            Part::Hub1 | Part::Hub2 | Part::Remote => {
                let file = format!("{name}.conf");
                self.write(&file, &self.hub_config(part))?;
                (160, "org.apache.hedwig.server.netty.PubSubServer", vec![file], self.hub_plain(part))
            }
        };
        let mut process = Process::start(&self.java(name, heap_mb, main, &args))?;
        process.wait_until(|| match part {
            Part::ZooKeeper => four_letter_command(&address, "srvr").is_ok_and(|response| response.contains("Zxid")),
            // A bookie binds its port before it registers, and a hub finds it only afterwards.
            Part::Bookie => {
                let node = format!(":{}", self.ports.bookie.number());
                TcpStream::connect(&address).is_ok()
                    && four_letter_command(&self.zk(), "dump").is_ok_and(|nodes| nodes.contains(&node))
            }
            _ => TcpStream::connect(&address).is_ok(),
        })?;
        self.processes.insert(part, process);
        Ok(())
    }

    /// Stops a part, if it is running.
    pub fn stop(&mut self, part: Part) -> Result<()> {
        if let Some(mut process) = self.processes.remove(&part) {
            process.stop()?;
        }
        Ok(())
    }

    /// Kills a part with SIGKILL.
    pub fn kill9(&mut self, part: Part) -> Result<()> {
        self.process(part)?.kill9()?;
        self.processes.remove(&part);
        Ok(())
    }

    /// Stops a part and starts it again.
    pub fn restart(&mut self, part: Part) -> Result<()> {
        self.stop(part)?;
        self.start(part)
    }

    /// The process of a started part, for example to freeze it.
    pub fn process(&mut self, part: Part) -> Result<&mut Process> {
        self.processes.get_mut(&part).with_context(|| format!("{} is not running", part.name()))
    }

    /// Restarts every running part with ZooKeeper's clock shifted, so that later writes get the shifted time.
    pub fn move_clock(&mut self, shift: Shift) -> Result<()> {
        let parts: Vec<Part> = self.processes.keys().copied().collect();
        parts.iter().rev().try_for_each(|part| self.stop(*part))?;
        self.clock = shift;
        parts.into_iter().try_for_each(|part| self.start(part))
    }

    /// Overrides a setting for hubs that are started later.
    pub fn set(&mut self, key: &str, value: &str) {
        self.settings.insert(key.into(), value.into());
    }

    // ---- clients

    /// Starts a client process whose default hub is the first.
    pub fn client(&self) -> Result<HedwigClient> {
        self.client_at(Part::Hub1)
    }

    /// Starts a client process whose default hub is `part`.
    pub fn client_at(&self, part: Part) -> Result<HedwigClient> {
        let args = [self.hub(part), self.zk()];
        Ok(HedwigClient(JavaClient::start(&self.java(&format!("client-{}", part.name()), 128, "HedwigDriver", &args))?))
    }

    /// ZooKeeper's last transaction id. If it is unchanged, nothing was written.
    pub fn zk_last_zxid(&self) -> Result<u64> {
        let response = four_letter_command(&self.zk(), "srvr")?;
        let zxid =
            response.lines().find_map(|line| line.strip_prefix("Zxid: 0x")).context("the srvr response has no zxid")?;
        u64::from_str_radix(zxid.trim(), 16).context("parsing the zxid")
    }

    /// Whether a part has logged `text` since its first start.
    pub fn log_has(&self, part: Part, text: &str) -> bool {
        let log = self.folder.path().join(format!("log/{}.log", part.name()));
        fs::read_to_string(log).is_ok_and(|log| log.contains(text))
    }
}

/// A process that runs Hedwig's own client. `java/hedwig/HedwigDriver.java` describes its commands.
#[derive(Debug)]
pub struct HedwigClient(JavaClient);

/// A topic's metadata, as decoded by Hedwig's own classes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicMetadata {
    /// The id, first message and last message of each ledger.
    pub ledgers: Vec<(i64, Option<u64>, Option<u64>)>,
    /// The consume pointer, node version and modification time (ms) of each subscriber, by name.
    pub subscribers: BTreeMap<String, (u64, i32, i64)>,
}

impl TopicMetadata {
    /// The last message of the last closed ledger, or 0 if none is closed.
    pub fn last_closed(&self) -> u64 {
        self.ledgers.iter().filter_map(|(_, _, end)| *end).max().unwrap_or(0)
    }

    /// Ids of the ledgers.
    pub fn ids(&self) -> Vec<i64> {
        self.ledgers.iter().map(|(id, ..)| *id).collect()
    }
}

impl HedwigClient {
    /// Runs a command and returns its output.
    pub fn run(&mut self, command: &str) -> Result<String> {
        self.0.run(command)
    }

    /// Runs several commands in order.
    pub fn run_all<'a>(&mut self, commands: impl IntoIterator<Item = &'a str>) -> Result<Vec<String>> {
        self.0.run_all(commands)
    }

    /// Creates subscribers at position 0 for a topic that no hub owns yet.
    pub fn prepare(&mut self, topic: &str, subscribers: &[&str]) -> Result<()> {
        let names: Vec<String> = subscribers.iter().map(|name| word(name)).collect();
        self.run(&format!("prepare {TOPICS} {} {}", word(topic), names.join(" "))).map(drop)
    }

    /// The process, to freeze or kill it.
    pub fn process(&mut self) -> &mut Process {
        self.0.process()
    }

    /// Reads a topic's metadata. It fails until a hub has owned the topic, so publish a message first.
    pub fn show(&mut self, topic: &str) -> Result<TopicMetadata> {
        self.show_at(TOPICS, topic)
    }

    /// Reads the metadata of a topic below `root`, such as that of another region.
    pub fn show_at(&mut self, root: &str, topic: &str) -> Result<TopicMetadata> {
        let output = self.run(&format!("show {root} {}", word(topic)))?;
        let part = |name: &str| {
            let found = output.split(' ').find_map(|part| part.strip_prefix(name)?.strip_prefix('='));
            found.map(|list| list.split(',').filter(|item| !item.is_empty()).collect::<Vec<_>>()).unwrap_or_default()
        };
        let number = |text: &str| (text != "-").then(|| text.parse()).transpose().context("not a number");
        let mut metadata = TopicMetadata { ledgers: Vec::new(), subscribers: BTreeMap::new() };
        for ledger in part("ledgers") {
            let [id, start, end] = ledger.split(':').collect::<Vec<_>>()[..] else { bail!("not a ledger: {ledger}") };
            metadata.ledgers.push((id.parse()?, number(start)?, number(end)?));
        }
        for sub in part("subs") {
            let [name, pointer, version, mtime] = sub.split(':').collect::<Vec<_>>()[..] else {
                bail!("not a subscriber: {sub}")
            };
            metadata.subscribers.insert(name.to_owned(), (pointer.parse()?, version.parse()?, mtime.parse()?));
        }
        Ok(metadata)
    }

    /// Lists the ledgers that exist in BookKeeper.
    pub fn bookkeeper_ledgers(&mut self) -> Result<Vec<i64>> {
        let output = self.run("ls /ledgers")?;
        Ok(output.split(' ').filter_map(|name| name.strip_prefix('L')?.parse().ok()).collect())
    }
}
