//! The main measurement: the time until the broker's logs are loaded, with and without `trimtab recover`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::files::{Cache, Scratch, ensure_same_partitions};
use crate::median;
use crate::programs::{Kafka, Trimtab};

/// The header of the Markdown table whose rows [`Comparison::run`] prints.
pub(crate) const HEADER: &str = "\
| data | cache | Kafka recovery | trimtab | load after trimtab | control load | **speed-up** | recovery alone | limit |
|---|---|--:|--:|--:|--:|--:|--:|--:|";

/// The wall times of one round, in milliseconds.
#[derive(Debug, Default)]
struct Round {
    kafka_recovery: f64,
    /// Kafka's load after its own clean shutdown.
    control_load: f64,
    trimtab_recovery: f64,
    load_after_trimtab: f64,
}

/// What all data sets of a run have in common.
pub(crate) struct Comparison<'a> {
    pub(crate) trimtab: &'a Trimtab,
    pub(crate) kafka: &'a Kafka,
    pub(crate) scratch: &'a Scratch,
    pub(crate) rounds: u16,
}

impl Comparison<'_> {
    /// Measures copies of the unclean log dir `source`. Prints a table row per cache state, and every round on stderr.
    pub(crate) fn run(&self, name: &str, source: &Path) -> Result<()> {
        self.warm_up(source).with_context(|| format!("warming up on {name}"))?;
        let mut kafka_first = false;
        for cache in [Cache::Warm, Cache::Evicted] {
            let mut rounds = Vec::new();
            for _ in 0..self.rounds {
                let round = self.measure_round(source, cache, kafka_first)?;
                eprintln!("{name}, {}: {round:.0?}", cache.name());
                rounds.push(round);
                kafka_first = !kafka_first;
            }
            print_row(name, cache, &rounds);
        }
        Ok(())
    }

    /// Runs both recoveries once without timing them, and checks that they produce the same files.
    fn warm_up(&self, source: &Path) -> Result<()> {
        let (ours, theirs) = (self.scratch.copy(source)?, self.scratch.copy(source)?);
        self.trimtab.recover(&ours)?;
        self.kafka.recover_and_shut_down(&theirs)?;
        ensure_same_partitions(&ours, &theirs)
    }

    fn measure_round(&self, source: &Path, cache: Cache, kafka_first: bool) -> Result<Round> {
        let mut round = Round::default();
        // Nothing is evicted between a recovery and the load after it: a broker starts with the cache that it left.
        for is_kafka in [kafka_first, !kafka_first] {
            let dir = self.prepare_copy(source, cache)?;
            if is_kafka {
                round.kafka_recovery = self.kafka.recover_and_shut_down(&dir)?;
                round.control_load = self.kafka.load_clean(&dir)?;
            } else {
                round.trimtab_recovery = self.trimtab.recover(&dir)?;
                round.load_after_trimtab = self.kafka.load_clean(&dir)?;
            }
        }
        Ok(round)
    }

    fn prepare_copy(&self, source: &Path, cache: Cache) -> Result<PathBuf> {
        let dir = self.scratch.copy(source)?;
        cache.prepare(&dir)?;
        Ok(dir)
    }
}

fn print_row(name: &str, cache: Cache, rounds: &[Round]) {
    let median_of = |time: fn(&Round) -> f64| median(rounds.iter().map(time));
    let kafka = median_of(|round| round.kafka_recovery);
    let control = median_of(|round| round.control_load);
    let trimtab = median_of(|round| round.trimtab_recovery);
    let load = median_of(|round| round.load_after_trimtab);
    println!(
        "| {name} | {} | {kafka:.0} ms | {trimtab:.0} ms | {load:.0} ms | {control:.0} ms | **{:.1} x** | {:.1} x | {:.1} x |",
        cache.name(),
        kafka / (trimtab + load),
        kafka / trimtab,
        kafka / control,
    );
}
