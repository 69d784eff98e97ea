//! The commands, grouped by task.

use clap::Command;

use super::heading;
use crate::terminal::layout::Width;

pub(super) const USAGE: &str = "trimtab [OPTIONS] <COMMAND>";

/// The commands of a first use, with their lines in `-h`.
const MAIN: &[(&str, &[(&str, &str)])] = &[
    (
        "Reclaim storage",
        &[
            ("demo", "Try trimtab without a cluster"),
            ("plan", "Show what can be reclaimed and why; executes no action"),
            ("show", "Review the actions of a saved plan"),
            ("apply", "Execute a saved plan"),
            ("run", "Scan once or periodically; with --apply, also execute the actions"),
        ],
    ),
    (
        "Handle a full disk or a crash",
        &[
            ("disk", "Show what fills a bookie or a Kafka broker, and free space"),
            ("recover", "Recover the log directories of a stopped Kafka broker"),
        ],
    ),
    (
        "Control and review actions",
        &[
            ("protect", "Keep a resource from all actions"),
            ("confirm", "Approve a scan that exceeded a safety limit"),
            ("audit", "Show what was done, by whom and why"),
            ("undo", "Undo an action if its data has not been deleted yet"),
        ],
    ),
];

/// `-h` only names these.
const OTHER: &[(&str, &[&str])] = &[
    ("Set up", &["config", "doctor", "keys", "nats"]),
    ("Operate a service", &["console", "status", "scan", "dead", "health"]),
    ("Run one worker", &["scanner", "decider", "executor", "recovery"]),
    ("Write files", &["snapshot", "schemas", "completions", "man"]),
];

fn groups() -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    let main = MAIN.iter().map(|(title, commands)| (*title, commands.iter().map(|(name, _)| *name).collect()));
    main.chain(OTHER.iter().map(|(title, names)| (*title, names.to_vec())))
}

/// The text of `trimtab -h`.
pub(super) fn summarize(width: Width) -> String {
    let about = "Reclaim storage in Pulsar, BookKeeper, Hedwig, NATS JetStream and Kafka";
    let mut lines = vec![width.wrap("", about), format!("{} {USAGE}\n", heading("Usage"))];
    for (title, commands) in MAIN {
        lines.push(heading(title));
        lines.extend(commands.iter().map(|(name, summary)| width.wrap(&format!("  {name:<9}"), summary)));
    }
    for (title, names) in OTHER {
        lines.push(width.wrap(&format!("{}{:2$}", heading(title), "", 19 - title.len()), &names.join(", ")));
    }
    lines.push(width.wrap("", "\nSee `trimtab COMMAND -h` for a summary, and --help for everything."));
    lines.join("\n")
}

/// The list of commands in `trimtab --help`.
pub(super) fn describe_all(root: &Command, width: Width) -> String {
    let line =
        |name: &str| Some(width.wrap(&format!("  {name:<13}"), &root.find_subcommand(name)?.get_about()?.to_string()));
    let sections = groups().map(|(title, names)| {
        format!("{}\n{}", heading(title), Vec::from_iter(names.into_iter().filter_map(line)).join("\n"))
    });
    Vec::from_iter(sections).join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let root = crate::cli::command();
        let mut defined = Vec::from_iter(root.get_subcommands().map(Command::get_name));
        let mut grouped = Vec::from_iter(groups().flat_map(|(_, names)| names));
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);
    }
}
