//! The protocol that all actions share. A scan decides and the bus delivers the decision. An executor revalidates it,
//! logs the intent, calls the server and logs the outcome.
//!
//! The transitions correspond to this product code:
//! * `Scan`: `workers/scanner` emits candidates, and `workers/decider` publishes one decision per resource at a time
//!   ([`Guards::one_per_resource`]). This is one step, because a delay in either queue only makes the decision older.
//! * `Take`: `Executor::execute` checks the audit log for the decision ([`Guards::skip_finished`],
//!   [`Guards::close_intents`]) and claims it for one task of the process ([`Guards::claim`]).
//! * `Step`: `Executor::attempt_action` calls `observe` and `revalidate` ([`Guards::revalidate`]), then `record_intent`
//!   ([`Guards::record`]), then the target's `Act::act` ([`ActionKind::step`]).
//! * `Arrive`: a call reaches the server, possibly late or after its sender has crashed.
//! * `TimeOut`: the executor stops waiting for a response.
//! * `Close`: `Executor::close_open_intents`.
//!
//! Each fault occurs a bounded number of times: a process is killed, the bus redelivers a decision that is in progress
//! or acknowledged (after a late acknowledgement or a stream restore), the bus loses a decision, or a response is lost.
//! [`ActionKind::changes`] adds what other clients do.

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model, Property};

/// The maximum number of decisions: 2, and 1 more for the final scan that checks that due work completes.
pub(crate) const DECISIONS: usize = 3;
/// The number of executor tasks.
const TASKS: usize = 2;

/// A kind of action: the server state that it affects and the calls that it makes.
pub(crate) trait ActionKind: Copy + Debug + Eq + Hash + Send + Sync + 'static {
    /// The state of the server and its metadata.
    type World: Clone + Debug + Eq + Hash + Send + Sync;
    /// The result of reading the metadata.
    type Observation: Copy + Debug + Default + Eq + Hash + Send + Sync;
    /// The content of a decision.
    type Decision: Copy + Debug + Eq + Hash + Send + Sync;
    /// The progress of an action between its calls to the server.
    type Step: Copy + Debug + Default + Eq + Hash + Send + Sync;
    /// A request to the server.
    type Call: Copy + Debug + Eq + Hash + Send + Sync;
    /// A change made by the server or by another client.
    type Change: Copy + Debug + Eq + Hash + Send + Sync;

    /// The number of reads in one observation. Other clients may write between them.
    const READS: u8 = 1;
    /// Whether a decision may have at most one effect. If the server checks the call itself, a second call frees only
    /// what is due by then, which is safe.
    const ONE_EFFECT: bool = true;

    /// Returns the initial state.
    fn world(&self) -> Self::World;
    /// Performs read number `part` of an observation.
    fn read(&self, world: &Self::World, part: u8, observation: &mut Self::Observation);
    /// Applies the policy.
    fn decide(&self, observation: &Self::Observation) -> Option<Self::Decision>;
    /// Whether revalidation treats two decisions as equal (`describe_change` in `workers/executor/src/revalidate.rs`).
    fn is_same_decision(&self, previous: &Self::Decision, current: &Self::Decision) -> bool {
        previous == current
    }
    /// Lists the changes that are possible now.
    fn changes(&self, world: &Self::World, changes: &mut Vec<Self::Change>);
    /// Applies a change.
    fn change(&self, world: &mut Self::World, change: Self::Change);
    /// Performs the next step of an action in `task`.
    fn step(&self, world: &mut Self::World, task: u8, decision: &Self::Decision, step: Self::Step) -> Next<Self>;
    /// Applies a call that reaches the server.
    fn apply_call(&self, world: &mut Self::World, call: Self::Call) -> Effect;
    /// Handles a call that is lost in transit.
    fn lose_call(&self, _world: &mut Self::World, _call: Self::Call) {}
    /// Returns how an action continues when it gets no response.
    fn after_timeout(&self, _step: Self::Step) -> Next<Self> {
        Next::End
    }
    /// Closes the connections of `task`, which has crashed.
    fn disconnect(&self, _world: &mut Self::World, _task: u8) {}
    /// Models `Act::tidy`, which runs after a crash.
    fn tidy(&self, _world: &mut Self::World) {}
    /// Lets the system settle: the server persists its in-memory state and clients disconnect.
    fn quiesce(&self, _world: &mut Self::World) {}
    /// Whether due work remains after the system has settled.
    fn has_due_work(&self, world: &Self::World) -> bool {
        self.decide(&observe(self, world)).is_some()
    }
}

