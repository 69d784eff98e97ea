//! The sections at the end of each command's help: examples, exit codes and signals.

use clap::Command;

use super::help::{SCREEN, heading};
use crate::terminal::layout::Width;

/// The examples of each command, as shell text. `-h` shows as many as fit, from the first.
const EXAMPLES: &[(&str, &[&str])] = &[
    (
        "trimtab",
        &[
            "# Try trimtab without a cluster\ntrimtab demo",
            "# Show what can be reclaimed in a Pulsar cluster\ntrimtab plan --from zk://zk1:2181",
        ],
    ),
    (
        "plan",
        &[
            "# Show what can be reclaimed in a Pulsar cluster\ntrimtab plan --from zk://zk1:2181",
            "# Show why a topic keeps its data\n\
             trimtab plan --from zk://zk1:2181 --explain persistent://acme/orders/paid",
            "# Save the plan for one namespace\ntrimtab plan --from zk://zk1:2181 --namespace acme/orders -o plan.json",
            "# Find unreferenced BookKeeper ledgers\ntrimtab plan --from zk://zk1:2181 --kind orphan --remember",
            "# Find JetStream consumers that hold messages\ntrimtab plan --from nats://nats1:4222",
        ],
    ),
    (
        "show",
        &[
            "# List every action of a saved plan\ntrimtab show plan.json",
            "# Show the trims in one namespace, with their reasons\n\
             trimtab show plan.json acme/orders --kind trim --explain",
        ],
    ),
    (
        "apply",
        &[
            "trimtab apply plan.json --from zk://zk1:2181",
            "# Approve a reviewed plan over a safety limit; `show` prints its digest\n\
             trimtab apply plan.json --from zk://zk1:2181 --approve 3f9a1c0b7d2e4a58",
        ],
    ),
    (
        "run",
        &[
            "# Dry run\ntrimtab run --from zk://zk1:2181",
            "# Reclaim storage every 6 hours, and serve metrics\n\
             trimtab run --from zk://zk1:2181 --apply --every 6h --http 127.0.0.1:8222",
        ],
    ),
    (
        "compact",
        &[
            "# On a bookie's host: run every check, and show what would be sent and removed\n\
             trimtab disk compact --ledger-dir /data/ledgers --from zk://zk1:2181 --bookie-host bookie1",
            "# Compact all bookies over HTTP, one after another\n\
             trimtab disk compact --from zk://zk1:2181 --bookie-host '10.0.0.*' --apply",
        ],
    ),
    (
        "rescue",
        &["# On a full bookie's host: print the steps, and the command that executes them\n\
             trimtab disk rescue --ledger-dir /data/ledgers --from zk://zk1:2181 --bookie-host '10.0.0.*'"],
    ),
    (
        "disk",
        &[
            "# On a bookie's host: show what uses its disks, and what compaction will free\n\
             trimtab disk --ledger-dir /data/ledgers --bookie-conf bookkeeper.conf --from zk://zk1:2181",
            "# Forecast the space that a plan would return\n\
             trimtab disk --ledger-dir /data/ledgers --from zk://zk1:2181 --plan plan.json",
            "# On a Kafka broker's host: show what uses its log directories\n\
             trimtab disk --properties /etc/kafka/server.properties",
        ],
    ),
    (
        "free",
        &["# On another volume: save a plan, and print the command that executes it\n\
             trimtab disk free --properties /etc/kafka/server.properties --state-dir state -o plan.json"],
    ),
    ("restore", &["trimtab disk restore /mnt/spare/moved/PLAN-ID --state-dir /mnt/spare/trimtab --apply"]),
    ("snapshot", &["trimtab snapshot --from zk://zk1:2181 -o metadata.jsonl.zst"]),
    (
        "recover",
        &[
            "# Report what recovery would do\ntrimtab recover /var/lib/kafka/data --check",
            "# Recover all log directories of a broker, for at most 10 minutes\n\
             trimtab recover --properties /etc/kafka/server.properties --max-interval 10m",
            "# Recover, then start the broker whatever the result\n\
             trimtab recover --properties server.properties --exec kafka-server-start.sh server.properties",
        ],
    ),
    ("scan", &["trimtab scan --nats nats://nats1:4222 --namespace acme/orders --wait"]),
    (
        "status",
        &[
            "trimtab status --nats nats://nats1:4222",
            "# Show one target, as JSON\ntrimtab status --config trimtab.toml --target east --output json",
        ],
    ),
    (
        "confirm",
        &[
            "trimtab confirm 0197a1b2-0000-7000-8000-000000000000 --list --nats nats://nats1:4222",
            "trimtab confirm 0197a1b2-0000-7000-8000-000000000000 --by alice --nats nats://nats1:4222",
        ],
    ),
    (
        "protect",
        &[
            "# Protect a namespace until the end of a day\ntrimtab protect acme/orders --by alice --until 2030-06-30",
            "# List the protections\ntrimtab protect --list",
            "# Remove a protection\ntrimtab protect acme/orders --by alice --remove",
            "# Back up the protections\ntrimtab protect --export protections.json",
            "# Restore them after the store was lost\ntrimtab protect --import protections.json --by alice",
        ],
    ),
    ("undo", &["trimtab undo 0197a1b2-0000-7000-8000-000000000000 --by alice --from zk://zk1:2181"]),
    ("scanner", &["trimtab scanner --nats nats://nats1:4222 --from zk://zk1:2181 --every 6h"]),
    ("decider", &["trimtab decider --nats nats://nats1:4222 --config trimtab.toml --seed-file decider.seed"]),
    (
        "executor",
        &["trimtab executor --apply --nats nats://nats1:4222 --from zk://zk1:2181 \
           --seed-file executor.seed --trust-decider DECIDER_PUBLIC_KEY"],
    ),
    ("recovery", &["trimtab recovery /var/lib/kafka/data --nats nats://nats1:4222 --seed-file worker.seed"]),
    (
        "console",
        &[
            "# Serve a console on 127.0.0.1:8222 that cannot approve plans\ntrimtab console --from zk://zk1:2181",
            "# Create a login token\ntrimtab console token alice --role operator",
        ],
    ),
    (
        "audit",
        &[
            "# List the actions on one namespace\ntrimtab audit list --subject acme/orders",
            "# Show the history of one topic\ntrimtab audit show persistent://acme/orders/paid",
            "# Check that no record was modified\ntrimtab audit verify",
            "# Move old segments to another disk\ntrimtab audit archive --older-than 90d --to /backup/trimtab",
        ],
    ),
    ("health", &["trimtab health --http 127.0.0.1:8222 --ready"]),
    ("doctor", &["trimtab doctor --from zk://zk1:2181 --token-file admin.jwt"]),
    (
        "config",
        &[
            "# Create trimtab.toml\ntrimtab config init",
            "# Show the rule for one topic\ntrimtab config explain persistent://acme/orders/paid --config trimtab.toml",
        ],
    ),
    ("keys", &["trimtab keys new decider.seed"]),
    ("nats", &["trimtab nats setup --nats nats://nats1:4222"]),
    (
        "dead",
        &[
            "# List the dead letters\ntrimtab dead list --nats nats://nats1:4222",
            "# Requeue 2 of them\ntrimtab dead retry 17 18 --nats nats://nats1:4222",
        ],
    ),
    ("schemas", &["trimtab schemas ./schemas"]),
    ("completions", &["trimtab completions bash"]),
    ("man", &["trimtab man /usr/local/share/man/man1"]),
];

