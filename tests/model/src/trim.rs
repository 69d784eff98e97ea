//! Pulsar trim: the broker checks its cursors and policies at the time of the call and frees what they allow.
//!
//! Models `PulsarAct::trim` in `crates/targets/src/pulsar/act.rs`, `pulsar/trim.rs` and `trim` in
//! `pulsar/admin/topics.rs` (`POST …/trim`). The call names a topic but no ledgers, so the broker's rules limit the
//! deletion and the decision does not.

use crate::protocol::{ActionKind, Effect, Next};

/// The number of ledgers in the topic. The last one is open.
const LEDGERS: u8 = 3;

/// What guards the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum CallGuard {
    /// The broker applies its rules at the time of the call, as Pulsar does.
    Broker,
    /// The call is conditional on the version of the observed metadata, and the server has no other state.
    Version,
    /// The server deletes the ledgers in the decision without a check.
    None,
}

/// A topic of [`LEDGERS`] ledgers with one cursor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Trim(pub(crate) CallGuard);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Topic {
    /// The number of deleted ledgers.
    first: u8,
    /// The number of ledgers that the subscriber has acknowledged. `stored` is the persisted value.
    cursor: u8,
    stored: u8,
    /// The number of ledgers that retention keeps behind the cursor.
    keep: u8,
    /// Increases with every stored change and policy change. Used only with [`CallGuard::Version`].
    version: u8,
    resets: u8,
    extensions: u8,
}

impl Topic {
    /// How many ledgers the policy allows to be deleted, given this cursor position.
    fn allowed(&self, cursor: u8) -> u8 {
        cursor.min(LEDGERS - 1).saturating_sub(self.keep)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observation {
    first: u8,
    allowed: u8,
    version: u8,
}

/// A decision to delete the ledgers below `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Decision {
    from: u8,
    to: u8,
    version: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    Consume,
    Store,
    Reset,
    ExtendRetention,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    #[default]
    Call,
    Called,
}

impl ActionKind for Trim {
    type World = Topic;
    type Observation = Observation;
    type Decision = Decision;
    type Step = Step;
    type Call = Decision;
    type Change = Change;

    const ONE_EFFECT: bool = false;

    fn world(&self) -> Topic {
        Topic { first: 0, cursor: 1, stored: 1, keep: 0, version: 0, resets: 1, extensions: 1 }
    }

    fn read(&self, topic: &Topic, _part: u8, observation: &mut Observation) {
        *observation = Observation { first: topic.first, allowed: topic.allowed(topic.stored), version: topic.version };
    }

    fn decide(&self, observation: &Observation) -> Option<Decision> {
        let Observation { first, allowed, version } = *observation;
        (allowed > first).then_some(Decision { from: first, to: allowed, version })
    }

    fn is_same_decision(&self, previous: &Decision, current: &Decision) -> bool {
        (previous.from, previous.to) == (current.from, current.to)
    }

    fn changes(&self, topic: &Topic, changes: &mut Vec<Change>) {
        if topic.cursor < LEDGERS {
            changes.push(Change::Consume);
        }
        if topic.stored != topic.cursor {
            changes.push(Change::Store);
        }
        if topic.resets > 0 && topic.cursor > topic.first {
            changes.push(Change::Reset);
        }
        if topic.extensions > 0 {
            changes.push(Change::ExtendRetention);
        }
    }

    fn change(&self, topic: &mut Topic, change: Change) {
        match change {
            Change::Consume => topic.cursor += 1,
            Change::Store => {
                topic.stored = topic.cursor;
                topic.version += u8::from(self.0 == CallGuard::Version);
            }
            Change::Reset => {
                topic.resets -= 1;
                topic.cursor = topic.first;
                // A version guards only stored state, so this variant has no unstored state.
                if self.0 == CallGuard::Version {
                    topic.stored = topic.cursor;
                }
                topic.version += u8::from(self.0 == CallGuard::Version);
            }
            Change::ExtendRetention => {
                topic.extensions -= 1;
                topic.keep += 1;
                topic.version += u8::from(self.0 == CallGuard::Version);
            }
        }
    }

    fn step(&self, _topic: &mut Topic, _task: u8, decision: &Decision, step: Step) -> Next<Self> {
        match step {
            Step::Call => Next::Send(*decision, Step::Called),
            Step::Called => Next::End,
        }
    }

    fn apply_call(&self, topic: &mut Topic, call: Decision) -> Effect {
        let allowed = topic.allowed(topic.cursor);
        let to = match self.0 {
            CallGuard::Broker => allowed,
            CallGuard::Version if topic.version != call.version => 0,
            CallGuard::Version | CallGuard::None => call.to,
        };
        let changed = to > topic.first;
        if changed {
            topic.first = to;
            topic.version += u8::from(self.0 == CallGuard::Version);
            // A cursor in a deleted ledger moves to the first remaining one.
            topic.cursor = topic.cursor.max(to);
        }
        Effect { changed, data_loss: changed && to > allowed, disruption: false }
    }

