//! Worker settings, and the expected final state of the seeded topics.

use trimtab_tests::roles::Settings;
use trimtab_tests::trimtab::SHORT_TIMERS;

use super::fixture::{Fixture, LEDGERS, MockBroker};

/// Settings for workers that call a mock broker.
pub(crate) fn settings(nats: &str, from: &str, broker: &MockBroker<'_>, config: &str) -> Settings {
    Settings {
        nats: nats.to_owned(),
        from: from.to_owned(),
        admin: Some(broker.url()),
        config: Some(config.to_owned()),
        env: SHORT_TIMERS,
        ..Settings::default()
    }
}

/// How many ledgers a seeded topic must keep. Of every 8 topics, 1 is held by its cursor and 1 is within its retention.
pub(crate) fn ledgers_to_keep(number: usize) -> usize {
    if matches!(number % 8, 5 | 6) { LEDGERS } else { 1 }
}

/// Counts the topics that still have due ledgers, and asserts that none has lost too many.
pub(crate) fn count_due_topics(fixture: &Fixture, topics: usize) -> usize {
    let mut due = 0;
    for number in 0..topics {
        let (has, keeps) = (fixture.ledger_ids(number).len(), ledgers_to_keep(number));
        assert!(has >= keeps, "topic {number} has {has} ledgers, but must keep {keeps}");
        due += usize::from(has > keeps);
    }
    due
}
