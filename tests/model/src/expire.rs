//! Pulsar expiry: the broker moves a subscription past the messages that are older than a given age at the time of the
//! call.
//!
//! The broker uses the caller's age and checks no policy. The model's read is therefore the confirmation with the
//! broker (`crates/targets/src/pulsar/confirm.rs`), not the metadata, which can have another TTL.

use crate::protocol::{ActionKind, Effect, Next};

/// The initial number of messages. One more may be published.
const MESSAGES: u8 = 2;

/// What the call requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Request {
    /// Expire messages older than the TTL, as the product does.
    Age,
    /// The same, with an outdated TTL that the broker did not confirm.
    UnconfirmedAge,
    /// Skip all messages that exist when the call arrives.
    All,
}

/// A topic with a TTL and one subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Expire {
    pub(crate) request: Request,
    /// Whether an operator may raise the TTL concurrently.
    pub(crate) raised: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Topic {
    /// The number of messages older than the short TTL and the long TTL.
    older: [u8; 2],
    end: u8,
    cursor: u8,
    stored: u8,
    /// The TTL in force, as an index into `older`.
    ttl: u8,
    raises: u8,
    consumes: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observation {
    stored: u8,
    older: u8,
    ttl: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Decision {
    from: u8,
    to: u8,
    ttl: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    Time,
    Publish,
    Consume,
    Store,
    Raise,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    #[default]
    Call,
    Called,
}

impl ActionKind for Expire {
    type World = Topic;
    type Observation = Observation;
    type Decision = Decision;
    type Step = Step;
    /// The TTL.
    type Call = u8;
    type Change = Change;

    const ONE_EFFECT: bool = false;

    fn world(&self) -> Topic {
        Topic {
            older: [1, 0],
            end: MESSAGES,
            cursor: 0,
            stored: 0,
            ttl: u8::from(self.request == Request::UnconfirmedAge),
            raises: u8::from(self.raised),
            consumes: 1,
        }
    }

    fn read(&self, topic: &Topic, _part: u8, observation: &mut Observation) {
        let ttl = if self.request == Request::UnconfirmedAge { 0 } else { topic.ttl };
        *observation = Observation { stored: topic.stored, older: topic.older[usize::from(ttl)], ttl };
    }

    fn decide(&self, observation: &Observation) -> Option<Decision> {
        let Observation { stored, older, ttl } = *observation;
        (older > stored).then_some(Decision { from: stored, to: older, ttl })
    }

    fn changes(&self, topic: &Topic, changes: &mut Vec<Change>) {
        if topic.older[1] < MESSAGES {
            changes.push(Change::Time);
        }
        if topic.end == MESSAGES {
            changes.push(Change::Publish);
        }
        if topic.consumes > 0 && topic.cursor < topic.end {
            changes.push(Change::Consume);
        }
        if topic.stored != topic.cursor {
            changes.push(Change::Store);
        }
        if topic.raises > 0 {
            changes.push(Change::Raise);
        }
    }

    fn change(&self, topic: &mut Topic, change: Change) {
        match change {
            // Messages older than the short TTL become older than the long TTL.
            Change::Time => topic.older = [(topic.older[0] + 1).min(MESSAGES), topic.older[0]],
            Change::Publish => topic.end += 1,
            Change::Consume => (topic.cursor, topic.consumes) = (topic.cursor + 1, 0),
            Change::Store => topic.stored = topic.cursor,
            Change::Raise => (topic.ttl, topic.raises) = (1, 0),
        }
    }

    fn step(&self, _topic: &mut Topic, _task: u8, decision: &Decision, step: Step) -> Next<Self> {
        match step {
            Step::Call => Next::Send(decision.ttl, Step::Called),
            Step::Called => Next::End,
        }
    }

    fn apply_call(&self, topic: &mut Topic, ttl: u8) -> Effect {
        let to = match self.request {
            Request::Age | Request::UnconfirmedAge => topic.older[usize::from(ttl)],
            Request::All => topic.end,
        };
        let changed = to > topic.cursor;
        topic.cursor = topic.cursor.max(to);
        Effect { changed, data_loss: changed && to > topic.older[usize::from(topic.ttl)], disruption: false }
    }

    fn quiesce(&self, topic: &mut Topic) {
        topic.stored = topic.cursor;
    }
}

mod tests {
    use super::*;
    use crate::protocol::{DUE, Guards, Protocol, RECORDED, SAFE, Transition, assert_holds, assert_violates};

    fn model(request: Request, raised: bool) -> Protocol<Expire> {
        Protocol::new(Expire { request, raised })
    }

    #[test]
    fn invariants_hold_while_the_ttl_is_unchanged() {
        assert_holds("expire", model(Request::Age, false), &[]);
    }

    #[test]
    #[cfg(feature = "long")]
    fn invariants_hold_with_two_decisions() {
        assert_holds("expire, two decisions", model(Request::Age, false).with_two_decisions(), &[]);
    }

    #[test]
    fn removing_any_guard_violates_an_invariant() {
        assert_violates("expire without the broker's confirmation", model(Request::UnconfirmedAge, false), SAFE);
        assert_violates("expire without an age", model(Request::All, false), SAFE);
        let with_guards = |guards| model(Request::Age, false).with_guards(guards);
        assert_violates(
            "expire without revalidation",
            with_guards(Guards { revalidate: false, ..Guards::PRODUCT }),
            DUE,
        );
        assert_violates(
            "expire logged after the call",
            with_guards(Guards { record: false, ..Guards::PRODUCT }),
            RECORDED,
        );
    }

    /// A remaining race: the executor misses a TTL that is raised between its last read and the call.
    #[test]
    fn ttl_raised_after_revalidation_is_missed() {
        let steps = assert_violates("expire, TTL raised", model(Request::Age, true), SAFE);
        let raised = steps.iter().position(|step| *step == Transition::Change(Change::Raise));
        assert!(raised.is_some_and(|at| at + 1 < steps.len()), "{steps:?}");
    }
}
