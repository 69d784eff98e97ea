//! Runs a private `nats-server` for `--nats spawn` and the demo. It listens on a free loopback port, and stops when this
//! process exits for any reason.
//!
//! The server runs under a shell whose standard input is a pipe from this process. The pipe closes on exit, even after
//! SIGKILL, and the shell then stops the server. The shell and the server inherit the directory's lock file as their
//! standard output, so a second server cannot start while the first still writes to the store.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::time::Duration;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, kill_process_group};
use trimtab_target_api::internal::response_timeout;

/// How long to wait for the server to start, and for a previous server to release the lock.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the server to stop before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The shell's exit code for a command that it cannot find.
const NOT_FOUND: i32 = 127;

/// Runs the server until it exits or standard input closes. A background job has no standard input unless one is
/// redirected to it, hence descriptor 3.
const SUPERVISOR_SCRIPT: &str = r#"
nats-server -c "$1" </dev/null &
server=$!
exec 3<&0
{ cat <&3 >/dev/null; kill "$server" 2>/dev/null; } &
exec 3<&- </dev/null
wait "$server"
"#;

/// A private server, which stops when this is dropped.
pub(crate) struct SpawnedServer {
    shell: Child,
    /// The server runs as long as this pipe is open.
    pipe: Option<ChildStdin>,
    url: String,
}

impl SpawnedServer {
    /// Starts a server that syncs every write to its store in `directory`.
    ///
    /// # Errors
    /// If `nats-server` is not installed, another process uses the directory, or the server does not start.
    pub(crate) async fn start(directory: &Path) -> anyhow::Result<SpawnedServer> {
        SpawnedServer::start_with(directory, ", sync_interval: always").await
    }

    /// Starts a server with stock settings, for data that need not survive a power loss.
    pub(crate) async fn start_temporary(directory: &Path) -> anyhow::Result<SpawnedServer> {
        SpawnedServer::start_with(directory, "").await
    }

    async fn start_with(directory: &Path, jetstream_options: &str) -> anyhow::Result<SpawnedServer> {
        let ports = directory.join("ports");
        std::fs::create_dir_all(&ports).with_context(|| format!("cannot create {}", ports.display()))?;
        let lock = lock_directory(directory).await?;
        for old in std::fs::read_dir(&ports)?.flatten() {
            let _ = std::fs::remove_file(old.path());
        }
        let log = directory.join("server.log");
        let text = format!(
            "listen: \"127.0.0.1:-1\"\nports_file_dir: {ports:?}\nlog_file: {log:?}\n\
             jetstream {{ store_dir: {:?}{jetstream_options} }}\n",
            directory.join("store"),
        );
        let conf = directory.join("server.conf");
        std::fs::write(&conf, text).with_context(|| format!("cannot write {}", conf.display()))?;
        let errors = directory.join("server.err");
        let errors = File::create(&errors).with_context(|| format!("cannot create {}", errors.display()))?;
        let mut shell = Command::new("sh")
            .args(["-c", SUPERVISOR_SCRIPT, "trimtab-nats"])
            .arg(&conf)
            .stdin(Stdio::piped())
            .stdout(lock)
            .stderr(errors)
            // Keep Ctrl-C from the server: this process needs it to finish the work in flight.
            .process_group(0)
            .spawn()
            .context("cannot start a shell for nats-server")?;
        let pipe = shell.stdin.take();
        let mut spawned = SpawnedServer { shell, pipe, url: String::new() };
        let (started, limit) = (tokio::time::Instant::now(), response_timeout(START_TIMEOUT));
        while started.elapsed() < limit {
            if let Some(status) = spawned.shell.try_wait()? {
                anyhow::ensure!(
                    status.code() != Some(NOT_FOUND),
                    "--nats spawn needs a nats-server on the PATH; install it, or give the address of a running server"
                );
                let tail =
                    read_last_line(&log).or_else(|| read_last_line(&directory.join("server.err"))).unwrap_or_default();
                anyhow::bail!("nats-server exited during startup ({status}): {tail}; see {}", log.display());
            }
            if let Some(url) = read_url(&ports) {
                spawned.url = url;
                return Ok(spawned);
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        anyhow::bail!("nats-server did not report its port within {} s; see {}", limit.as_secs(), log.display())
    }

    /// The server's client address.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }
}

/// The address of the server that another process runs in this directory, if any.
pub(crate) fn running_url(directory: &Path) -> Option<String> {
    File::open(directory.join("lock")).ok()?.try_lock().err()?;
    read_url(&directory.join("ports"))
}

/// Locks the directory. The shell and the server inherit the lock.
async fn lock_directory(directory: &Path) -> anyhow::Result<File> {
    let path = directory.join("lock");
    let open = OpenOptions::new().create(true).append(true).open(&path);
    let file = open.with_context(|| format!("cannot open {}", path.display()))?;
    let started = tokio::time::Instant::now();
    // The server of a killed process takes a moment to exit.
    while let Err(e) = file.try_lock() {
        anyhow::ensure!(
            started.elapsed() < START_TIMEOUT,
            "the NATS server in {} is in use ({e}): another trimtab uses this state directory; stop it, or give \
             a different --state-dir",
            directory.display()
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(file)
}

fn read_url(directory: &Path) -> Option<String> {
    let file = std::fs::read_dir(directory).ok()?.flatten().next()?;
    let value: serde_json::Value = serde_json::from_slice(&std::fs::read(file.path()).ok()?).ok()?;
    value["nats"][0].as_str().map(str::to_owned)
}

/// The last non-empty line of a file.
fn read_last_line(path: &Path) -> Option<String> {
    let text = std::fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&text).into_owned();
    text.lines().rev().find(|line| !line.trim().is_empty()).map(str::to_owned)
}

impl Drop for SpawnedServer {
    fn drop(&mut self) {
        drop(self.pipe.take());
        let started = std::time::Instant::now();
        while started.elapsed() < STOP_TIMEOUT {
            if !matches!(self.shell.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        if let Some(group) = i32::try_from(self.shell.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process_group(group, Signal::KILL);
        }
        let _ = self.shell.wait();
    }
}
