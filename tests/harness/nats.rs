//! NATS servers with JetStream on loopback: one node, or a cluster of three.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;

use crate::cache;
use crate::http;
use crate::ports::Port;
use crate::process::{Process, Spec};

/// What nats-server logs if it cannot reopen a replica.
const BROKEN_STORE: &str = "error creating store for stream";

/// Configures a [`NatsRig`].
#[derive(Debug, Clone)]
pub struct Builder {
    nodes: usize,
    sync_interval: String,
    extra: String,
    shipped: Vec<(String, String)>,
    deploy: PathBuf,
    disk_mib: Option<u64>,
}

/// The roles that the shipped configuration has a user for.
pub const ROLES: [&str; 12] = [
    "admin", "scanner", "decider", "executor", "audit", "recover", "recovery", "console", "approver", "operator",
    "observer", "disk",
];

impl Builder {
    /// Runs one node with trimtab's shipped configuration, unchanged. `keys` has the public key of each of [`ROLES`].
    pub fn shipped(mut self, keys: &[(&str, &str)]) -> Self {
        self.shipped = keys
            .iter()
            .map(|(role, key)| (format!("TRIMTAB_{}_NKEY", role.to_uppercase()), (*key).to_owned()))
            .collect();
        self
    }

    /// Takes the shipped configuration from this directory instead of `deploy/nats`.
    pub fn shipped_in(mut self, directory: &Path) -> Self {
        self.deploy = directory.to_owned();
        self
    }

    /// Three nodes instead of one.
    pub fn cluster(mut self) -> Self {
        self.nodes = 3;
        self
    }

    /// Sets how often JetStream syncs to disk: `always` (the rig's default) or `2m` (the server's default).
    pub fn sync_interval(mut self, interval: &str) -> Self {
        self.sync_interval = interval.into();
        self
    }

    /// Text appended to the configuration of each node: accounts, users, permissions.
    pub fn extra_config(mut self, text: &str) -> Self {
        self.extra = text.into();
        self
    }

    /// Puts the first node's store on its own file system of `mib` MiB, for [`NatsRig::fill_disk`]. Needs `unshare`,
    /// `nsenter` and permission to create a mount namespace.
    pub fn disk(mut self, mib: u64) -> Self {
        self.disk_mib = Some(mib);
        self
    }

    /// Starts the nodes and waits until each reports that it is healthy.
    pub fn start(self) -> Result<NatsRig> {
        NatsRig::boot(self)
    }
}

#[derive(Debug)]
struct Node {
    process: Option<Process>,
    client: Port,
    monitor: Port,
    route: Port,
}

/// Running NATS servers. Dropping it kills them and removes their stores.
#[derive(Debug)]
pub struct NatsRig {
    nodes: Vec<Node>,
    /// Holds the mount namespace with the first node's file system.
    disk: Option<Process>,
    server: PathBuf,
    deploy: PathBuf,
    shipped: Vec<(String, String)>,
    folder: TempDir,
}

impl NatsRig {
    /// Returns a builder for one node without authentication, whose file store syncs each write.
    pub fn builder() -> Builder {
        Builder {
            deploy: concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/nats").into(),
            nodes: 1,
            sync_interval: "always".into(),
            extra: String::new(),
            shipped: vec![],
            disk_mib: None,
        }
    }

    /// Starts one node with the defaults.
    pub fn single() -> Result<Self> {
        Self::builder().start()
    }

    fn boot(builder: Builder) -> Result<Self> {
        let server = cache::nats_server()?;
        let folder =
            tempfile::Builder::new().prefix("trimtab-nats-").tempdir().context("creating the rig's directory")?;
        let mut nodes = Vec::new();
        for _ in 0..builder.nodes {
            nodes.push(Node { process: None, client: Port::take()?, monitor: Port::take()?, route: Port::take()? });
        }
        let mut rig = Self {
            nodes,
            disk: None,
            server,
            shipped: builder.shipped.clone(),
            deploy: builder.deploy.clone(),
            folder,
        };
        for index in 0..rig.nodes.len() {
            let text = rig.config(index, &builder);
            fs::create_dir_all(rig.node_dir(index))?;
            fs::write(rig.node_dir(index).join("nats.conf"), text).context("writing the server's configuration")?;
        }
        if let Some(mib) = builder.disk_mib {
            rig.mount(mib)?;
        }
        let all: Vec<usize> = (0..rig.nodes.len()).collect();
        rig.start_all(&all)?;
        Ok(rig)
    }

