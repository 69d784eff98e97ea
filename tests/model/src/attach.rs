//! Moves a subscriber by attaching as its consumer. The server refuses the exclusive attach while a consumer is
//! connected. The executor then acknowledges up to a fixed entry on that attachment.
//!
//! Models `try_consume` and `consume_attached` in `crates/targets/src/pulsar/subscriptions/mod.rs`, and
//! `read_expected_cursor`, `attach` and `verify_attachment` in `attach.rs` next to it. Hedwig works the same way
//! (`crates/targets/src/hedwig/act.rs`), except that a hub that takes over a topic can be reached before the
//! subscribers have reconnected. See [`Attach::settled`].
//!
//! Two cases leave no trace and are not modelled: a position that moves and returns to the same entry between two
//! reads, and a consumer that connects, acknowledges nothing and disconnects.

use crate::protocol::{ActionKind, Effect, Next};

/// The end of the topic at the time of the decision.
const END: u8 = 4;

/// The guards of the action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Attach {
    /// The server refuses the attach while a consumer is connected.
    pub(crate) exclusive: bool,
    /// An acknowledgement takes effect only while its attachment lasts.
    pub(crate) bound: bool,
    /// After attaching, check that the cursor's node is the one in the decision.
    pub(crate) identity: bool,
    /// After attaching, check that the server has the cursor at the position in the decision.
    pub(crate) position: bool,
    /// Acknowledge up to the entry in the decision instead of the current end.
    pub(crate) fixed: bool,
    /// The node stores the exact position. It stores only a lower bound once the server has persisted a position since
    /// loading the topic.
    pub(crate) exact_position: bool,
    /// Abandon a slow attach, because it may have evicted an unresponsive consumer.
    pub(crate) prompt: bool,
    /// Hedwig: do not attach until a topic's new owner is stable.
    pub(crate) settled: bool,
    /// Whether the server is a Hedwig hub. Pulsar consumers can freeze. Hedwig consumers disconnect when their hub
    /// crashes, and then reconnect.
    pub(crate) hub: bool,
}

