//! The command line: parses arguments, connects the workers and prints results. It makes no decisions about data.

mod apply;
mod args;
mod audit;
mod config;
mod confirm;
mod console;
mod dead;
mod demo;
mod deployment;
mod detect;
mod disk;
mod doctor;
mod generate;
mod health;
mod init;
mod keys;
mod nats;
mod parse;
mod plan;
mod planning;
mod progress;
mod protect;
mod recover;
mod recovery;
mod roles;
mod run;
mod saved_plan;
mod scan;
mod selection;
mod show;
mod signals;
mod snapshot;
mod status;
mod table;
mod text;
mod undo;

use std::io::IsTerminal;
use std::process::ExitCode;

use args::{FullArgs, FullCommand};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span, debug_span};
use trimtab_bus::Role;
use trimtab_runtime::config::TelemetryConfig;
use trimtab_runtime::internal::follow_caller;
use trimtab_runtime::telemetry::{self, Telemetry, TelemetryError};

use crate::error::{Interrupted, describe_error, is_usage_error};
use crate::terminal::warn_once;

pub use args::{Args, Command, command};

/// Exit codes, the same for all commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success, or nothing to do.
    Done = 0,
    /// The command failed.
    Failed = 1,
    /// The arguments or the configuration are invalid.
    Usage = 2,
    /// A safety limit stopped the command, before its first action or between actions.
    Stopped = 3,
    /// Partial success.
    Partial = 4,
    /// There is something to reclaim (only with `--detailed-exitcode`).
    Changes = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

fn start_telemetry(args: &FullArgs) -> Result<Telemetry, TelemetryError> {
    let role = args.command.role();
    if matches!(&args.command, FullCommand::Released(command) if matches!(**command, Command::Demo)) {
        // The workers' logs would bury the demo's own output.
        return telemetry::start_with_log_filter(role, &TelemetryConfig::default(), "error");
    }
    // The command itself reports an invalid configuration.
    let config = args.global.process_config().ok();
    let is_quiet = prints_its_steps(
        &args.command,
        config.as_ref().is_some_and(|config| config.every.is_some() || config.follow.enabled),
    );
    let config = config.map(|config| config.telemetry.into()).unwrap_or_default();
    match is_quiet {
        true => telemetry::start_with_log_filter(role, &config, "warn,trimtab::cli::signals=info"),
        false => telemetry::start(role, &config),
    }
}

/// Whether informational logs would only repeat and bury the command's own output.
fn prints_its_steps(command: &FullCommand, has_schedule: bool) -> bool {
    match command {
        FullCommand::Disk(disk) => matches!(disk.command, Some(args::DiskCommand::Rescue(_))),
        FullCommand::Released(command) if std::io::stderr().is_terminal() => match &**command {
            Command::Plan(_) | Command::Apply(_) | Command::Undo(_) => true,
            Command::Run(run) => run.every.is_none() && !run.follow && !has_schedule,
            _ => false,
        },
        _ => false,
    }
}

/// The span of a command that requests or changes something. It continues the trace in `TRACEPARENT`.
fn command_span(command: &FullCommand) -> Span {
    let name = match command {
        FullCommand::Disk(_) => "disk",
        FullCommand::ProtectStore(..) => "protect",
        FullCommand::Released(command) => match &**command {
            Command::Apply(_) => "apply",
            Command::Confirm(_) => "confirm",
            Command::Protect(_) => "protect",
            Command::Run(run) if run.every.is_none() && !run.follow => "run",
            Command::Scan(_) => "scan",
            Command::Undo(_) => "undo",
            _ => return Span::none(),
        },
        _ => return Span::none(),
    };
    let span = debug_span!("command", otel.name = format!("trimtab {name}"), trimtab.by = crate::wiring::user_name());
    follow_caller(&span, |name| std::env::var(name.to_uppercase()).ok());
    span
}

/// Also installs the signal handlers. Until then, a signal kills the process.
fn start_runtime(command: &FullCommand, stop: &CancellationToken) -> std::io::Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    if command.stops_gracefully() {
        let _entered = runtime.enter();
        signals::stop_on_signals(stop.clone())?;
    }
    Ok(runtime)
}

/// A service ends normally on a signal. A command that runs once has not done its work.
fn exit_if_interrupted(command: &FullCommand) -> Exit {
    let FullCommand::Released(command) = command else { return Exit::Partial };
    match &**command {
        Command::Scan(_) | Command::Apply(_) | Command::Undo(_) => Exit::Partial,
        Command::Run(run) if run.every.is_none() && !run.follow => Exit::Partial,
        _ => Exit::Done,
    }
}

