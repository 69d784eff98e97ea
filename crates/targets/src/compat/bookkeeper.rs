//! Released `bookkeeper` items that have been renamed or replaced.

use std::path::Path;
use std::sync::atomic::AtomicU64;

use trimtab_events::{Marks, OrphanCandidate};
use trimtab_target_api::Result;

use crate::bookkeeper::{
    ExternalRoots, LedgerInventory, LedgerMetadata, Listing, Ownership, Surveyed, Topology, Tree, identify_owner,
    read_candidate_with, survey_snapshot_with, survey_with, write_snapshot,
};
use crate::snapshot::SnapshotTotals;

/// The former name of [`ExternalRoots`].
#[deprecated(note = "renamed to `ExternalRoots`")]
pub type Others = ExternalRoots;

/// The former name of [`Ownership`].
#[deprecated(note = "renamed to `Ownership`")]
pub type Owned = Ownership;

/// The former name of [`Listing`].
#[deprecated(note = "renamed to `Listing`")]
pub type Named = Listing;

/// The former name of [`identify_owner`].
#[deprecated(note = "renamed to `identify_owner`")]
pub fn owned(ledger: &LedgerMetadata) -> std::result::Result<Ownership, Marks> {
    identify_owner(ledger)
}

/// The former name of [`read_candidate`].
#[deprecated(note = "renamed to `read_candidate`")]
pub async fn look(tree: &dyn Tree, root: &str, id: i64, now_ms: i64) -> Result<Option<OrphanCandidate>> {
    read_candidate(tree, root, id, now_ms).await
}

/// The former name of [`write_snapshot`].
#[deprecated(note = "renamed to `write_snapshot`")]
pub async fn write(inventory: &LedgerInventory, path: &Path, now_ms: i64) -> Result<SnapshotTotals> {
    write_snapshot(inventory, path, now_ms).await
}

/// As [`survey_with`], for the default topology.
pub async fn survey(tree: &dyn Tree, root: &str, others: &ExternalRoots, now_ms: i64) -> Result<Surveyed> {
    survey_with(tree, root, others, Topology::default(), now_ms).await
}

/// As [`survey_snapshot_with`], for the default topology.
pub fn survey_snapshot(
    file: &Path,
    root: &str,
    others: &ExternalRoots,
    now_ms: i64,
    count: &AtomicU64,
) -> Result<Surveyed> {
    survey_snapshot_with(file, root, others, Topology::default(), now_ms, count)
}

/// As [`read_candidate_with`], for the default topology.
pub async fn read_candidate(tree: &dyn Tree, root: &str, id: i64, now_ms: i64) -> Result<Option<OrphanCandidate>> {
    read_candidate_with(tree, root, id, Topology::default(), now_ms).await
}
