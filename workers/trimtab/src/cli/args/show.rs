//! The arguments of `show`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::PossibleValuesParser;
use trimtab_events::Verdict;

/// The words for `--kind` besides the verdicts, and the kinds of plan items that each selects.
pub(crate) const RESOURCE_KINDS: [(&str, &[&str]); 8] = [
    ("topic", &["topic", "log"]),
    ("stream", &["log"]),
    ("subscription", &["subscriber"]),
    ("subscriber", &["subscriber"]),
    ("consumer", &["subscriber"]),
    ("ledger", &["ledger"]),
    ("orphan", &["ledger"]),
    ("partition", &["partition"]),
];

#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// Plan file, as saved by `plan -o` or `disk free -o`
    #[arg(value_name = "FILE")]
    pub(crate) plan: PathBuf,
    /// List only these resources, namespaces or globs
    #[arg(value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// List only this kind of action (trim, consume, purge, …) or resource (topic, stream, consumer, …)
    // `apply` has another `--kind`, which must not inherit this one.
    #[arg(long = "kind", value_name = "KIND", value_delimiter = ',', value_parser = kinds(), hide_possible_values = true)]
    pub(crate) kinds: Vec<String>,
    /// Also print the reasons for each item
    #[arg(long)]
    pub(crate) explain: bool,
}

fn kinds() -> PossibleValuesParser {
    PossibleValuesParser::new(Verdict::ALL.map(Verdict::name).into_iter().chain(RESOURCE_KINDS.map(|(word, _)| word)))
}
