//! Builds the recovery options from the flags and the broker's server.properties.

use std::time::Duration;

use anyhow::{Result, bail};
use trimtab_recovery::{CutPolicy, Options, Properties, Settings};
use trimtab_runtime::values::{Unit, parse_count};

use crate::cli::args::RecoverArgs;
use crate::error::Usage;

/// Returns the options and the time limit. Flags override the broker's properties, which override the defaults.
pub(super) fn resolve_options(args: &RecoverArgs) -> Result<(Options, Option<Duration>)> {
    let mut properties = match &args.properties {
        Some(path) => Properties::read(path)?,
        None => Properties::default(),
    };
    let configured = if args.dirs.is_empty() { properties.resolved_log_dirs()? } else { Vec::new() };
    if args.dirs.is_empty() && configured.is_empty() {
        bail!("the properties file names no log.dirs; give the log directories as arguments");
    }
    let mut positive = |key| properties.resolve(&[key]).and_then(|()| properties.positive(key));
    let threads = match args.threads {
        Some(threads) => u64::from(threads),
        None => match positive("log.recovery.threads")? {
            Some(threads) => threads,
            None => {
                let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
                let dirs = args.dirs.iter().chain(&configured).filter(|dir| dir.is_dir()).count() as u64;
                cores.max(positive("num.recovery.threads.per.data.dir")?.unwrap_or(0).saturating_mul(dirs))
            }
        },
    };
    let limit = match args.max_interval {
        Some(limit) => Some(limit),
        None => positive("log.recovery.max.interval.ms")?.map(Duration::from_millis),
    };
    properties.resolve(&["metadata.log.dir"])?;
    let metadata_dir = properties.metadata_log_dir();
    let mut settings = Settings::new(properties);
    for text in &args.topic {
        settings.add_topic(&convert_unit("--topic", text)?)?;
    }
    for text in &args.default {
        settings.add_default(&convert_unit("--default", text)?)?;
    }
    let cut = match (&args.cut_dir, args.discard) {
        (Some(folder), _) => CutPolicy::Into(folder.clone()),
        (None, true) => CutPolicy::Discard,
        (None, false) => CutPolicy::Beside,
    };
    let options = Options {
        optional_dirs: configured,
        dirs: args.dirs.clone(),
        metadata_dir,
        settings,
        threads: threads.min(1024) as usize,
        check: args.check,
        now_ms: args.now.map(jiff::Timestamp::as_millisecond),
        cut,
        repair_checkpoints: args.repair_checkpoints,
        truncate_overflow: args.truncate_overflow,
    };
    Ok((options, limit))
}

/// Rewrites a size or duration in `key=value` as the plain number that Kafka uses.
fn convert_unit(flag: &str, setting: &str) -> Result<String> {
    let (key, value, unit) = match setting.split_once('=') {
        Some((key, value)) if key.ends_with(".bytes") => (key, value, Unit::Bytes),
        Some((key, value)) if key.ends_with(".ms") => (key, value, Unit::Milliseconds),
        _ => return Ok(setting.to_owned()),
    };
    let count = parse_count(value, unit).map_err(|why| Usage(format!("{flag} {key}: {why}")))?;
    Ok(format!("{key}={count}"))
}
