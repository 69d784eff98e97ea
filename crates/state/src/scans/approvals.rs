//! Decides whether an approval lets a decision of a stopped scan run.
//!
//! An approval is the list of a stopped scan whose gate is confirmed. It applies to every scan of the target.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::Mutex;
use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{Decision, Proposed, Reason};
use trimtab_policy::internal::load::describe_effects;
use trimtab_policy::mutant;
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::listed::ListedAction;
use super::recent::TargetScans;
use super::record::{ScanRecord, StopCause};
use super::{Gate, Scans};

/// The reason code that names an action's approval.
pub const APPROVED: &str = "approved";

/// The lists in memory beyond those of approved scans.
const SPARE_LISTS: usize = 4;

/// A stopped scan with its list.
pub struct ReviewedScan {
    pub record: ScanRecord,
    actions: Vec<ListedAction>,
}

impl ReviewedScan {
    /// The action in the list that covers `later`.
    pub fn covering(&self, later: &ListedAction) -> Option<&ListedAction> {
        let index = self.actions.binary_search_by(|action| action.subject.cmp(&later.subject)).ok()?;
        Some(&self.actions[index]).filter(|action| action.covers(later))
    }

    /// Whether its approval applies to a scan of `cluster` that `cause` has stopped.
    pub fn answers(&self, cluster: usize, cause: StopCause) -> bool {
        self.record.cluster == cluster && self.record.review.as_ref().is_some_and(|review| review.cause.answers(cause))
    }
}

/// What the gate of its scan means for a decision.
pub enum Clearance {
    Open,
    Approved(Box<Approval>),
    /// No approval covers it. After one, a scan proposes it again.
    Unapproved,
    /// The gate is closed for this reason, and opening it starts no scan.
    Closed(String),
}

pub struct Approval {
    scan: Uuid,
    by: String,
    action: ListedAction,
    /// The totals of all approvals, by which a scan's budget grows.
    pub totals: Proposed,
}

impl Approval {
    /// Limits a decision to what was shown, and names the approver in it.
    pub fn apply(&self, decision: &mut Decision) {
        let Approval { scan, by, action, .. } = self;
        action.limit(decision);
        let listed = |effects: &LoadEffects| effects.to_reason(describe_effects(effects));
        decision.reasons.extend(action.side_effects.as_ref().map(listed));
        decision.reasons.push(Reason {
            rule: APPROVED.into(),
            says: format!("{by} approved the action by confirming scan {scan}"),
            inputs: [("by".into(), by.clone().into()), ("scan".into(), scan.to_string().into())].into(),
        });
    }
}

/// Reads approvals, and caches their lists, which never change.
#[derive(Clone)]
pub struct Approvals {
    scans: Scans,
    /// Most recently used first.
    cache: Arc<Mutex<VecDeque<Arc<ReviewedScan>>>>,
}

impl Approvals {
    pub fn new(scans: Scans) -> Approvals {
        Approvals { scans, cache: Arc::default() }
    }

    async fn load_one(&self, scan: Uuid) -> Result<Option<Arc<ReviewedScan>>, Failure> {
        let mut cache = self.cache.lock().await;
        let reviewed = match cache.iter().position(|one| one.record.scan.id == scan).and_then(|at| cache.remove(at)) {
            Some(cached) => cached,
            None => {
                let Some(record) = ScanRecord::read(&self.scans, scan).await? else { return Ok(None) };
                Arc::new(ReviewedScan { actions: record.actions(&self.scans).await?.unwrap_or_default(), record })
            }
        };
        cache.push_front(reviewed.clone());
        Ok(Some(reviewed))
    }

    /// The lists of those of `scans` that still exist.
    pub async fn load(&self, scans: Vec<Uuid>) -> Result<Vec<Arc<ReviewedScan>>, Failure> {
        let mut all = Vec::new();
        for scan in scans {
            all.extend(self.load_one(scan).await?);
        }
        self.cache.lock().await.truncate(all.len() + SPARE_LISTS);
        Ok(all)
    }

    /// `gate` is that of the decision's scan. Reads nothing if the scan was never stopped.
    pub async fn clearance(&self, gate: &Gate, decision: &Decision) -> Result<Clearance, Failure> {
        if gate.stopped.is_none() || mutant!(IgnoreClosedGate) {
            return Ok(Clearance::Open);
        }
        let closed = gate.closed().map(|why| Clearance::Closed(why.to_owned()));
        let Some(own) = self.load_one(gate.scan.id).await? else { return Ok(closed.unwrap_or(Clearance::Open)) };
        let Some(review) = own.record.review_of(gate) else { return Ok(closed.unwrap_or(Clearance::Open)) };
        let recent = TargetScans { scans: &self.scans, target: &own.record.target }.recent().await?;
        // A scanner may not have noticed the confirmation of this scan yet.
        let confirmed = closed.is_none().then_some(gate.scan.id).into_iter();
        let others = recent.approved().rev().filter(|scan| *scan != gate.scan.id);
        let lists = self.load(confirmed.chain(others).collect()).await?;
        let reviews = lists.iter().filter_map(|list| list.record.review.as_ref());
        let totals = reviews.fold(Proposed::default(), |sum, review| sum.and(review.listed));
        let later = ListedAction::of(decision);
        for list in lists.iter().filter(|list| list.answers(own.record.cluster, review.cause)) {
            let scan = list.record.scan.id;
            let covering = if mutant!(ApproveUnlisted) { Some(&later) } else { list.covering(&later) };
            if let Some(action) = covering.cloned()
                && let Some(by) = self.scans.gate(scan).await?.and_then(|gate| gate.confirmed_by)
            {
                return Ok(Clearance::Approved(Box::new(Approval { scan, by, action, totals })));
            }
        }
        Ok(closed.filter(|_| !review.rescans).unwrap_or(Clearance::Unapproved))
    }
}
