//! Runs the `trimtab` binary, as a one-off command or as a long-running worker.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::process::{Process, Spec, wait_until_frozen};

/// The environment that shortens the failover timers to a third: lease 10 s, redelivery 20 s, ZooKeeper session 6.7 s.
pub const SHORT_TIMERS: &[(&str, &str)] = &[("TRIMTAB_TEST_TIMER_DIVISOR", "3")];

/// The variable that multiplies the binary's short response timeouts. It is 30 unless a test sets it.
const TIMEOUT_FACTOR: (&str, &str) = ("TRIMTAB_TEST_TIMEOUT_FACTOR", "30");

/// The environment that restores the shipped response timeouts, for a test that waits for one to expire.
pub const REAL_TIMEOUTS: &[(&str, &str)] = &[(TIMEOUT_FACTOR.0, "1")];

/// The binary under test: `$TEST_TRIMTAB_BINARY`, which `tests/run` sets, or else a build of this tree.
///
/// # Panics
/// If it cannot be built.
pub fn binary() -> &'static Path {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    BINARY.get_or_init(|| match std::env::var_os("TEST_TRIMTAB_BINARY") {
        Some(path) => path.into(),
        None => build().expect("building trimtab"),
    })
}

fn build() -> Result<PathBuf> {
    // Tests are in `target/<profile>/deps`, and the binary is in its parent.
    let test = std::env::current_exe().context("finding this test")?;
    let profile = test.parent().and_then(Path::parent).context("finding the build directory")?;
    let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // Build with the tests' profile, so that only the last step is left to do. Select a test too, or the dependencies
    // would have fewer features and be rebuilt.
    let cargo_profile = if profile.file_name().is_some_and(|name| name == "release") { "release" } else { "test" };
    cargo.args([
        "build",
        "--quiet",
        "--locked",
        "--workspace",
        "--bin",
        "trimtab",
        "--test",
        "offline",
        "--profile",
        cargo_profile,
    ]);
    if cfg!(feature = "zk-tls") {
        cargo.args(["--features", "zk-tls"]);
    }
    // Remove the package variables that Cargo sets for this test. Otherwise build scripts that read them run again,
    // here and in the next ordinary build.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_CRATE_", "CARGO_BIN_"].iter().any(|prefix| text.starts_with(prefix))
        {
            cargo.env_remove(&name);
        }
    }
    let status = cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).stdin(Stdio::null()).status()?;
    ensure!(status.success(), "cargo build --bin trimtab: {status}");
    Ok(profile.join("trimtab"))
}

/// The exit code and output of a finished command.
#[derive(Debug)]
pub struct CommandOutput {
    /// Exit code; -1 when a signal ended it.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error: logs and messages.
    pub err: String,
}

impl CommandOutput {
    /// Standard output as JSON.
    ///
    /// # Panics
    /// If it is not JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|e| panic!("{e}: {self:?}"))
    }

    /// Checks the exit code.
    ///
    /// # Panics
    /// If it differs from `code`.
    #[must_use]
    pub fn exits(self, code: i32) -> CommandOutput {
        assert_eq!(self.code, code, "{}\n{}", self.out, self.err);
        self
    }
}

/// Runs a command to completion, with `state` as its state directory.
///
/// # Panics
/// If it cannot be started.
pub fn run(state: &Path, args: &[&str]) -> CommandOutput {
    spawn(state, args, &[]).wait()
}

/// A command that is running in the background.
#[derive(Debug)]
pub struct Running {
    child: Child,
}

/// Starts a command in the background. [`Running::wait`] returns its output.
///
/// # Panics
/// If it cannot be started.
pub fn spawn(state: &Path, args: &[&str], env: &[(&str, &str)]) -> Running {
    let mut command = Command::new(binary());
    command.args(args).arg("--state-dir").arg(state).envs(env.iter().copied()).stdin(Stdio::null());
    spawn_command(command)
}

/// Starts a prepared command in the background.
///
/// # Panics
/// If it cannot be started.
pub fn spawn_command(mut command: Command) -> Running {
    if command.get_envs().all(|(name, _)| name != TIMEOUT_FACTOR.0) {
        command.env(TIMEOUT_FACTOR.0, TIMEOUT_FACTOR.1);
    }
    if command.get_envs().all(|(name, _)| name != "COLUMNS") {
        command.env_remove("COLUMNS");
    }
    command.env("NO_COLOR", "1").stdout(Stdio::piped()).stderr(Stdio::piped());
    Running { child: command.spawn().expect("starting trimtab") }
}

/// Makes `command` run in a terminal, where `keys` answer an approval prompt. All output arrives as standard output.
pub fn in_terminal(command: &Command, keys: &str) -> Command {
    let mut outer = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/harness/in-terminal"));
    outer.arg(keys).arg(command.get_program()).args(command.get_args());
    outer.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    outer.current_dir(command.get_current_dir().unwrap_or(Path::new(".")));
    outer
}

impl Running {
    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Whether the command is still running.
    ///
    /// # Panics
    /// If its status cannot be read.
    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("reading trimtab's status").is_none()
    }

    /// Sends SIGTERM.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn stop(&self) {
        self.signal(Signal::TERM);
    }

    /// Sends SIGKILL.
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn kill9(&self) {
        self.signal(Signal::KILL);
    }

    /// Freezes it (SIGSTOP) until [`Running::thaw`].
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
        self.wait_until_frozen();
    }

    /// Waits until it has stopped or exited.
    ///
    /// # Panics
    /// If its status cannot be read.
    pub fn wait_until_frozen(&self) {
        wait_until_frozen(&self.child).expect("freezing trimtab");
    }

    /// Resumes a frozen command (SIGCONT).
    ///
    /// # Panics
    /// If the signal cannot be sent.
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw).expect("the pid is in range");
        kill_process(pid, signal).expect("signalling trimtab");
    }

    /// Waits for the command to exit.
    ///
    /// # Panics
    /// If its output cannot be read.
    pub fn wait(self) -> CommandOutput {
        let output = self.child.wait_with_output().expect("waiting for trimtab");
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
        CommandOutput { code: output.status.code().unwrap_or(-1), out: text(output.stdout), err: text(output.stderr) }
    }
}

/// Starts a long-running process that logs to `<state>/<name>.log`.
///
/// # Errors
/// If it cannot be started.
pub fn start(name: &str, state: &Path, args: &[&str], env: &[(&str, &str)]) -> Result<Process> {
    start_program(binary(), name, state, args, env)
}

/// [`start`] for another build of trimtab.
///
/// # Errors
/// If it cannot be started.
pub fn start_program(program: &Path, name: &str, state: &Path, args: &[&str], env: &[(&str, &str)]) -> Result<Process> {
    let mut all: Vec<String> = args.iter().map(|arg| (*arg).to_owned()).collect();
    all.extend(["--state-dir".to_owned(), state.display().to_string()]);
    Process::start(&Spec {
        name: name.to_owned(),
        program: program.to_owned(),
        args: all,
        env: [TIMEOUT_FACTOR].iter().chain(env).map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
        folder: state.to_owned(),
        log: state.join(format!("{name}.log")),
    })
}