    fn quiesce(&self, topic: &mut Topic) {
        topic.stored = topic.cursor;
    }
}

mod tests {
    use super::*;
    use crate::protocol::{
        DONE, DUE, Faults, Guards, ONE_RECORD, Protocol, RECORDED, SAFE, Transition, assert_holds, assert_violates,
    };

    fn model(guard: CallGuard, guards: Guards) -> Protocol<Trim> {
        Protocol::new(Trim(guard)).with_guards(guards)
    }

    /// Two decisions, one crash and one redelivery.
    fn two_decisions(guard: CallGuard, guards: Guards) -> Protocol<Trim> {
        let faults = Faults { crashes: 1, redeliveries: 1, lost: 0, timeouts: 0 };
        Protocol { faults, ..model(guard, guards).with_two_decisions() }
    }

    #[test]
    fn invariants_hold() {
        assert_holds("trim", model(CallGuard::Broker, Guards::PRODUCT), &[]);
    }

    mod soak {
        use super::*;

        #[test]
        fn invariants_hold_with_two_decisions() {
            assert_holds("trim, two decisions", two_decisions(CallGuard::Broker, Guards::PRODUCT), &[]);
        }
    }

    #[test]
    #[cfg(feature = "long")]
    fn invariants_hold_with_two_decisions_and_every_fault() {
        assert_holds(
            "trim, two decisions, every fault",
            model(CallGuard::Broker, Guards::PRODUCT).with_two_decisions(),
            &[],
        );
    }

    #[test]
    fn invariants_hold_with_both_tasks_in_one_process() {
        assert_holds(
            "trim, one process",
            Protocol { one_process: true, ..model(CallGuard::Broker, Guards::PRODUCT) },
            &[],
        );
    }

    /// Covers the workers' guards and the broker's check.
    #[test]
    fn removing_any_guard_violates_an_invariant() {
        let code = Guards::PRODUCT;
        assert_violates("trim without the broker's check", model(CallGuard::None, code), SAFE);
        assert_violates(
            "trim without revalidation",
            model(CallGuard::Broker, Guards { revalidate: false, ..code }),
            DUE,
        );
        assert_violates(
            "trim logged after the call",
            model(CallGuard::Broker, Guards { record: false, ..code }),
            RECORDED,
        );
        assert_violates(
            "trim repeated after its outcome",
            model(CallGuard::Broker, Guards { skip_finished: false, ..code }),
            ONE_RECORD,
        );
        let one_process = |guards| Protocol { one_process: true, ..model(CallGuard::Broker, guards) };
        assert_violates("trim by two concurrent tasks", one_process(Guards { claim: false, ..code }), ONE_RECORD);
        assert_violates(
            "trim with open intents left open",
            model(CallGuard::Broker, Guards { close_intents: false, ..code }),
            DONE,
        );
    }

    /// The call itself names the data to delete, and these mechanisms are its only protection.
    #[test]
    fn lease_fencing_and_revalidation_do_not_make_a_call_safe() {
        let unchecked = Guards { revalidate: false, ..Guards::PRODUCT };
        let leased = Guards { lease: true, ..unchecked };
        let revalidated = Guards::PRODUCT;
        let both = Guards { lease: true, ..revalidated };
        let variants = [
            ("no check", unchecked),
            ("lease and fencing token", leased),
            ("revalidation", revalidated),
            ("both", both),
        ];
        for (what, guards) in variants {
            let steps = assert_violates(what, model(CallGuard::None, guards), SAFE);
            // The violation needs only a legitimate change by another client, which no order of the executor's steps
            // can rule out.
            let is_external =
                |step: &Transition<Change>| matches!(step, Transition::Change(Change::Reset | Change::ExtendRetention));
            assert!(steps.iter().any(is_external), "{steps:?}");
        }
    }

    /// Either guard suffices without a lease, a fencing token or revalidation.
    #[test]
    fn broker_check_or_conditional_call_alone_is_safe() {
        let none = Guards { revalidate: false, one_per_resource: false, ..Guards::PRODUCT };
        let faults = Faults { crashes: 0, redeliveries: 1, lost: 0, timeouts: 0 };
        let redelivered = |guard| Protocol { faults, ..model(guard, none) };
        assert_holds("trim, broker's check alone", redelivered(CallGuard::Broker), &[DUE]);
        assert_holds("trim, conditional call alone", redelivered(CallGuard::Version), &[DUE]);
    }

    /// Holding one decision per resource only saves work.
    #[test]
    fn no_invariant_depends_on_one_decision_per_resource() {
        let faults = Faults { crashes: 0, redeliveries: 1, lost: 0, timeouts: 0 };
        let model = two_decisions(CallGuard::Broker, Guards { one_per_resource: false, ..Guards::PRODUCT });
        assert_holds("trim without keys, two decisions", Protocol { faults, ..model }, &[]);
    }
}
