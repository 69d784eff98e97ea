//! Print macros that escape control characters. Messages on standard error are also wrapped at its width.
//!
//! They replace those of the standard library throughout this crate. Line breaks and tabs pass, so
//! text that must stay on one line also goes through `cli::table::printable`.

pub(crate) mod layout;
pub(crate) mod table;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use indicatif::{MultiProgress, ProgressBar};
use parking_lot::Mutex;
use trimtab_runtime::terminal::{escape, sanitize};

use self::layout::Width;

macro_rules! println {
    () => { $crate::terminal::write_stdout("\n") };
    ($($arg:tt)*) => { $crate::terminal::write_stdout(&(format!($($arg)*) + "\n")) };
}

/// `println!` for sentences. Never use it for JSON.
macro_rules! print_wrapped {
    ($($arg:tt)*) => { println!("{}", $crate::terminal::layout::Width::of_stdout().fill(&format!($($arg)*))) };
}

macro_rules! print {
    ($($arg:tt)*) => { $crate::terminal::write_stdout(&format!($($arg)*)) };
}

macro_rules! eprintln {
    () => { ::std::eprintln!() };
    ($($arg:tt)*) => { $crate::terminal::write_message(&format!($($arg)*)) };
}

macro_rules! eprint {
    ($($arg:tt)*) => { ::std::eprint!("{}", trimtab_runtime::terminal::sanitize(&format!($($arg)*))) };
}

/// Discards the text if the reader has gone, as in `trimtab plan | head -1`, so that a running action still finishes.
/// Any other write error panics, as it does in the standard macros.
pub(crate) fn write_stdout(text: &str) {
    if let Err(e) = above_progress(|| io::stdout().write_all(escape(text).as_bytes())) {
        assert!(e.kind() == ErrorKind::BrokenPipe, "cannot write to standard output: {e}");
    }
}

pub(crate) fn write_message(text: &str) {
    above_progress(|| std::eprintln!("{}", Width::of_stderr().fill(&sanitize(text))));
}

static PROGRESS: OnceLock<MultiProgress> = OnceLock::new();

/// Keeps a progress line below the others, and below all that these macros print.
pub(crate) fn add_progress(line: ProgressBar) -> ProgressBar {
    PROGRESS.get_or_init(MultiProgress::new).add(line)
}

fn above_progress<T>(write: impl FnOnce() -> T) -> T {
    match PROGRESS.get() {
        Some(lines) => lines.suspend(write),
        None => write(),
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
