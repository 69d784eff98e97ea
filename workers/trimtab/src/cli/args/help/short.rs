//! The `-h` of a command: its arguments, its common flags and an example.

use clap::{Arg, Command};

use super::heading;
use crate::cli::args::examples::{examples_of, format_examples};
use crate::terminal::layout::Width;

/// The height of a standard terminal.
pub(super) const ROWS: usize = 24;

/// The IDs of the flags that a first use needs. Any other command lists its flags that have no heading.
const COMMON_FLAGS: &[(&str, &[&str])] = &[
    ("plan", &["from", "snapshot", "namespace", "include", "kind", "explain", "out", "config", "output"]),
    ("show", &["kinds", "explain", "output"]),
    ("apply", &["from", "approve", "token_file", "config", "output"]),
    ("run", &["from", "apply", "every", "namespace", "include", "http", "config"]),
    ("snapshot", &["from", "out", "namespace", "kind", "config"]),
    ("disk", &["ledger_dir", "from", "log_dir", "properties"]),
    ("disk compact", &["from", "ledger_dir", "bookie_host", "bookie", "apply"]),
    ("disk rescue", &["from", "ledger_dir", "bookie_host", "writable_window", "apply"]),
    ("disk free", &["properties", "move_to", "topic", "out", "state_dir"]),
    ("recover", &["check", "properties", "max_interval", "cut_dir", "exec"]),
    ("recovery", &["properties", "nats", "seed_file", "threads"]),
    ("protect", &["by", "until", "remove", "list", "config"]),
    ("confirm", &["list", "by", "nats", "config"]),
    ("undo", &["by", "from", "config", "state_dir"]),
    ("audit list", &["subject", "file", "state_dir", "output"]),
    ("audit show", &["file", "state_dir", "output"]),
    ("audit run", &["nats", "trust_executor", "config", "state_dir"]),
    ("doctor", &["from", "token_file", "nats", "config", "output"]),
    ("config check", &["config", "target"]),
    ("config explain", &["config", "target"]),
    ("console", &["from", "snapshot", "apply", "http", "config"]),
    ("status", &["nats", "config", "target", "output"]),
    ("scan", &["nats", "wait", "namespace", "config", "target"]),
    ("scanner", &["from", "nats", "every", "config"]),
    ("decider", &["nats", "seed_file", "config"]),
    ("executor", &["apply", "from", "nats", "seed_file", "trust_decider", "config"]),
];

/// `command` must be built.
pub(super) fn summarize(command: &Command, width: Width) -> String {
    let invocation = command.get_bin_name().unwrap_or_default();
    let about = |command: &Command| command.get_about().map(ToString::to_string).unwrap_or_default();
    let subcommands = command.get_subcommands().filter(|one| one.get_name() != "help");
    let subcommands = subcommands.map(|one| (one.get_name().to_owned(), first_clause(&about(one))));
    let arguments = command.get_positionals().chain(common_flags(command));
    let arguments = arguments.map(|argument| (argument.to_string(), describe(invocation, argument)));
    let mut sections = vec![width.wrap("", &about(command)), command.clone().render_usage().ansi().to_string()];
    sections.extend(format_list("Commands", &Vec::from_iter(subcommands), width));
    sections.extend(format_list("Options", &Vec::from_iter(arguments), width));
    let (body, footer) =
        (sections.join("\n\n"), width.wrap("", &format!("See `{invocation} --help` for all options.")));
    let examples = examples_of(invocation);
    let with_examples = |number| format!("{body}\n\n{}\n\n{footer}", format_examples(&examples[..number], width));
    // The prompt needs a row too.
    let longest = (1..=examples.len()).rev().map(with_examples).find(|text| text.lines().count() < ROWS);
    longest.unwrap_or_else(|| format!("{body}\n\n{footer}"))
}

fn common_flags(command: &Command) -> Vec<&Arg> {
    let path = command.get_bin_name().and_then(|name| name.strip_prefix("trimtab "));
    let flags = || command.get_arguments().filter(|flag| !flag.is_positional() && !flag.is_hide_set());
    let is_common = |flag: &&Arg| match flag.get_id().as_str() {
        "help" | "version" => false,
        "nats" => true,
        _ => flag.get_help_heading().is_none(),
    };
    match COMMON_FLAGS.iter().find(|(name, _)| Some(*name) == path) {
        Some((_, ids)) => ids.iter().filter_map(|id| flags().find(|flag| flag.get_id() == id)).collect(),
        None => flags().filter(is_common).collect(),
    }
}

/// The start of the full help, unless that is too long or would leave out a risk.
fn describe(invocation: &str, argument: &Arg) -> String {
    let summary = match (invocation, argument.get_id().as_str()) {
        (_, "from") if invocation.starts_with("trimtab disk") => "BookKeeper's metadata, as zk://HOST:PORT",
        (_, "from") => "Cluster, as zk://, http(s)://, nats:// or hedwig+zk:// with HOST:PORT",
        (_, "output") => "text or json",
        (_, "token_file") => "File with the token for Pulsar or JetStream",
        (_, "ledger_dir") => "The bookie's ledger directories",
        (_, "properties") => "The Kafka broker's server.properties",
        (_, "include") => "Scan only the names that match this glob",
        (_, "writable_window") => "Make full bookies writable for the trims, also for producers",
        (_, "until") => "Last day of the protection, such as 2030-06-30",
        ("trimtab plan" | "trimtab snapshot", "kind") => "topic (default), or orphan for unreferenced ledgers",
        ("trimtab plan", "explain") => "Print the reasons for every resource, or for one",
        ("trimtab protect", "subject") => "Name or glob; covers everything below it",
        _ => return first_clause(&argument.get_help().map(ToString::to_string).unwrap_or_default()),
    };
    summary.to_owned()
}

fn first_clause(text: &str) -> String {
    let end = ["; ", ". ", " [default"].iter().filter_map(|separator| text.find(separator)).min();
    text[..end.unwrap_or(text.len())].to_owned()
}

fn format_list(title: &str, entries: &[(String, String)], width: Width) -> Option<String> {
    let widest = entries.iter().map(|(name, _)| name.len()).max()?;
    let lines = entries.iter().map(|(name, text)| width.wrap(&format!("  {name:<widest$}  "), text));
    Some(format!("{}\n{}", heading(title), Vec::from_iter(lines).join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_common_flag_exists() {
        let mut root = crate::cli::command();
        root.build();
        for (path, ids) in COMMON_FLAGS {
            let command = path.split(' ').try_fold(&root, |parent, name| parent.find_subcommand(name)).expect(path);
            assert_eq!(Vec::from_iter(common_flags(command).iter().map(|flag| flag.get_id().as_str())), *ids, "{path}");
        }
    }
}
