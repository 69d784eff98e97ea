//! The gate of a scan. It is written when the scan ends, and executors check it before each action.

use serde::{Deserialize, Serialize};
use trimtab_bus::Expect;
use trimtab_events::{Proposed, ScanRef, ScanReport, Scope};
use trimtab_policy::mutant;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;
use uuid::Uuid;

use super::confirmation::{announce, related_scans};
use super::recent::TargetScans;
use super::record::{ScanRecord, scope_key};
use super::{BUCKET, Scans, decode};
use crate::documents::{Listing, put, put_if};

/// The NATS permissions of existing deployments let scanners write below `last/`.
pub(super) const EXCLUSIONS: &str = "last/exclusions/";

/// Decides whether the decisions of a finished scan may be executed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// The scan and its fencing token.
    pub scan: ScanRef,
    /// The totals of the proposed actions.
    pub proposed: Proposed,
    /// Why the scan was stopped, if it was.
    pub stopped: Option<String>,
    /// The user who approved the scan anyway.
    pub confirmed_by: Option<String>,
    /// Whether part of the scope could not be read.
    pub incomplete: bool,
}

impl Gate {
    /// Why the decisions must not be executed, or `None` if they may.
    pub fn closed(&self) -> Option<&str> {
        self.stopped.as_deref().filter(|_| self.confirmed_by.is_none())
    }

    /// A plan holds no lease.
    pub(super) fn is_of_plan(&self) -> bool {
        self.scan.fence == 0
    }
}

impl Scans {
    /// Ends a scan. Stores the topic count for the next `max_shrink` check, and then the gate, whose existence marks
    /// the scan as ended. A leader that lost its lease while it was paused cannot overwrite the gate of its successor.
    ///
    /// # Errors
    /// If the store fails, or the stored gate has a higher fencing token.
    pub async fn finish(&self, gate: &Gate, report: &ScanReport) -> Result<(), Failure> {
        let key = gate_key(gate.scan.id);
        let expect = match self.get::<Gate>(&key).await? {
            Some((stored, _)) if stored.scan.fence > gate.scan.fence && !mutant!(IgnoreGateFence) => {
                let (scan, fence) = (gate.scan.id, stored.scan.fence);
                let why = format!("scan {scan} was already finished by a leader with fencing token {fence}");
                return Err(Failure::new(Class::Gone, why));
            }
            Some((_, revision)) => Expect::Revision(revision),
            None => Expect::Absent,
        };
        // An explicit list of topics differs from scan to scan, so its count cannot be compared.
        if report.complete && report.stopped.is_none() && report.scope.topics.is_empty() {
            self.put(&last_key(&report.target, &report.scope), &report.topics).await?;
        }
        if !report.scope.exclude.is_empty() {
            self.put(&exclusions_key(gate.scan.id), &report.scope.exclude).await?;
        }
        put(self.store.as_ref(), BUCKET, &key, gate, expect).await
    }