/// Runs the command line.
pub fn main() -> ExitCode {
    if let Some(exit) = recover::wrapper::run_if_requested() {
        return exit;
    }
    crate::terminal::claim();
    let args = parse::parse();
    match crate::config::check_variables(parse::flag_names) {
        Ok(warnings) => warn_once(warnings),
        Err(e) => {
            eprintln!("trimtab: {e}");
            return Exit::Usage.into();
        }
    }
    let stop = CancellationToken::new();
    let runtime = match start_runtime(&args.command, &stop) {
        Ok(runtime) => runtime,
        Err(e) => {
            eprintln!("trimtab: cannot start the async runtime: {e}");
            return Exit::Failed.into();
        }
    };
    // Every TLS client needs a provider. This fails only if one is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // Reading the configuration from a pipe can block, and a signal must still end the process.
    let watchdog = {
        let _entered = runtime.enter();
        deployment::watch_start_up(&stop, exit_if_interrupted(&args.command), None)
    };
    // Started outside the runtime: the exporter has a blocking client of its own.
    let telemetry = match start_telemetry(&args) {
        Ok(telemetry) => telemetry,
        Err(e) => {
            eprintln!("trimtab: {e}");
            return Exit::Usage.into();
        }
    };
    drop(watchdog);
    let context = Context { global: args.global, registry: telemetry.registry(), stop };
    let span = command_span(&args.command);
    let result = runtime.block_on(Box::pin(dispatch(&context, args.command, args.approved)).instrument(span));
    // Blocking tasks (a slow disk, a DNS lookup) must not keep the process from exiting.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    match result {
        Ok(exit) => exit.into(),
        Err(e) if e.is::<Interrupted>() => Exit::Done.into(),
        Err(e) => {
            // The reader closed the pipe, as in `trimtab plan --output json | head`.
            // A broken connection or audit log is the source of another error, and does not count.
            if e.downcast_ref::<std::io::Error>().is_some_and(|e| e.kind() == std::io::ErrorKind::BrokenPipe) {
                return Exit::Done.into();
            }
            eprintln!("trimtab: {}", describe_error(&e));
            if is_usage_error(&e) { Exit::Usage.into() } else { Exit::Failed.into() }
        }
    }
}

/// The state that every command receives.
pub(crate) struct Context {
    pub(crate) global: args::Global,
    pub(crate) registry: prometheus::Registry,
    /// Cancelled by SIGTERM or SIGINT, if the command [stops gracefully](FullCommand::stops_gracefully).
    pub(crate) stop: CancellationToken,
}

impl Context {
    pub(crate) fn json(&self) -> bool {
        self.global.output == args::Output::Json
    }
}

async fn dispatch(context: &Context, command: FullCommand, approved: Option<String>) -> anyhow::Result<Exit> {
    let command = match command {
        FullCommand::Disk(disk) => return disk::disk(context, *disk).await,
        FullCommand::AuditArchive(command) => return audit::run_archive_command(context, &command),
        FullCommand::ProtectStore(args, flags) => return protect::protect_store(context, *args, flags).await,
        FullCommand::ConfirmList(args) => return confirm::list_actions(context, *args).await,
        FullCommand::CopyBinary(destination) => return recover::copy_binary(&destination),
        FullCommand::Show(args) => return show::show(context, &args),
        FullCommand::Status(args) => return status::status(context, args).await,
        FullCommand::Released(command) => *command,
    };
    match command {
        Command::Plan(plan) => signals::partial_if_interrupted(plan::plan(context, plan).await),
        Command::Apply(apply) => {
            signals::partial_if_interrupted(apply::apply(context, apply, approved.as_deref()).await)
        }
        Command::Recover(recover) => recover::run(context, recover).await,
        Command::Recovery(recovery) => recovery::run(context, recovery).await,
        Command::Snapshot(snapshot) => snapshot::snapshot(context, snapshot).await,
        Command::Run(run) => run::run(context, run).await,
        Command::Scan(scan) => signals::partial_if_interrupted(scan::scan(context, scan).await),
        Command::Confirm(confirm) => confirm::confirm(context, confirm).await,
        Command::Protect(protect) => protect::protect(context, protect).await,
        Command::Undo(undo) => signals::partial_if_interrupted(undo::undo(context, undo).await),
        Command::Demo => demo::demo().await,
        Command::Scanner(role) => roles::run(context, role, Role::Scanner).await,
        Command::Decider(role) => roles::run(context, role, Role::Decider).await,
        Command::Executor(role) => roles::run(context, role, Role::Executor).await,
        Command::Audit(audit) => audit::audit(context, audit).await,
        Command::Health(health) => health::health(&health).await,
        Command::Doctor(doctor) => doctor::doctor(context, doctor).await,
        Command::Config(config) => config::config(context, &config),
        Command::Keys(keys) => keys::keys(&keys),
        Command::Nats(nats) => nats::nats(context, nats).await,
        Command::Console(console) => console::run(context, *console).await,
        Command::Dead(dead) => dead::run(context, dead).await,
        Command::Schemas(schemas) => generate::schemas(&schemas),
        Command::Completions(completions) => generate::completions(&completions),
        Command::Man(man) => generate::man(&man),
    }
}

/// Runs a command in this process.
#[cfg(test)]
pub(crate) fn run_for_test(words: &[&str]) -> anyhow::Result<Exit> {
    let args = FullArgs::read(&command().no_binary_name(true).try_get_matches_from(words)?)?;
    let context =
        Context { global: args.global, registry: prometheus::Registry::new(), stop: CancellationToken::new() };
    let run = move || tokio::runtime::Runtime::new()?.block_on(dispatch(&context, args.command, args.approved));
    std::thread::Builder::new().stack_size(8 << 20).spawn(run)?.join().unwrap()
}
