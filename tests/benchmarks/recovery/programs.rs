//! Starts and times the two programs. Every sample is a new process; all times are wall times in milliseconds.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use trimtab_tests::kafka::LOG4J2_PROPERTIES;
use trimtab_tests::process::tail;

/// The heap and collector settings of Kafka's start scripts. The test harness's flags favour a fast start over fast
/// code, so the benchmark starts the JVM itself.
const JVM_FLAGS: [&str; 8] = [
    "-Xms1G",
    "-Xmx1G",
    "-server",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
];

/// Whether a broker would skip recovery of the log dir.
fn is_clean(dir: &Path) -> bool {
    dir.join(".kafka_cleanshutdown").exists()
}

/// The `trimtab recover` command.
pub(crate) struct Trimtab {
    pub(crate) binary: PathBuf,
    pub(crate) threads: u16,
}

impl Trimtab {
    /// Recovers an unclean log dir and returns the time from process start to exit.
    pub(crate) fn recover(&self, dir: &Path) -> Result<f64> {
        ensure!(!is_clean(dir), "{} needs no recovery", dir.display());
        let started = Instant::now();
        let output = self.command(dir).output().context("running trimtab")?;
        let elapsed = started.elapsed();
        ensure!(
            output.status.success() && is_clean(dir),
            "trimtab did not recover {} ({}): {}{}",
            dir.display(),
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr),
        );
        Ok(elapsed.as_secs_f64() * 1000.0)
    }

    /// Starts a recovery and kills it after `delay`.
    pub(crate) fn kill_after(&self, dir: &Path, delay: Duration) -> Result<()> {
        let mut child = self.command(dir).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        std::thread::sleep(delay);
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    fn command(&self, dir: &Path) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(["recover", "--threads", &self.threads.to_string()]).arg(dir);
        command
    }
}

/// Kafka's `LogManager`, run by the harness's `KafkaLoader`.
///
/// Each load gets a new JVM, as a restarted broker does. No compiled code, garbage, mapped index or open file is left
/// from an earlier sample. The time is that of `loadLogs` alone.
pub(crate) struct Kafka {
    classpath: String,
    logging: PathBuf,
    log: PathBuf,
    threads: u16,
}

impl Kafka {
    /// Fetches Kafka if necessary. Its logging configuration and log go into `dir`.
    pub(crate) fn new(dir: &Path, threads: u16) -> Result<Self> {
        let logging = dir.join("log4j2.properties");
        fs::write(&logging, LOG4J2_PROPERTIES)?;
        Ok(Self { classpath: trimtab_tests::kafka::classpath()?, logging, log: dir.join("kafka.log"), threads })
    }

    /// Loads an unclean log dir, then shuts down cleanly. The shutdown is not timed.
    pub(crate) fn recover_and_shut_down(&self, dir: &Path) -> Result<f64> {
        ensure!(!is_clean(dir), "{} needs no recovery", dir.display());
        self.load(dir, true)
    }

    /// Loads a clean log dir and exits without a shutdown.
    pub(crate) fn load_clean(&self, dir: &Path) -> Result<f64> {
        ensure!(is_clean(dir), "{} has no clean shutdown marker", dir.display());
        self.load(dir, false)
    }

    fn load(&self, dir: &Path, shut_down: bool) -> Result<f64> {
        let mut java = Command::new("java")
            .args(JVM_FLAGS)
            .arg(format!("-Dlog4j2.configurationFile={}", self.logging.display()))
            .args(["-cp", &self.classpath, "KafkaLoader"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&self.log)?)
            .spawn()
            .context("starting java")?;
        // The loader exits when its input is closed.
        let mut input = java.stdin.take().context("the loader has no stdin")?;
        writeln!(input, "load dir={} threads={} close={shut_down}", dir.display(), self.threads)?;
        drop(input);
        let answer = String::from_utf8(java.wait_with_output()?.stdout)?;
        let ms = answer.split_once("ok loaded ms=").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
        ms.with_context(|| format!("Kafka did not load {}: {answer}{}", dir.display(), tail(&self.log, 20)))
    }
}
