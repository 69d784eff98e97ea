//! Measures how `show` and `apply` read a large plan, against a parser that holds all of it.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use crate::measure::{self, Usage, mib};
use crate::snapshot_file::Due;
use crate::{Options, snapshot_file};

pub(crate) fn run(options: &Options) -> Result<()> {
    let binary = options.text("binary").map_or_else(measure::trimtab, |file| Ok(std::path::absolute(file)?))?;
    let (scratch, actions) = (tempfile::tempdir()?, options.number("actions", 100_000)?);
    let command = |program: &Path, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args).current_dir(&scratch).env_remove("TRIMTAB_CONFIG").env("TRIMTAB_STATE_DIR", scratch.path());
        command
    };
    let measure = |program: &Path, args: &[&str], code: i32| {
        measure::run(command(program, args).stdout(Stdio::null()).stderr(Stdio::null()), &[code])
    };
    snapshot_file::write(&scratch.path().join("topics.jsonl.gz"), actions, Due::All)?;
    let planned = command(&binary, &["plan", "--snapshot", "topics.jsonl.gz", "-o", "plan.json"]).output()?;
    ensure!(planned.stdout.starts_with(format!("{actions} actions").as_bytes()), "unexpected plan: {planned:?}");
    println!("{actions} actions, {:.0} MiB", mib(scratch.path().join("plan.json").metadata()?.len()));
    // `apply` validates every item, and then refuses the plan of a snapshot.
    for (name, code) in [("show", 0), ("apply", 2)] {
        let mut rounds: Vec<(Usage, Usage)> = Vec::new();
        for _ in 0..options.number("rounds", 3)? {
            let peer = measure("python3".as_ref(), &["-c", "import json; json.load(open('plan.json'))"], 0)?;
            rounds.push((measure(&binary, &[name, "plan.json"], code)?, peer));
        }
        let ratios = |of: fn(&Usage) -> f64| Vec::from_iter(rounds.iter().map(|(ours, peer)| of(ours) / of(peer)));
        measure::ratio(&format!("{name}: peak memory to json.load"), &ratios(|usage| mib(usage.peak)), "no target");
        measure::ratio(&format!("{name}: time to json.load"), &ratios(|usage| usage.wall.as_secs_f64()), "no target");
        let peak = rounds.iter().map(|(ours, _)| ours.peak).max().unwrap_or_default();
        println!("FIGURE {name}: peak memory {:.1} MiB (must be below 150)", mib(peak));
    }
    Ok(())
}
