//! Compares `trimtab recover` with Kafka's own log recovery. `docs/benchmarks.md` describes the method.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use clap::builder::PossibleValuesParser;

mod compare;
mod disk;
mod files;
mod generate;
mod programs;
mod scaling;

use files::Scratch;
use generate::{Shape, generate};
use programs::{Kafka, Trimtab};

/// The shapes that are compared with Kafka. Only the active segments are unflushed, as on a broker that has
/// checkpointed its recovery points since the last segment roll.
const SHAPES: [(&str, Shape); 3] = [
    ("few", Shape { partitions: 8, flushed: &[16_000_000], unflushed: &[125_000_000] }),
    ("many", Shape { partitions: 1000, flushed: &[], unflushed: &[160_000] }),
    ("large", Shape { partitions: 2000, flushed: &[100_000], unflushed: &[2_100_000] }),
];

/// A single partition, where only the parallelism between segments can help.
const SCALING: (&str, Shape) = ("scaling", Shape { partitions: 1, flushed: &[], unflushed: &[100_000_000; 24] });

/// The report on a log dir and the plan to free it.
const DISK: &str = "disk";

/// Compares `trimtab recover` with Kafka's own log recovery
#[derive(Debug, Parser)]
struct Args {
    /// Cases to run [default: all, unless --data is given]
    #[arg(value_parser = PossibleValuesParser::new(SHAPES.iter().chain([&SCALING]).map(|case| case.0).chain([DISK])))]
    cases: Vec<String>,
    /// The trimtab executable [default: release/trimtab in this program's target directory]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// Counted rounds, after one warm-up
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Recovery threads of both programs
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..))]
    threads: u16,
    /// Measure a copy of this unclean log dir, whose topics must use the default index settings; may be repeated
    #[arg(long, value_name = "DIR")]
    data: Vec<PathBuf>,
    /// Directory for scratch files, on the disk to be measured [default: the temporary directory]
    #[arg(long, value_name = "DIR", env = "TRIMTAB_BENCH_DIR")]
    scratch: Option<PathBuf>,
}

fn main() -> Result<()> {
    let args = Args::parse();
    let binary = args.binary.map_or_else(release_binary, Ok)?;
    ensure!(binary.is_file(), "{} does not exist; run `cargo build --release -p trimtab`", binary.display());
    let trimtab = Trimtab { binary, threads: args.threads };
    let scratch = Scratch::new(&args.scratch.unwrap_or_else(std::env::temp_dir))?;
    let kafka = Kafka::new(&scratch.new_dir()?, args.threads)?;
    let is_selected =
        |name: &str| (args.cases.is_empty() && args.data.is_empty()) || args.cases.iter().any(|case| case == name);

    println!("{}, {} threads, medians of {}\n", trimtab.binary.display(), args.threads, args.rounds);
    println!("{}", compare::HEADER);
    let comparison = compare::Comparison { trimtab: &trimtab, kafka: &kafka, scratch: &scratch, rounds: args.rounds };
    for dir in &args.data {
        // Samples hard-link the segments and recovery may truncate them, so they must not be the user's files.
        let source = scratch.new_dir()?.join("logs");
        trimtab_tests::kafka::copy(dir, &source)?;
        comparison.run(&dir.display().to_string(), &source)?;
    }
    for (name, shape) in SHAPES.iter().filter(|case| is_selected(case.0)) {
        let source = scratch.new_dir()?;
        let megabytes = generate(shape, &source)? / 1_000_000;
        comparison.run(&format!("`{name}`: {} partitions, {megabytes} MB", shape.partitions), &source)?;
    }
    if is_selected(SCALING.0) {
        let source = scratch.new_dir()?;
        generate(&SCALING.1, &source)?;
        scaling::run(&trimtab, &scratch, &source, args.rounds)?;
    }
    if is_selected(DISK) {
        disk::run(&trimtab.binary, &scratch, args.rounds)?;
    }
    Ok(())
}

fn release_binary() -> Result<PathBuf> {
    let driver = std::env::current_exe()?;
    let target = driver.ancestors().nth(2).context("cannot find the target directory; pass --binary")?;
    Ok(target.join("release/trimtab"))
}

/// The median of a non-empty series.
fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}
