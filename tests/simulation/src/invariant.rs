//! The invariants that the simulation checks.

use std::fmt;

/// A property that must hold in every run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// An action starts only after its intent is synced to the audit log.
    IntentBeforeAction,
    /// No forged decision is executed.
    DecisionIsAuthentic,
    /// An executor starts each action at most once.
    ActionRunsOnce,
    /// The actions of a scan do not exceed `max_acts`.
    WithinMaxActs,
    /// The actions of a scan do not exceed `max_bytes`.
    WithinMaxBytes,
    /// The executor reads the resource between receiving a decision and executing it.
    ReadBeforeAction,
    /// An action starts only if the gate of its scan was open, or it was approved.
    GateIsOpen,
    /// An action of a stopped scan starts only if the operator was shown it, and has confirmed it.
    UnreviewedStaysStopped,
    /// Without faults, a confirmed action runs within minutes.
    ConfirmedActionRuns,
    /// Between two full scans, all triggered scans together do not exceed `max_acts`.
    WithinAllowance,
    /// At the end, `status` is clean only if the due work is done.
    StatusIsTrue,
    /// No action affects a protected resource.
    ProtectionIsRespected,
    /// The state of the resource justified the action when it was revalidated, or later.
    ActionIsDue,
    /// A subscriber is moved only after it has been idle for the configured time.
    SubscriberIsStale,
    /// A subscriber is moved only after its grace period.
    GracePeriodIsOver,
    /// A subscriber is never moved into the open range.
    OpenRangeIsKept,
    /// The independent safety check refuses no decision in a scanner.
    ScannerCheckPasses,
    /// The independent safety check refuses no decision in an executor.
    ExecutorCheckPasses,
    /// The fencing token of the leader never decreases.
    LeaderIsFenced,
    /// The fencing token of a gate never decreases.
    GateIsFenced,
    /// A scan ends with every shard, and omits topics only if it reports a failure.
    ScanIsComplete,
    /// A scan counts each shard and topic at most once.
    ShardCountsOnce,
    /// No existing resource is reported as deleted.
    AbsenceIsReal,
    /// No existing ledger is recorded as freed.
    FreedLedgerIsGone,
    /// At the end, every intent in an audit log has an outcome.
    IntentHasOutcome,
    /// At the end, every audit log verifies.
    AuditLogVerifies,
    /// At the end, everything that was due has been reclaimed.
    DueWorkIsDone,
    /// At the end, every queue is empty.
    QueuesDrain,
    /// At the end, no topic that an action loaded is still loaded.
    TopicsAreUnloaded,
    /// No task panics.
    NoPanic,
}

/// One occurrence of a broken invariant.
#[derive(Debug, Clone)]
pub struct Violation {
    /// The invariant that broke.
    pub invariant: Invariant,
    /// What was observed, and on which resource.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.detail)
    }
}
