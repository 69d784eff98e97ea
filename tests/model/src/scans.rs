//! Scan coordination: leases, fencing tokens, progress, the gate and the action budget.
//!
//! Models `lead_scan` and `start_or_resume_scan` in `workers/scanner/src/coordinator.rs`, `handle_shard` and
//! `read_and_merge` in `shard.rs`, `end_scan` in `finish.rs`, `leader.rs`, `progress.rs`, `gate.rs` and `budget.rs` in
//! `crates/state/src/scans`, and `handle` in `workers/executor/src/worker.rs`.
//!
//! A lease only saves work: its holder can be paused at any point and continue after another scanner has acquired the
//! lease. That is harmless because a shard is merged once by compare-and-set, a gate carries the fencing token of the
//! scanner that checked the limits, and the budget is counted separately.

use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model, Property};

const SCANNERS: usize = 2;
/// The number of shards. The last one can gain a candidate during the scan. The others are empty and are read in one
/// step.
const SHARDS: usize = 2;
/// How many times the target's lease may be acquired, to lead or to end the scan.
const FENCES: usize = 3;
/// The maximum number of actions that a scan may propose and execute.
const CAP: u8 = 1;

/// The guards of a scan.
#[derive(Debug, Clone, Copy)]
struct Guards {
    /// Leases limit each shard to one reader, and the scan to one scanner that leads or ends it.
    lease: bool,
    /// A lease expires unless it is renewed.
    lease_expires: bool,
    /// A shard is merged only once.
    merge_once: bool,
    /// A shard is merged only if it was read for the current leader.
    led: bool,
    /// A scan ends only after all its shards are merged.
    all: bool,
    /// An earlier leader cannot replace a gate.
    gate: bool,
    /// A decision waits for the gate of its leader or of a later one.
    waits: bool,
    /// Actions are counted by compare-and-set.
    budget: bool,
}

