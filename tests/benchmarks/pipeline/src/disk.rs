//! Measures `trimtab disk` on generated entry logs against BookKeeper's `readlogmetadata`: time, memory and bytes read.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::Options;
use crate::measure::{self, Usage, mib};
use crate::snapshot_file::{self, FIRST_LEDGER, INSTANCE_ID};

const LEDGERS_PER_LOG: u64 = 100;
/// The number of consecutive logs that each ledger has entries in.
const SPREAD: u64 = 4;
/// The `logSizeLimit` that Pulsar ships. The files are sparse: they have only a header and a ledgers map.
const LOG_BYTES: u64 = 1 << 30;

/// A generated bookie and the metadata of its ledgers.
struct Bookie {
    directory: PathBuf,
    snapshot: PathBuf,
    logs: u64,
}

impl Bookie {
    fn generate(folder: &Path, logs: u64) -> Result<Bookie> {
        let ledgers = logs * LEDGERS_PER_LOG;
        let snapshot = folder.join(format!("bench-ledgers-{ledgers}.jsonl.gz"));
        snapshot_file::write_if_missing(&snapshot, |file| snapshot_file::write_ledgers(file, ledgers))?;
        let directory = folder.join(format!("bench-bookie-{logs}"));
        let current = directory.join("current");
        fs::create_dir_all(&current)?;
        let cookie = format!("5\nbookieHost: \"bookie-0.bookkeeper.svc:3181\"\ninstanceId: \"{INSTANCE_ID}\"\n");
        fs::write(current.join("VERSION"), cookie)?;
        for log in 0..logs {
            let live =
                (0..SPREAD * LEDGERS_PER_LOG).map(|index| FIRST_LEDGER + (log * LEDGERS_PER_LOG + index) % ledgers);
            // The ids below the first existing ledger are deleted. Their share differs from log to log.
            write_log(&current.join(format!("{log:x}.log")), &live.chain(0..log % 20 * 50).collect::<Vec<_>>())?;
        }
        Ok(Bookie { directory, snapshot, logs })
    }

    fn report(&self) -> Result<(Usage, Value)> {
        let out = self.directory.with_extension("json");
        let mut command = Command::new(measure::trimtab()?);
        command.args(["disk", "--output", "json", "--ledger-dir"]).arg(&self.directory);
        command.arg("--snapshot").arg(&self.snapshot).arg("--state-dir").arg(self.directory.with_extension("state"));
        let usage = measure::run(command.stdout(File::create(&out)?).stderr(Stdio::null()), &[0])?;
        let report: Value = serde_json::from_slice(&fs::read(out)?)?;
        ensure!(report["reads"]["sealed_logs"] == self.logs, "the report missed logs: {}", report["reads"]);
        Ok((usage, report))
    }

    /// Runs `bookkeeper shell readlogmetadata` on the first log.
    fn read_one_log(&self, classpath: &str) -> Result<Usage> {
        let (conf, out) = (self.directory.with_extension("conf"), self.directory.with_extension("out"));
        fs::write(&conf, format!("ledgerDirectories={}\nallowLoopback=true\n", self.directory.display()))?;
        let mut command = Command::new("java");
        command.args(["-Dlog4j2.level=INFO", "-cp", classpath, "org.apache.bookkeeper.bookie.BookieShell", "-conf"]);
        command.arg(&conf).args(["readlogmetadata", "0"]);
        let usage = measure::run(command.stdout(File::create(&out)?), &[0])?;
        ensure!(fs::read_to_string(&out)?.contains(&FIRST_LEDGER.to_string()), "no ledger in {}", out.display());
        Ok(usage)
    }
}

fn write_log(path: &Path, ledgers: &[u64]) -> Result<()> {
    let (count, bytes) = (ledgers.len() as u32, (LOG_BYTES - 1024) / ledgers.len() as u64);
    let mut map = [&(20 + 16 * count).to_be_bytes()[..], &(-1_i64).to_be_bytes(), &(-2_i64).to_be_bytes()].concat();
    map.extend(count.to_be_bytes());
    map.extend(ledgers.iter().flat_map(|id| [id.to_be_bytes(), bytes.to_be_bytes()].concat()));
    let file = File::create(path)?;
    file.write_all_at(&[&b"BKLO\0\0\0\x01"[..], &LOG_BYTES.to_be_bytes(), &count.to_be_bytes()].concat(), 0)?;
    Ok(file.write_all_at(&map, LOG_BYTES)?)
}

pub(crate) fn run(options: &Options) -> Result<()> {
    let scratch = tempfile::tempdir().context("creating a temporary directory")?;
    let folder = options.text("folder").map_or_else(|| scratch.path().to_owned(), PathBuf::from);
    let small = Bookie::generate(&folder, options.number("small", 1_000)?)?;
    let large = Bookie::generate(&folder, options.number("large", 10_000)?)?;
    let classpath = trimtab_tests::bookie::classpath()?;
    let (mut to_shell, mut growth, mut peak, mut share) = (Vec::new(), Vec::new(), 0, 0.0);
    for _ in 0..options.number("rounds", 5)? {
        let (shell, (few, _), (many, report)) = (small.read_one_log(&classpath)?, small.report()?, large.report()?);
        println!(
            "readlogmetadata {:.2?}, {} logs {:.2?}, {} logs {:.2?}",
            shell.wall, small.logs, few.wall, large.logs, many.wall
        );
        to_shell.push(few.wall.div_duration_f64(shell.wall));
        growth.push(many.wall.div_duration_f64(few.wall));
        peak = peak.max(many.peak);
        let bytes = |key: &str| report["reads"][key].as_f64().context("the report has no read counts");
        share = 100.0 * bytes("sealed_bytes_read")? / bytes("sealed_bytes")?;
    }
    measure::ratio(
        &format!("disk: time for {} logs to readlogmetadata for 1", small.logs),
        &to_shell,
        "must be below 1",
    );
    measure::ratio(&format!("disk: time for {} logs to {}", large.logs, small.logs), &growth, "must be at most 12");
    println!("FIGURE disk: peak memory {:.1} MiB (must be below 200)", mib(peak));
    println!("FIGURE disk: read {share:.4} % of the bytes of sealed logs (must be below 1)");
    Ok(())
}
