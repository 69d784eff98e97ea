//! Starts, monitors, signals and stops the processes of a rig.
//!
//! Each process has its own process group and log file, and is killed when its [`Process`] is dropped. In case the test
//! process itself is killed, it has a watcher: a small shell that reads the group ids from a pipe whose write end only
//! the test process holds. When the pipe closes, the watcher kills every group that is still registered. A parent-death
//! signal would not work: it fires when the *thread* that started the child ends, and a rig can outlive that thread.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::eventually::{LIMIT, pause_after};
use crate::time::let_pass;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};

/// Only ends a start that hangs. Beside other tests on a slow machine, a broker can take minutes.
const START_LIMIT: Duration = Duration::from_secs(900);

/// How to start a process.
#[derive(Debug, Clone)]
pub struct Spec {
    /// Its name in messages.
    pub name: String,
    /// The program.
    pub program: PathBuf,
    /// Its arguments.
    pub args: Vec<String>,
    /// Added to the environment.
    pub env: Vec<(String, String)>,
    /// Its working directory.
    pub folder: PathBuf,
    /// Where standard output and standard error go (appended).
    pub log: PathBuf,
}

/// A running or exited process of a rig.
#[derive(Debug)]
pub struct Process {
    name: String,
    log: PathBuf,
    child: Child,
    group: Pid,
    exit_status: Option<ExitStatus>,
    grace: Duration,
}

impl Process {
    /// Starts a process with no standard input.
    pub fn start(spec: &Spec) -> Result<Self> {
        let log = open_log(&spec.log)?;
        let err = log.try_clone().context("duplicating the log's handle")?;
        let mut command = command(spec);
        command.stdin(Stdio::null()).stdout(log).stderr(err);
        Self::spawn(command, spec)
    }

    /// Starts a process whose standard input and output are pipes; only standard error goes into the log.
    pub fn start_piped(spec: &Spec) -> Result<Self> {
        let log = open_log(&spec.log)?;
        let mut command = command(spec);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log);
        Self::spawn(command, spec)
    }

    fn spawn(mut command: Command, spec: &Spec) -> Result<Self> {
        let mut watcher = Watcher::get()?;
        let child = command
            .process_group(0)
            .spawn()
            .with_context(|| format!("starting {} ({})", spec.name, spec.program.display()))?;
        watcher.register(child.id())?;
        let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw).context("the pid is out of range")?;
        Ok(Self { name: spec.name.clone(), log: spec.log.clone(), child, group, exit_status: None, grace: LIMIT })
    }

    /// The process id, which is also the id of its group.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its name in messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its log file.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Takes the pipes of [`Process::start_piped`].
    pub fn take_pipes(&mut self) -> Result<(ChildStdin, std::process::ChildStdout)> {
        let stdin = self.child.stdin.take().context("standard input was already taken")?;
        let stdout = self.child.stdout.take().context("standard output was already taken")?;
        Ok((stdin, stdout))
    }

    /// Whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        self.poll().is_none()
    }

    fn poll(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_none()
            && let Ok(Some(status)) = self.child.try_wait()
        {
            self.record_exit(status);
        }
        self.exit_status
    }

    fn record_exit(&mut self, status: ExitStatus) {
        self.exit_status = Some(status);
        if let Ok(mut watcher) = Watcher::get() {
            watcher.unregister(self.child.id());
        }
    }

    /// Polls `ready` until it returns true. Fails with the log's tail on timeout or if the process exits.
    pub fn wait_until(&mut self, mut ready: impl FnMut() -> bool) -> Result<()> {
        let start = Instant::now();
        loop {
            if ready() {
                return Ok(());
            }
            if let Some(status) = self.poll() {
                bail!("{} exited ({status}) before it was ready; {}", self.name, self.tail());
            }
            if start.elapsed() > START_LIMIT {
                bail!("{} is not ready after {} s; {}", self.name, START_LIMIT.as_secs(), self.tail());
            }
            let_pass(pause_after(start.elapsed()));
        }
    }

    /// The log's path and last lines.
    pub fn tail(&self) -> String {
        tail(&self.log, 30)
    }

    /// Sends a signal to the whole group.
    pub fn signal(&mut self, signal: Signal) -> Result<()> {
        ensure!(self.poll().is_none(), "{} has exited", self.name);
        kill_process_group(self.group, signal).with_context(|| format!("sending {signal:?} to {}", self.name))
    }

    /// Freezes the process (SIGSTOP). Its connections stay open but get no responses.
    pub fn freeze(&mut self) -> Result<()> {
        self.signal(Signal::STOP)?;
        wait_until_frozen(&self.child)
    }

    /// Resumes a frozen process (SIGCONT).
    pub fn thaw(&mut self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// Kills the process with SIGKILL and waits for it.
    pub fn kill9(&mut self) -> Result<()> {
        if self.poll().is_none() {
            self.signal(Signal::KILL)?;
            let status = self.child.wait().context("waiting for a killed process")?;
            self.record_exit(status);
        }
        Ok(())
    }

    /// Sends SIGTERM and waits. A process that does not exit within the grace period is killed. That is an error,
    /// because its files are not those of a clean shutdown.
    pub fn stop(&mut self) -> Result<ExitStatus> {
        if let Some(status) = self.poll() {
            return Ok(status);
        }
        self.signal(Signal::TERM)?;
        // A frozen process does not handle SIGTERM.
        self.signal(Signal::CONT).ok();
        let start = Instant::now();
        while start.elapsed() < self.grace {
            if let Some(status) = self.poll() {
                return Ok(status);
            }
            let_pass(Duration::from_millis(20));
        }
        self.kill9()?;
        bail!("{} did not stop within {} s and was killed; {}", self.name, self.grace.as_secs(), self.tail())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The log is in a temporary directory, so a failed test has to print it.
        if std::thread::panicking() {
            eprintln!("{}", self.tail());
        }
        // The rig's state is discarded, so a graceful stop is not worth the wait.
        if let Err(e) = self.kill9() {
            eprintln!("rig: {} could not be killed: {e:#}", self.name);
        }
    }
}