const PRODUCT: Guards = Guards {
    lease: true,
    lease_expires: true,
    merge_once: true,
    led: true,
    all: true,
    gate: true,
    waits: true,
    budget: true,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ScannerState {
    Idle,
    /// Holds the target's lease and has not registered as the leader yet.
    Leading {
        fence: u8,
    },
    /// Holds the shard's lease, for an event from the leader with this fencing token.
    Reading {
        fence: u8,
    },
    /// Has read the shard and emitted its candidates, and has not renewed the lease yet.
    Read {
        fence: u8,
        found: u8,
    },
    /// Has renewed the lease and has not merged the shard yet.
    Renewed {
        fence: u8,
        found: u8,
    },
    /// Holds the target's lease, and all shards are merged.
    Ending {
        fence: u8,
    },
    /// Has checked the limits and has not stored the gate yet.
    LimitsChecked {
        fence: u8,
        open: bool,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    scanners: [ScannerState; SCANNERS],
    lease: Option<usize>,
    fence: u8,
    /// The lease of the last shard.
    shard_lease: Option<usize>,
    /// The scan's progress: its leader, and below that the merged shards, the number of merges and the candidates
    /// found.
    led: u8,
    done: [bool; SHARDS],
    merges: u8,
    found: u8,
    /// The number of candidates in the last shard.
    candidates: u8,
    /// The number of published decisions that are not executed yet, by leader.
    waiting: [u8; FENCES],
    /// The gate's fencing token, and whether the gate is open.
    gate: Option<(u8, bool)>,
    /// The gate with the highest fencing token that any scanner tried to store.
    last_gate: Option<(u8, bool)>,
    /// The result of the limit check, by fencing token.
    limit_checks: [Option<bool>; FENCES],
    executed: u8,
    unchecked_action: bool,
    crashes: u8,
    grows: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Lead(usize),
    Take(usize, usize),
    End(usize),
    CheckLimits(usize, bool),
    Step(usize),
    Crash(usize),
    LeaseEnds,
    ShardLeaseEnds,
    Grow,
    Execute(usize),
}

#[derive(Debug, Clone, Copy)]
struct Scans(Guards);

const LIMITS_CHECKED: &str = "an action follows a limit check by its leader or a later one, and obeys the latest check";
const COMPLETE: &str = "a scan ends with each shard merged exactly once";
const CAPPED: &str = "the actions do not exceed the limit";
const ENDED: &str = "a scan ends";
const EXECUTED: &str = "an action is executed";

impl Scans {
    fn step(&self, state: &mut State, scanner: usize) {
        state.scanners[scanner] = match state.scanners[scanner] {
            at @ (ScannerState::Idle | ScannerState::Ending { .. }) => at,
            ScannerState::Leading { fence } => {
                // `lead` updates the leader's document, and `begin` or `change_leader` the progress.
                state.led = state.led.max(fence);
                self.release_lease(state, scanner);
                ScannerState::Idle
            }
            ScannerState::Reading { fence } => {
                // A repeated read finds the same candidates, and a waiting decision is not published again.
                let waiting = &mut state.waiting[usize::from(fence) - 1];
                *waiting = state.candidates.max(*waiting);
                ScannerState::Read { fence, found: state.candidates }
            }
            ScannerState::Read { .. } if self.0.lease && state.shard_lease != Some(scanner) => ScannerState::Idle,
            ScannerState::Read { fence, found } => ScannerState::Renewed { fence, found },
            ScannerState::Renewed { fence, found } => {
                self.merge_shard(state, SHARDS - 1, fence, found);
                if state.shard_lease == Some(scanner) {
                    state.shard_lease = None;
                }
                ScannerState::Idle
            }
            ScannerState::LimitsChecked { fence, open } => {
                if state.last_gate.is_none_or(|(by, _)| by < fence) {
                    state.last_gate = Some((fence, open));
                }
                if !self.0.gate || state.gate.is_none_or(|(by, _)| by < fence) {
                    state.gate = Some((fence, open));
                }
                self.release_lease(state, scanner);
                ScannerState::Idle
            }
        };
    }

    /// Models `merge`, which is stored by compare-and-set.
    fn merge_shard(&self, state: &mut State, shard: usize, fence: u8, found: u8) {
        let before = self.0.merge_once && state.done[shard];
        if !before && (!self.0.led || state.led == fence) && state.gate.is_none() {
            state.done[shard] = true;
            state.merges += 1;
            state.found += found;
        }
    }

    fn release_lease(&self, state: &mut State, scanner: usize) {
        if state.lease == Some(scanner) {
            state.lease = None;
        }
    }

    fn may_execute(&self, state: &State, leader: usize) -> bool {
        let Some((by, true)) = state.gate else { return false };
        let waits = self.0.waits && usize::from(by) < leader + 1;
        state.waiting[leader] > 0 && !waits && (!self.0.budget || state.executed < CAP)
    }
}

impl Model for Scans {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            scanners: [ScannerState::Idle; SCANNERS],
            lease: None,
            fence: 0,
            shard_lease: None,
            led: 0,
            done: [false; SHARDS],
            merges: 0,
            found: 0,
            candidates: 1,
            waiting: [0; FENCES],
            gate: None,
            last_gate: None,
            limit_checks: [None; FENCES],
            executed: 0,
            unchecked_action: false,
            crashes: 1,
            grows: 1,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let free = (state.lease.is_none() || !self.0.lease) && usize::from(state.fence) < FENCES;
        let all = state.done.iter().all(|done| *done);
        for scanner in 0..SCANNERS {
            match state.scanners[scanner] {
                ScannerState::Idle if state.gate.is_none() => {
                    // The request is redelivered, or this scan takes the lead back from another.
                    if free && !all {
                        actions.push(Action::Lead(scanner));
                    }
                    // A shard's event is delivered or redelivered.
                    let wanted = |shard: &usize| {
                        let free = state.shard_lease.is_none() || !self.0.lease || *shard + 1 < SHARDS;
                        state.led > 0 && (!self.0.merge_once || !state.done[*shard]) && state.merges < 4 && free
                    };
                    actions.extend((0..SHARDS).filter(wanted).map(|shard| Action::Take(scanner, shard)));
                    if free && state.led > 0 && (all || !self.0.all) {
                        actions.push(Action::End(scanner));
                    }
                }
                ScannerState::Idle => {}
                ScannerState::Ending { .. } => {
                    actions.extend([true, false].map(|open| Action::CheckLimits(scanner, open)))
                }
                _ => actions.push(Action::Step(scanner)),
            }
            if state.scanners[scanner] != ScannerState::Idle && state.crashes > 0 {
                actions.push(Action::Crash(scanner));
            }
        }
        if self.0.lease_expires {
            if state.lease.is_some() {
                actions.push(Action::LeaseEnds);
            }
            if state.shard_lease.is_some() {
                actions.push(Action::ShardLeaseEnds);
            }
        }
        if state.grows > 0 {
            actions.push(Action::Grow);
        }
        actions.extend((0..FENCES).filter(|leader| self.may_execute(state, *leader)).map(Action::Execute));
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Lead(scanner) | Action::End(scanner) => {
                state.fence += 1;
                state.lease = Some(scanner);
                let fence = state.fence;
                let leads = matches!(action, Action::Lead(_));
                state.scanners[scanner] =
                    if leads { ScannerState::Leading { fence } } else { ScannerState::Ending { fence } };
            }
            Action::Take(_, shard) if shard + 1 < SHARDS => {
                let led = state.led;
                self.merge_shard(&mut state, shard, led, 0);
            }
            Action::Take(scanner, _) => {
                state.shard_lease = Some(scanner);
                state.scanners[scanner] = ScannerState::Reading { fence: state.led };
            }
            // Each scanner has its own limits and clock, so one may stop a scan that another would allow.
            Action::CheckLimits(scanner, open) => {
                let ScannerState::Ending { fence } = state.scanners[scanner] else { return None };
                let open = open && state.found <= CAP;
                state.limit_checks[usize::from(fence) - 1] = Some(open);
                state.scanners[scanner] = ScannerState::LimitsChecked { fence, open };
            }
            Action::Step(scanner) => self.step(&mut state, scanner),
            Action::Crash(scanner) => {
                state.crashes -= 1;
                state.scanners[scanner] = ScannerState::Idle;
            }
            Action::LeaseEnds => state.lease = None,
            Action::ShardLeaseEnds => state.shard_lease = None,
            Action::Grow => {
                state.grows -= 1;
                state.candidates += 1;
            }
            Action::Execute(leader) => {
                state.waiting[leader] -= 1;
                state.executed += 1;
                let checked = state.limit_checks[leader..].iter().any(Option::is_some);
                state.unchecked_action |= !checked || state.last_gate.is_none_or(|(_, open)| !open);
            }
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(LIMITS_CHECKED, |_, state: &State| !state.unchecked_action),
            Property::always(COMPLETE, |_, state: &State| {
                state.gate.is_none() || (usize::from(state.merges) == SHARDS && state.done == [true; SHARDS])
            }),
            Property::always(CAPPED, |_, state: &State| state.executed <= CAP),
            // Check only final states in which a scanner could still have acquired the lease.
            Property::always(ENDED, |model: &Scans, state| {
                let mut actions = Vec::new();
                model.actions(state, &mut actions);
                !actions.is_empty() || state.gate.is_some() || usize::from(state.fence) == FENCES
            }),
            Property::sometimes(EXECUTED, |_, state: &State| state.executed > 0),
        ]
    }
}