/// Performs all reads of an observation atomically.
fn observe<K: ActionKind>(kind: &K, world: &K::World) -> K::Observation {
    let mut observation = K::Observation::default();
    for part in 0..K::READS {
        kind.read(world, part, &mut observation);
    }
    observation
}

/// How an action continues.
pub(crate) enum Next<K: ActionKind> {
    /// Continue with this step.
    Go(K::Step),
    /// Send the call, and continue with this step after the response.
    Send(K::Call, K::Step),
    /// The action is finished.
    End,
}

/// The effect of a call on the server.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Effect {
    /// The server's state changed.
    pub(crate) changed: bool,
    /// Data that is still needed was deleted.
    pub(crate) data_loss: bool,
    /// A client was disturbed, without a permanent loss.
    pub(crate) disruption: bool,
}

/// The workers' guards, which apply to every action. The product has all of them except the lease.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Guards {
    /// The executor reads the resource and decides again before it executes the action.
    pub(crate) revalidate: bool,
    /// The intent is in the audit log before the first call.
    pub(crate) record: bool,
    /// Only one task of a process executes a decision at a time.
    pub(crate) claim: bool,
    /// A decision with a logged outcome is not executed again.
    pub(crate) skip_finished: bool,
    /// An intent without an outcome is verified by reading the resource, and is not executed again.
    pub(crate) close_intents: bool,
    /// The bus holds one decision per resource at a time.
    pub(crate) one_per_resource: bool,
    /// Not in the product: the executor holds a lease on the resource and checks its fencing token just before the
    /// call.
    pub(crate) lease: bool,
}

impl Guards {
    /// The guards that the product has.
    pub(crate) const PRODUCT: Guards = Guards {
        revalidate: true,
        record: true,
        claim: true,
        skip_finished: true,
        close_intents: true,
        one_per_resource: true,
        lease: false,
    };
}

/// How many times each fault may occur.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Faults {
    /// A process is killed and restarted.
    pub(crate) crashes: u8,
    /// The bus redelivers a decision.
    pub(crate) redeliveries: u8,
    /// The bus loses a decision.
    pub(crate) lost: u8,
    /// A response is lost.
    pub(crate) timeouts: u8,
}

/// The model of one kind of action.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Protocol<K: ActionKind> {
    pub(crate) kind: K,
    pub(crate) guards: Guards,
    pub(crate) faults: Faults,
    /// Whether both tasks run in one process and share an audit log. Otherwise each has its own.
    pub(crate) one_process: bool,
    /// The maximum number of scans that produce a decision.
    pub(crate) scans: u8,
    /// Whether a call may reach the server after its sender was killed, restarted and verified the result.
    pub(crate) late_calls: bool,
}

impl<K: ActionKind> Protocol<K> {
    /// The product's guards, with one decision and each fault at most once.
    pub(crate) fn new(kind: K) -> Protocol<K> {
        let faults = Faults { crashes: 1, redeliveries: 1, lost: 1, timeouts: 1 };
        Protocol { kind, guards: Guards::PRODUCT, faults, one_process: false, scans: 1, late_calls: true }
    }

    /// Allows two decisions: in sequence, or concurrently without [`Guards::one_per_resource`].
    pub(crate) fn with_two_decisions(self) -> Protocol<K> {
        Protocol { scans: 2, ..self }
    }

    /// Replaces the workers' guards.
    pub(crate) fn with_guards(self, guards: Guards) -> Protocol<K> {
        Protocol { guards, ..self }
    }

    fn process(&self, task: usize) -> usize {
        if self.one_process { 0 } else { task }
    }
}

/// The state of a decision on the bus.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum QueueState {
    Waiting,
    Taken,
    /// Acknowledged, rejected or lost.
    Gone,
}

/// What an audit log contains for a decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Logged {
    Nothing,
    Begun,
    Ended,
}