impl Attach {
    /// The product's guards for Pulsar.
    pub(crate) const PULSAR: Attach = Attach {
        exclusive: true,
        bound: true,
        identity: true,
        position: true,
        fixed: true,
        exact_position: true,
        prompt: true,
        settled: true,
        hub: false,
    };
    /// The product's guards for Hedwig.
    pub(crate) const HEDWIG: Attach = Attach { hub: true, ..Attach::PULSAR };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Connected {
    None,
    Application,
    /// An application's consumer that does not answer the broker's probe.
    Frozen,
    /// An executor's attachment, by number.
    Executor(u8),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Subscription {
    exists: bool,
    /// How many times the subscription was recreated.
    generation: u8,
    /// The position in the server's memory. `stored` is the position in the node, if that is exact.
    cursor: u8,
    stored: Option<u8>,
    /// The position is not persisted yet.
    dirty: bool,
    /// The number of messages.
    end: u8,
    connected: Connected,
    /// The consumer was disconnected by a server crash or an attach, and will reconnect before the system settles.
    displaced: bool,
    /// The number of activity events. `stored_activity` counts the persisted ones.
    activity: u8,
    stored_activity: u8,
    attachments: [u8; 2],
    next: u8,
    /// This and the following fields bound how often each [`Change`] may still occur.
    connects: u8,
    consumes: u8,
    resets: u8,
    recreations: u8,
    publishes: u8,
    crashes: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observation {
    exists: bool,
    generation: u8,
    stored: Option<u8>,
    activity: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Decision {
    generation: u8,
    from: u8,
    to: u8,
    /// The activity count at the time of the observation. Only the model sees it, to detect data loss.
    activity: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Acknowledge {
    attachment: u8,
    decision: Decision,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    Connect,
    Consume,
    Freeze,
    Leave,
    /// The server writes the node, as it does for the first persisted position after a load.
    Store,
    /// The topic is unloaded, which stores the exact position in the node.
    Close,
    Reset,
    Recreate,
    Publish,
    /// The server crashes and another takes over.
    Crash,
    /// The displaced consumer reconnects.
    Reconnect,
    /// The server notices that an executor's connection has closed.
    NoticeDisconnect,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Read the node again and check for consumers.
    #[default]
    Check,
    Attach,
    CheckIdentity,
    CheckPosition,
    Acknowledge,
    Detach,
}

impl Subscription {
    fn detach(&mut self, number: u8) {
        if self.connected == Connected::Executor(number) {
            self.connected = Connected::None;
        }
    }

    fn has_consumer(&self) -> bool {
        matches!(self.connected, Connected::Application | Connected::Frozen)
    }
}

impl ActionKind for Attach {
    type World = Subscription;
    type Observation = Observation;
    type Decision = Decision;
    type Step = Step;
    type Call = Acknowledge;
    type Change = Change;

    fn world(&self) -> Subscription {
        Subscription {
            exists: true,
            generation: 0,
            cursor: 2,
            stored: Some(2),
            dirty: false,
            end: END,
            connected: Connected::None,
            displaced: false,
            activity: 0,
            stored_activity: 0,
            attachments: [0; 2],
            next: 1,
            connects: 1,
            consumes: 1,
            resets: 1,
            recreations: u8::from(!self.hub),
            // New messages matter only when the acknowledgement has no fixed end.
            publishes: u8::from(!self.fixed),
            crashes: u8::from(self.hub),
        }
    }

    fn read(&self, subscription: &Subscription, _part: u8, observation: &mut Observation) {
        let Subscription { exists, generation, stored, stored_activity, .. } = *subscription;
        *observation = Observation { exists, generation, stored, activity: stored_activity };
    }

    fn decide(&self, observation: &Observation) -> Option<Decision> {
        // Without an exact stored position there is no decision. The required history predates the first scan, so a
        // subscription that has moved or was recreated since then has none.
        let from = observation.stored.filter(|_| observation.exists && observation.generation == 0)?;
        (from == 2).then_some(Decision {
            generation: observation.generation,
            from,
            to: END,
            activity: observation.activity,
        })
    }

    fn changes(&self, now: &Subscription, changes: &mut Vec<Change>) {
        let executor_disconnected =
            matches!(now.connected, Connected::Executor(number) if !now.attachments.contains(&number));
        if executor_disconnected {
            changes.push(Change::NoticeDisconnect);
        }
        if now.exists && now.connected == Connected::None && now.connects > 0 && !now.displaced {
            changes.push(Change::Connect);
        }
        if now.connected == Connected::Application {
            changes.push(Change::Leave);
            if now.consumes > 0 && now.cursor < now.end {
                changes.push(Change::Consume);
            }
            if !self.hub {
                changes.push(Change::Freeze);
            }
            if now.crashes > 0 {
                changes.push(Change::Crash);
            }
        }
        if now.displaced {
            changes.push(Change::Reconnect);
        }
        if now.dirty {
            changes.push(Change::Store);
        }
        if now.stored.is_none() && now.connected == Connected::None {
            changes.push(Change::Close);
        }
        if now.exists && now.resets > 0 && !self.hub {
            changes.push(Change::Reset);
        }
        if now.recreations > 0 && !now.has_consumer() {
            changes.push(Change::Recreate);
        }
        if now.publishes > 0 {
            changes.push(Change::Publish);
        }
    }

    fn change(&self, now: &mut Subscription, change: Change) {
        match change {
            Change::Connect => {
                now.connects -= 1;
                now.connected = Connected::Application;
            }
            Change::Consume => {
                now.consumes -= 1;
                now.cursor += 1;
                now.activity += 1;
                now.dirty = true;
            }
            Change::Freeze => now.connected = Connected::Frozen,
            Change::Leave => now.connected = Connected::None,
            // From now on, only the server can read the exact position.
            Change::Store => (now.dirty, now.stored) = (false, None),
            Change::Close => (now.dirty, now.stored, now.stored_activity) = (false, Some(now.cursor), now.activity),
            Change::Reset => {
                now.resets -= 1;
                (now.cursor, now.dirty) = (0, true);
                now.activity += 1;
                // A reset disconnects every consumer, including the executor.
                now.connected = Connected::None;
            }
            Change::Recreate => {
                now.recreations -= 1;
                // The new subscription starts at the first available entry, which can happen to be the old position.
                (now.generation, now.exists) = (now.generation + 1, true);
                now.activity += 1;
                (now.stored, now.stored_activity, now.dirty) = (Some(now.cursor), now.activity, false);
                now.connected = Connected::None;
            }
            Change::Publish => {
                now.publishes -= 1;
                now.end += 1;
            }
            Change::Crash => {
                now.crashes -= 1;
                (now.connected, now.displaced) = (Connected::None, true);
            }
            Change::Reconnect => {
                now.displaced = false;
                // While another consumer is attached, the client retries.
                if now.connected == Connected::None {
                    now.connected = Connected::Application;
                } else {
                    now.displaced = true;
                }
            }
            Change::NoticeDisconnect => now.connected = Connected::None,
        }
    }

    fn step(&self, now: &mut Subscription, task: u8, decision: &Decision, step: Step) -> Next<Self> {
        let own_attachment = now.attachments[usize::from(task)];
        match step {
            Step::Check if !now.exists || now.generation != decision.generation || now.has_consumer() => Next::End,
            Step::Check => Next::Go(Step::Attach),
            Step::Attach if self.settled && now.displaced => Next::End,
            Step::Attach => {
                let free = match now.connected {
                    Connected::None => true,
                    // The broker evicts an unresponsive consumer, but only after a delay.
                    Connected::Frozen if !self.prompt => true,
                    Connected::Frozen | Connected::Application | Connected::Executor(_) => !self.exclusive,
                };
                if !free {
                    if now.connected == Connected::Frozen {
                        now.connected = Connected::None;
                    }
                    return Next::End;
                }
                // An evicted consumer reconnects.
                now.displaced |= now.connected == Connected::Frozen;
                let number = now.next;
                now.next += 1;
                now.attachments[usize::from(task)] = number;
                if self.exclusive {
                    now.connected = Connected::Executor(number);
                }
                Next::Go(Step::CheckIdentity)
            }
            Step::CheckIdentity if self.identity && now.generation != decision.generation => Next::Go(Step::Detach),
            Step::CheckIdentity => Next::Go(Step::CheckPosition),
            Step::CheckPosition if self.position && self.exact_position && now.cursor != decision.from => {
                Next::Go(Step::Detach)
            }
            Step::CheckPosition if now.cursor >= decision.to => Next::Go(Step::Detach),
            // The product logs the position here (`PositionRecorder::before`).
            Step::CheckPosition => Next::Go(Step::Acknowledge),
            Step::Acknowledge => {
                Next::Send(Acknowledge { attachment: own_attachment, decision: *decision }, Step::Detach)
            }
            Step::Detach => {
                now.detach(own_attachment);
                now.attachments[usize::from(task)] = 0;
                Next::End
            }
        }
    }

    fn apply_call(&self, now: &mut Subscription, call: Acknowledge) -> Effect {
        let Acknowledge { attachment, decision } = call;
        if self.bound && self.exclusive && now.connected != Connected::Executor(attachment) {
            return Effect::default();
        }
        let to = if self.fixed { decision.to } else { now.end };
        let changed = now.exists && now.cursor < to;
        if !changed {
            return Effect::default();
        }
        // The subscriber was active, is connected, or will reconnect as soon as its server is back.
        let alive = now.activity != decision.activity
            || now.generation != decision.generation
            || now.has_consumer()
            || now.displaced;
        now.cursor = to;
        now.dirty = true;
        Effect { changed, data_loss: alive || to > decision.to, disruption: false }
    }

    /// The executor detaches even without a response.
    fn after_timeout(&self, _step: Step) -> Next<Self> {
        Next::Go(Step::Detach)
    }

    fn disconnect(&self, now: &mut Subscription, task: u8) {
        // The connection closes, and the server notices later.
        now.attachments[usize::from(task)] = 0;
    }

    fn quiesce(&self, now: &mut Subscription) {
        now.displaced = false;
        match now.connected {
            Connected::Application | Connected::Frozen => now.connected = Connected::None,
            Connected::Executor(number) if !now.attachments.contains(&number) => now.connected = Connected::None,
            _ => {}
        }
        if now.connected == Connected::None {
            self.change(now, Change::Close);
        }
    }
}

mod tests {
    use super::*;
    use crate::protocol::{Guards, Protocol, RECORDED, SAFE, assert_holds, assert_violates};

    #[test]
    fn invariants_hold_on_pulsar() {
        assert_holds("attach (Pulsar)", Protocol::new(Attach::PULSAR), &[]);
    }

    #[test]
    #[cfg(feature = "long")]
    fn invariants_hold_with_two_decisions() {
        assert_holds("attach (Pulsar), two decisions", Protocol::new(Attach::PULSAR).with_two_decisions(), &[]);
        assert_holds("attach (Hedwig), two decisions", Protocol::new(Attach::HEDWIG).with_two_decisions(), &[]);
    }

    #[test]
    fn invariants_hold_on_hedwig() {
        assert_holds("attach (Hedwig)", Protocol::new(Attach::HEDWIG), &[]);
    }

    #[test]
    fn removing_any_guard_violates_an_invariant() {
        let without = |what: &str, kind| assert_violates(what, Protocol::new(kind), SAFE);
        let pulsar = Attach::PULSAR;
        without("attach without exclusivity", Attach { exclusive: false, ..pulsar });
        without("acknowledgement without its attachment", Attach { bound: false, ..pulsar });
        without("attach to a recreated subscription", Attach { identity: false, ..pulsar });
        without("attach to a subscription that has moved", Attach { position: false, ..pulsar });
        without("acknowledgement up to the end", Attach { fixed: false, ..pulsar });
        without("attach that evicts a frozen consumer", Attach { prompt: false, ..pulsar });
        without("attach just after a hub crash", Attach { settled: false, ..Attach::HEDWIG });
        let with_guards = |guards| Protocol::new(pulsar).with_guards(guards);
        assert_violates(
            "attach logged after the call",
            with_guards(Guards { record: false, ..Guards::PRODUCT }),
            RECORDED,
        );
    }

    /// A remaining race: if the node stores only a lower bound, the executor misses a consumer that connects,
    /// acknowledges and disconnects between the last read of the node and the attach.
    #[test]
    fn brief_consumer_is_missed_if_only_a_lower_bound_is_stored() {
        assert_violates("attach, lower bound", Protocol::new(Attach { exact_position: false, ..Attach::PULSAR }), SAFE);
    }

    /// Checks before the attach are not a guard: a consumer that connects after the last read is moved.
    #[test]
    fn revalidation_without_the_attach_is_unsafe() {
        let kind = Attach { exclusive: false, bound: false, ..Attach::PULSAR };
        let guards = Guards { lease: true, ..Guards::PRODUCT };
        assert_violates(
            "revalidation, a lease and a fencing token without the attach",
            Protocol::new(kind).with_guards(guards),
            SAFE,
        );
    }
}
