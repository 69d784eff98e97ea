//! Points out command lines that probably do not mean what they say.

use std::path::{Path, PathBuf};

use clap::ArgMatches;
use clap::error::{ContextKind, ContextValue};

use crate::terminal::warn;

/// The default file of `config init`. It is never read implicitly, because its rules can delete data.
const CONFIG_FILE: &str = "trimtab.toml";
const LIST_PROTECTIONS: &str = "to list the protections, run `trimtab protect --list`";

/// Adds the likely correction to a usage error.
pub(super) fn add_tips(error: &mut clap::Error, words: &[String]) {
    let has = |pair: [&str; 2]| words.windows(2).any(|window| window == pair);
    let root = crate::cli::command();
    let command = words.iter().find(|word| root.find_subcommand(word).is_some()).map(String::as_str);
    let tips: &[&'static str] = match command {
        Some("disk") if error.get(ContextKind::InvalidSubcommand).is_some() => &[
            "for a Kafka broker, run `trimtab disk --log-dir DIR`",
            "for a bookie, run `trimtab disk --ledger-dir DIR --from zk://HOST:PORT`",
        ],
        _ if has(["protect", "list"]) => &[LIST_PROTECTIONS],
        _ if has(["protect", "remove"]) => &["to remove one, run `trimtab protect SUBJECT --remove --by NAME`"],
        _ if has(["-o", "json"]) => &["to print JSON, give --output json"],
        _ => return,
    };
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips.iter().map(Into::into).collect()));
}

/// Warns about a valid command line, which still runs as typed.
pub(super) fn warn_of_mistakes(root: &ArgMatches) {
    let (path, levels): (Vec<&str>, Vec<&ArgMatches>) =
        std::iter::successors(root.subcommand(), |(_, inner)| inner.subcommand()).unzip();
    let Some(given) = levels.last() else { return };
    let file = |id| given.try_get_one::<PathBuf>(id).ok().flatten();
    if let Some(name @ ("json" | "yaml" | "text")) = file("out").and_then(|file| file.to_str()) {
        warn(format_args!("-o {name} saves a file named \"{name}\"; to print JSON, give `--output json`"));
    }
    if path == ["protect"]
        && given.get_one::<String>("subject").is_some_and(|name| name == "list")
        && !given.get_flag("remove")
    {
        warn(format_args!("\"list\" is taken as the name of a resource; {LIST_PROTECTIONS}"));
    }
    if file("config").is_none() && reads_config(&path) && Path::new(CONFIG_FILE).is_file() {
        eprintln!("note: ./{CONFIG_FILE} is not used; give `--config {CONFIG_FILE}`, or set TRIMTAB_CONFIG");
    }
}

fn reads_config(path: &[&str]) -> bool {
    let ignores = |depth| crate::cli::args::ignored_flags(&path[..depth].join(" ")).contains(&"config");
    !matches!(path, ["config", "init"] | ["show"]) && !(1..=path.len()).any(ignores)
}
