//! The report on a broker's log dirs, and the removal of expired segments.

mod fixture;
mod free;
mod full_disk;
mod holds;
pub(super) mod kills;
pub(super) mod report;
pub(super) mod restore;
mod soak;
mod state_failures;
pub(super) mod twins;
