//! Confirms a stopped scan, and passes the confirmation on to the scanners.

use trimtab_bus::Expect;
use trimtab_bus::internal::PROTECTION_RECORDS;
use trimtab_events::{ScanRequest, Trigger};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::gate::last_key;
use super::listed::ListedAction;
use super::recent::{RecentScan, RecentScans, Rescan, ScanState, TargetScans};
use super::record::{ScanRecord, StopCause, scope_key};
use super::{Gate, Scans};
use crate::documents::{get, put_if};

/// The latest confirmed or stopped scans, so that scanners need not poll every gate. Operators may write only beside the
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
        if let Some(record) = ScanRecord::read(scans, id).await? {
            let recent = TargetScans { scans, target: &record.target }.recent().await?;
            if recent.get(id).ok_or(Unconfirmable::Replaced(id))?.state == ScanState::Obsolete {
                return Err(Unconfirmable::Obsolete(id));
            }
            if !record.needs_confirmation() {
                return Ok(Confirmation { target: Some(record.target), list: None });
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

/// The scans of all targets that users have confirmed or stopped, newest first, with increasing numbers.
type Announcements = Vec<(Uuid, u64)>;

async fn announcements(scans: &Scans) -> Result<(Announcements, u64), Failure> {
    Ok(get(scans.store.as_ref(), PROTECTION_RECORDS, CONFIRMED).await?.unwrap_or_default())
}

/// A number that changes when a user confirms or stops a scan.
pub async fn last_announcement(scans: &Scans) -> Result<u64, Failure> {
    Ok(announcements(scans).await?.1)
}

pub(super) async fn announce(scans: &Scans, scan: Uuid) -> Result<(), Failure> {
    loop {
        let (mut all, revision) = announcements(scans).await?;
        all.insert(0, (scan, revision + 1));
        all.truncate(MAX_CONFIRMED);
        let expect = if revision == 0 { Expect::Absent } else { Expect::Revision(revision) };
        if put_if(scans.store.as_ref(), PROTECTION_RECORDS, CONFIRMED, &all, expect).await? {
            return Ok(());
        }
    }
}

/// The scans that stop together with `scan`: the confirmed ones whose actions it runs, and those that run its actions.
pub(super) async fn related_scans(scans: &Scans, scan: Uuid) -> Result<Vec<Uuid>, Failure> {
    let Some(record) = ScanRecord::read(scans, scan).await? else { return Ok(Vec::new()) };
    let mut related: Vec<Uuid> = record.used_approvals().collect();
    for later in (TargetScans { scans, target: &record.target }).recent().await?.scans {
        if record.needs_confirmation()
            && later.fence > record.scan.fence
            && ScanRecord::read(scans, later.id).await?.is_some_and(|later| later.used_approvals().any(|id| id == scan))
        {
            related.push(later.id);
        }
    }
    Ok(related)
}

impl TargetScans<'_> {
    /// Updates the recent scans with the approvals that were given, withdrawn or have expired.
    pub async fn update_approvals(&self, now_ms: i64) -> Result<RecentScans, Failure> {
        let mut recent = self.recent().await?;
        let announced = if recent.scans.is_empty() { Vec::new() } else { announcements(self.scans).await?.0 };
        for scan in recent.scans.clone() {
            let number = announced.iter().find(|(id, _)| *id == scan.id).map_or(0, |(_, number)| *number);
            match scan.state {
                ScanState::Approved { .. } | ScanState::Waiting => {}
                ScanState::Replaced if number > 0 => {}
                ScanState::Passed if number > 0 && !scan.is_outdated => {}
                _ => continue,
            }
            let Some(gate) = self.scans.gate(scan.id).await? else { continue };
            let state = match (scan.state, gate.closed().is_some()) {
                (ScanState::Approved { .. } | ScanState::Passed, true) => ScanState::Waiting,
                (ScanState::Approved { at_ms, number: known, .. }, false) if number <= known => {
                    if now_ms.saturating_sub(at_ms) <= APPROVAL_MS {
                        continue;
                    }
                    ScanState::Obsolete
                }
                (ScanState::Passed, false) | (_, true) => continue,
                (_, false) => ScanState::Approved { at_ms: now_ms, number, rescan: Rescan::Needed },
            };
            if state != ScanState::Obsolete {
                self.set_topic_count(scan.id, gate.closed().is_none()).await?;
            }
            let change = |recent: &mut RecentScans| {
                recent.change_state(&scan, state);
                recent.clone()
            };
            recent = self.update_recent(change).await?;
        }
        Ok(recent)
    }

    /// If `max_shrink` stopped the scan, compares later scans with its count, or again with the one before.
    async fn set_topic_count(&self, scan: Uuid, is_accepted: bool) -> Result<(), Failure> {
        let Some(record) = ScanRecord::read(self.scans, scan).await? else { return Ok(()) };
        let Some(StopCause::Shrink { from, to }) = record.review.map(|review| review.cause) else { return Ok(()) };
        let (old, new) = if is_accepted { (from, to) } else { (to, from) };
        let replace = |stored: Option<u64>| Ok(((stored == Some(old)).then_some(new), ()));
        self.scans.compare_and_set(&last_key(self.target, &record.scope), replace).await
    }

    /// Whether a confirmed list is the reason for `request`.
    pub async fn is_rescan(&self, recent: &RecentScans, request: &ScanRequest) -> Result<bool, Failure> {
        let scope = scope_key(self.target, &request.scope);
        for scan in recent.scans.iter().filter(|scan| request.trigger == Trigger::Revisit && scan.scope == scope) {
            if matches!(scan.state, ScanState::Approved { rescan: Rescan::Requested { .. }, .. })
                && ScanRecord::read(self.scans, scan.id).await?.is_some_and(|record| record.needs_confirmation())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Records that this process requests the rescan of an approved scan. False if another one has done so.
    pub async fn claim_rescan(&self, scan: &RecentScan, now_ms: i64) -> Result<bool, Failure> {
        let ScanState::Approved { at_ms, number, .. } = scan.state else { return Ok(false) };
        let state = ScanState::Approved { at_ms, number, rescan: Rescan::Requested { at_ms: now_ms } };
        self.update_recent(|recent| recent.change_state(scan, state)).await
    }
}
