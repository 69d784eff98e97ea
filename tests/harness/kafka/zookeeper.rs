//! The ZooKeeper server that ships with Kafka 2.8.

use std::fs;

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::{Release, Role};
use crate::ports::Port;
use crate::process::Process;
use crate::pulsar::four_letter_command;

/// A running ZooKeeper, killed on drop.
#[derive(Debug)]
pub struct ZooKeeper {
    _process: Process,
    port: Port,
    _folder: TempDir,
}

impl ZooKeeper {
    /// Starts the server and waits until it serves.
    pub fn start() -> Result<Self> {
        let (folder, port) = (TempDir::new().context("creating ZooKeeper's directory")?, Port::take()?);
        let config = format!(
            "dataDir=./data\nclientPortAddress=127.0.0.1\nclientPort={}\nadmin.enableServer=false\n\
             4lw.commands.whitelist=srvr,dump\n",
            port.number()
        );
        fs::write(folder.path().join("zookeeper.cfg"), config)?;
        let (main, args) = ("org.apache.zookeeper.server.ZooKeeperServerMain", ["./zookeeper.cfg".to_owned()]);
        let mut process = Process::start(&Release::V2_8.java("zookeeper", folder.path(), 128, main, &args)?)?;
        process
            .wait_until(|| four_letter_command(&port.address(), "srvr").is_ok_and(|answer| answer.contains("Zxid")))?;
        Ok(Self { _process: process, port, _folder: folder })
    }

    /// The role of a broker that uses this server.
    pub fn broker_role(&self) -> Role {
        Role::ZooKeeperBroker { zookeeper: self.port.address() }
    }

    /// Whether a broker is registered. A killed broker cannot restart until its session has expired.
    pub fn has_broker(&self) -> Result<bool> {
        Ok(four_letter_command(&self.port.address(), "dump")?.contains("/brokers/ids/"))
    }
}