    /// The gate of a scan, once it has ended.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn gate(&self, scan: Uuid) -> Result<Option<Gate>, Failure> {
        self.get_shared(gate_key(scan)).await
    }

    /// The gates of up to `limit` scans that started after `since_ms`, newest first. Relies on scan ids being UUIDv7,
    /// which sort by time.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn gates(&self, since_ms: i64, limit: usize) -> Result<Vec<Gate>, Failure> {
        let ms = u64::try_from(since_ms).unwrap_or(0);
        let mut newest = std::collections::VecDeque::new();
        let mut listing = Listing::new(self.store.as_ref(), BUCKET, "gate/", 256);
        listing.after = Some(gate_key(uuid::Builder::from_unix_timestamp_millis(ms, &[0; 10]).into_uuid()));
        while let Some(document) = listing.next().await? {
            let gate: Gate = decode(&document)?;
            // A merged request has a copy of its scan's gate.
            newest.extend((document.key == gate_key(gate.scan.id)).then_some(gate));
            if newest.len() > limit {
                newest.pop_front();
            }
        }
        Ok(newest.into_iter().rev().collect())
    }

    /// Creates the gate of an approved plan, which has no scan to write one. A plan can be approved only once.
    ///
    /// # Errors
    /// If the store fails, or the gate already exists.
    pub async fn approve(&self, gate: &Gate) -> Result<(), Failure> {
        if !put_if(self.store.as_ref(), BUCKET, &gate_key(gate.scan.id), gate, Expect::Absent).await? {
            return Err(Failure::new(Class::Gone, format!("plan {} is already approved", gate.scan.id)));
        }
        Ok(())
    }

    /// Closes a gate. No further action of the scan starts until a user confirms it. Also withdraws the
    /// approvals that its actions rely on.
    ///
    /// # Errors
    /// If the store fails or there is no such gate.
    pub async fn stop(&self, scan: Uuid, why: &str) -> Result<Gate, Failure> {
        let close = |stored: Option<Gate>| {
            let gate = stored.map(|gate| Gate { stopped: Some(why.to_owned()), confirmed_by: None, ..gate });
            Ok((gate.clone(), gate))
        };
        let gate = self.compare_and_set(&gate_key(scan), close).await?.ok_or_else(|| no_gate(scan))?;
        for related in related_scans(self, scan).await? {
            self.compare_and_set(&gate_key(related), close).await?;
        }
        announce(self, scan).await?;
        Ok(gate)
    }

    /// Opens a closed gate on behalf of the user `by`, provided that it still equals the gate that the user reviewed.
    ///
    /// # Errors
    /// If the store fails, or the gate is missing or has changed.
    pub async fn confirm(&self, reviewed: &Gate, by: &str) -> Result<Gate, Failure> {
        let scan = reviewed.scan.id;
        let apply = |stored: Option<Gate>| {
            let mut gate = stored.ok_or_else(|| no_gate(scan))?;
            if gate != *reviewed {
                let now = gate.closed().unwrap_or("its actions are now allowed");
                let why =
                    format!("scan {scan} has changed since you reviewed it: {now}; review it again before you confirm");
                return Err(Failure::new(Class::Gone, why));
            }
            gate.confirmed_by = Some(by.to_owned());
            Ok((Some(gate.clone()), gate))
        };
        let gate = self.compare_and_set(&gate_key(scan), apply).await?;
        // Resuming a scan that had only approved actions restores their approvals.
        if let Some(record) = ScanRecord::read(self, scan).await?.filter(|record| !record.needs_confirmation()) {
            for approved in record.used_approvals() {
                let restore = |stored: Option<Gate>| {
                    let closed = stored.filter(|gate| gate.closed().is_some());
                    Ok((closed.map(|gate| Gate { confirmed_by: Some(by.to_owned()), ..gate }), ()))
                };
                self.compare_and_set(&gate_key(approved), restore).await?;
            }
        }
        announce(self, scan).await?;
        Ok(gate)
    }

    /// Whether a scan of the target waits for a confirmation. With `follows`, the last full scan of an earlier release
    /// counts too.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn stopped(&self, target: &str, follows: bool) -> Result<bool, Failure> {
        let last = self.leader(target).await?.map(|leader| leader.scan.id);
        let baseline = if follows { self.baseline(target).await?.map(|baseline| baseline.scan) } else { None };
        let recent = TargetScans { scans: self, target }.recent().await?;
        let baseline = baseline.filter(|scan| recent.get(*scan).is_none());
        let stopped: Vec<Uuid> = recent.waiting().map(|scan| scan.id).chain(last).chain(baseline).collect();
        for scan in stopped {
            if self.gate(scan).await?.is_some_and(|gate| gate.closed().is_some()) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Deletes the gate of a scan that proposed nothing.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn forget_gate(&self, scan: Uuid) -> Result<(), Failure> {
        if !self.exclusions(scan).await?.is_empty() {
            self.store.delete(BUCKET, &exclusions_key(scan), Expect::Anything).await?;
        }
        Ok(self.store.delete(BUCKET, &gate_key(scan), Expect::Anything).await?)
    }

    /// The exclusions of a finished scan, which its decisions do not carry.
    pub async fn exclusions(&self, scan: Uuid) -> Result<Vec<String>, Failure> {
        Ok(self.get_shared(exclusions_key(scan)).await?.unwrap_or_default())
    }

    /// The number of topics in the last complete scan of a scope.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn last_topics(&self, target: &str, scope: &Scope) -> Result<Option<u64>, Failure> {
        Ok(self.get(&last_key(target, scope)).await?.map(|(topics, _)| topics))
    }
}

fn no_gate(scan: Uuid) -> Failure {
    Failure::new(Class::Invalid, format!("scan {scan} is unknown or has not finished; check the scan id and the store"))
}

pub(super) fn gate_key(scan: Uuid) -> String {
    format!("gate/{scan}")
}

fn exclusions_key(scan: Uuid) -> String {
    format!("{EXCLUSIONS}{scan}")
}

pub(super) fn last_key(target: &str, scope: &Scope) -> String {
    format!("last/{}", scope_key(target, scope))
}
