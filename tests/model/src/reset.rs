//! Moves a JetStream consumer. The server executes a reset even if a client is using the consumer, so the call is
//! unguarded and a rule must allow it explicitly.
//!
//! Models `crates/targets/src/jetstream/act.rs`: check, pause, probe for a few seconds, check again, reset, resume. A
//! paused consumer delivers nothing, and pull requests wait where the executor can see them. A client that arrives
//! between the last check and the call is still missed.

use crate::protocol::{ActionKind, Effect, Next};

/// The position to which an abandoned consumer is moved.
const END: u8 = 3;

/// The guards of the action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Reset {
    /// Pause the consumer during the action.
    pub(crate) pause: bool,
    /// Check the consumer again while it is paused.
    pub(crate) probe: bool,
    /// Make the call only well before the pause expires, and do not resume while the call may still arrive.
    pub(crate) pause_outlasts_call: bool,
}

impl Reset {
    /// The product's guards.
    pub(crate) const PRODUCT: Reset = Reset { pause: true, probe: true, pause_outlasts_call: true };
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Consumer {
    floor: u8,
    /// A client is waiting for messages.
    waiting: bool,
    /// The task that paused the consumer.
    paused: Option<u8>,
    /// The tasks that are about to make the call.
    about_to_call: [bool; 2],
    in_flight: u8,
    connects: u8,
    consumes: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observation {
    floor: u8,
    used: bool,
    paused: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Decision {
    from: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    Connect,
    Consume,
    Leave,
    /// The pause expires by the server's clock.
    PauseEnds,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    #[default]
    Check,
    Pause,
    Probe,
    Call,
    Resume,
}

impl ActionKind for Reset {
    type World = Consumer;
    type Observation = Observation;
    type Decision = Decision;
    type Step = Step;
    type Call = Decision;
    type Change = Change;

    fn world(&self) -> Consumer {
        Consumer {
            floor: 0,
            waiting: false,
            paused: None,
            about_to_call: [false; 2],
            in_flight: 0,
            connects: 2,
            consumes: 2,
        }
    }

    fn read(&self, consumer: &Consumer, _part: u8, observation: &mut Observation) {
        *observation = Observation { floor: consumer.floor, used: consumer.waiting, paused: consumer.paused.is_some() };
    }

    fn decide(&self, observation: &Observation) -> Option<Decision> {
        // A consumer that has moved has no idle history.
        (observation.floor == 0 && !observation.used && !observation.paused).then_some(Decision { from: 0 })
    }

    fn changes(&self, now: &Consumer, changes: &mut Vec<Change>) {
        if now.connects > 0 && !now.waiting {
            changes.push(Change::Connect);
        }
        if now.waiting {
            changes.push(Change::Leave);
            if now.paused.is_none() && now.consumes > 0 && now.floor < END {
                changes.push(Change::Consume);
            }
        }
        let call_pending = self.pause_outlasts_call && (now.in_flight > 0 || now.about_to_call != [false; 2]);
        if now.paused.is_some() && !call_pending {
            changes.push(Change::PauseEnds);
        }
    }

    fn change(&self, now: &mut Consumer, change: Change) {
        match change {
            Change::Connect => {
                now.connects -= 1;
                now.waiting = true;
            }
            Change::Consume => {
                now.consumes -= 1;
                now.floor += 1;
            }
            Change::Leave => now.waiting = false,
            Change::PauseEnds => now.paused = None,
        }
    }

    fn step(&self, now: &mut Consumer, task: u8, decision: &Decision, step: Step) -> Next<Self> {
        let idle = now.floor == decision.from && !now.waiting;
        match step {
            Step::Check if !idle || now.paused.is_some() => Next::End,
            Step::Check if !self.pause => Next::Go(Step::Probe),
            Step::Check => Next::Go(Step::Pause),
            Step::Pause => {
                now.paused = Some(task);
                Next::Go(Step::Probe)
            }
            Step::Probe => {
                let held = !self.pause || now.paused == Some(task);
                if self.probe && !(idle && held) {
                    return Next::Go(Step::Resume);
                }
                now.about_to_call[usize::from(task)] = true;
                Next::Go(Step::Call)
            }
            Step::Call => {
                now.about_to_call[usize::from(task)] = false;
                now.in_flight += 1;
                Next::Send(*decision, Step::Resume)
            }
            Step::Resume => {
                if now.paused == Some(task) {
                    now.paused = None;
                }
                Next::End
            }
        }
    }

    fn apply_call(&self, now: &mut Consumer, decision: Decision) -> Effect {
        now.in_flight -= 1;
        let changed = now.floor < END;
        let taken = now.floor != decision.from;
        now.floor = END;
        // A waiting client skips the discarded messages. It loses them, although none had been delivered.
        Effect { changed, data_loss: changed && taken, disruption: changed && now.waiting }
    }

    /// The consumer stays paused, because the call may still arrive.
    fn after_timeout(&self, _step: Step) -> Next<Self> {
        Next::End
    }

    fn lose_call(&self, now: &mut Consumer, _call: Decision) {
        now.in_flight -= 1;
    }

    fn disconnect(&self, now: &mut Consumer, task: u8) {
        now.about_to_call[usize::from(task)] = false;
    }

    fn quiesce(&self, now: &mut Consumer) {
        now.waiting = false;
        if now.in_flight == 0 && now.about_to_call == [false; 2] {
            now.paused = None;
        }
    }
}

mod tests {
    use super::*;
    use crate::protocol::{
        Faults, Guards, Protocol, RECORDED, SAFE, Transition, UNDISTURBED, assert_holds, assert_violates,
    };

    /// The bus delivers a decision to one executor at a time.
    fn model(kind: Reset) -> Protocol<Reset> {
        let model = Protocol::new(kind);
        Protocol { faults: Faults { redeliveries: 0, ..model.faults }, ..model }
    }

    /// Here `SAFE` means that a consumer that has received a message since the decision is not moved.
    #[test]
    fn consumer_that_received_a_message_is_not_moved() {
        assert_holds("reset (JetStream)", model(Reset::PRODUCT), &[UNDISTURBED]);
    }

    /// A remaining race: the bus redelivers a decision while the first executor is still working on it. One executor
    /// resumes the consumer while the other's call is in flight.
    #[test]
    fn concurrent_executors_can_end_each_others_pause() {
        assert_violates("reset (JetStream), two concurrent executors", Protocol::new(Reset::PRODUCT), SAFE);
    }

    /// A remaining race. Its shortest trace is the last check, a pull request, and the call.
    #[test]
    fn client_that_arrives_after_the_last_check_is_missed() {
        let steps = assert_violates("reset (JetStream), race", model(Reset::PRODUCT), UNDISTURBED);
        assert!(steps.contains(&Transition::Change(Change::Connect)), "{steps:?}");
        let guards = Guards { lease: true, ..Guards::PRODUCT };
        assert_violates(
            "reset (JetStream) with a lease and a fencing token",
            model(Reset::PRODUCT).with_guards(guards),
            UNDISTURBED,
        );
    }

    #[test]
    fn removing_any_guard_violates_an_invariant() {
        let code = Reset::PRODUCT;
        assert_violates("reset without a pause", model(Reset { pause: false, ..code }), SAFE);
        assert_violates("reset without probing", model(Reset { probe: false, ..code }), SAFE);
        assert_violates(
            "reset that arrives after the pause",
            model(Reset { pause_outlasts_call: false, ..code }),
            SAFE,
        );
        let with_guards = |guards| model(code).with_guards(guards);
        assert_violates(
            "reset logged after the call",
            with_guards(Guards { record: false, ..Guards::PRODUCT }),
            RECORDED,
        );
    }
}