/// The state of an executor task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum TaskState<K: ActionKind> {
    Idle,
    Revalidating {
        d: u8,
        part: u8,
        observation: K::Observation,
    },
    Revalidated {
        d: u8,
        decision: K::Decision,
    },
    Executing {
        d: u8,
        decision: K::Decision,
        step: K::Step,
    },
    Waiting {
        d: u8,
        decision: K::Decision,
        step: K::Step,
    },
    /// The action has finished or its intent was found open. The task reads the resource and logs the outcome.
    Verifying {
        d: u8,
        tidy: bool,
    },
    /// The outcome is logged.
    Recorded {
        d: u8,
    },
}

impl<K: ActionKind> TaskState<K> {
    fn decision_index(&self) -> Option<usize> {
        match self {
            TaskState::Idle => None,
            TaskState::Revalidating { d, .. }
            | TaskState::Revalidated { d, .. }
            | TaskState::Executing { d, .. }
            | TaskState::Waiting { d, .. }
            | TaskState::Verifying { d, .. }
            | TaskState::Recorded { d } => Some(usize::from(*d)),
        }
    }
}

/// A call in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Sent<K: ActionKind> {
    d: u8,
    by: u8,
    /// Whether a task is waiting for the response.
    awaited: bool,
    call: K::Call,
}

/// A bit set of violated invariants.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Violations(u8);

impl Violations {
    const DATA_LOSS: u8 = 1;
    const UNRECORDED: u8 = 2;
    const NOT_DUE: u8 = 4;
    const REPEATED_EFFECT: u8 = 8;
    const RECORDED_TWICE: u8 = 16;
    const DISRUPTION: u8 = 32;

    fn set_if(&mut self, bit: u8, condition: bool) {
        if condition {
            self.0 |= bit;
        }
    }
}

/// The complete state of the model.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct State<K: ActionKind> {
    world: K::World,
    scans: u8,
    faults: [u8; 4],
    decisions: [Option<(K::Decision, QueueState)>; DECISIONS],
    tasks: [TaskState<K>; TASKS],
    /// Whether each task's decision was due at some time since the task received it.
    was_due: [bool; TASKS],
    journals: [[Logged; DECISIONS]; TASKS],
    sent: Vec<Sent<K>>,
    /// The lease holder, the latest fencing token, and each task's own token.
    lease: (Option<u8>, u8, [u8; TASKS]),
    effects: [u8; DECISIONS],
    violations: Violations,
}

/// A transition of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transition<C> {
    Scan,
    Take { task: u8, d: u8 },
    Close { task: u8, d: u8 },
    Step { task: u8 },
    Arrive { call: u8 },
    Requeue { d: u8 },
    // The remaining transitions are faults and external changes, which need not occur.
    LoseCall { call: u8 },
    Crash { process: u8 },
    Redeliver { d: u8 },
    LoseDecision { d: u8 },
    TimeOut { task: u8 },
    LeaseEnds,
    Change(C),
}

const CRASHES: usize = 0;
const REDELIVERIES: usize = 1;
const LOST: usize = 2;
const TIMEOUTS: usize = 3;

impl<K: ActionKind> Protocol<K> {
    fn is_in_progress(&self, state: &State<K>, d: usize) -> bool {
        state.tasks.iter().any(|at| at.decision_index() == Some(d))
    }

    /// Whether a call for the decision is in flight with no task waiting for it.
    fn has_abandoned_call(&self, state: &State<K>, d: usize) -> bool {
        state.sent.iter().any(|sent| usize::from(sent.d) == d && !sent.awaited)
    }

    /// Whether no task in the same process has claimed the decision.
    fn is_unclaimed(&self, state: &State<K>, task: usize, d: usize) -> bool {
        let same_process = |other: usize| self.process(other) == self.process(task);
        !self.guards.claim
            || !(0..TASKS).any(|other| same_process(other) && state.tasks[other].decision_index() == Some(d))
    }

    /// Whether a scan would produce a decision that the bus accepts. Any other scan changes nothing.
    fn scan_would_publish(&self, state: &State<K>) -> bool {
        let outstanding = state.decisions.iter().flatten().any(|(_, queued)| *queued != QueueState::Gone);
        let has_capacity =
            state.decisions.iter().any(Option::is_none) && !(self.guards.one_per_resource && outstanding);
        state.scans > 0 && has_capacity && self.kind.decide(&observe(&self.kind, &state.world)).is_some()
    }

