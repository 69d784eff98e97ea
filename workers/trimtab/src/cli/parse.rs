//! Parses the command line without echoing secrets or control characters in usage errors.

mod hints;

use clap::error::ErrorKind;
use trimtab_events::secret::SecretUrl;
use trimtab_runtime::terminal;

use super::args::{FullArgs, help};
use super::{Exit, command};
use crate::terminal::layout::Width;

/// Parses the arguments. Prints help or an error and exits if there is no command to run.
pub(super) fn parse() -> FullArgs {
    let read = |matches| FullArgs::read(&matches).inspect(|_| hints::warn_of_mistakes(&matches));
    command().try_get_matches().and_then(read).unwrap_or_else(|error| {
        let words: Vec<String> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
        let definition = match error.kind() {
            ErrorKind::DisplayHelp if words.iter().any(|word| word == "--help" || word == "help") => help::long(),
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => help::short(),
            ErrorKind::DisplayVersion => error.exit(),
            _ => exit_with_usage_error(error, &words),
        };
        definition.try_get_matches().err().unwrap_or(error).exit()
    })
}

fn exit_with_usage_error(mut error: clap::Error, words: &[String]) -> ! {
    hints::add_tips(&mut error, words);
    let message = error.to_string();
    let values = words.iter().map(|word| match word.split_once('=') {
        Some((flag, value)) if flag.starts_with('-') => value,
        _ => word,
    });
    let redacted = values.fold(message.clone(), |text, value| text.replace(value, &SecretUrl::new(value).to_string()));
    let has_controls = words.iter().any(|word| word.contains(char::is_control));
    // Only clap prints the message in colour.
    if Width::of_stderr().fill(&terminal::sanitize(&redacted)) == message && !has_controls {
        error.exit();
    }
    eprintln!("{}", redacted.trim_end());
    std::process::exit(Exit::Usage as i32)
}

/// The long flags of all commands, without their dashes.
pub(super) fn flag_names() -> Vec<String> {
    fn collect(command: &clap::Command) -> Vec<String> {
        let own = command.get_arguments().filter_map(clap::Arg::get_long).map(str::to_owned);
        own.chain(command.get_subcommands().flat_map(collect)).collect()
    }
    collect(&command())
}
