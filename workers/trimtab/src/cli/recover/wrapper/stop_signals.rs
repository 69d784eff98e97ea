//! The wrapper's handlers for SIGTERM and SIGINT. Without them, process 1 of a container would ignore both.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use signal_hook::flag;

pub(super) struct StopSignals {
    received: [(Signal, Arc<AtomicBool>); 2],
    exits_immediately: Arc<AtomicBool>,
}

impl StopSignals {
    /// A signal whose handler cannot be installed keeps its default action, which also starts no broker.
    pub(super) fn install() -> StopSignals {
        let received = [Signal::TERM, Signal::INT].map(|signal| (signal, Arc::default()));
        let signals = StopSignals { received, exits_immediately: Arc::default() };
        // `exec` turns a handler into the default action, but the broker must keep ignoring what its caller ignores.
        for (signal, received) in signals.received.iter().filter(|(signal, _)| !is_ignored(*signal)) {
            let (number, code) = (signal.as_raw(), exit_code(*signal).into());
            let _ = flag::register(number, received.clone())
                .and_then(|_| flag::register_conditional_shutdown(number, code, signals.exits_immediately.clone()));
        }
        signals
    }

    pub(super) fn received(&self) -> Option<Signal> {
        self.received.iter().find(|(_, received)| received.load(Ordering::SeqCst)).map(|(signal, _)| *signal)
    }

    /// Returns the signal received so far. A later one ends the process, so none is lost just before an `exec`.
    pub(super) fn exit_on_next(&self) -> Option<Signal> {
        self.exits_immediately.store(true, Ordering::SeqCst);
        self.received()
    }
}

/// The exit code of a JVM that receives this signal, which the broker's supervisor already expects.
pub(super) fn exit_code(signal: Signal) -> u8 {
    128 + signal.as_raw() as u8
}

/// Reads `/proc`, because `sigaction` has no safe interface.
fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal.as_raw() - 1)) != 0)
}