    /// Mounts a file system for the first node's store, in a private mount namespace.
    fn mount(&mut self, mib: u64) -> Result<()> {
        let (folder, store) = (self.node_dir(0), self.store(0));
        fs::create_dir_all(&store)?;
        let script = format!("mount -t tmpfs -o size={mib}m none store && touch mounted && exec sleep 86400");
        let mut disk = Process::start(&Spec {
            name: "the disk of nats-server".to_owned(),
            program: "unshare".into(),
            args: ["--user", "--map-root-user", "--mount", "sh", "-c", &script].map(str::to_owned).to_vec(),
            env: Vec::new(),
            log: folder.join("disk.log"),
            folder: folder.clone(),
        })?;
        disk.wait_until(|| folder.join("mounted").exists())?;
        self.disk = Some(disk);
        Ok(())
    }

    /// Fills the first node's own file system to the last byte. Returns the file whose removal frees the space again.
    pub fn fill_disk(&self) -> Result<PathBuf> {
        let owner = self.disk.as_ref().context("the server has no disk of its own; use Builder::disk")?.pid();
        let path = Path::new(&format!("/proc/{owner}/root")).join(self.store(0).strip_prefix("/")?).join("filler");
        let mut file = fs::File::create(&path)?;
        let mut size = 1 << 20;
        while size > 0 {
            match file.write(&vec![0; size]) {
                Ok(_) => {}
                Err(e) if e.kind() == ErrorKind::StorageFull => size /= 2,
                Err(e) => return Err(e).with_context(|| format!("filling {}", path.display())),
            }
        }
        Ok(path)
    }

    fn config(&self, index: usize, builder: &Builder) -> String {
        let node = &self.nodes[index];
        let store = self.store(index);
        let mut text = format!(
            "server_name: \"node{index}\"\nlisten: \"{}\"\nhttp: \"{}\"\n\
             jetstream {{\n  store_dir: \"{}\"\n  max_mem: 256MB\n  max_file: 8GB\n  sync_interval: \"{}\"\n}}\n",
            node.client.address(),
            node.monitor.address(),
            store.display(),
            builder.sync_interval,
        );
        if self.nodes.len() > 1 {
            let routes: Vec<String> =
                self.nodes.iter().map(|n| format!("\"nats-route://{}\"", n.route.address())).collect();
            text += &format!(
                "cluster {{\n  name: rig\n  listen: \"{}\"\n  routes: [{}]\n}}\n",
                node.route.address(),
                routes.join(", ")
            );
        }
        text + &builder.extra + "\n"
    }

    /// A node's arguments: its generated configuration, or the shipped one with the addresses overridden.
    fn args(&self, index: usize) -> Vec<String> {
        if self.shipped.is_empty() {
            return ["-c", "nats.conf"].map(str::to_owned).to_vec();
        }
        let shipped = &self.deploy.join("nats-server.conf").display().to_string();
        let node = &self.nodes[index];
        let ports = [node.client.number(), node.monitor.number()].map(|port| port.to_string());
        ["-c", shipped, "-a", "127.0.0.1", "-p", &ports[0], "-m", &ports[1]].map(str::to_owned).to_vec()
    }

