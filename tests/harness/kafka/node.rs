//! One Kafka process: formatting, starting, stopping and killing it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use super::config::{NO_BACKGROUND_TASKS, SMALL, server_properties};
use super::{Release, Role};
use crate::cache;
use crate::java::JavaClient;
use crate::ports::Port;
use crate::process::Process;

/// 16 bytes in URL-safe base64.
const CLUSTER_ID: &str = "dHJpbXRhYi1rYWZrYS1yaQ";

/// Configures a [`KafkaRig`].
#[derive(Debug)]
pub struct Builder {
    release: Release,
    role: Role,
    settings: Vec<String>,
    heap_mb: u32,
    log_dirs: Option<Vec<PathBuf>>,
    ports: Option<(Port, Port)>,
    folder: Option<PathBuf>,
}

impl Builder {
    /// The node's role; [`Role::Combined`] by default.
    pub fn role(mut self, role: Role) -> Self {
        self.role = role;
        self
    }

    /// Adds lines to server.properties.
    pub fn settings(self, lines: &[&str]) -> Self {
        lines.iter().fold(self, |builder, line| builder.setting(line))
    }

    /// Adds a line to server.properties.
    pub fn setting(mut self, line: &str) -> Self {
        self.settings.push(line.to_owned());
        self
    }

    /// Megabytes of heap; 512 by default.
    pub fn heap_mb(mut self, heap_mb: u32) -> Self {
        self.heap_mb = heap_mb;
        self
    }

    /// Uses these log dirs, and formats them if necessary.
    pub fn log_dirs(mut self, dirs: &[&Path]) -> Self {
        self.log_dirs = Some(dirs.iter().map(|dir| dir.to_path_buf()).collect());
        self
    }

    /// Keeps all files in this directory instead of a temporary one.
    pub fn folder(mut self, folder: &Path) -> Self {
        self.folder = Some(folder.to_path_buf());
        self
    }

    /// Reuses the ports of a dropped rig, so that its clients connect to this one.
    pub fn ports(mut self, ports: (Port, Port)) -> Self {
        self.ports = Some(ports);
        self
    }

    /// Starts the node and waits until it serves.
    pub fn start(self) -> Result<KafkaRig> {
        let mut rig = self.build()?;
        rig.start()?;
        Ok(rig)
    }

    /// Takes the ports and writes server.properties, without starting the node.
    pub fn build(self) -> Result<KafkaRig> {
        let temporary = TempDir::new().context("creating the rig's directory")?;
        let folder = self.folder.unwrap_or_else(|| temporary.path().to_path_buf());
        fs::create_dir_all(&folder).with_context(|| format!("creating {}", folder.display()))?;
        let log_dirs = self.log_dirs.unwrap_or_else(|| vec![folder.join("logs")]);
        let ports = match self.ports {
            Some(ports) => ports,
            None => (Port::take()?, Port::take()?),
        };
        let properties = folder.join("server.properties");
        fs::write(&properties, server_properties(&self.role, &log_dirs, &ports, &self.settings))?;
        Ok(KafkaRig {
            release: self.release,
            role: self.role,
            folder,
            properties,
            log_dirs,
            ports,
            heap_mb: self.heap_mb,
            process: None,
            _temporary: temporary,
        })
    }
}

/// A broker or controller, and its log dirs.
#[derive(Debug)]
pub struct KafkaRig {
    release: Release,
    role: Role,
    folder: PathBuf,
    properties: PathBuf,
    log_dirs: Vec<PathBuf>,
    ports: (Port, Port),
    heap_mb: u32,
    process: Option<Process>,
    _temporary: TempDir,
}

impl KafkaRig {
    /// A small Kafka 4.4 broker whose background tasks never change its files.
    pub fn builder() -> Builder {
        Self::stock(Release::V4_4).settings(SMALL).settings(NO_BACKGROUND_TASKS)
    }

