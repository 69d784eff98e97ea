//! Print macros that escape control characters.
//!
//! They replace those of the standard library throughout this crate. Line breaks and tabs pass, so
//! text that must stay on one line also goes through `cli::table::printable`.

use std::io::{self, ErrorKind, Write};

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
