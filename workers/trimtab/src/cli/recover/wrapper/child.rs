//! Runs the recovery in a child process and waits for its end.

use std::ffi::OsString;
use std::io;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, kill_process};
use trimtab_runtime::timers;

use super::stop_signals::StopSignals;

/// Gives the child the wrapper's process ID. It is not a setting, so it is outside `TRIMTAB_*`.
const WRAPPER_PID: &str = "_TRIMTAB_WRAPPER_PID";
/// The time after `--max-interval` for the recovery to stop by itself and report.
const OVERRUN: Duration = Duration::from_secs(30);
/// Polling needs neither a thread nor a handler for SIGCHLD, which the caller may have blocked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub(super) enum RecoveryFailure {
    #[error("cannot start the recovery process: {0}")]
    Start(#[source] io::Error),
    #[error("the result of the recovery process is unknown: {0}")]
    Wait(#[source] io::Error),
    #[error("the recovery did not succeed ({0})")]
    Status(ExitStatus),
    #[error("the recovery did not stop after --max-interval, and was killed")]
    Overrun,
}

/// Returns only when the child has ended, and so has released the locks of the log directories.
pub(super) fn run_recovery(
    args: &[OsString],
    stdin: Stdio,
    time_limit: Option<Duration>,
    signals: &StopSignals,
) -> Result<(), RecoveryFailure> {
    let mut command = Command::new(std::env::current_exe().map_err(RecoveryFailure::Start)?);
    command.args(args).env(WRAPPER_PID, std::process::id().to_string()).stdin(stdin);
    let mut child = command.spawn().map_err(RecoveryFailure::Start)?;
    let started = Instant::now();
    let kill_after = time_limit.map(|limit| limit.saturating_add(timers::scaled(OVERRUN)));
    let (mut is_stopping, mut is_killed) = (false, false);
    loop {
        match child.try_wait().map_err(RecoveryFailure::Wait)? {
            Some(status) if status.success() => return Ok(()),
            Some(_) if is_killed => return Err(RecoveryFailure::Overrun),
            Some(status) => return Err(RecoveryFailure::Status(status)),
            None => {}
        }
        if !is_stopping && let Some(signal) = signals.received() {
            is_stopping = kill_process(Pid::from_child(&child), signal).is_ok();
        }
        if !is_killed && kill_after.is_some_and(|limit| started.elapsed() > limit) {
            is_killed = child.kill().is_ok();
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// In the child, makes the wrapper's death fatal. An orphan would keep the locks that the next broker needs.
pub(super) fn end_with_wrapper() {
    let Some(wrapper) = std::env::var(WRAPPER_PID).ok().and_then(|pid| pid.parse::<u32>().ok()) else { return };
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    if std::os::unix::process::parent_id() != wrapper {
        std::process::exit(crate::cli::Exit::Stopped as i32);
    }
}