    /// Whether all tasks are idle and have logged nothing, so that it does not matter which one starts.
    fn tasks_are_symmetric(&self, state: &State<K>) -> bool {
        let fresh = |task: usize| {
            let journal = &state.journals[self.process(task)];
            state.tasks[task] == TaskState::Idle && journal.iter().all(|logged| *logged == Logged::Nothing)
        };
        (0..TASKS).all(fresh)
    }

    /// Lists the transitions of normal operation.
    fn normal_transitions(&self, state: &State<K>, actions: &mut Vec<Transition<K::Change>>) {
        if self.scan_would_publish(state) {
            actions.push(Transition::Scan);
        }
        for task in 0..if self.tasks_are_symmetric(state) { 1 } else { TASKS } {
            let number = task as u8;
            match &state.tasks[task] {
                TaskState::Idle => {
                    for d in 0..DECISIONS {
                        let waits = matches!(state.decisions[d], Some((_, QueueState::Waiting)));
                        let leased = !self.guards.lease || state.lease.0.is_none();
                        let settled = self.late_calls || !self.has_abandoned_call(state, d);
                        if waits && leased && settled && self.is_unclaimed(state, task, d) {
                            actions.push(Transition::Take { task: number, d: d as u8 });
                        }
                        let open = state.journals[self.process(task)][d] == Logged::Begun;
                        if open && settled && self.guards.close_intents && self.is_unclaimed(state, task, d) {
                            actions.push(Transition::Close { task: number, d: d as u8 });
                        }
                    }
                }
                TaskState::Waiting { .. } => {}
                _ => actions.push(Transition::Step { task: number }),
            }
        }
        for call in 0..state.sent.len() {
            actions.push(Transition::Arrive { call: call as u8 });
        }
        for d in 0..DECISIONS {
            if matches!(state.decisions[d], Some((_, QueueState::Taken))) && !self.is_in_progress(state, d) {
                actions.push(Transition::Requeue { d: d as u8 });
            }
        }
    }

    /// Lists the possible faults and external changes.
    fn fault_transitions(&self, state: &State<K>, actions: &mut Vec<Transition<K::Change>>) {
        for (call, sent) in state.sent.iter().enumerate() {
            if !sent.awaited {
                actions.push(Transition::LoseCall { call: call as u8 });
            }
        }
        if state.faults[CRASHES] > 0 {
            for process in 0..if self.one_process { 1 } else { TASKS } {
                if (0..TASKS).any(|task| self.process(task) == process && state.tasks[task] != TaskState::Idle) {
                    actions.push(Transition::Crash { process: process as u8 });
                }
            }
        }
        for d in 0..DECISIONS {
            let Some((_, queued)) = state.decisions[d] else { continue };
            if state.faults[REDELIVERIES] > 0 && queued != QueueState::Waiting {
                actions.push(Transition::Redeliver { d: d as u8 });
            }
            if state.faults[LOST] > 0 && queued != QueueState::Gone {
                actions.push(Transition::LoseDecision { d: d as u8 });
            }
        }
        for task in 0..TASKS {
            if state.faults[TIMEOUTS] > 0 && matches!(state.tasks[task], TaskState::Waiting { .. }) {
                actions.push(Transition::TimeOut { task: task as u8 });
            }
        }
        if self.guards.lease && state.lease.0.is_some() {
            actions.push(Transition::LeaseEnds);
        }
        let mut changes = Vec::new();
        self.kind.changes(&state.world, &mut changes);
        actions.extend(changes.into_iter().map(Transition::Change));
    }

    fn set_queue_state(&self, state: &mut State<K>, d: usize, to: QueueState) {
        if let Some((_, queued)) = &mut state.decisions[d] {
            *queued = to;
        }
    }

    fn release(&self, state: &mut State<K>, task: usize) {
        if self.guards.lease && state.lease.0 == Some(task as u8) {
            state.lease.0 = None;
        }
    }

