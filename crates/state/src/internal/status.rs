//! The state of a deployment, and what keeps its work from advancing.

mod diagnosis;
mod due_work;
mod last_scan;
mod pipeline;
mod problem;

pub use self::diagnosis::diagnose;
pub use self::due_work::undone_work;
pub use self::last_scan::{LastScan, TargetStatus, read_target, stopped_targets};
pub use self::pipeline::{Keys, Pipeline, Queue, Worker};
pub use self::problem::{Kind, Problem};
