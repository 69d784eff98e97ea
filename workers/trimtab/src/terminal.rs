//! Print macros that escape control characters.
//!
//! They replace those of the standard library throughout this crate. Line breaks and tabs pass, so
//! text that must stay on one line also goes through `cli::table::printable`.

pub(crate) mod layout;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

macro_rules! println {
    () => { $crate::terminal::write_stdout("\n") };
    ($($arg:tt)*) => { $crate::terminal::write_stdout(&(format!($($arg)*) + "\n")) };
}

macro_rules! print {
    ($($arg:tt)*) => { $crate::terminal::write_stdout(&format!($($arg)*)) };
}

macro_rules! eprintln {
    () => { ::std::eprintln!() };
    ($($arg:tt)*) => { ::std::eprintln!("{}", trimtab_runtime::terminal::sanitize(&format!($($arg)*))) };
}

macro_rules! eprint {
    ($($arg:tt)*) => { ::std::eprint!("{}", trimtab_runtime::terminal::sanitize(&format!($($arg)*))) };
}

/// Discards the text if the reader has gone, as in `trimtab plan | head -1`, so that a running action still finishes.
/// Any other write error panics, as it does in the standard macros.
pub(crate) fn write_stdout(text: &str) {
    if let Err(e) = io::stdout().write_all(trimtab_runtime::terminal::escape(text).as_bytes()) {
        assert!(e.kind() == ErrorKind::BrokenPipe, "cannot write to standard output: {e}");
    }
}

static IS_CLAIMED: AtomicBool = AtomicBool::new(false);

/// Sends warnings to standard error. A program that embeds trimtab receives them through `tracing` instead.
pub(crate) fn claim() {
    IS_CLAIMED.store(true, Ordering::Relaxed);
}

pub(crate) fn warn(warning: impl Display) {
    if IS_CLAIMED.load(Ordering::Relaxed) { eprintln!("warning: {warning}") } else { tracing::warn!("{warning}") }
}

/// For warnings about the configuration, which a command can load several times.
pub(crate) fn warn_once(warnings: impl IntoIterator<Item = String>) {
    static REPORTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    warnings.into_iter().filter(|warning| REPORTED.lock().insert(warning.clone())).for_each(warn);
}