    fn start_decision(&self, state: &mut State<K>, task: usize, d: usize) {
        let Some((decision, _)) = state.decisions[d] else { return };
        if self.guards.lease {
            state.lease.1 += 1;
            state.lease.0 = Some(task as u8);
            state.lease.2[task] = state.lease.1;
        }
        state.was_due[task] = false;
        let d = d as u8;
        state.tasks[task] = match state.journals[self.process(task)][usize::from(d)] {
            Logged::Ended if self.guards.skip_finished => TaskState::Recorded { d },
            Logged::Begun if self.guards.close_intents => TaskState::Verifying { d, tidy: true },
            _ if self.guards.revalidate => {
                TaskState::Revalidating { d, part: 0, observation: K::Observation::default() }
            }
            _ => TaskState::Revalidated { d, decision },
        };
    }

    fn record(&self, state: &mut State<K>, task: usize, d: u8, what: Logged) {
        let logged = &mut state.journals[self.process(task)][usize::from(d)];
        // Detect a second intent or a second outcome.
        let duplicate = if what == Logged::Begun { *logged != Logged::Nothing } else { *logged == Logged::Ended };
        *logged = what;
        state.violations.set_if(Violations::RECORDED_TWICE, duplicate);
    }

    fn step(&self, state: &mut State<K>, task: usize) {
        let at = state.tasks[task];
        state.tasks[task] = match at {
            TaskState::Idle | TaskState::Waiting { .. } => at,
            TaskState::Revalidating { d, part, mut observation } => {
                self.kind.read(&state.world, part, &mut observation);
                if part + 1 < K::READS {
                    TaskState::Revalidating { d, part: part + 1, observation }
                } else {
                    let previous = state.decisions[usize::from(d)].map(|(decision, _)| decision);
                    match (self.kind.decide(&observation), previous) {
                        (Some(current), Some(previous)) if self.kind.is_same_decision(&previous, &current) => {
                            TaskState::Revalidated { d, decision: current }
                        }
                        // The resource changed, so the task logs the action as skipped.
                        _ => {
                            self.record(state, task, d, Logged::Ended);
                            TaskState::Recorded { d }
                        }
                    }
                }
            }
            TaskState::Revalidated { d, decision } => {
                if self.guards.record {
                    self.record(state, task, d, Logged::Begun);
                }
                TaskState::Executing { d, decision, step: K::Step::default() }
            }
            TaskState::Executing { d, decision, step } => {
                match self.kind.step(&mut state.world, task as u8, &decision, step) {
                    Next::Go(step) => TaskState::Executing { d, decision, step },
                    Next::End => TaskState::Verifying { d, tidy: false },
                    Next::Send(..) if self.guards.lease && state.lease.2[task] != state.lease.1 => {
                        TaskState::Verifying { d, tidy: false }
                    }
                    Next::Send(call, step) => {
                        let logged = state.journals[self.process(task)][usize::from(d)];
                        state.violations.set_if(Violations::UNRECORDED, logged == Logged::Nothing);
                        state.violations.set_if(Violations::NOT_DUE, K::READS == 1 && !state.was_due[task]);
                        state.sent.push(Sent { d, by: task as u8, awaited: true, call });
                        TaskState::Waiting { d, decision, step }
                    }
                }
            }
            TaskState::Verifying { d, tidy } => {
                if tidy {
                    self.kind.tidy(&mut state.world);
                }
                if !self.guards.record && state.journals[self.process(task)][usize::from(d)] == Logged::Nothing {
                    self.record(state, task, d, Logged::Begun);
                }
                self.record(state, task, d, Logged::Ended);
                TaskState::Recorded { d }
            }
            TaskState::Recorded { d } => {
                self.set_queue_state(state, usize::from(d), QueueState::Gone);
                self.release(state, task);
                TaskState::Idle
            }
        };
    }