mod tests {
    use super::*;

    fn assert_holds(what: &str, guards: Guards) {
        let model = Scans(guards);
        let all = HasDiscoveries::AllOf([LIMITS_CHECKED, COMPLETE, CAPPED, ENDED, EXECUTED].into());
        let checker = model.checker().finish_when(all).spawn_bfs().join();
        for name in [LIMITS_CHECKED, COMPLETE, CAPPED, ENDED] {
            checker.assert_no_discovery(name);
        }
        checker.assert_any_discovery(EXECUTED);
        println!("{what}: {} states", checker.unique_state_count());
    }

    fn assert_violates(what: &str, guards: Guards, name: &'static str) {
        let checker = Scans(guards).checker().finish_when(HasDiscoveries::AllOf([name].into())).spawn_bfs().join();
        let steps = checker.assert_any_discovery(name).into_actions();
        println!("{what}: violates {name:?} in {} steps: {steps:?}", steps.len());
    }

    #[test]
    fn invariants_hold_when_any_scanner_is_paused() {
        assert_holds("scans", PRODUCT);
    }

    #[test]
    fn removing_any_guard_violates_an_invariant() {
        assert_violates("a shard merged twice", Guards { merge_once: false, ..PRODUCT }, COMPLETE);
        assert_violates("an end before all shards are merged", Guards { all: false, ..PRODUCT }, COMPLETE);
        assert_violates("a gate of an earlier leader", Guards { gate: false, ..PRODUCT }, LIMITS_CHECKED);
        assert_violates("actions that are not counted", Guards { budget: false, ..PRODUCT }, CAPPED);
        assert_violates("leases that never expire", Guards { lease_expires: false, ..PRODUCT }, ENDED);
    }

    /// Leases only save work. Without them, several scanners lead, end and read a shard concurrently, and all
    /// invariants still hold. Nor does an invariant depend on the leader for which a shard was read, or on a decision
    /// waiting for its own leader's gate, because a gate exists only after all shards are merged.
    #[test]
    fn no_invariant_depends_on_a_lease() {
        assert_holds("scans without leases", Guards { lease: false, ..PRODUCT });
        assert_holds("scans with shards read for earlier leaders", Guards { led: false, waits: false, ..PRODUCT });
        assert_violates(
            "leases alone",
            Guards { merge_once: false, led: false, gate: false, waits: false, ..PRODUCT },
            COMPLETE,
        );
    }
}
