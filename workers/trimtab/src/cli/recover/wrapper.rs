//! `recover --exec` and `recover --exit-zero`: no result of the recovery may keep the broker down.
//!
//! The recovery runs in a child process, so its invalid arguments, panics and kills all become an exit status. Its
//! locks, threads and descriptors end with it, and this process stays as it was started for the broker to inherit.

mod child;
mod command_line;
mod stop_signals;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{ErrorKind, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;

use trimtab_runtime::terminal::sanitize;

use self::command_line::{Next, Wrapped};
use self::stop_signals::StopSignals;

// The exit codes of a shell.
const NOT_EXECUTABLE: u8 = 126;
const NOT_FOUND: u8 = 127;

/// Runs the wrapper if the command line asks for it. Call it before anything that can fail or starts a thread.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    child::end_with_wrapper();
    let wrapped = Wrapped::read(&Vec::from_iter(std::env::args_os().skip(1)))?;
    Some(ExitCode::from(run(wrapped)))
}

fn run(Wrapped { recovery, time_limit, next }: Wrapped) -> u8 {
    let (stdin, consequence) = match &next {
        Next::Broker { .. } => (Stdio::null(), "starting the broker anyway"),
        Next::ExitZero => (Stdio::inherit(), "exiting with 0 because of --exit-zero"),
        Next::MissingBroker => {
            report("--exec has no command; give the broker's, as in --exec kafka-server-start.sh server.properties");
            return NOT_FOUND;
        }
    };
    let signals = StopSignals::install();
    let result = child::run_recovery(&recovery, stdin, time_limit, &signals);
    // The service is being stopped. A broker that started now would never see that signal.
    if let Some(signal) = signals.exit_on_next() {
        report(format_args!("stopped by signal {} during the recovery; no broker was started", signal.as_raw()));
        return stop_signals::exit_code(signal);
    }
    if let Err(failure) = result {
        report(format_args!("{failure}; {consequence}"));
    }
    match next {
        Next::Broker { program, args } => execute_broker(&program, &args),
        _ => 0,
    }
}

/// Returns only if the broker cannot be executed. `exec` also restores SIGPIPE, which Rust ignores.
fn execute_broker(program: &OsString, args: &[OsString]) -> u8 {
    let error = Command::new(program).args(args).exec();
    // A failed `exec` leaves SIGPIPE fatal, and a closed standard error must not change the exit code.
    let _ = signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::default());
    let (code, advice) = match error.kind() {
        ErrorKind::NotFound => (NOT_FOUND, "check the path after --exec, and the interpreter if it is a script"),
        _ => (NOT_EXECUTABLE, "check that it is a program that this user may execute"),
    };
    report(format_args!("cannot execute the broker's command {}: {error}; {advice}", program.display()));
    code
}

/// Unlike `eprintln!`, this does not panic if standard error is closed or full.
fn report(message: impl Display) {
    let _ = std::io::stderr().write_all(format!("trimtab: {}\n", sanitize(&message.to_string())).as_bytes());
}
