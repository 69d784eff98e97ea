//! What the binary reports about JetStream and Hedwig: plans, notices, warnings and webhook replies.

mod first_plan;
mod notices;
mod scans;
mod wording;

use trimtab_tests::trimtab::{CommandOutput, run};

use crate::protections::cli::Cli;

const HEDWIG: &str = "system = \"hedwig\"\n[hedwig]\nregion = \"local\"\n";
const HEDWIG_SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/data/hedwig/metadata-small.jsonl.gz");
/// When the snapshot was taken.
const HEDWIG_NOW_MS: i64 = 1_795_983_400_675;

/// Runs a command with text output.
fn text(cli: &Cli, args: &[&str]) -> CommandOutput {
    run(&cli.state(), &[args, &["--config", &cli.config_file()]].concat())
}

fn days_after(start_ms: i64, days: i64) -> String {
    trimtab_runtime::clock::timestamp(start_ms + days * 86_400_000).to_string()
}

/// The table rows that start with `prefix`, with single spaces between the cells.
fn rows(out: &str, prefix: &str) -> Vec<String> {
    let rows = out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    rows.filter(|row| row.starts_with(prefix)).collect()
}

#[track_caller]
fn assert_lacks(out: &str, words: &[&str]) {
    for word in words {
        assert!(!out.to_lowercase().contains(&word.to_lowercase()), "{word:?} is in\n{out}");
    }
}
