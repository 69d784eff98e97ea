//! Confirms a stopped scan, and passes the confirmation on to the scanners.

use trimtab_bus::Expect;
use trimtab_bus::internal::PROTECTION_RECORDS;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::gate::last_key;
use super::listed::ListedAction;
use super::recent::{RecentScans, Rescan, ScanState, TargetScans};
use super::record::{ScanRecord, StopCause};
use super::{Gate, Scans};
use crate::documents::{get, put_if};

/// The latest confirmed scans, so that scanners need not poll every gate. Operators may write only beside the
/// protections.
const CONFIRMED: &str = "confirmed";
const MAX_CONFIRMED: usize = 100;

/// How long an approval lasts at most.
const APPROVAL_MS: i64 = 7 * 24 * 3600 * 1000;

/// Why confirming a scan would run nothing.
#[derive(Debug, thiserror::Error)]
pub enum Unconfirmable {
    #[error(
        "scan {0} is obsolete: a later scan has run its actions or found that they are no longer due, or its approval \
         has expired; `trimtab status` shows the scans that wait"
    )]
    Obsolete(Uuid),
    #[error(
        "the actions of scan {0} are no longer stored, because later scans have replaced them; review and confirm the \
         scan that `trimtab status` shows"
    )]
    Replaced(Uuid),
    #[error(transparent)]
    Store(#[from] Failure),
}

/// What confirming a gate approves.
pub struct Confirmation {
    /// `None` for a plan.
    pub target: Option<String>,
    /// `None` if the actions are the decisions in the queue: after a user's stop, or one by an earlier release.
    pub list: Option<(ScanRecord, Vec<ListedAction>)>,
}

impl Confirmation {
    pub async fn prepare(scans: &Scans, gate: &Gate) -> Result<Confirmation, Unconfirmable> {
        let id = gate.scan.id;
        if let Some(record) = ScanRecord::read(scans, id).await?.filter(ScanRecord::needs_confirmation) {
            let recent = TargetScans { scans, target: &record.target }.recent().await?;
            if recent.get(id).ok_or(Unconfirmable::Replaced(id))?.state == ScanState::Obsolete {
                return Err(Unconfirmable::Obsolete(id));
            }
            let actions = record.actions(scans).await?.ok_or(Unconfirmable::Replaced(id))?;
            return Ok(Confirmation { target: Some(record.target.clone()), list: Some((record, actions)) });
        }
        // Executors keep the decisions behind a closed gate only until the next scan starts.
        let targets = if gate.is_of_plan() { Vec::new() } else { scans.scanned_targets().await? };
        for target in &targets {
            if scans.leader(target).await?.is_some_and(|leader| leader.scan.id == id) {
                return Ok(Confirmation { target: Some(target.clone()), list: None });
            }
        }
        if targets.is_empty() {
            Ok(Confirmation { target: None, list: None })
        } else {
            Err(Unconfirmable::Replaced(id))
        }
    }
}

/// The latest confirmed scans of all targets, and the revision of that list.
pub async fn confirmed_scans(scans: &Scans) -> Result<Option<(Vec<Uuid>, u64)>, Failure> {
    get(scans.store.as_ref(), PROTECTION_RECORDS, CONFIRMED).await
}

pub(super) async fn announce(scans: &Scans, scan: Uuid) -> Result<(), Failure> {
    loop {
        let stored = confirmed_scans(scans).await?;
        let (mut all, expect) = stored.map_or((Vec::new(), Expect::Absent), |(all, at)| (all, Expect::Revision(at)));
        all.insert(0, scan);
        all.truncate(MAX_CONFIRMED);
        if put_if(scans.store.as_ref(), PROTECTION_RECORDS, CONFIRMED, &all, expect).await? {
            return Ok(());
        }
    }
}

impl TargetScans<'_> {
    /// Updates the recent scans with the approvals that were given, withdrawn or have expired.
    pub async fn update_approvals(&self, now_ms: i64) -> Result<RecentScans, Failure> {
        let mut recent = self.recent().await?;
        let has_replaced = recent.scans.iter().any(|scan| scan.state == ScanState::Replaced);
        let announced =
            if has_replaced { confirmed_scans(self.scans).await?.unwrap_or_default().0 } else { Vec::new() };
        for scan in recent.scans.clone() {
            let approved_ms = match scan.state {
                ScanState::Approved { at_ms, .. } => Some(at_ms),
                ScanState::Waiting => None,
                ScanState::Replaced if announced.contains(&scan.id) => None,
                _ => continue,
            };
            let Some(gate) = self.scans.gate(scan.id).await? else { continue };
            let state = match (approved_ms, gate.closed()) {
                (None, None) => {
                    self.accept_topic_count(scan.id).await?;
                    ScanState::Approved { at_ms: now_ms, rescan: Rescan::Needed }
                }
                (Some(_), Some(_)) => ScanState::Waiting,
                (Some(at_ms), None) if now_ms.saturating_sub(at_ms) > APPROVAL_MS => ScanState::Obsolete,
                _ => continue,
            };
            let change = |recent: &mut RecentScans| {
                recent.change_state(&scan, state);
                recent.clone()
            };
            recent = self.update_recent(change).await?;
        }
        Ok(recent)
    }

    /// If `max_shrink` stopped the scan, compares later scans with its count.
    async fn accept_topic_count(&self, scan: Uuid) -> Result<(), Failure> {
        let Some(record) = ScanRecord::read(self.scans, scan).await? else { return Ok(()) };
        let Some(StopCause::Shrink { from, to }) = record.review.map(|review| review.cause) else { return Ok(()) };
        let accept = |stored: Option<u64>| Ok(((stored == Some(from)).then_some(to), ()));
        self.scans.compare_and_set(&last_key(self.target, &record.scope), accept).await
    }

    /// Records that this process requests the rescan of an approved scan. False if another one has done so.
    pub async fn claim_rescan(&self, scan: &super::recent::RecentScan, now_ms: i64) -> Result<bool, Failure> {
        let ScanState::Approved { at_ms, .. } = scan.state else { return Ok(false) };
        let state = ScanState::Approved { at_ms, rescan: Rescan::Requested { at_ms: now_ms } };
        self.update_recent(|recent| recent.change_state(scan, state)).await
    }
}
