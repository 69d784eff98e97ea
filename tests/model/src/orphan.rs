//! Deletes an unreferenced ledger in one transaction that is conditional on the ledger's node and on every node that
//! could reference it.
//!
//! Models `read_candidate` in `crates/targets/src/bookkeeper/revalidate.rs`, read by read, `LedgerAct::delete` in
//! `bookkeeper/act.rs` and `conditions` in `bookkeeper/guards.rs`. An existing node is checked by its version. An
//! absent node is created and deleted in the same transaction, which fails if the node exists. The minimum age
//! (`crates/policy/src/orphan.rs`) protects a ledger that its creator has not listed yet.

use crate::protocol::{ActionKind, Effect, Next};

/// The conditions of the transaction, the minimum age and the initial state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Orphan {
    /// Check the version of the ledger's node.
    pub(crate) ledger_version: bool,
    /// Check the version of the node that could reference the ledger.
    pub(crate) list_version: bool,
    /// Check that an absent node is still absent.
    pub(crate) absent: bool,
    /// Require the ledger to be older than the time that its creator may take to list it.
    pub(crate) min_age: bool,
    /// The initial version of the ledger's node. A ledger that was never closed has version 0.
    pub(crate) version: u8,
    /// Whether an operator may undo the deletion.
    pub(crate) undo: bool,
}

impl Orphan {
    /// The product's guards.
    pub(crate) const PRODUCT: Orphan =
        Orphan { ledger_version: true, list_version: true, absent: true, min_age: true, version: 1, undo: false };
}

