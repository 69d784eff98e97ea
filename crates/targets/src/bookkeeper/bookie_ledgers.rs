//! Looks up the ledgers on one bookie: whether each exists, who owns it, and whether anything references it.

use std::path::Path;
use std::sync::atomic::AtomicU64;

use futures::stream::{self, StreamExt};
use trimtab_events::{DiskCause, Evidence, LedgerStage, Marks, OrphanCandidate};
use trimtab_target_api::ledger_table::LedgerTable;
use trimtab_target_api::{Class, Result, TargetError};

use super::ensembles::includes_bookie;
use super::inventory::{LedgerInventory, LedgerOptions, now_ms};
use super::metadata::full_metadata;
use super::owner::identify_owner;
use super::scan::{Surveyed, survey_with};
use super::snapshot::{below, for_each_line, survey_snapshot_with};
use super::topology::Topology;
use crate::snapshot::header;
use crate::stores::tree::{Tree, retry_once};
use trimtab_target_api::pulsar::names::ledger_id;

/// The bookie whose ledgers are looked up, as its cookie names it.
#[derive(Debug, Clone, Copy)]
pub struct BookieIdentity<'a> {
    /// The bookie's id.
    pub id: &'a str,
    /// The instance id of its cluster.
    pub instance_id: Option<&'a str>,
}

impl BookieIdentity<'_> {
    /// In the metadata of another cluster, every ledger of the bookie could look deleted.
    fn check_cluster(&self, instance_id: Option<&[u8]>) -> Result<()> {
        let found = instance_id.map(String::from_utf8_lossy);
        if found.as_deref() == self.instance_id {
            return Ok(());
        }
        let why = format!(
            "its cookie has instance id {}, but the metadata has {}; check --from or --snapshot, and \
             --bookkeeper-metadata if BookKeeper has its own store",
            self.instance_id.unwrap_or("none"),
            found.as_deref().unwrap_or("none"),
        );
        Err(TargetError::new(Class::Invalid, format!("bookie {} belongs to another cluster", self.id), why))
    }
}

/// Fills in `table` from a live cluster, with one request per existing ledger in addition to a survey. Returns the
/// number of topics in the cluster.
///
/// # Errors
/// If the bookie belongs to another cluster, or the ledgers cannot be listed.
pub async fn look_up_ledgers(
    inventory: &LedgerInventory,
    bookie: BookieIdentity<'_>,
    table: &mut LedgerTable,
) -> Result<u64> {
    let (stores, root) = (&inventory.stores, inventory.root());
    stores.check_migration().await?;
    let instance_id = stores.get(&format!("{root}/INSTANCEID")).await?;
    bookie.check_cluster(instance_id.as_ref().map(|(value, _)| value.as_slice()))?;
    let surveyed = survey_with(stores, root, &inventory.options.others, inventory.topology, now_ms()).await?;
    surveyed.survey.mark_existence(table, true)?;
    let existing: Vec<i64> = table.rows_mut().filter(|(_, row)| row.cause.is_some()).map(|(id, _)| id).collect();
    let layout = surveyed.survey.layout;
    let read = |id: i64| async move {
        let path = layout.path(root, id);
        (id, retry_once(|| Tree::get(stores, &path)).await)
    };
    let mut reads = stream::iter(existing).map(read).buffered(stores.window());
    while let Some((id, node)) = reads.next().await {
        match (node, table.get_mut(id)) {
            (Ok(Some((value, _))), _) => record_metadata(table, id, &value, bookie.id),
            (Ok(None), Some(row)) => row.deleted = true,
            (Ok(None), None) => {}
            (Err(e), _) => record_unreadable(table, id, e),
        }
    }
    record_unreferenced(surveyed, table)
}

/// As [`look_up_ledgers`], from a snapshot of the whole tree. `exclusive` is as in [`LedgerInventory::exclusive`].
///
/// # Errors
/// If the bookie belongs to another cluster, or the file cannot be read or lacks the ledgers.
pub fn look_up_ledgers_in_snapshot(
    file: &Path,
    options: &LedgerOptions,
    exclusive: bool,
    bookie: BookieIdentity<'_>,
    table: &mut LedgerTable,
) -> Result<u64> {
    let (topology, lines) = (Topology { exclusive, ..Topology::default() }, AtomicU64::default());
    let taken_ms = header(file)?.taken_ms.unwrap_or_else(now_ms);
    let surveyed = survey_snapshot_with(file, &options.root, &options.others, topology, taken_ms, &lines)?;
    surveyed.survey.mark_existence(table, false)?;
    let (mut value, mut instance_id) = (Vec::new(), None);
    for_each_line(file, &lines, &mut |line| {
        let Some(relative) = below(&line.path, &options.root) else { return Ok(()) };
        if relative == "INSTANCEID" {
            line.decoded(instance_id.insert(Vec::new()))?;
        } else if let Some(id) = ledger_id(relative).filter(|id| table.get(*id).is_some_and(|row| !row.deleted)) {
            line.decoded(&mut value)?;
            record_metadata(table, id, &value, bookie.id);
        }
        Ok(())
    })?;
    bookie.check_cluster(instance_id.as_deref())?;
    record_unreferenced(surveyed, table)
}

fn record_metadata(table: &mut LedgerTable, id: i64, value: &[u8], bookie: &str) {
    let decoded = full_metadata(value).and_then(|ledger| Ok((ledger, includes_bookie(value, bookie)?)));
    let (ledger, is_member) = match decoded {
        Ok(decoded) => decoded,
        Err(e) => return record_unreadable(table, id, e),
    };
    let owner = identify_owner(&ledger);
    if let Ok(owned) = &owner {
        table.set_topic(id, &owned.owner.topic);
    }
    if let Some(row) = table.get_mut(id) {
        row.over_replicated = ledger.content.state == LedgerStage::Closed && !is_member;
        if matches!(owner, Err(Marks::Other { .. })) {
            row.cause = Some(DiskCause::Foreign);
        }
    }
}

fn record_unreadable(table: &mut LedgerTable, id: i64, why: impl std::fmt::Display) {
    if let Some(row) = table.get_mut(id) {
        row.cause = None;
    }
    table.add_problem(format!("cannot read the metadata of ledger {id}: {why}"));
}

/// Returns the number of topics.
fn record_unreferenced(surveyed: Surveyed, table: &mut LedgerTable) -> Result<u64> {
    let report = surveyed.candidates(&mut |ledger| {
        if let Some(row) = table.get_mut(ledger.ledger).filter(|row| !row.deleted) {
            let cause = cause_of_unreferenced(&ledger);
            row.cause = cause.present().copied();
            if let Some(why) = cause.unknown() {
                table.add_warning(format!("cannot tell whether some ledgers are in use: {why}"));
            }
        }
        true
    })?;
    Ok(report.topics)
}

fn cause_of_unreferenced(ledger: &OrphanCandidate) -> Evidence<DiskCause> {
    match (&ledger.marks, &ledger.references) {
        (Marks::None | Marks::Other { .. }, _) => Evidence::Present(DiskCause::Foreign),
        // Such a ledger is unreferenced too, although trimtab does not delete it.
        _ if ledger.report_only().is_some_and(|(code, _)| code != OrphanCandidate::SHARED_BOOKKEEPER) => {
            Evidence::Present(DiskCause::Orphan)
        }
        (Marks::Unknown { why }, _) | (_, Evidence::Unknown(why)) => Evidence::Unknown(why.clone()),
        (Marks::Pulsar(_), _) => Evidence::Present(DiskCause::Orphan),
    }
}
