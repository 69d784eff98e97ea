//! Selects the bugs that the simulation's mutation tests inject. Not part of the public API.

use std::cell::Cell;

/// A bug that is injected wherever `mutant!` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutation {
    /// The executor acts although revalidation reached a different decision.
    IgnoreDifference,
    /// The executor uses the decision it received instead of the revalidated one.
    SkipRevalidation,
    /// The executor ignores a refusal by the safety check.
    SkipCheck,
    /// The executor records the intent under the id of the revalidated decision.
    UseRevalidatedId,
    /// The executor treats a failed read as a deleted resource.
    ReadErrorIsAbsence,
    /// The executor acts without recording the intent.
    SkipIntent,
    /// The executor acts on a scan that a safety limit stopped.
    IgnoreClosedGate,
    /// The executor accepts decisions from any sender.
    SkipSignature,
    /// The executor does not apply stored protections.
    IgnoreStoredProtections,
    /// The executor treats a finished action as new.
    ForgetFinishedAction,
    /// The executor treats an action in flight as new.
    ForgetRunningAction,
    /// The executor does not retry an outcome that it could not record.
    AbandonOpenIntent,
    /// The executor skips a decision from a slightly faster clock instead of waiting.
    DropEarlyDecision,
    /// A scanner takes the lead with an outdated fencing token.
    IgnoreLeaderFence,
    /// A scanner overwrites a gate with an outdated fencing token.
    IgnoreGateFence,
    /// A scanner treats a failed read as the end of the shard.
    IgnoreShardError,
    /// A scan counts a shard again.
    MergeShardTwice,
    /// A scan ends with one shard missing.
    FinishScanEarly,
    /// A reservation succeeds beyond `max_acts` and `max_bytes`.
    IgnoreBudget,
    /// An approval covers actions that were not shown.
    ApproveUnlisted,
    /// A confirmation starts no scan.
    SkipRescan,
    /// Each triggered scan gets a new allowance.
    RenewAllowance,
    /// `status` omits the stopped scans.
    HideStoppedScans,
    /// The retention rule reads an unknown close time as 1970.
    ZeroTimeInRules,
    /// The safety check reads an unknown close time as 1970.
    ZeroTimeInCheck,
    /// The grace period ends as soon as it starts.
    SkipGracePeriod,
    /// A subscriber's progress does not reset its idle time.
    IgnoreProgress,
    /// A subscriber is stale however short its idle time is.
    IgnoreIdleTime,
}

thread_local! {
    // A simulated cluster runs on one thread, so tests of different mutants can run concurrently.
    static ENABLED: Cell<&'static [Mutation]> = const { Cell::new(&[]) };
}

impl Mutation {
    /// Whether this mutation is enabled on the current thread.
    #[cfg(mutation_switches)]
    pub fn is_enabled(self) -> bool {
        ENABLED.get().contains(&self)
    }
}

/// Runs `work` with `mutations` enabled on the current thread. Returns `None` in a release build, which has no
/// switches.
pub fn with_mutations<T>(mutations: &'static [Mutation], work: impl FnOnce() -> T) -> Option<T> {
    cfg!(mutation_switches).then(|| {
        let previous = ENABLED.replace(mutations);
        let result = work();
        ENABLED.set(previous);
        result
    })
}
