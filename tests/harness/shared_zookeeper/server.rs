//! Starts ZooKeeper, either for one test or detached for many.

use std::fs::{self, File, TryLockError};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::class_archive;
use crate::java::{Shift, clock_agent, flags};
use crate::ports::Port;
use crate::process::{Process, Spec, tail};
use crate::pulsar::{POM, four_letter_command};
use crate::{cache, eventually};

/// A server that stops on drop.
#[derive(Debug)]
pub(super) struct PrivateServer {
    // Declared first, so that the process is dropped before its port and directory.
    process: Process,
    port: Port,
    directory: TempDir,
}

impl PrivateServer {
    pub(super) fn start(clock: Shift) -> Result<PrivateServer> {
        let directory = tempfile::Builder::new().prefix("trimtab-zk-").tempdir().context("creating a directory")?;
        let port = Port::take()?;
        Ok(PrivateServer { process: boot(directory.path(), &port, clock)?, port, directory })
    }

    pub(super) fn address(&self) -> String {
        self.port.address()
    }

    pub(super) fn restart(&mut self, clock: Shift) -> Result<()> {
        self.process.stop()?;
        self.process = boot(self.directory.path(), &self.port, clock)?;
        Ok(())
    }
}

fn boot(directory: &Path, port: &Port, clock: Shift) -> Result<Process> {
    let mut process = Process::start(&configure(directory, port, clock)?)?;
    process.wait_until(|| is_ready(&port.address()))?;
    Ok(process)
}

/// Returns the address of the server with this clock below `shared`, and starts it if it is not running.
pub(super) fn find_or_start(shared: &Path, clock: Shift) -> Result<String> {
    let directory = std::path::absolute(shared)?.join(format!("zookeeper{:+}", clock.as_millis()));
    fs::create_dir_all(&directory).with_context(|| format!("creating {}", directory.display()))?;
    let starting = File::create(directory.join("starting.lock"))?;
    starting.lock().context("waiting for another test to start ZooKeeper")?;
    let (running, address_file) = (File::create(directory.join("running.lock"))?, directory.join("address"));
    match running.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => return Ok(fs::read_to_string(address_file)?),
        Err(TryLockError::Error(e)) => return Err(e).context("checking whether ZooKeeper is running"),
    }
    // The reservation can end with this function, because no rig takes a port that has a listener.
    let port = Port::take()?;
    fs::write(address_file, port.address())?;
    let spec = configure(&directory, &port, clock)?;
    let log = File::create(&spec.log)?;
    let mut command = Command::new(&spec.program);
    // As its standard input, the file stays locked for exactly as long as the server runs.
    command.args(&spec.args).current_dir(&directory).stdin(running).stdout(log.try_clone()?).stderr(log);
    let mut child = command.process_group(0).spawn().context("starting ZooKeeper")?;
    let (_, exit) =
        eventually!("ZooKeeper is ready", (is_ready(&port.address()), child.try_wait()?), |(ready, exit)| {
            *ready || exit.is_some()
        });
    ensure!(exit.is_none(), "ZooKeeper exited before it was ready; {}", tail(&spec.log, 30));
    Ok(port.address())
}

/// `ruok` succeeds before the server handles requests.
fn is_ready(address: &str) -> bool {
    four_letter_command(address, "srvr").is_ok_and(|response| response.contains("Zxid"))
}

/// Writes the configuration file and returns the command.
fn configure(directory: &Path, port: &Port, clock: Shift) -> Result<Spec> {
    // All clients come from one address, so their number is unlimited. The session limits are those of `PulsarRig`.
    let config = format!(
        "tickTime=1000\ndataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\nadmin.enableServer=false\n\
         4lw.commands.whitelist=*\nmaxClientCnxns=0\nminSessionTimeout=2000\nmaxSessionTimeout=60000\n",
        directory.join("data").display(),
        port.number(),
    );
    fs::write(directory.join("zookeeper.cfg"), config)?;
    let classpath = cache::maven_classpath("pulsar", POM)?;
    // A shared server keeps the nodes of finished tests.
    let mut args = flags(1024, clock, &clock_agent(&classpath)?);
    args.extend(class_archive::flag("java", &classpath, clock)?);
    // The data is disposable, so tests need not wait for the disk.
    args.push("-Dzookeeper.forceSync=no".into());
    let main = "org.apache.zookeeper.server.quorum.QuorumPeerMain";
    args.extend(["-Xms32m", "-cp", &classpath, main, "zookeeper.cfg"].map(str::to_owned));
    let (folder, log) = (directory.to_owned(), directory.join("log"));
    Ok(Spec { name: "zookeeper".into(), program: "java".into(), args, env: vec![], folder, log })
}
