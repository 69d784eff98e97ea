//! The report on a broker's log dirs, and the removal of expired segments.

mod fixture;
mod free;
mod full_disk;
pub(super) mod kills;
pub(super) mod report;
mod restore;
mod soak;
pub(super) mod twins;