/// The state of the client that created the ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Creator {
    /// The creator has yet to list the ledger.
    Busy,
    /// The creator has listed the ledger or has crashed.
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Store {
    /// How many times the ledger's node was recreated, and its version.
    ledger: Option<(u8, u8)>,
    creator: Creator,
    old: bool,
    /// The version of a topic's ledger list. `listed` is whether the list references the ledger.
    list: u8,
    listed: bool,
    /// Whether a cursor's node that references the ledger exists.
    cursor: bool,
    /// This and the following fields bound how often each [`Change`] may still occur.
    writes: u8,
    references: u8,
    undos: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observation {
    ledger: Option<(u8, u8)>,
    old: bool,
    list: u8,
    listed: bool,
    cursor: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Decision {
    ledger: (u8, u8),
    list: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Change {
    /// The creator lists the ledger.
    List,
    /// The creator crashes.
    Crash,
    /// More time passes than a creator needs to list a ledger.
    Age,
    /// A client adds the ledger to the list.
    AddToList,
    /// A client creates a cursor's node that references the ledger.
    CreateCursor,
    /// A client writes the list without adding the ledger.
    Write,
    /// A client uses the ledger and writes its node.
    Use,
    /// An operator undoes the deletion.
    Undo,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) enum Step {
    /// Read the ledger's node again and log the evidence.
    #[default]
    Reread,
    Commit,
    Committed,
}

impl ActionKind for Orphan {
    type World = Store;
    type Observation = Observation;
    type Decision = Decision;
    type Step = Step;
    type Call = Decision;
    type Change = Change;

    const READS: u8 = 3;

    fn world(&self) -> Store {
        Store {
            ledger: Some((0, self.version)),
            creator: Creator::Busy,
            old: false,
            list: 0,
            listed: false,
            cursor: false,
            writes: u8::from(!self.undo),
            references: 1,
            undos: u8::from(self.undo),
        }
    }

    fn read(&self, store: &Store, part: u8, observation: &mut Observation) {
        match part {
            0 => (observation.ledger, observation.old) = (store.ledger, store.old),
            1 => (observation.list, observation.listed) = (store.list, store.listed),
            _ => observation.cursor = store.cursor,
        }
    }

    fn decide(&self, observation: &Observation) -> Option<Decision> {
        let ledger = observation.ledger?;
        let orphan = !observation.listed && !observation.cursor && (observation.old || !self.min_age);
        orphan.then_some(Decision { ledger, list: observation.list })
    }

    fn is_same_decision(&self, previous: &Decision, current: &Decision) -> bool {
        previous.ledger == current.ledger
    }

    fn changes(&self, store: &Store, changes: &mut Vec<Change>) {
        if store.creator == Creator::Busy {
            changes.extend([Change::List, Change::Crash]);
        } else if !store.old {
            changes.push(Change::Age);
        }
        // A deleted ledger gains no references.
        if store.ledger.is_some() && store.references > 0 {
            changes.extend([Change::AddToList, Change::CreateCursor]);
        }
        if store.writes > 0 {
            changes.push(Change::Write);
            if store.ledger.is_some() {
                changes.push(Change::Use);
            }
        }
        if store.ledger.is_none() && store.undos > 0 {
            changes.push(Change::Undo);
        }
    }

    fn change(&self, store: &mut Store, change: Change) {
        match change {
            Change::List => {
                store.creator = Creator::Gone;
                (store.listed, store.list) = (true, store.list + 1);
            }
            Change::Crash => store.creator = Creator::Gone,
            Change::Age => store.old = true,
            Change::AddToList => {
                store.references -= 1;
                (store.listed, store.list) = (true, store.list + 1);
            }
            Change::CreateCursor => {
                store.references -= 1;
                store.cursor = true;
            }
            Change::Write => {
                store.writes -= 1;
                store.list += 1;
            }
            Change::Use => {
                store.writes -= 1;
                store.ledger = store.ledger.map(|(generation, version)| (generation, version + 1));
            }
            // A recreated node starts at version 0.
            Change::Undo => {
                store.undos -= 1;
                store.ledger = Some((1, 0));
            }
        }
    }

    fn step(&self, store: &mut Store, _task: u8, decision: &Decision, step: Step) -> Next<Self> {
        match step {
            Step::Reread if self.ledger_version && store.ledger != Some(decision.ledger) => Next::End,
            Step::Reread => Next::Go(Step::Commit),
            Step::Commit => Next::Send(*decision, Step::Committed),
            Step::Committed => Next::End,
        }
    }

    fn apply_call(&self, store: &mut Store, call: Decision) -> Effect {
        // ZooKeeper can condition a transaction on a node's version, but not on its creation time.
        let unchanged = store.ledger.is_some_and(|(_, version)| version == call.ledger.1);
        let refused = (self.ledger_version && !unchanged)
            || (self.list_version && store.list != call.list)
            || (self.absent && store.cursor);
        let Some(ledger) = store.ledger.filter(|_| !refused) else { return Effect::default() };
        store.ledger = None;
        let needed = store.listed || store.cursor || store.creator == Creator::Busy || ledger != call.ledger;
        Effect { changed: true, data_loss: needed, disruption: false }
    }
}

mod tests {
    use super::*;
    use crate::protocol::{Faults, Guards, Protocol, RECORDED, SAFE, Transition, assert_holds, assert_violates};

    #[test]
    fn invariants_hold() {
        assert_holds("orphan", Protocol::new(Orphan::PRODUCT), &[]);
        let faults = Faults { crashes: 1, redeliveries: 1, lost: 0, timeouts: 0 };
        assert_holds(
            "orphan, two decisions",
            Protocol { faults, ..Protocol::new(Orphan::PRODUCT).with_two_decisions() },
            &[],
        );
    }

    #[test]
    #[cfg(feature = "long")]
    fn invariants_hold_with_two_decisions_and_every_fault() {
        assert_holds("orphan, two decisions, every fault", Protocol::new(Orphan::PRODUCT).with_two_decisions(), &[]);
    }

    /// A call that is still in flight does not delete a restored ledger, because the recreated node has another
    /// version.
    #[test]
    fn invariants_hold_when_a_deletion_is_undone() {
        let kind = Orphan { undo: true, ..Orphan::PRODUCT };
        assert_holds("orphan, restored", Protocol::new(kind), &[]);
    }

    #[test]
    fn removing_any_guard_violates_an_invariant() {
        let code = Orphan::PRODUCT;
        let without = |what: &str, kind| assert_violates(what, Protocol::new(kind), SAFE);
        without("orphan, its own version unchecked", Orphan { ledger_version: false, ..code });
        without("orphan, referencing node unchecked", Orphan { list_version: false, ..code });
        without("orphan, absent node unchecked", Orphan { absent: false, ..code });
        without("orphan without a minimum age", Orphan { min_age: false, ..code });
        let guards = Guards { record: false, ..Guards::PRODUCT };
        assert_violates("orphan logged after the call", Protocol::new(code).with_guards(guards), RECORDED);
    }

    /// Revalidation detects nothing that the transaction does not, and replaces none of its conditions.
    #[test]
    fn conditional_call_needs_no_revalidation() {
        let guards = Guards { revalidate: false, one_per_resource: false, ..Guards::PRODUCT };
        assert_holds("orphan, conditional call alone", Protocol::new(Orphan::PRODUCT).with_guards(guards), &[]);
        let kind = Orphan { ledger_version: false, list_version: false, absent: false, ..Orphan::PRODUCT };
        assert_violates("orphan, revalidation alone", Protocol::new(kind), SAFE);
    }

    /// A remaining race: versions restart at 0. A transaction that stays in flight while a never-closed ledger is
    /// deleted and restored cannot detect the change.
    #[test]
    fn late_call_can_delete_a_restored_ledger_that_was_never_closed() {
        let kind = Orphan { undo: true, version: 0, ..Orphan::PRODUCT };
        let steps = assert_violates("orphan, never closed, restored", Protocol::new(kind), SAFE);
        assert!(steps.contains(&Transition::Change(Change::Undo)), "{steps:?}");
    }
}