    fn apply_transition(&self, state: &mut State<K>, action: Transition<K::Change>) {
        match action {
            Transition::Scan => {
                state.scans -= 1;
                let decision = self.kind.decide(&observe(&self.kind, &state.world));
                if let Some(free) = state.decisions.iter_mut().find(|slot| slot.is_none()) {
                    *free = decision.map(|decision| (decision, QueueState::Waiting));
                }
            }
            Transition::Take { task, d } => {
                self.set_queue_state(state, usize::from(d), QueueState::Taken);
                self.start_decision(state, usize::from(task), usize::from(d));
            }
            Transition::Close { task, d } => state.tasks[usize::from(task)] = TaskState::Verifying { d, tidy: true },
            Transition::Step { task } => self.step(state, usize::from(task)),
            Transition::Arrive { call } => {
                let Sent { d, by, awaited, call } = state.sent.remove(usize::from(call));
                let effect = self.kind.apply_call(&mut state.world, call);
                if effect.changed {
                    let effects = &mut state.effects[usize::from(d)];
                    *effects = (*effects + 1).min(2);
                    state.violations.set_if(Violations::REPEATED_EFFECT, K::ONE_EFFECT && *effects > 1);
                }
                state.violations.set_if(Violations::DATA_LOSS, effect.data_loss);
                state.violations.set_if(Violations::DISRUPTION, effect.disruption);
                let task = &mut state.tasks[usize::from(by)];
                if let (true, TaskState::Waiting { d, decision, step }) = (awaited, *task) {
                    *task = TaskState::Executing { d, decision, step };
                }
            }
            Transition::Requeue { d } => self.set_queue_state(state, usize::from(d), QueueState::Waiting),
            Transition::LoseCall { call } => {
                let sent = state.sent.remove(usize::from(call));
                self.kind.lose_call(&mut state.world, sent.call);
            }
            Transition::Crash { process } => {
                state.faults[CRASHES] -= 1;
                for task in (0..TASKS).filter(|task| self.process(*task) == usize::from(process)) {
                    state.tasks[task] = TaskState::Idle;
                    for sent in state.sent.iter_mut().filter(|sent| usize::from(sent.by) == task) {
                        sent.awaited = false;
                    }
                    self.kind.disconnect(&mut state.world, task as u8);
                    self.release(state, task);
                }
            }
            Transition::Redeliver { d } => {
                state.faults[REDELIVERIES] -= 1;
                self.set_queue_state(state, usize::from(d), QueueState::Waiting);
            }
            Transition::LoseDecision { d } => {
                state.faults[LOST] -= 1;
                self.set_queue_state(state, usize::from(d), QueueState::Gone);
            }
            Transition::TimeOut { task } => {
                state.faults[TIMEOUTS] -= 1;
                let task = usize::from(task);
                for sent in state.sent.iter_mut().filter(|sent| usize::from(sent.by) == task) {
                    sent.awaited = false;
                }
                if let TaskState::Waiting { d, decision, step } = state.tasks[task] {
                    state.tasks[task] = match self.kind.after_timeout(step) {
                        Next::Go(step) => TaskState::Executing { d, decision, step },
                        _ => TaskState::Verifying { d, tidy: false },
                    };
                }
            }
            Transition::LeaseEnds => state.lease.0 = None,
            Transition::Change(change) => self.kind.change(&mut state.world, change),
        }
        // Track whether each task's decision is due at this moment.
        if K::READS == 1 {
            let due = self.kind.decide(&observe(&self.kind, &state.world));
            for task in 0..TASKS {
                let Some(d) = state.tasks[task].decision_index() else {
                    state.was_due[task] = false;
                    continue;
                };
                if let (Some(current), Some((previous, _))) = (&due, &state.decisions[d]) {
                    state.was_due[task] |= self.kind.is_same_decision(previous, current);
                }
            }
        }
    }

    /// Whether all work completes once faults and external changes stop and one more scan runs.
    fn completes_due_work(&self, state: &State<K>) -> bool {
        let mut state = state.clone();
        state.scans = 1;
        let mut actions = Vec::new();
        for _ in 0..100 {
            if state.tasks.iter().all(|at| *at == TaskState::Idle) {
                self.kind.quiesce(&mut state.world);
            }
            actions.clear();
            self.normal_transitions(&state, &mut actions);
            // Scan only when no other transition is possible.
            let Some(next) = actions.iter().rev().find(|a| **a != Transition::Scan).or(actions.first()) else { break };
            let next = *next;
            self.apply_transition(&mut state, next);
        }
        let idle = state.tasks.iter().all(|at| *at == TaskState::Idle) && state.sent.is_empty();
        let open = state.journals.iter().flatten().any(|logged| *logged == Logged::Begun);
        let waits = state.decisions.iter().flatten().any(|(_, queued)| *queued != QueueState::Gone);
        idle && !open && !waits && !self.kind.has_due_work(&state.world)
    }
}

