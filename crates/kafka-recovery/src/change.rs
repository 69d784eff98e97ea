//! The input and output of [`fold_partition`](crate::fold_partition).

use std::collections::{BTreeMap, HashMap};

use crate::plan::EarlyReason;
use crate::replay::Replayed;
use crate::segment::SegmentReport;
use crate::spool::{Image, Spool};

/// A report and the spool that holds its images.
#[derive(Clone, Debug)]
pub struct Verified<'a> {
    /// The result of verifying the segment.
    pub report: SegmentReport,
    /// The spool that holds the report's images.
    pub spool: &'a dyn Spool,
}

/// A replay of a flushed segment that was done before the fold.
#[derive(Clone, Debug)]
pub struct PreparedReplay<'a> {
    /// The first offset that was replayed.
    pub from: i64,
    /// The result, or `None` if no batch reaches `from`.
    pub found: Option<Replayed>,
    /// The spool that holds the result's images.
    pub spool: &'a dyn Spool,
}

/// The inputs of a fold besides the plan.
#[derive(Debug)]
pub struct FoldInput<'a> {
    /// The report of every segment of [`crate::PartitionPlan::jobs`], by base offset.
    pub verified: HashMap<i64, Verified<'a>>,
    /// The prepared replays, by base offset. The fold performs any others that it needs.
    pub replays: HashMap<i64, PreparedReplay<'a>>,
    /// Where new images (snapshots, transaction indexes) go.
    pub spool: &'a dyn Spool,
    /// The current time in milliseconds since the Unix epoch, for expiring producers.
    pub now_ms: i64,
    /// The idle time after which a producer expires.
    pub producer_expiration_ms: i64,
    /// Truncate a segment at an offset that is out of its range, instead of refusing the partition.
    pub truncate_overflow: bool,
}

/// The required content of a file.
#[derive(Clone, Debug)]
pub(crate) enum Content<'a> {
    Empty,
    Image(Image, &'a dyn Spool),
}

/// The changes to a segment that is kept.
#[derive(Clone, Debug)]
pub(crate) struct SegmentChange<'a> {
    pub(crate) base: i64,
    /// The truncation, if the segment needs one.
    pub(crate) cut: Option<Cut>,
    pub(crate) offset_index: Option<Content<'a>>,
    pub(crate) time_index: Option<Content<'a>>,
    pub(crate) transaction_index: Option<Content<'a>>,
    /// Why the segment was recovered during loading. Its indexes are then written last, because their absence makes a
    /// repeated run recover it again.
    pub(crate) early: Option<EarlyReason>,
    pub(crate) verified: bool,
}

/// Bytes to cut from the end of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) size_before: u64,
    pub(crate) size_after: u64,
    /// Only zeros follow this position.
    pub(crate) data_end: u64,
    pub(crate) next_offset: i64,
    pub(crate) why: String,
}

/// A segment that is removed.
#[derive(Clone, Debug)]
pub(crate) struct Removed {
    pub(crate) base: i64,
    /// Only zeros follow this position.
    pub(crate) data_end: u64,
    pub(crate) why: String,
}

/// All changes that one partition needs.
#[derive(Debug)]
pub struct PartitionChange<'a> {
    pub(crate) segments: Vec<SegmentChange<'a>>,
    pub(crate) removed: Vec<Removed>,
    /// Base offset of an empty segment to be created.
    pub(crate) fresh: Option<i64>,
    pub(crate) delete_snapshots: Vec<String>,
    pub(crate) write_snapshots: BTreeMap<i64, Image>,
    pub(crate) spool: &'a dyn Spool,
    /// The new content of the leader epoch checkpoint.
    pub(crate) epochs: Option<String>,
    /// The log start offset, the log end offset and the base offset of the first segment.
    pub(crate) log_start: i64,
    pub(crate) log_end: i64,
    pub(crate) first_segment: i64,
    pub(crate) producers: usize,
    pub(crate) unflushed: usize,
    pub(crate) warnings: Vec<String>,
}
