//! The arguments of `recover` and `recovery`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use trimtab_runtime::values::{parse_duration, parse_moment};

use super::BusArgs;
use super::heading::{LIMITS, OUTPUT, REPAIR, SOURCE, WORKERS};

/// Arguments of `recover`.
#[derive(Args, Clone, Debug)]
pub struct RecoverArgs {
    /// Log directories to recover [default: those in --properties]
    #[arg(value_name = "DIR", required_unless_present = "properties")]
    pub dirs: Vec<PathBuf>,
    /// Dry run: report what recovery would do, and change nothing
    #[arg(long)]
    pub check: bool,
    /// Expire idle producers relative to this time [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub now: Option<jiff::Timestamp>,
    /// Read log directories, index and producer settings, threads and the time limit from this server.properties
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    pub properties: Option<PathBuf>,
    /// Topic setting that the metadata does not provide (index.interval.bytes, segment.index.bytes,
    /// remote.storage.enable); may be repeated
    #[arg(long, value_name = "NAME:key=value", help_heading = SOURCE)]
    pub topic: Vec<String>,
    /// Setting for all topics, or broker setting (producer.id.expiration.ms, remote.log.storage.system.enable); may be
    /// repeated
    #[arg(long, value_name = "key=value", help_heading = SOURCE)]
    pub default: Vec<String>,
    /// Number of threads [default: log.recovery.threads, else the number of cores or of the broker's recovery threads,
    /// whichever is higher]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024), help_heading = LIMITS)]
    pub threads: Option<u16>,
    /// Stop after this time, such as 10m [default: log.recovery.max.interval.ms, else no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, help_heading = LIMITS)]
    pub max_interval: Option<Duration>,
    /// Save truncated data in this directory, outside the log directories [default: DIR.trimtab-cut next to each log
    /// directory, else files inside it]
    #[arg(long, value_name = "DIR", conflicts_with = "discard", help_heading = REPAIR)]
    pub cut_dir: Option<PathBuf>,
    /// Discard truncated data, as a broker does
    #[arg(long, help_heading = REPAIR)]
    pub discard: bool,
    /// Treat unreadable checkpoints as absent, and rebuild unreadable leader epochs unless the partition may be tiered
    #[arg(long, help_heading = REPAIR)]
    pub repair_checkpoints: bool,
    /// Truncate a segment at an offset that overflows it, instead of refusing the partition
    #[arg(long, help_heading = REPAIR)]
    pub truncate_overflow: bool,
    /// Share segment verification with `trimtab recovery` workers on these NATS servers
    #[arg(long, value_name = "URL", requires = "trust_worker", help_heading = WORKERS)]
    pub nats: Option<String>,
    /// Public key of a worker whose results are accepted; may be repeated
    #[arg(long, value_name = "KEY", requires = "nats", help_heading = WORKERS)]
    pub trust_worker: Vec<String>,
    /// The settings shared with the workers.
    #[command(flatten)]
    pub shared: SharedArgs,
    /// Serve progress metrics on this address during recovery, such as 127.0.0.1:8222
    #[arg(long, value_name = "ADDRESS", help_heading = OUTPUT)]
    pub http: Option<SocketAddr>,
}

/// Arguments of `recovery`.
#[derive(Args, Debug)]
pub struct RecoveryArgs {
    /// Log directories as this process sees them; they are only read [default: those in --properties]
    #[arg(value_name = "DIR", required_unless_present = "properties")]
    pub dirs: Vec<PathBuf>,
    /// Name of this process in events and the audit log [default: host and process ID]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Read the log directories from this server.properties
    #[arg(long, value_name = "FILE", help_heading = SOURCE)]
    pub properties: Option<PathBuf>,
    /// Number of segments to verify concurrently [default: the number of cores]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024), help_heading = LIMITS)]
    pub threads: Option<u16>,
    /// The settings shared with `recover`.
    #[command(flatten)]
    pub shared: SharedArgs,
    /// The event bus and the HTTP server.
    #[command(flatten)]
    pub bus: BusArgs,
}

/// The flags that `recover` and its workers both take.
#[derive(Args, Clone, Debug, Default)]
pub struct SharedArgs {
    /// File with the seed of this process's signing key (see `keys new`)
    #[arg(long, value_name = "FILE", help_heading = WORKERS)]
    pub seed_file: Option<PathBuf>,
    /// Directory for the files that workers build; must be the same for `recover` and its workers [default:
    /// DIR.trimtab-images next to each log directory]
    #[arg(long, value_name = "DIR", help_heading = WORKERS)]
    pub side_dir: Option<PathBuf>,
    /// Name of the host; must be the same for `recover` and its workers [default: the kernel's boot ID]
    #[arg(long, value_name = "NAME", help_heading = WORKERS)]
    pub host: Option<String>,
}