    fn node_dir(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("node{index}"))
    }

    /// A node's JetStream store directory.
    pub fn store(&self, index: usize) -> PathBuf {
        self.node_dir(index).join("store")
    }

    /// The rig's directory.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The addresses of all nodes.
    pub fn urls(&self) -> Vec<String> {
        (0..self.nodes.len()).map(|i| self.node_url(i)).collect()
    }

    /// The addresses of all nodes, separated by commas, for command lines and configuration files.
    pub fn url(&self) -> String {
        self.urls().join(",")
    }

    /// The address of one node, `nats://host:port`.
    pub fn node_url(&self, index: usize) -> String {
        format!("nats://{}", self.nodes[index].client.address())
    }

    /// The first node's address with a user and password, for the `nats` CLI. The Rust client ignores credentials in
    /// the URL and needs `ConnectOptions`.
    pub fn url_as(&self, user: &str, password: &str) -> String {
        format!("nats://{user}:{password}@{}", self.nodes[0].client.address())
    }

    /// The monitoring address of one node, `http://host:port`.
    pub fn monitor(&self, index: usize) -> String {
        format!("http://{}", self.nodes[index].monitor.address())
    }

    /// Starts a stopped node with its existing store.
    pub fn start(&mut self, index: usize) -> Result<()> {
        self.start_all(&[index])
    }

    /// Starts a killed cluster node, and replaces its store if nats-server cannot reopen it.
    ///
    /// In rare cases nats-server fails to open a replica after SIGKILL, and the node stays unhealthy. With an empty
    /// store the node copies the streams from its peers.
    pub fn rejoin(&mut self, index: usize) -> Result<()> {
        match self.start(index) {
            Err(e) if e.to_string().contains(BROKEN_STORE) => {
                let log = fs::read_to_string(self.process(index)?.log())?;
                let cause = log.lines().rfind(|line| line.contains("Stream create failed"));
                eprintln!("replacing the store of nats-server {index}: {cause:?}");
                self.kill9(index)?;
                self.clean_store(index)?;
                self.start(index)
            }
            started => started,
        }
    }

    /// Starts several nodes before it waits for any, because a cluster node is healthy only with a quorum.
    fn start_all(&mut self, indexes: &[usize]) -> Result<()> {
        for &index in indexes {
            let folder = self.node_dir(index);
            let (mut program, mut args, mut env) = (self.server.clone(), self.args(index), self.shipped.clone());
            if let Some(disk) = self.disk.as_ref().filter(|_| index == 0) {
                let (pid, wd) = (disk.pid().to_string(), format!("--wd={}", folder.display()));
                let enter = ["--target", &pid, "--user", "--mount", "--preserve-credentials", &wd, "--"];
                let server = self.server.display().to_string();
                args = enter.map(str::to_owned).into_iter().chain([server]).chain(args).collect();
                program = "nsenter".into();
            }
            env.push(("TRIMTAB_NATS_STORE".to_owned(), format!("\"{}\"", self.store(index).display())));
            let node = &mut self.nodes[index];
            if node.process.as_mut().is_some_and(Process::is_running) {
                bail!("node {index} is already running");
            }
            node.process = Some(Process::start(&Spec {
                name: format!("nats-server {index}"),
                program,
                args,
                env,
                log: folder.join("log"),
                folder,
            })?);
        }
        for &index in indexes {
            let url = format!("{}/healthz", self.monitor(index));
            let (process, mut is_broken) = (self.process(index)?, false);
            let log = process.log().to_owned();
            let mut earlier = None;
            process.wait_until(|| {
                if http::once("GET", &url, None, None, Duration::from_secs(2)).is_ok_and(|reply| reply.status == 200) {
                    return true;
                }
                // Each failed health check logs its cause. The log also has the lines of earlier starts.
                let failures = fs::read_to_string(&log).unwrap_or_default().matches(BROKEN_STORE).count();
                is_broken = failures > *earlier.get_or_insert(failures);
                is_broken
            })?;
            if is_broken {
                bail!("nats-server {index} reports {BROKEN_STORE:?}; {}", process.tail());
            }
        }
        Ok(())
    }

    /// The process of a node, to freeze or thaw it.
    pub fn process(&mut self, index: usize) -> Result<&mut Process> {
        self.nodes
            .get_mut(index)
            .and_then(|n| n.process.as_mut())
            .with_context(|| format!("node {index} is not running"))
    }

    /// Stops a node gracefully.
    pub fn stop(&mut self, index: usize) -> Result<()> {
        self.process(index)?.stop()?;
        Ok(())
    }

    /// Kills a node with SIGKILL and keeps its store.
    pub fn kill9(&mut self, index: usize) -> Result<()> {
        self.process(index)?.kill9()
    }

    /// Stops a node gracefully and starts it with the same store.
    pub fn restart(&mut self, index: usize) -> Result<()> {
        self.stop(index)?;
        self.start(index)
    }

    /// Removes the store of a stopped node, as if its disk had been replaced.
    pub fn clean_store(&mut self, index: usize) -> Result<()> {
        ensure!(!self.process(index).is_ok_and(Process::is_running), "node {index} is still running");
        let store = self.store(index);
        if store.exists() {
            fs::remove_dir_all(&store).with_context(|| format!("removing {}", store.display()))?;
        }
        Ok(())
    }
}
