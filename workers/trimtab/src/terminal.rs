//! Print macros that escape control characters.
//!
//! They replace those of the standard library throughout this crate. Line breaks and tabs pass, so
//! text that must stay on one line also goes through `cli::table::printable`.

macro_rules! println {
    () => { ::std::println!() };
    ($($arg:tt)*) => { ::std::println!("{}", trimtab_runtime::terminal::escape(&format!($($arg)*))) };
}

macro_rules! print {
    ($($arg:tt)*) => { ::std::print!("{}", trimtab_runtime::terminal::escape(&format!($($arg)*))) };
}

macro_rules! eprintln {
    () => { ::std::eprintln!() };
    ($($arg:tt)*) => { ::std::eprintln!("{}", trimtab_runtime::terminal::sanitize(&format!($($arg)*))) };
}

macro_rules! eprint {
    ($($arg:tt)*) => { ::std::eprint!("{}", trimtab_runtime::terminal::sanitize(&format!($($arg)*))) };
}
