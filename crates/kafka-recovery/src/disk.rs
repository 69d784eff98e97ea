//! Explains what uses a broker's log dirs, and removes the segments that its retention would delete.
//!
//! ```text
//! broker ─► partition ─► log ─► rules ─┬─► causes ─► report
//!                                      ├─► exposure
//!                                      └─► selection ─► (archive) ─► removal          archive ─► restore
//! ```
//!
//! The report reads only file sizes, index entries and a few batch headers. A selection also checks the timestamps
//! against the batches, and verifies the segments that the broker would recover.

mod archive;
mod broker;
mod causes;
mod copies;
mod exposure;
mod listing;
mod log;
mod partition;
mod removal;
mod report;
mod restore;
mod rules;
mod selection;
mod timestamps;

pub use self::archive::Archive;
pub use self::broker::{Access, Broker};
pub use self::causes::Cause;
pub(crate) use self::causes::{Usage, explain};
pub use self::exposure::{Exposure, Risk};
pub(crate) use self::listing::Size;
pub use self::partition::Kept;
pub use self::removal::Revalidated;
pub use self::report::{CauseBytes, Directory, LogDirReport, Note, PartitionBytes, TopicBytes};
pub use self::restore::{Missing, Restore};
pub use self::rules::{Expiry, Floor};
pub use self::selection::{ExpiredSegment, Guard, Override, Removal, Request, Selection};
