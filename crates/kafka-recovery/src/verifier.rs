//! The extension point for verifying segments in other processes.

use std::path::Path;

use crate::control::Control;
use crate::error::Result;
use crate::report::PartitionReport;
use crate::segment::{SegmentJob, SegmentReport, verify_segment};
use crate::spool::Spool;

/// Verifies the segments of a recovery, in this process or through workers.
///
/// It is called concurrently from the recovery's threads and [`Verifier::slots`] additional ones, with one segment
/// each, in a span of the partition's trace. It may block, but should return once [`Control::proceed`] fails. It must
/// return what [`verify_segment`] would for the file's current content, with the images in `spool` (see
/// [`SegmentReport::import`]), and must report progress with [`Control::count`].
pub trait Verifier: Sync {
    /// Verifies one segment.
    ///
    /// # Errors
    /// When the segment could not be verified; never because of what it holds.
    fn verify(&self, job: &SegmentJob, spool: &dyn Spool, control: &Control) -> Result<SegmentReport>;

    /// The number of segments that can be verified concurrently in addition to the run's own threads.
    fn slots(&self) -> usize {
        0
    }

    /// Called in a partition's span when the partition of log dir `dir` has failed, or has been folded and, except in a
    /// dry run, repaired.
    fn partition_done(&self, dir: &Path, report: &PartitionReport) {
        let _ = (dir, report);
    }
}

/// Verifies in the calling thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Here;

impl Verifier for Here {
    fn verify(&self, job: &SegmentJob, spool: &dyn Spool, control: &Control) -> Result<SegmentReport> {
        verify_segment(job, spool, control)
    }
}