pub(crate) const SAFE: &str = "no needed data is deleted";
pub(crate) const UNDISTURBED: &str = "no client is disturbed";
pub(crate) const RECORDED: &str = "every call follows a logged intent";
pub(crate) const DUE: &str = "the action was due at some time after its decision was received";
pub(crate) const ONCE: &str = "a decision has at most one effect";
pub(crate) const ONE_RECORD: &str = "an audit log starts and ends each action once";
pub(crate) const DONE: &str = "due work completes after the faults stop";
/// Must be reachable, or the invariants would hold vacuously.
pub(crate) const FREES: &str = "something is freed";

impl<K: ActionKind> Model for Protocol<K> {
    type State = State<K>;
    type Action = Transition<K::Change>;

    fn init_states(&self) -> Vec<State<K>> {
        let Faults { crashes, redeliveries, lost, timeouts } = self.faults;
        vec![State {
            world: self.kind.world(),
            scans: self.scans,
            faults: [crashes, redeliveries, lost, timeouts],
            decisions: [None; DECISIONS],
            tasks: [TaskState::Idle; TASKS],
            was_due: [false; TASKS],
            journals: [[Logged::Nothing; DECISIONS]; TASKS],
            sent: Vec::new(),
            lease: (None, 0, [0; TASKS]),
            effects: [0; DECISIONS],
            violations: Violations::default(),
        }]
    }

    fn actions(&self, state: &State<K>, actions: &mut Vec<Transition<K::Change>>) {
        self.normal_transitions(state, actions);
        self.fault_transitions(state, actions);
    }

    fn next_state(&self, last: &State<K>, action: Transition<K::Change>) -> Option<State<K>> {
        let mut state = last.clone();
        self.apply_transition(&mut state, action);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn is_intact<K: ActionKind>(state: &State<K>, what: u8) -> bool {
            state.violations.0 & what == 0
        }
        vec![
            Property::always(SAFE, |_, state| is_intact(state, Violations::DATA_LOSS)),
            Property::always(UNDISTURBED, |_, state| is_intact(state, Violations::DISRUPTION)),
            Property::always(RECORDED, |_, state| is_intact(state, Violations::UNRECORDED)),
            Property::always(DUE, |_, state| is_intact(state, Violations::NOT_DUE)),
            Property::always(ONCE, |_, state| is_intact(state, Violations::REPEATED_EFFECT)),
            Property::always(ONE_RECORD, |_, state| is_intact(state, Violations::RECORDED_TWICE)),
            Property::always(DONE, |model: &Protocol<K>, state: &State<K>| {
                if !state.sent.is_empty() || state.tasks.iter().any(|at| *at != TaskState::Idle) {
                    return true;
                }
                let mut actions = Vec::new();
                model.normal_transitions(state, &mut actions);
                // Check only states without normal transitions, because every other state leads to one.
                !actions.is_empty() || model.completes_due_work(state)
            }),
            Property::sometimes(FREES, |_, state: &State<K>| state.effects != [0; DECISIONS]),
        ]
    }
}

/// Explores every state and asserts all invariants except those in `except`. Prints the number of states.
pub(crate) fn assert_holds<K: ActionKind>(what: &str, model: Protocol<K>, except: &[&str]) {
    let begun = std::time::Instant::now();
    let names: Vec<&'static str> = model.properties().iter().map(|property| property.name).collect();
    let all = HasDiscoveries::AllOf(names.iter().copied().collect());
    let checker = model.checker().threads(2).finish_when(all).spawn_bfs().join();
    for name in names.iter().filter(|name| !except.contains(name)) {
        if *name == FREES {
            checker.assert_any_discovery(name);
        } else {
            checker.assert_no_discovery(name);
        }
    }
    assert!(checker.is_done());
    println!("{what}: {} states, {:.1} s", checker.unique_state_count(), begun.elapsed().as_secs_f64());
}

/// Finds a shortest trace that violates the invariant, and prints and returns it.
pub(crate) fn assert_violates<K: ActionKind>(
    what: &str,
    model: Protocol<K>,
    name: &'static str,
) -> Vec<Transition<K::Change>> {
    let checker = model.checker().threads(2).finish_when(HasDiscoveries::AllOf([name].into())).spawn_bfs().join();
    let steps = checker.assert_any_discovery(name).into_actions();
    println!("{what}: violates {name:?} in {} steps: {steps:?}", steps.len());
    steps
}