const EXIT_CODES: &str = "\
0  Success, or nothing to do
1  Failure
2  Invalid arguments or configuration
3  Stopped by a safety limit
4  Partial success
5  There is something to reclaim (plan --detailed-exitcode)";

const SIGNALS: &str = "\
On SIGTERM or SIGINT, a worker stops taking events, finishes those in flight (for at most 25 s; \
a scanner for 1 s), returns the rest for redelivery, and exits with 0 within 30 s. A second \
signal ends the process immediately with exit code 130.";

const STATUS_EXIT_CODES: &str = "\
0  No problem was found
1  The bus or the store cannot be opened
2  Invalid arguments or configuration
3  A scan is stopped by a safety limit
4  Another problem was found, or something could not be read";

const RECOVER_EXIT_CODES: &str = "\
0  Recovered, or nothing to do
1  Failure
2  Invalid arguments
3  Stopped by the time limit or a signal
4  Refused: a broker is running, or would not start on this data either

After 1, 3 and 4, another run or the broker itself can still recover the log directories.

With --exec, the exit code is the broker's, or 126 or 127 if its command cannot be executed.
With --exec or --exit-zero, SIGTERM or SIGINT during the recovery gives 143 or 130.";

pub(super) fn add_examples(root: Command) -> Command {
    add_sections(root).mut_subcommands(|command| match command.get_name() {
        "disk" => add_sections(command).mut_subcommands(add_sections),
        _ => add_sections(command),
    })
}

