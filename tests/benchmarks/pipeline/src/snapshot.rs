//! Measures `trimtab plan --snapshot` against `gzip -dc` of the same file: time, and memory at two sizes.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::measure::{self, Usage, mib};
use crate::snapshot_file::Due;
use crate::{Options, snapshot_file};

pub(crate) fn generate(options: &Options) -> Result<()> {
    let file = options.text("file").context("file=FILE is missing")?;
    let due = match options.text("due").unwrap_or("few") {
        "few" => Due::OneInHundred,
        "held" => Due::OthersHeld,
        "all" => Due::All,
        other => bail!("invalid due={other}; use few, held or all"),
    };
    snapshot_file::write(Path::new(file), options.number("topics", 100_000)?, due)
}

/// Runs `plan` and `gzip -dc` on a file that has `count` items of kind `unit`, alternating which goes first. Returns
/// the plan's peak memory and, for each round, its wall and CPU time relative to gzip's.
pub(crate) fn compare_with_gunzip(
    file: &Path,
    (count, unit): (u64, &str),
    rounds: u64,
    plan: impl Fn() -> Result<Usage>,
) -> Result<(u64, Vec<(f64, f64)>)> {
    let (mut peak, mut ratios) = (0, Vec::new());
    for round in 0..rounds {
        let (baseline, ours) = if round % 2 == 0 {
            let baseline = gunzip(file)?;
            (baseline, plan()?)
        } else {
            let ours = plan()?;
            (gunzip(file)?, ours)
        };
        println!(
            "  gzip -dc {:.2} s (CPU {:.2} s); plan {:.2} s (CPU {:.2} s), peak {:.1} MiB, {:.0} {unit}/s",
            baseline.wall.as_secs_f64(),
            baseline.cpu.as_secs_f64(),
            ours.wall.as_secs_f64(),
            ours.cpu.as_secs_f64(),
            mib(ours.peak),
            count as f64 / ours.wall.as_secs_f64(),
        );
        peak = peak.max(ours.peak);
        let ratio = |time: fn(&Usage) -> std::time::Duration| time(&ours).as_secs_f64() / time(&baseline).as_secs_f64();
        ratios.push((ratio(|usage| usage.wall), ratio(|usage| usage.cpu)));
    }
    Ok((peak, ratios))
}

fn gunzip(file: &Path) -> Result<Usage> {
    measure::run(Command::new("gzip").arg("-dc").arg(file).stdout(File::create("/dev/null")?), &[0])
}

fn plan(file: &Path, state: &Path) -> Result<Usage> {
    let mut command = Command::new(measure::trimtab()?);
    command.arg("plan").arg("--snapshot").arg(file).arg("--state-dir").arg(state);
    measure::run(command.stdout(Stdio::null()), &[0])
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let rounds = options.number("rounds", 3)?;
    let sizes = [options.number("small", 100_000)?, options.number("large", 1_000_000)?];
    let scratch = tempfile::tempdir().context("creating a temporary directory")?;
    let folder = options.text("folder").map_or_else(|| scratch.path().to_owned(), PathBuf::from);
    let mut peaks = [0, 0];
    let mut walls = Vec::new();
    for (which, topics) in sizes.into_iter().enumerate() {
        let file = folder.join(format!("bench-{topics}.jsonl.gz"));
        snapshot_file::write_if_missing(&file, |file| snapshot_file::write(file, topics, Due::OneInHundred))?;
        println!("{topics} topics, {:.0} MiB compressed", mib(file.metadata()?.len()));
        let (peak, ratios) = compare_with_gunzip(&file, (topics, "topics"), rounds, || plan(&file, scratch.path()))?;
        peaks[which] = peak;
        walls = ratios.into_iter().map(|(wall, _)| wall).collect();
    }
    measure::ratio("snapshot: wall time of plan to gzip -dc", &walls, "must be at most 3, aim 1.5");
    let what = format!("snapshot: peak memory, {} topics to {}", sizes[1], sizes[0]);
    measure::ratio(&what, &[peaks[1] as f64 / peaks[0] as f64], "must be at most 1.5");
    println!("FIGURE snapshot: peak memory {:.1} MiB (must be below 200)", mib(peaks[1]));
    Ok(())
}
