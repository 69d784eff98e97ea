//! Parallel recovery of Kafka log directories after an unclean stop.
//!
//! After an unclean stop, a Kafka broker validates every segment that may not have been flushed, one at a time in each
//! partition, before it serves requests. This crate does that work without a broker, in parallel over all segments of
//! all partitions. It leaves the log dirs as the broker's own recovery and a clean stop would, so the next start skips
//! recovery. The formats and rules (record batches, indexes, producer snapshots, checkpoints) are those of Apache Kafka
//! 4.x, and are tested against its log loader.
//!
//! ```text
//! discover ─► plan ─► verify_segment (any order, any thread or process) ─► fold_partition ─► repair ─► flush, marker
//! ```
//!
//! - [`recover`] does everything in this process.
//! - [`recover_with`] delegates verification to a [`Verifier`], such as workers in other processes. [`SegmentJob`] and
//!   [`SegmentReport`] are serialisable, and [`verify_segment`] writes its output to a [`Spool`], never to a log dir.
//!   Only the process that holds the broker's lock writes there.
//! - [`fold_partition`] combines the reports of a partition, also without writing to the log dir.
//!
//! Sizes are in bytes, and times in milliseconds since the Unix epoch. Memory use does not grow with the log size:
//! about 1 MiB per thread, under 200 bytes per producer of a partition, and a few hundred bytes per segment. If no disk
//! has space for the journal, the new indexes are kept in memory too.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

mod batch;
mod change;
mod checkpoint;
mod clean;
mod config;
mod control;
mod cut_data;
mod dir_run;
mod discover;
mod disk;
mod disk_usage;
mod epoch_repair;
mod error;
mod file_names;
mod files;
mod finish;
mod flush;
mod fold;
mod index_check;
mod index_file;
#[doc(hidden)]
pub mod internal;
mod journal;
mod lock;
mod metadata;
mod open;
mod options;
mod owner;
mod plan;
mod producers;
mod progress;
mod properties;
mod reader;
mod repair;
mod replay;
mod report;
mod run;
mod scratch;
mod segment;
mod space;
mod spool;
mod steps;
mod summary;
mod tail;
mod task;
mod verifier;

pub use batch::BatchHeader;
pub use change::{FoldInput, PartitionChange, PreparedReplay, Verified};
pub use config::{Settings, TopicSettings};
pub use control::{Control, Stop};
pub use cut_data::CutPolicy;
pub use discover::{FolderKind, LogDir, PartitionFolder, check_outside_log_dirs, log_dir_id};
pub use error::{Error, Result};
pub use fold::fold_partition;
pub use options::Options;
pub use plan::{EarlyReason, PartitionPlan};
pub use properties::Properties;
pub use reader::Corruption;
pub use replay::Replayed;
pub use report::{
    CutReport, DirProgress, DirReport, DirState, Outcome, PartitionReport, PartitionState, RemovedReport, RunReport,
};
pub use run::{recover, recover_with};
pub use segment::{FileIdentity, ScanEnd, SegmentJob, SegmentReport, verify_segment};
pub use spool::{FileSpool, Image, Spool};
pub use verifier::{Here, Verifier};
