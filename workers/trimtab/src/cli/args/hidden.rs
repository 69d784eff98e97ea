//! Hides flags from the help of the commands that ignore them. The flags are still accepted, so that one command line
//! can serve several commands.

use clap::{Arg, Command};

const PULSAR_FILES: &[&str] = &["broker_conf", "client_conf"];
const NATS_CONNECTION: &[&str] = &["context", "creds", "nkey", "tlsca", "tlscert", "tlskey", "tlsfirst", "js_domain"];
const CONFIG_AND_OUTPUT: &[&str] = &["config", "state_dir", "output"];
/// The source flags that matter only to a process that connects to the cluster.
const CLUSTER_ACCESS: &[&str] = &[
    "configuration_metadata",
    "bookkeeper_metadata",
    "topic_policies",
    "ask_brokers",
    "admin",
    "token_file",
    "ca_file",
    "allowed_host",
    "metadata_rate",
    "broker_rate",
    "sessions",
];
const SCHEDULE: &[&str] = &["every", "follow"];

/// The IDs of the flags that a command ignores. A hidden global flag is also hidden in the command's subcommands.
pub(crate) fn ignored_flags(path: &str) -> Vec<&'static str> {
    let groups: &[&[&str]] = match path {
        "recover" | "recovery" | "audit" => &[PULSAR_FILES],
        "nats" | "dead" | "status" => &[PULSAR_FILES, &["http"]],
        "scan" | "confirm" | "protect" => &[&["client_conf", "http"]],
        "scanner" => &[&["apply", "seed_file", "trust_decider", "trust_executor"]],
        "decider" => &[CLUSTER_ACCESS, SCHEDULE, &["client_conf", "apply", "trust_decider", "trust_executor"]],
        "executor" => &[SCHEDULE, &["trust_executor"]],
        "audit run" => &[CLUSTER_ACCESS, SCHEDULE, &["apply", "seed_file", "trust_decider"]],
        "audit list" | "audit show" | "audit verify" | "audit archive" => &[NATS_CONNECTION],
        "disk compact" | "disk rescue" => &[&["kind"]],
        "disk free" => &[PULSAR_FILES, &["target", "max_shrink"]],
        "disk restore" => &[PULSAR_FILES, NATS_CONNECTION, &["target"]],
        "console token" => &[PULSAR_FILES, NATS_CONNECTION, CONFIG_AND_OUTPUT],
        "demo" | "health" | "keys" | "schemas" | "completions" | "man" => {
            &[PULSAR_FILES, NATS_CONNECTION, CONFIG_AND_OUTPUT]
        }
        _ => &[],
    };
    groups.concat()
}

pub(super) fn hide_ignored_flags(root: Command) -> Command {
    let globals: Vec<Arg> = root.get_arguments().cloned().collect();
    root.mut_subcommands(|command| {
        let name = command.get_name().to_owned();
        hide_flags(command, &name, &globals)
    })
}

fn hide_flags(mut command: Command, path: &str, globals: &[Arg]) -> Command {
    for id in ignored_flags(path) {
        command = match globals.iter().find(|global| global.get_id() == id) {
            // A flag with the same ID replaces the global one in this command, and clap shares their value.
            Some(global) => command.arg(global.clone().hide(true)),
            None => command.mut_arg(id, |flag| flag.hide(true)),
        };
    }
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        hide_flags(subcommand, &path, globals)
    })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::FromArgMatches;

    use crate::cli::args::{Args, command};

    fn help(name: &str) -> String {
        command().try_get_matches_from(["trimtab", name, "--help"]).unwrap_err().to_string()
    }

    #[test]
    fn help_omits_ignored_flags() {
        assert!(help("plan").contains("--broker-conf"));
        assert!(!help("recover").contains("--broker-conf") && !help("recover").contains("Pulsar"));
        assert!(help("scanner").contains("--follow") && !help("decider").contains("--follow"));
    }

    #[test]
    fn hidden_global_flag_is_accepted_in_any_position() {
        for line in [
            "trimtab --broker-conf b.conf recover dir",
            "trimtab recover dir --broker-conf b.conf",
            "trimtab audit --broker-conf b.conf list",
            "trimtab audit list --broker-conf b.conf",
        ] {
            let matches = command().try_get_matches_from(line.split(' ')).unwrap();
            let args = Args::from_arg_matches(&matches).unwrap();
            assert_eq!(args.global.broker_conf.as_deref(), Some(Path::new("b.conf")), "{line}");
        }
    }
}