    /// A node with Kafka's defaults, except for addresses, directories and one replica of the internal topics.
    pub fn stock(release: Release) -> Builder {
        let role = Role::Combined;
        Builder { release, role, settings: Vec::new(), heap_mb: 512, log_dirs: None, ports: None, folder: None }
    }

    /// Starts the broker (again) and waits until it serves.
    pub fn start(&mut self) -> Result<()> {
        self.start_through(&[])
    }

    /// [`KafkaRig::start`], with a wrapper's command line before the broker's.
    pub fn start_through(&mut self, wrapper: &[&str]) -> Result<()> {
        ensure!(self.process.is_none(), "the broker is already running");
        let uses_zookeeper = matches!(self.role, Role::ZooKeeperBroker { .. });
        if !uses_zookeeper && !self.log_dirs[0].join("meta.properties").exists() {
            self.format()?;
        }
        let log = self.log();
        if log.exists() {
            fs::rename(&log, self.folder.join(format!("broker-{}.log", crate::now_ms())))?;
        }
        let args = [self.properties.display().to_string()];
        let mut spec = self.release.java("broker", &self.folder, self.heap_mb, "kafka.Kafka", &args)?;
        if let [program, words @ ..] = wrapper {
            let java = std::mem::replace(&mut spec.program, program.into()).display().to_string();
            spec.args.splice(..0, words.iter().map(|word| (*word).to_owned()).chain([java]));
        }
        let mut process = Process::start(&spec)?;
        let started = if uses_zookeeper { "] started (KafkaServer)" } else { "Kafka Server started" };
        process.wait_until(|| fs::read_to_string(&log).is_ok_and(|text| text.contains(started)))?;
        self.process = Some(process);
        Ok(())
    }

    fn format(&self) -> Result<()> {
        let args = ["format", "--cluster-id", CLUSTER_ID, "--config"].map(str::to_owned);
        let mut args = args.to_vec();
        args.push(self.properties.display().to_string());
        let spec = self.release.java("format", &self.folder, 128, "kafka.tools.StorageTool", &args)?;
        let mut command = Command::new(&spec.program);
        command.args(&spec.args).current_dir(&spec.folder);
        cache::run(&mut command, "install a JDK, 17 or newer").context("formatting the log dirs")?;
        Ok(())
    }

    /// The broker's log since its last start.
    pub fn log(&self) -> PathBuf {
        self.folder.join("broker.log")
    }

    /// The text of that log.
    pub fn log_text(&self) -> Result<String> {
        let log = self.log();
        fs::read_to_string(&log).with_context(|| format!("reading {}", log.display()))
    }

    /// The first log dir.
    pub fn log_dir(&self) -> &Path {
        &self.log_dirs[0]
    }

    /// All log dirs.
    pub fn log_dirs(&self) -> &[PathBuf] {
        &self.log_dirs
    }

    /// The broker's server.properties.
    pub fn properties(&self) -> &Path {
        &self.properties
    }

    /// The broker's process id, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Process::pid)
    }

    /// The address for clients.
    pub fn address(&self) -> String {
        self.ports.0.address()
    }

    /// The address of the controller listener.
    pub fn controller_address(&self) -> String {
        self.ports.1.address()
    }

    /// A client of this broker. The 4.4 client works with every [`Release`].
    pub fn client(&self) -> Result<JavaClient> {
        JavaClient::start(&Release::V4_4.java("client", &self.folder, 384, "KafkaClient", &[self.ports.0.address()])?)
    }

    /// Kills the broker with SIGKILL.
    pub fn kill9(&mut self) -> Result<()> {
        match self.process.take() {
            Some(mut process) => process.kill9(),
            None => bail!("the broker is not running"),
        }
    }

    /// Stops the broker cleanly.
    pub fn stop(&mut self) -> Result<()> {
        let mut process = self.process.take().context("the broker is not running")?;
        process.stop()?;
        Ok(())
    }
}