/// Waits until every thread of a child has stopped, or the child has exited. On a busy machine, threads keep running
/// for a while after SIGSTOP is sent.
pub(crate) fn wait_until_frozen(child: &Child) -> Result<()> {
    let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
    rustix::io::retry_on_intr(|| waitid(WaitId::Pid(Pid::from_child(child)), options))
        .with_context(|| format!("waiting for process {} to stop", child.id()))?;
    Ok(())
}

/// Lets the kernel delay a JVM's timers by this many nanoseconds, and so merge them. Every Pulsar client has one that
/// fires each millisecond. `tests/run` sets it, except where it would distort measurements.
const TIMER_SLACK: &str = "TRIMTAB_TEST_JVM_TIMER_SLACK_NS";

fn command(spec: &Spec) -> Command {
    let mut command = Command::new(&spec.program);
    if spec.program.ends_with("java") && std::env::var_os(TIMER_SLACK).is_some() {
        command = Command::new("sh");
        command.arg("-c").arg(format!(r#"echo "${TIMER_SLACK}" >/proc/self/timerslack_ns; exec "$0" "$@""#));
        command.arg(&spec.program);
    }
    command.args(&spec.args).env_remove("COLUMNS").envs(spec.env.iter().map(|(k, v)| (k, v))).current_dir(&spec.folder);
    command
}

fn open_log(path: &Path) -> Result<File> {
    File::options().create(true).append(true).open(path).with_context(|| format!("opening the log {}", path.display()))
}

/// The path and last `lines` lines of a file, or a note that it cannot be read.
pub fn tail(path: &Path, lines: usize) -> String {
    let Ok(file) = File::open(path) else {
        return format!("no log at {}", path.display());
    };
    let mut last = VecDeque::with_capacity(lines + 1);
    // A server's shutdown messages can push the cause out of the last lines.
    let mut earlier_error = None;
    for line in BufReader::new(file).split(b'\n').map_while(Result::ok) {
        last.push_back(String::from_utf8_lossy(&line).into_owned());
        if last.len() > lines {
            earlier_error = last.pop_front().filter(|line| line.contains(" ERROR ")).or(earlier_error);
        }
    }
    if let Some(error) = earlier_error {
        last.push_front(format!("{error}\n[…]"));
    }
    format!("end of {}:\n{}", path.display(), Vec::from(last).join("\n"))
}

/// A shell that outlives the test process and then kills its process groups. The lines `+GROUP` and `-GROUP` register
/// and unregister a group.
#[derive(Debug)]
struct Watcher {
    pipe: ChildStdin,
    _shell: Child,
}

const WATCHER_SCRIPT: &str = r#"
known=' '
while read -r line; do
  case $line in
    +*) known="$known${line#+} " ;;
    -*) gone=${line#-}; before=${known%%" $gone "*}; after=${known#*" $gone "}
        [ "$before" = "$known" ] || known="$before $after" ;;
  esac
done
for group in $known; do kill -KILL "-$group" 2>/dev/null; done
"#;

static WATCHER: LazyLock<Mutex<Option<Watcher>>> = LazyLock::new(|| Mutex::new(None));

struct WatcherGuard(MutexGuard<'static, Option<Watcher>>);

impl Watcher {
    fn get() -> Result<WatcherGuard> {
        let mut slot = WATCHER.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if slot.is_none() {
            let mut shell = Command::new("sh")
                .args(["-c", WATCHER_SCRIPT, "trimtab-test-watcher"])
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                // A separate group keeps the watcher alive when the terminal interrupts the tests.
                .process_group(0)
                .spawn()
                .context("starting the watcher shell")?;
            let pipe = shell.stdin.take().context("the watcher has no pipe")?;
            *slot = Some(Watcher { pipe, _shell: shell });
        }
        Ok(WatcherGuard(slot))
    }
}

impl WatcherGuard {
    fn send(&mut self, line: &str) -> Result<()> {
        let watcher = self.0.as_mut().context("the watcher is not running")?;
        watcher.pipe.write_all(line.as_bytes()).context("writing to the watcher")
    }

    fn register(&mut self, group: u32) -> Result<()> {
        self.send(&format!("+{group}\n"))
    }

    fn unregister(&mut self, group: u32) {
        // If this fails, the watcher later signals a group that no longer exists.
        self.send(&format!("-{group}\n")).ok();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn watcher_kills_only_registered_groups() {
        let start = |seconds: &str| Command::new("sleep").arg(seconds).process_group(0).spawn().unwrap();
        let (mut known, mut forgotten) = (start("600"), start("601"));
        let mut shell = Command::new("sh").args(["-c", WATCHER_SCRIPT]).stdin(Stdio::piped()).spawn().unwrap();
        let lines = format!("+{}\n+{}\n-{}\n-424242\n", known.id(), forgotten.id(), forgotten.id());
        let mut pipe = shell.stdin.take().unwrap();
        pipe.write_all(lines.as_bytes()).unwrap();
        assert!(known.try_wait().unwrap().is_none());
        drop(pipe);
        shell.wait().unwrap();
        assert_eq!(known.wait().unwrap().signal(), Some(9));
        assert!(forgotten.try_wait().unwrap().is_none());
        forgotten.kill().unwrap();
        forgotten.wait().unwrap();
    }

    #[test]
    fn early_exit_error_includes_the_log() {
        let folder = tempfile::tempdir().unwrap();
        let mut p = Process::start(&Spec {
            name: "fragile".into(),
            program: "sh".into(),
            args: vec!["-c".into(), "echo some reason; exit 3".into()],
            env: vec![],
            folder: folder.path().into(),
            log: folder.path().join("log"),
        })
        .unwrap();
        let e = p.wait_until(|| false).unwrap_err().to_string();
        assert!(e.contains("some reason") && e.contains("fragile"), "{e}");
    }
}
