//! Measures the processor time of `trimtab plan` with many rules against few, including the loading of the rules.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::snapshot_file::{self, Due};
use crate::{Options, measure};

/// `N` is the number of the rule. Each `match` but an exact one has 10 topics; a topic's name ends in a random number.
const FORMS: [(&str, &str); 6] = [
    ("exact", "match = ['SHARD/events-N0-000000']\nretention"),
    ("prefix", "match = ['SHARD/events-N*']\nretention"),
    ("inner wildcards", "match = ['*/ns*/*-N?-*']\nretention"),
    ("alternatives", "match = ['SHARD/{events,orders}-N*']\nretention"),
    ("classes", "match = ['**/events-N[0-9]-*']\nretention"),
    ("only subscriptions", "subscription = ['app-N*']\nstale_after"),
];

pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.text("binary").map_or_else(measure::trimtab, |file| Ok(PathBuf::from(file)))?;
    let (few, many) = (options.number("few", 10)?, options.number("many", 1_000)?);
    let scratch = tempfile::tempdir()?;
    let [snapshot, config] = ["snapshot.jsonl.gz", "rules.toml"].map(|name| scratch.path().join(name));
    snapshot_file::write(&snapshot, options.number("topics", 10_000)?, Due::OneInHundred)?;
    for (name, form) in FORMS {
        let rule = |number: u64| {
            let keys =
                form.replace('N', &format!("{number:06}")).replace("SHARD", &snapshot_file::shard_of(number * 10));
            format!("[[rules]]\n{keys} = \"1d\"\n")
        };
        let plan = |rules: u64| -> Result<f64> {
            std::fs::write(&config, (0..rules).map(rule).collect::<String>())?;
            let mut command = Command::new(&binary);
            command.args(["plan", "--snapshot"]).arg(&snapshot).arg("--config").arg(&config);
            command.arg("--state-dir").arg(scratch.path()).stdout(Stdio::null()).stderr(Stdio::null());
            Ok(measure::run(&mut command, &[0])?.cpu.as_secs_f64())
        };
        let mut ratios = Vec::new();
        for _ in 0..options.number("rounds", 5)? {
            let (with_few, with_many) = (plan(few)?, plan(many)?);
            println!("  {few} rules {with_few:.2} s; {many} rules {with_many:.2} s");
            ratios.push(with_many / with_few);
        }
        measure::ratio(&format!("rules: CPU time, {many} rules to {few}, {name}"), &ratios, "must be at most 2");
    }
    Ok(())
}
