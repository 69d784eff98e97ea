//! Builds the options of a Kafka recovery from the broker's server.properties.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use trimtab_recovery::{CutPolicy, Options, Properties, Settings};

/// Returns the options and the time limit. The arguments override the properties, which override the defaults.
pub(crate) fn recovery_options(
    file: Option<&Path>,
    dirs: &[PathBuf],
    threads: Option<u64>,
    limit: Option<Duration>,
) -> Result<(Options, Option<Duration>)> {
    let mut properties = file.map(Properties::read).transpose()?.unwrap_or_default();
    let configured = if dirs.is_empty() { properties.resolved_log_dirs()? } else { Vec::new() };
    if dirs.is_empty() && configured.is_empty() {
        bail!("the properties file names no log.dirs; give the log directories as arguments");
    }
    let mut positive = |key| properties.resolve(&[key]).and_then(|()| properties.positive(key));
    let threads = match threads {
        Some(threads) => threads,
        None => match positive("log.recovery.threads")? {
            Some(threads) => threads,
            None => {
                let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
                let dirs = dirs.iter().chain(&configured).filter(|dir| dir.is_dir()).count() as u64;
                cores.max(positive("num.recovery.threads.per.data.dir")?.unwrap_or(0).saturating_mul(dirs))
            }
        },
    };
    let limit = match limit {
        Some(limit) => Some(limit),
        None => positive("log.recovery.max.interval.ms")?.map(Duration::from_millis),
    };
    properties.resolve(&["metadata.log.dir"])?;

    let options = Options {
        optional_dirs: configured,
        dirs: dirs.to_vec(),
        metadata_dir: properties.metadata_log_dir(),
        settings: Settings::new(properties),
        threads: threads.min(1024) as usize,
        check: false,
        now_ms: None,
        cut: CutPolicy::Beside,
        repair_checkpoints: false,
        truncate_overflow: false,
    };
    Ok((options, limit))
}
