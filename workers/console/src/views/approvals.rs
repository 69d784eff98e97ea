//! Approved plans and their progress.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use trimtab_audit::internal::IN_PROGRESS;
use trimtab_runtime::internal::audit::AuditEvent;
use trimtab_runtime::journal::{Record, RecordKind};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::ApprovedView;
use crate::audit_index::ScanOutcomes;
use crate::{Console, PlanDispatcher};

/// An approved plan, without the outcomes that the audit log holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Approved {
    pub(crate) plan: Uuid,
    pub(crate) by: String,
    pub(crate) at_ms: i64,
    pub(crate) decisions: Option<u64>,
    /// No action of the plan starts after this time.
    pub(crate) expires_ms: Option<i64>,
    /// Counts by status of the decisions that the audit log lacks: dispatched to remote executors, or not started.
    pub(crate) unrecorded: BTreeMap<String, u64>,
    /// This process has dispatched every decision, or another process approved the plan.
    pub(crate) dispatched: bool,
}

/// The status of a decision that was sent to remote executors, which record its outcome. Released API value.
pub(crate) const DISPATCHED: &str = "handed on";

impl Approved {
    /// Reads an approval record.
    fn from_record(record: &Record) -> Option<Approved> {
        let AuditEvent::Approve(approval) = AuditEvent::of(record) else { return None };
        Some(Approved {
            plan: record.id.parse().ok()?,
            by: approval.by().to_owned(),
            at_ms: record.at_ms,
            decisions: approval.acts().zip(approval.marks()).map(|(acts, marks)| acts + marks),
            expires_ms: approval.expires_ms(),
            unrecorded: BTreeMap::new(),
            dispatched: true,
        })
    }

    /// Adds the plan's outcomes. `remote` is true if remote executors run the plan.
    fn view(self, outcomes: &ScanOutcomes, remote: bool, now_ms: i64) -> ApprovedView {
        let Approved { plan, by, at_ms, decisions, expires_ms, mut unrecorded, dispatched } = self;
        let sent = unrecorded.remove(DISPATCHED);
        let ended = outcomes.statuses.iter().filter(|(status, _)| *status != IN_PROGRESS).map(|(_, n)| n).sum::<u64>();
        let begun: u64 = outcomes.statuses.values().sum();
        // A decision that was sent to a remote executor may still run until it has an outcome or expires.
        let settled = decisions.is_some_and(|all| ended + unrecorded.values().sum::<u64>() >= all);
        let ended = dispatched && (settled || !remote || expires_ms.is_some_and(|expiry| now_ms > expiry));
        let mut all = outcomes.statuses.clone();
        unrecorded.into_iter().for_each(|(what, n)| *all.entry(what).or_default() += n);
        if let Some(waiting) = sent.map(|n| n.saturating_sub(begun)).filter(|n| *n > 0) {
            all.insert(DISPATCHED.to_owned(), waiting);
        }
        ApprovedView {
            plan,
            by,
            at_ms,
            decisions: decisions.unwrap_or(begun),
            came: all,
            freed_bytes: outcomes.bytes,
            ended,
        }
    }
}

/// The most recently approved plan.
#[derive(Default)]
pub(crate) struct LastApproval(pub(crate) Mutex<Option<Approved>>);

impl LastApproval {
    /// The user who approved `plan`, if it is the most recently approved one.
    pub(crate) fn approver_of(&self, plan: Uuid) -> Option<String> {
        self.last().filter(|last| last.plan == plan).map(|last| last.by)
    }

    fn last(&self) -> Option<Approved> {
        self.last_or(None)
    }

    fn last_or(&self, recorded: Option<&Approved>) -> Option<Approved> {
        let mut last = self.0.lock();
        // An approval that was read while the log was still being indexed may not be the last one.
        let is_outdated = |last: &Approved| {
            let is_fully_recorded = last.dispatched && last.unrecorded.is_empty();
            is_fully_recorded
                && recorded.is_some_and(|recorded| recorded.plan != last.plan && recorded.at_ms > last.at_ms)
        };
        if last.as_ref().is_none_or(is_outdated) {
            *last = recorded.cloned();
        }
        last.clone()
    }

    pub(crate) fn change(&self, plan: Uuid, by: impl FnOnce(&mut Approved)) {
        let mut last = self.0.lock();
        if let Some(last) = last.as_mut().filter(|last| last.plan == plan) {
            by(last);
        }
    }
}

impl Console {
    /// Approved plans with their outcomes, newest first.
    pub(crate) async fn approved(&self, most: usize) -> Result<Vec<ApprovedView>, Failure> {
        let (records, filter) = (self.audit_index.clone(), self.filter.clone());
        let found = self.blocking(move || records.last(filter.as_ref(), RecordKind::Approve, most)).await?;
        let mut known: Vec<_> = found.iter().rev().filter_map(|(record, _)| Approved::from_record(record)).collect();
        // After a restart only the audit log knows the last approval. A very recent approval is not indexed yet.
        let last = self.last_approval.last_or(known.first());
        known.retain(|one| last.as_ref().is_none_or(|last| last.plan != one.plan));
        known.splice(0..0, last);
        known.truncate(most);
        let records = self.audit_index.clone();
        let with_outcomes = move |one: Approved| Ok((records.outcomes(&one.plan.to_string())?, one));
        let all: Vec<_> =
            self.blocking(move || known.into_iter().map(with_outcomes).collect::<Result<_, Failure>>()).await?;
        Ok(all.into_iter().map(|(outcomes, one)| self.approved_view(one, &outcomes)).collect())
    }

    /// The most recently approved plan, if `outcomes` has outcomes for it. Does not block.
    pub(crate) fn approved_now(&self, outcomes: &BTreeMap<String, ScanOutcomes>) -> Option<ApprovedView> {
        let last = self.last_approval.last()?;
        let outcomes = outcomes.get(&last.plan.to_string())?;
        Some(self.approved_view(last, outcomes))
    }

    fn approved_view(&self, approved: Approved, outcomes: &ScanOutcomes) -> ApprovedView {
        let remote = matches!(self.parts.hands, PlanDispatcher::Signed { .. });
        approved.view(outcomes, remote, self.parts.clock.now_ms())
    }
}
