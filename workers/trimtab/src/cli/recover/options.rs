//! Builds the recovery options from the flags and the broker's server.properties.

use std::time::Duration;

use anyhow::Result;
use trimtab_recovery::{CutPolicy, Options};
use trimtab_runtime::values::{Unit, parse_count};

use crate::cli::args::RecoverArgs;
use crate::error::Usage;
use crate::wiring::recovery::recovery_options;

/// Returns the options and the time limit. Flags override the broker's properties, which override the defaults.
pub(super) fn resolve_options(args: &RecoverArgs) -> Result<(Options, Option<Duration>)> {
    let (mut options, limit) =
        recovery_options(args.properties.as_deref(), &args.dirs, args.threads.map(u64::from), args.max_interval)?;
    for text in &args.topic {
        options.settings.add_topic(&convert_unit("--topic", text)?)?;
    }
    for text in &args.default {
        options.settings.add_default(&convert_unit("--default", text)?)?;
    }
    let cut = match (&args.cut_dir, args.discard) {
        (Some(directory), _) => CutPolicy::Into(directory.clone()),
        (None, true) => CutPolicy::Discard,
        (None, false) => CutPolicy::Beside,
    };
    let options = Options {
        check: args.check,
        now_ms: args.now.map(jiff::Timestamp::as_millisecond),
        cut,
        repair_checkpoints: args.repair_checkpoints,
        truncate_overflow: args.truncate_overflow,
        ..options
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
