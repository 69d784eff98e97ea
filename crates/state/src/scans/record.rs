//! What is kept about a finished scan beside its gate. It is written once, before the gate.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trimtab_bus::{BusError, Expect};
use trimtab_events::internal::shares::ResourceShares;
use trimtab_events::{Proposed, ScanRef, Scope, Trigger, key_of};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::action_lists::{ActionLists, pack, unpack};
use super::listed::ListedAction;
use super::{BUCKET, Gate, Scans};
use crate::documents::{bug, too_many_conflicts};

pub(super) const RECORDS: &str = "last/record/";

/// How the safety limits apply to a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ScanKind {
    /// Of the whole target, or of the timer's scope. It has its own limits, and renews the allowance.
    Full,
    /// Of a scope that an operator chose. It has its own limits.
    Manual,
    /// For an alert, a webhook or a revisit. It uses the allowance.
    Triggered,
    /// For `--follow`. It uses the allowance, and omits subscribers and repeated proposals.
    Followed,
}

impl ScanKind {
    pub fn of(trigger: Trigger, scope: &Scope) -> ScanKind {
        match trigger {
            Trigger::Change | Trigger::Due => ScanKind::Followed,
            _ if scope.is_all() => ScanKind::Full,
            Trigger::Timer | Trigger::CatchUp => ScanKind::Full,
            Trigger::Cli => ScanKind::Manual,
            Trigger::Nats | Trigger::Http | Trigger::Alert | Trigger::Revisit => ScanKind::Triggered,
        }
    }

    pub fn uses_allowance(self) -> bool {
        matches!(self, ScanKind::Triggered | ScanKind::Followed)
    }
}

pub(super) fn scope_key(target: &str, scope: &Scope) -> String {
    key_of(target, &serde_json::to_string(scope).unwrap_or_default())
}

/// The counts of a scan or shard that its report has no field for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActionCounts {
    /// The shards that these counts cover. A scanner of an earlier release adds none.
    pub shards: u64,
    pub shares: ResourceShares,
    pub marks: u64,
    /// The actions and marks in the lists that have no approval.
    pub listed: u64,
    /// The actions that an approval covers, without marks.
    pub approved: u64,
    /// A confirmation has started the scan, so it may run nothing else.
    pub only_approved: bool,
    /// The scans that were confirmed when this one started, each with the actions and marks that it covers.
    pub approvals: BTreeMap<Uuid, u64>,
}

impl ActionCounts {
    pub fn merge(&mut self, shard: &ActionCounts) {
        self.shards += 1;
        self.shares.merge(shard.shares);
        self.marks += shard.marks;
        self.listed += shard.listed;
        self.approved += shard.approved;
        shard.approvals.iter().for_each(|(scan, covered)| *self.approvals.entry(*scan).or_default() += covered);
    }
}

/// The kind of check that stopped a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopCause {
    /// `max_acts`, `max_bytes` or `max_share`.
    Volume,
    /// `max_shrink`, with the numbers of topics.
    Shrink {
        from: u64,
        to: u64,
    },
    ClockSkew,
    LedgerIds,
}

impl StopCause {
    /// Whether confirming this stop also answers `later`. An approval overrides no warning that was not shown.
    pub fn answers(self, later: StopCause) -> bool {
        later == StopCause::Volume || later == self
    }
}

/// Why a scan was stopped, and what confirming it approves.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Review {
    pub cause: StopCause,
    pub why: String,
    /// Set if earlier approvals cover every action.
    pub approved_by: Option<String>,
    pub pages: u32,
    /// The actions in the list, with their side effects and without marks.
    pub listed: Proposed,
    /// The actions that did not fit into the list.
    pub unlisted: u64,
    /// The scanner scans again after a confirmation, so executors need not keep the decisions.
    pub rescans: bool,
}

/// A finished scan.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ScanRecord {
    pub scan: ScanRef,
    pub target: String,
    /// The number of the cluster among those that had this target name.
    pub cluster: usize,
    pub scope: Scope,
    pub traceparent: Option<String>,
    /// The confirmed scans whose actions this one may run, and the number of its decisions that each covers.
    pub approvals: BTreeMap<Uuid, u64>,
    pub review: Option<Review>,
}

impl ScanRecord {
    /// `None` for a plan, a scan of an earlier release, and one whose documents were deleted.
    pub async fn read(scans: &Scans, scan: Uuid) -> Result<Option<ScanRecord>, Failure> {
        let document = scans.store.get(BUCKET, &format!("{RECORDS}{scan}")).await?;
        Ok(document.as_ref().map(unpack).transpose()?.and_then(|mut values| values.pop()))
    }

    /// Stores the record. If an earlier attempt to end the scan has stored one, returns that instead.
    pub async fn write_once(self, scans: &Scans) -> Result<ScanRecord, Failure> {
        let (key, value) = (format!("{RECORDS}{}", self.scan.id), pack(&serde_json::to_vec(&self).map_err(bug)?)?);
        match scans.store.put(BUCKET, &key, &value, Expect::Absent).await {
            Err(BusError::Conflict { .. }) => {
                ScanRecord::read(scans, self.scan.id).await?.ok_or_else(|| too_many_conflicts(BUCKET, &key))
            }
            written => Ok(written.map(|_| self)?),
        }
    }

    /// The actions that confirming the scan approves, by subject. `None` if it has no such list.
    pub async fn actions(&self, scans: &Scans) -> Result<Option<Vec<ListedAction>>, Failure> {
        let Some(review) = self.review.as_ref().filter(|_| self.needs_confirmation()) else { return Ok(None) };
        ActionLists(scans, self.scan.id).read_review(self.scan.fence, review.pages).await
    }

    /// The confirmed scans that cover one of its decisions.
    pub(super) fn used_approvals(&self) -> impl Iterator<Item = Uuid> {
        self.approvals.iter().filter(|(_, covered)| **covered > 0).map(|(scan, _)| *scan)
    }

    /// Whether a limit stopped an action that had no approval.
    pub fn needs_confirmation(&self) -> bool {
        self.review.as_ref().is_some_and(|review| review.approved_by.is_none())
    }

    /// The review, unless a user has stopped the scan since.
    pub(super) fn review_of(&self, gate: &Gate) -> Option<&Review> {
        self.review.as_ref().filter(|review| gate.closed().is_none_or(|why| why == review.why))
    }
}
