//! Splits the command line into the recovery's arguments and the broker's, even if the former are invalid.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use crate::cli::command;

const EXEC: &str = "--exec";
const EXIT_ZERO: &str = "--exit-zero";

/// A command line of `recover` with `--exec` or `--exit-zero`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Wrapped {
    /// The arguments without those flags.
    pub(super) recovery: Vec<OsString>,
    /// `--max-interval`, if the arguments are valid.
    pub(super) time_limit: Option<Duration>,
    pub(super) next: Next,
}

/// What follows the recovery.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Broker { program: OsString, args: Vec<OsString> },
    MissingBroker,
    ExitZero,
}

impl Wrapped {
    /// `None` for any other command line, and for a request for help. `words` excludes the program's name.
    pub(super) fn read(words: &[OsString]) -> Option<Wrapped> {
        let (own, next) = match words.iter().position(|word| word == EXEC || attached_program(word).is_some()) {
            Some(at) => (&words[..at], broker_command(&words[at], &words[at + 1..])),
            None if words.iter().any(|word| word == EXIT_ZERO) => (words, Next::ExitZero),
            None => return None,
        };
        let root = command().no_binary_name(true);
        if !is_recover(&root, own) {
            return None;
        }
        let recovery: Vec<OsString> = own.iter().filter(|word| *word != EXIT_ZERO).cloned().collect();
        let time_limit = match root.try_get_matches_from(&recovery) {
            Ok(matches) => matches.subcommand_matches("recover").and_then(|it| it.get_one("max_interval").copied()),
            Err(help) if !help.use_stderr() => return None,
            // The child process reports it.
            Err(_) => None,
        };
        Some(Wrapped { recovery, time_limit, next })
    }
}

/// The value in `--exec=PROGRAM`.
fn attached_program(word: &OsStr) -> Option<&OsStr> {
    word.as_bytes().strip_prefix(EXEC.as_bytes())?.strip_prefix(b"=").map(OsStr::from_bytes)
}

fn broker_command(flag: &OsStr, rest: &[OsString]) -> Next {
    let words = attached_program(flag).into_iter().chain(rest.iter().map(OsString::as_os_str));
    // Other wrappers need `--` before the command, and it is never a program's name.
    let mut words = words.skip_while(|word| *word == "--").map(OsStr::to_owned);
    words.next().map_or(Next::MissingBroker, |program| Next::Broker { program, args: words.collect() })
}

/// Whether the subcommand is `recover`. The value of a global flag can also be the name of a command.
fn is_recover(root: &clap::Command, words: &[OsString]) -> bool {
    let takes_value = |word: &OsString| {
        let name = word.to_str().and_then(|word| word.strip_prefix("--"));
        name.is_some() && root.get_arguments().any(|flag| flag.get_long() == name && flag.get_action().takes_values())
    };
    let is_value = |at: usize| words[..at].last().is_some_and(takes_value);
    match (0..words.len()).find(|at| !is_value(*at) && root.find_subcommand(&words[*at]).is_some()) {
        Some(at) => words[at] == "recover",
        // A flag has lost its value, as in `--config $UNSET recover`.
        None => words.iter().any(|word| word == "recover"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split_whitespace().map(OsString::from).collect()
    }

    #[test]
    fn broker_command_is_found_after_valid_and_invalid_arguments() {
        for (recovery, rest) in [
            ("recover dir", "--exec kafka"),
            ("recover dir", "--exec=kafka"),
            ("recover dir", "--exit-zero --exec -- kafka"),
            ("--state-dir run recover dir", "--exec kafka"),
            ("--config recover dir", "--exec kafka"),
            ("--unknown recover --properties", "--exec kafka"),
            ("recover --max-interval soon", "--exec kafka"),
        ] {
            let line = format!("{recovery} {rest} --help --exec --exit-zero");
            let next = Next::Broker { program: "kafka".into(), args: words("--help --exec --exit-zero") };
            let expected = Wrapped { recovery: words(recovery), time_limit: None, next };
            assert_eq!(Wrapped::read(&words(&line)), Some(expected), "{line}");
        }
    }

    #[test]
    fn other_command_lines_are_not_wrapped() {
        for line in [
            "recover dir",
            "recover --help --exec kafka",
            "recover --exit-zero --version",
            "protect recover --exec kafka",
            "--config recover plan --exit-zero",
            "--exec recover",
        ] {
            assert_eq!(Wrapped::read(&words(line)), None, "{line}");
        }
    }
}
