//! The options of a recovery.

use std::path::PathBuf;

use crate::config::Settings;
use crate::cut_data::CutPolicy;

/// What to recover and how.
#[derive(Clone, Debug)]
pub struct Options {
    /// Log dirs. One that does not exist is an error.
    pub dirs: Vec<PathBuf>,
    /// Log dirs from a broker's configuration. A missing one causes a warning, and is refused if its parent is missing
    /// too.
    pub optional_dirs: Vec<PathBuf>,
    /// The directory that holds the KRaft metadata log, if it is outside the log dirs.
    pub metadata_dir: Option<PathBuf>,
    /// Settings from flags and `server.properties`.
    pub settings: Settings,
    /// The number of threads. 0 is treated as 1.
    pub threads: usize,
    /// Dry run: report without changing anything.
    pub check: bool,
    /// The current time in milliseconds since the Unix epoch. Defaults to the system clock.
    pub now_ms: Option<i64>,
    /// Where cut data goes.
    pub cut: CutPolicy,
    /// Treat unreadable checkpoints as absent.
    pub repair_checkpoints: bool,
    /// Truncate a segment at an offset that is out of its range.
    pub truncate_overflow: bool,
}
