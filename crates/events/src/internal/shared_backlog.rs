//! Stale subscribers that share a backlog free it only with the last of their actions. Each earlier outcome is `pending`
//! and names subscribers that remain. It counts as done once the actions of its scan on all of them do.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Outcome, Reason, Status, key_of, split_subscriber, subscriber_subject};

/// The reason code of an outcome that waits for another action.
const SHARED: &str = "shared";
const WAITS_FOR: &str = "waits_for";

/// The reason for an action that has freed nothing because of the stale subscriber `name` of `log`.
pub fn shared_reason(log: &str, name: &str) -> Reason {
    Reason {
        rule: SHARED.into(),
        says: format!("the backlog was released, but {name:?} still held it; a later action on that one can free it"),
        inputs: [(WAITS_FOR.into(), subscriber_subject(log, name).into())].into(),
    }
}

/// The canonical names of the subscribers whose actions an outcome waits for, if there are any.
pub fn awaited_subjects(reasons: &[Reason]) -> Option<Vec<&str>> {
    let shared = reasons.iter().filter(|reason| reason.rule == SHARED);
    let subjects: Vec<&str> = shared.filter_map(|reason| reason.inputs.get(WAITS_FOR)).map(AsRef::as_ref).collect();
    (!subjects.is_empty()).then_some(subjects)
}

/// Turns a waiting outcome into its final one.
pub fn complete(outcome: &mut Outcome) {
    outcome.status = Status::Done;
    outcome.reasons.retain(|reason| reason.rule != SHARED);
    let says = "a later action has freed the shared backlog".to_owned();
    outcome.reasons.insert(0, Reason { rule: "together".into(), says, inputs: BTreeMap::new() });
}

/// Pairs the outcomes of one scan, which can arrive in any order. Subjects are hashed, because a tally stores this.
#[derive(Debug, Serialize, Deserialize)]
pub struct SharedBacklogs<T> {
    done: BTreeSet<String>,
    /// The waiting subjects and their values, by one subject that they wait for.
    waiting: BTreeMap<String, Vec<(String, T)>>,
    /// The other subjects that a waiting subject waits for.
    #[serde(default)]
    also_awaited: BTreeMap<String, Vec<String>>,
}

impl<T> Default for SharedBacklogs<T> {
    fn default() -> Self {
        SharedBacklogs { done: BTreeSet::new(), waiting: BTreeMap::new(), also_awaited: BTreeMap::new() }
    }
}

fn hash(subject: &str) -> String {
    key_of("", subject)[..16].to_owned()
}

impl<T> SharedBacklogs<T> {
    /// Adds an action that is done, and returns the values of those that it completes.
    pub fn add_done(&mut self, subject: &str) -> Vec<T> {
        split_subscriber(subject).map(|_| self.finish(hash(subject))).unwrap_or_default()
    }

    /// Adds an action that waits for those on `awaited`, and returns the values of those that are now complete.
    pub fn add_waiting(&mut self, subject: &str, awaited: &[&str], value: T) -> Vec<T> {
        let subject = hash(subject);
        self.also_awaited.insert(subject.clone(), awaited.iter().copied().map(hash).collect());
        let Some((subject, value)) = self.await_next(subject, value) else { return Vec::new() };
        std::iter::once(value).chain(self.finish(subject)).collect()
    }

    /// Adds other outcomes of the scan, and returns the values of the actions that are now complete.
    pub fn merge(&mut self, other: SharedBacklogs<T>) -> Vec<T> {
        self.done.extend(other.done);
        self.also_awaited.extend(other.also_awaited);
        other.waiting.into_iter().for_each(|(awaited, all)| self.waiting.entry(awaited).or_default().extend(all));
        let finished = Vec::from_iter(self.waiting.keys().filter(|awaited| self.done.contains(*awaited)).cloned());
        finished.into_iter().flat_map(|awaited| self.finish(awaited)).collect()
    }

    /// The values of the actions that still wait.
    pub fn into_waiting(self) -> impl Iterator<Item = T> {
        self.waiting.into_values().flatten().map(|(_, value)| value)
    }

    /// Whether an action still waits.
    pub fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether no action on a subscriber was added.
    pub fn is_empty(&self) -> bool {
        self.done.is_empty() && self.waiting.is_empty()
    }

    /// Files an action under a subject that it still waits for, or returns it if there is none.
    fn await_next(&mut self, subject: String, value: T) -> Option<(String, T)> {
        let mut awaited = self.also_awaited.remove(&subject).unwrap_or_default();
        awaited.retain(|other| !self.done.contains(other));
        let Some(next) = awaited.pop() else { return Some((subject, value)) };
        if !awaited.is_empty() {
            self.also_awaited.insert(subject.clone(), awaited);
        }
        self.waiting.entry(next).or_default().push((subject, value));
        None
    }

    fn finish(&mut self, subject: String) -> Vec<T> {
        let mut found = (vec![subject], Vec::new());
        while let Some(subject) = found.0.pop() {
            let waiting = self.waiting.remove(&subject).unwrap_or_default();
            self.done.insert(subject);
            found.extend(waiting.into_iter().filter_map(|(subject, value)| self.await_next(subject, value)));
        }
        found.1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_chain_that_ends_in_a_done_action_is_complete() {
        let subject = |name| subscriber_subject("jetstream://a/s", name);
        let mut actions = [("a", "b c"), ("b", "c"), ("c", ""), ("d", "b skipped c"), ("e", "f"), ("f", "e")];
        for parts_by_bit in 0..64 {
            actions.rotate_left(1);
            let (mut parts, mut complete) = ([(); 2].map(|()| SharedBacklogs::default()), Vec::new());
            for (at, (name, awaited)) in actions.into_iter().enumerate() {
                let part = &mut parts[(parts_by_bit >> at) & 1];
                let subjects = Vec::from_iter(awaited.split(' ').map(subject));
                complete.extend(match awaited {
                    "" => part.add_done(&subject(name)),
                    _ => part.add_waiting(&subject(name), &Vec::from_iter(subjects.iter().map(String::as_str)), name),
                });
            }
            let [mut all, other] = parts;
            complete.extend(all.merge(other));
            complete.sort_unstable();
            assert_eq!((complete, all.into_waiting().count()), (vec!["a", "b"], 3), "{actions:?} {parts_by_bit}");
        }
    }
}
