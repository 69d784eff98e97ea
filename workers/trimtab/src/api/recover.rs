//! Recovers Kafka log directories.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use trimtab_recovery::{Outcome, PartitionReport, RunReport, Stop};

use super::{Error, Result};
use crate::error::Usage;
use crate::wiring::recovery::recovery_options;

/// What [`recover`] works on.
#[derive(Debug, Clone)]
#[must_use]
pub struct RecoveryOptions {
    properties: PathBuf,
    topic_settings: Vec<String>,
    is_dry_run: bool,
    time_limit: Option<Duration>,
}

impl RecoveryOptions {
    /// The log directories and settings in a broker's `server.properties`.
    pub fn new(properties: impl Into<PathBuf>) -> RecoveryOptions {
        RecoveryOptions {
            properties: properties.into(),
            topic_settings: Vec::new(),
            is_dry_run: false,
            time_limit: None,
        }
    }

    /// Adds a topic's own setting, as `TOPIC:KEY=VALUE` with the plain number that Kafka uses.
    pub fn topic_setting(mut self, setting: &str) -> RecoveryOptions {
        self.topic_settings.push(setting.to_owned());
        self
    }

    /// Only reports what a recovery would do.
    pub fn dry_run(self) -> RecoveryOptions {
        RecoveryOptions { is_dry_run: true, ..self }
    }

    /// Stops after this time. The next recovery, or the broker, does the rest.
    pub fn time_limit(self, limit: Duration) -> RecoveryOptions {
        RecoveryOptions { time_limit: Some(limit), ..self }
    }
}

/// Recovers the log directories of a stopped Kafka broker, as `trimtab recover` does, and blocks until then. Damaged
/// data that is cut off is kept beside the log directory.
///
/// # Errors
/// If the options or the properties are invalid. A problem in a log directory is part of the result instead.
pub fn recover(options: &RecoveryOptions) -> Result<Recovery> {
    let run = || {
        let (mut resolved, limit) = recovery_options(Some(&options.properties), &[], None, options.time_limit)?;
        options.topic_settings.iter().try_for_each(|setting| resolved.settings.add_topic(setting))?;
        resolved.check = options.is_dry_run;
        let stop = Stop::at(limit.and_then(|limit| Instant::now().checked_add(limit)));
        anyhow::Ok(trimtab_recovery::recover(&resolved, &stop, &|_| ())?)
    };
    run().map(Recovery).map_err(|e| Error(e.context(Usage("cannot start recovery".to_owned()))))
}

/// The result of [`recover`].
#[derive(Debug, Clone)]
#[must_use = "a log directory may have been refused"]
pub struct Recovery(RunReport);

impl Recovery {
    /// Whether every log directory is clean now, or would be after a dry run.
    pub fn is_complete(&self) -> bool {
        matches!(self.0.outcome, Outcome::NothingToDo | Outcome::Recovered)
    }

    /// The bytes that were cut from the logs, or would be. `None` unless the recovery is complete; the report then
    /// has the figures of the partitions that were finished.
    pub fn cut_bytes(&self) -> Option<u64> {
        let partitions = self.0.dirs.iter().flat_map(|dir| &dir.partitions);
        self.is_complete().then(|| partitions.map(PartitionReport::lost_bytes).sum())
    }

    /// One message for each failure or refusal.
    pub fn problems(&self) -> impl Iterator<Item = &str> {
        self.0.errors.iter().map(String::as_str)
    }

    /// The whole report with its warnings, as `trimtab recover --output json` prints it.
    ///
    /// # Errors
    /// If a path is not UTF-8.
    pub fn to_json(&self) -> Result<String> {
        serde_json::to_string(&self.0).map_err(Error::new)
    }
}
