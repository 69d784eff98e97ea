//! Generates protections, and tracks what they cover without using the product's name matching.

use trimtab_events::{Protection, subscriber_subject};
use trimtab_state::activity::Activity;

use crate::cluster::MINUTE;
use crate::process::TARGET;
use crate::scenario::Scenario;
use crate::world::{State, World};

/// A stored protection.
pub(crate) struct StoredProtection {
    /// The canonical names of the topics or the subscriber that it covers.
    covers: Vec<String>,
    since_ms: i64,
    until_ms: Option<i64>,
}

impl State {
    /// Whether a protection of `name` was stored before `since_ms` and has not ended at `at_ms`.
    pub(crate) fn is_protected(&self, name: &str, since_ms: i64, at_ms: i64) -> bool {
        self.protections.values().any(|stored| {
            stored.covers.iter().any(|covered| covered == name)
                && stored.since_ms < since_ms
                && stored.until_ms.is_none_or(|until| at_ms < until)
        })
    }

    /// Whether a protection of `name` was in force when it was stored and has expired by `at_ms`.
    pub(crate) fn has_expired_protection(&self, name: &str, at_ms: i64) -> bool {
        self.protections.values().any(|stored| {
            stored.covers.iter().any(|covered| covered == name)
                && stored.until_ms.is_some_and(|until| stored.since_ms < until && until <= at_ms)
        })
    }
}

/// Draws a spelling that covers `name` or one of its subscribers, with everything that it covers.
fn draw_subject(state: &mut State, name: &str) -> (String, Vec<String>) {
    let (subject, covers) = match name.split_once("-partition-") {
        Some((topic, _)) if state.rng.bool() => {
            let prefix = format!("{topic}-partition-");
            (
                topic.to_owned(),
                state.cluster.topics.keys().filter(|other| other.starts_with(&prefix)).cloned().collect(),
            )
        }
        None if state.hubs.topics.contains_key(name) && state.rng.bool() => {
            let subscriber = subscriber_subject(name, "gone");
            (subscriber.clone(), vec![subscriber])
        }
        _ => (name.to_owned(), vec![name.to_owned()]),
    };
    match subject.split_once("://") {
        Some((_, path)) if state.rng.bool() => (path.to_owned(), covers),
        _ => (subject, covers),
    }
}

/// Adds a permanent, expiring or expired protection for a topic, or removes one that exists under the same spelling.
pub(crate) async fn toggle(world: &World, name: &str) {
    let activity = Activity::new(world.store.clone(), TARGET);
    let (subject, stored, existed) = {
        let mut state = world.lock();
        let (subject, covers) = draw_subject(&mut state, name);
        let since_ms = state.now_ms();
        let until_ms = state.rng.bool().then(|| since_ms + state.rng.i64(-30..120) * MINUTE);
        let existed = state.protections.remove(&subject).is_some();
        state.log_line("operator", format_args!("protects {subject} until {until_ms:?}: {}", !existed));
        (subject, StoredProtection { covers, since_ms, until_ms }, existed)
    };
    if existed {
        activity.unprotect(&subject).await.expect("the in-memory store does not fail");
        return;
    }
    let protection = Protection { subject: subject.clone(), by: "a person".to_owned(), until_ms: stored.until_ms };
    activity.protect(&protection).await.expect("the in-memory store does not fail");
    let mut state = world.lock();
    if stored.covers.len() > 1 {
        state.scenarios.insert(Scenario::PartitionedTopicProtected);
    }
    state.protections.insert(subject, stored);
}
