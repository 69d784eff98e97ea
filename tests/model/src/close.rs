//! Unloads a topic that an action has loaded: the executor checks for clients and unloads the topic if there are none.
//!
//! Models `unload_if_idle` in `crates/targets/src/pulsar/trim.rs`, and `Act::act` and `Act::tidy` in `pulsar/act.rs`.
//! The broker unloads a topic even if it has clients. No data is lost: a client that connects after the check is
//! disconnected once and reconnects. A topic must not stay loaded without clients, because after 1 minute the broker
//! may consider it inactive and delete it if it has neither subscriptions nor retention.

use crate::protocol::{ActionKind, Effect, Next};

/// The guards of the action, and one assumption about timing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Close {
    /// Check for clients before unloading.
    pub(crate) checks_clients: bool,
    /// After a crash, unload the topic when its open intent is closed.
    pub(crate) tidies: bool,
    /// The broker's inactivity timeout may expire while no executor is working on the topic.
    pub(crate) inactivity_timeout: bool,
}

impl Close {
    /// The product's behaviour.
    pub(crate) const PRODUCT: Close = Close { checks_clients: true, tidies: true, inactivity_timeout: false };
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Topic {
    /// Whether a trim would free data.
    due: bool,
    loaded: bool,
    deleted: bool,
    /// The tasks that are working on the topic.
    working: [bool; 2],
    connected: bool,
    connects: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observation {
    due: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Call {
    Trim,
    /// `connects` is the number of remaining client connections at the time of the check.
    Unload {
        connects: u8,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    Connect,
    Leave,
    /// The broker deletes the topic as inactive.
    Inactive,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    #[default]
    Trim,
    CheckClients,
    Unload {
        connects: u8,
    },
    Closed,
}

impl ActionKind for Close {
    type World = Topic;
    type Observation = Observation;
    type Decision = ();
    type Step = Step;
    type Call = Call;
    type Change = Change;

    const ONE_EFFECT: bool = false;

    fn world(&self) -> Topic {
        Topic { due: true, loaded: false, deleted: false, working: [false; 2], connected: false, connects: 1 }
    }

    fn read(&self, topic: &Topic, _part: u8, observation: &mut Observation) {
        observation.due = topic.due && !topic.deleted;
    }

    fn decide(&self, observation: &Observation) -> Option<()> {
        observation.due.then_some(())
    }

    fn changes(&self, topic: &Topic, changes: &mut Vec<Change>) {
        if topic.connects > 0 && !topic.connected {
            changes.push(Change::Connect);
        }
        if topic.connected {
            changes.push(Change::Leave);
        }
        if self.inactivity_timeout && topic.loaded && !topic.connected && topic.working == [false; 2] {
            changes.push(Change::Inactive);
        }
    }

    fn change(&self, topic: &mut Topic, change: Change) {
        match change {
            Change::Connect => {
                topic.connects -= 1;
                (topic.connected, topic.loaded, topic.deleted) = (true, true, false);
            }
            // A topic that a client loaded is the broker's responsibility.
            Change::Leave => (topic.connected, topic.loaded) = (false, false),
            Change::Inactive => topic.deleted = true,
        }
    }

    fn step(&self, topic: &mut Topic, task: u8, _decision: &(), step: Step) -> Next<Self> {
        match step {
            Step::Trim => {
                topic.working[usize::from(task)] = true;
                Next::Send(Call::Trim, Step::CheckClients)
            }
            Step::CheckClients if self.checks_clients && topic.connected => Next::Go(Step::Closed),
            Step::CheckClients => Next::Go(Step::Unload { connects: topic.connects }),
            Step::Unload { connects } => Next::Send(Call::Unload { connects }, Step::Closed),
            Step::Closed => {
                topic.working[usize::from(task)] = false;
                Next::End
            }
        }
    }

    fn apply_call(&self, topic: &mut Topic, call: Call) -> Effect {
        match call {
            Call::Trim => {
                let changed = topic.due && !topic.deleted;
                (topic.due, topic.loaded) = (false, topic.loaded || !topic.deleted);
                Effect { changed, ..Effect::default() }
            }
            Call::Unload { connects } => {
                // A disconnected client reconnects. Disconnecting one that was connected at the check is a violation.
                let disruption = topic.connected;
                topic.loaded = topic.connected;
                Effect { disruption, data_loss: disruption && topic.connects == connects, ..Effect::default() }
            }
        }
    }

    /// The unload also follows a failed call, which may have loaded the topic.
    fn after_timeout(&self, step: Step) -> Next<Self> {
        Next::Go(step)
    }

    fn disconnect(&self, topic: &mut Topic, task: u8) {
        topic.working[usize::from(task)] = false;
    }

    fn tidy(&self, topic: &mut Topic) {
        if self.tidies && !topic.connected {
            topic.loaded = false;
        }
    }

    fn quiesce(&self, topic: &mut Topic) {
        if topic.connected {
            self.change(topic, Change::Leave);
        }
    }

    fn has_due_work(&self, topic: &Topic) -> bool {
        topic.deleted || topic.loaded || topic.due
    }
}

mod tests {
    use super::*;
    use crate::protocol::{DONE, Faults, Protocol, SAFE, Transition, UNDISTURBED, assert_holds, assert_violates};

    fn model(kind: Close) -> Protocol<Close> {
        let model = Protocol::new(kind);
        Protocol { faults: Faults { timeouts: 0, ..model.faults }, late_calls: false, ..model }
    }

    /// Here `SAFE` means that no client that was connected at the check is disconnected, and `DONE` means that the
    /// topic ends up unloaded.
    #[test]
    fn loaded_topic_is_unloaded_unless_it_has_clients() {
        assert_holds("close", model(Close::PRODUCT), &[UNDISTURBED]);
    }

    /// A remaining race, without data loss: a client that connects between the check and the unload must reconnect.
    #[test]
    fn client_that_connects_after_the_check_is_disconnected() {
        let steps = assert_violates("close, race", model(Close::PRODUCT), UNDISTURBED);
        assert!(steps.contains(&Transition::Change(Change::Connect)), "{steps:?}");
    }

    #[test]
    fn removing_any_guard_violates_an_invariant() {
        assert_violates(
            "close without checking for clients",
            model(Close { checks_clients: false, ..Close::PRODUCT }),
            SAFE,
        );
        assert_violates("close without cleanup after a crash", model(Close { tidies: false, ..Close::PRODUCT }), DONE);
    }

    /// The remaining races for a topic without subscriptions or retention: an executor is killed during the action and
    /// stays down beyond the broker's inactivity timeout, or a late call loads the topic after the unload.
    #[test]
    fn topic_stays_loaded_after_a_long_outage_or_a_late_call() {
        assert_violates(
            "close, executor down for 1 minute",
            model(Close { inactivity_timeout: true, ..Close::PRODUCT }),
            DONE,
        );
        assert_violates("close, a late call", Protocol { late_calls: true, ..model(Close::PRODUCT) }, DONE);
    }
}
