//! Compares the difference between two listings with the planned actions.

use std::collections::BTreeMap;

use trimtab_events::Decision;
use trimtab_tests::stock::{Listing, Topic};

use super::fixture::{Failures, check};

/// Checks that `actions` explain every change. No other topic may have been loaded, except those in `preloaded`.
pub fn check_difference(
    failures: &mut Failures,
    (before, after): (&Listing, &Listing),
    actions: &BTreeMap<String, Decision>,
    preloaded: &[String],
) {
    for path in before.definitions.keys() {
        check!(failures, before.definitions.get(path) == after.definitions.get(path), "{path} was changed or deleted");
    }
    for path in after.definitions.keys() {
        check!(failures, before.definitions.contains_key(path), "{path} was created");
    }
    for name in after.topics.keys() {
        check!(failures, before.topics.contains_key(name), "{name} was created");
    }
    for (name, was) in &before.topics {
        check!(failures, after.topics.contains_key(name), "{name} was deleted");
        let Some(is) = after.topics.get(name) else { continue };
        let action = actions.get(name);
        if action.is_none() && !preloaded.contains(name) {
            check!(failures, is == was, "{name} changed without an action: {} to {}", describe(was), describe(is));
            continue;
        }
        let expected = action.map_or_else(|| was.clone(), |action| predict(was, action));
        let as_planned = is.data() == expected.data() && is.backlogs == expected.backlogs && !is.is_open();
        check!(failures, as_planned, "{name}: planned {}, found {}", describe(&expected), describe(is));
        let (planned, freed) = (action.map_or(0, |action| action.bytes), freed_bytes(was, Some(is)));
        check!(failures, planned == freed, "{name}: planned {planned} bytes, freed {freed}");
    }
}

pub fn freed_bytes(was: &Topic, is: Option<&Topic>) -> i64 {
    was.data().values().sum::<i64>() - is.map_or(0, |topic| topic.data().values().sum())
}

fn predict(was: &Topic, action: &Decision) -> Topic {
    let mut topic = was.clone();
    topic.ledgers.retain(|id, _| !action.ledgers.contains(id));
    // No seeded topic has deduplication enabled.
    topic.backlogs.remove("pulsar.dedup");
    // All seeded messages have the same age.
    topic.backlogs.extend(action.expire.iter().map(|expire| (expire.subscription.clone(), 0)));
    if let Some(consume) = &action.consume {
        *topic.backlogs.get_mut(&consume.subscription).unwrap() -= consume.messages;
    }
    topic
}

pub fn describe(topic: &Topic) -> String {
    let entries: BTreeMap<_, _> = topic.ledgers.iter().map(|(id, ledger)| (id, ledger.entries)).collect();
    format!("(entries {entries:?}, backlogs {:?}, open {})", topic.backlogs, topic.is_open())
}