fn add_sections(command: Command) -> Command {
    let Some((name, examples)) = EXAMPLES.iter().find(|(name, _)| *name == command.get_name()) else { return command };
    let mut sections = vec![format_examples(examples, SCREEN)];
    match *name {
        "trimtab" => sections.extend([format_section("Exit codes", EXIT_CODES), format_section("Signals", SIGNALS)]),
        "recover" => sections.push(format_section("Exit codes", RECOVER_EXIT_CODES)),
        "status" => sections.push(format_section("Exit codes", STATUS_EXIT_CODES)),
        _ => {}
    }
    command.after_help(sections.join("\n\n"))
}

/// The examples of a command, such as `trimtab audit list`. Those of a subcommand can be listed under its parent.
pub(super) fn examples_of(invocation: &str) -> Vec<&'static str> {
    let listed = EXAMPLES.iter().filter(|(name, _)| invocation.split(' ').skip(1).any(|word| word == *name));
    listed.flat_map(|(_, examples)| examples.iter().copied()).filter(|example| example.contains(invocation)).collect()
}

/// Wraps the examples as shell text. clap would break a long command into two.
pub(super) fn format_examples(examples: &[&str], width: Width) -> String {
    let format_line = |line: &str| match line.strip_prefix("# ") {
        Some(comment) => width.wrap("  # ", comment).replace("\n    ", "\n  # "),
        None => width.fit_command("  ", line),
    };
    let examples = examples.iter().map(|example| Vec::from_iter(example.lines().map(format_line)).join("\n"));
    format!("{}\n{}", heading("Examples"), Vec::from_iter(examples).join("\n\n"))
}

fn format_section(title: &str, body: &str) -> String {
    let lines = Vec::from_iter(body.lines().map(|line| SCREEN.wrap("  ", line).trim_end().to_owned()));
    format!("{}\n{}", heading(title), lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::command;

    #[test]
    fn every_example_parses_as_its_command() {
        for (name, examples) in EXAMPLES {
            for example in *examples {
                let shown = format_examples(&[example], SCREEN);
                let words = shlex::split(&shown.split_once('\n').unwrap().1.replace("\\\n", "")).unwrap();
                assert_eq!(words[0], "trimtab", "{example}");
                let matches = command().try_get_matches_from(words).unwrap_or_else(|e| panic!("{example}\n{e}"));
                let mut path = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
                assert!(*name == "trimtab" || path.any(|(command, _)| command == *name), "{example}");
                assert!(shown.lines().all(|line| SCREEN.fits(line)), "{example}");
            }
        }
    }

    #[test]
    fn every_command_with_arguments_has_an_example() {
        for command in command().get_subcommands().filter(|command| command.get_name() != "demo") {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.starts_with("Examples:"), "{}", command.get_name());
        }
    }

    #[test]
    fn command_definition_is_consistent() {
        command().debug_assert();
    }
}
