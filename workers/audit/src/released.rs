//! Derives the ledgers that Hedwig moves have released. Hubs delete them later, so an outcome shows none as freed.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::{Decision, Outcome, Status, subscriber_subject};
use trimtab_runtime::internal::audit::AuditEvent;
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_runtime::journal::Record;

/// The ledgers that a move has left for the hub to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Released {
    /// Ledgers that several moves release together are counted on one of them.
    Ledgers(u64),
    /// The records do not show that every move that the ledgers depend on has reached its planned position.
    Unknown,
}

/// The moves in the audit logs that were read.
#[derive(Default)]
pub(crate) struct Moves {
    /// By scan and subject.
    planned: BTreeMap<(String, String), PlannedMove>,
    /// The last message that each finished move consumed, by scan and subject.
    reached: BTreeMap<(String, String), Option<i64>>,
}

struct PlannedMove {
    up_to: i64,
    ledgers: u64,
    /// The subjects of the subscribers that hold those ledgers.
    holders: BTreeSet<String>,
}

impl Moves {
    pub(crate) fn add(&mut self, record: &Record) {
        if !Profile::of_subject(&record.subject).is_some_and(|system| matches!(system.storage, Storage::UnsizedLedgers))
        {
            return;
        }
        let event = AuditEvent::of(record);
        let key = (event.scan().unwrap_or_default().to_owned(), record.subject.clone());
        match event {
            AuditEvent::Intent(intent) => {
                let Some(Decision { consume: Some(consume), ledgers, .. }) = intent.decision().parse() else { return };
                let holders = consume.stale.iter().map(|one| subscriber_subject(&consume.log, &one.subscription));
                let (up_to, ledgers) = (consume.to.entry, ledgers.len() as u64);
                self.planned.insert(key, PlannedMove { up_to, ledgers, holders: holders.collect() });
            }
            AuditEvent::Outcome(outcome)
                if outcome.verdict() == "consume" && outcome.status() == Status::Done.name() =>
            {
                let position = outcome.parse::<Outcome>().and_then(|outcome| outcome.after?.position);
                self.reached.insert(key, position.map(|position| position.entry));
            }
            _ => {}
        }
    }

    /// `None` unless the action is a finished move.
    pub(crate) fn released_by(&self, scan: &str, subject: &str) -> Option<Released> {
        let key = |subject: &str| (scan.to_owned(), subject.to_owned());
        let is_complete = |subject: &str| match (self.planned.get(&key(subject)), self.reached.get(&key(subject))) {
            (Some(planned), Some(Some(reached))) => *reached >= planned.up_to,
            _ => false,
        };
        self.reached.get(&key(subject))?;
        Some(match self.planned.get(&key(subject)) {
            Some(planned) if is_complete(subject) && planned.holders.iter().all(|holder| is_complete(holder)) => {
                Released::Ledgers(planned.ledgers)
            }
            _ => Released::Unknown,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledgers_are_released_only_if_every_holder_reached_its_position() {
        let key = |subject: &str| ("scan".to_owned(), subject.to_owned());
        let planned = |ledgers| PlannedMove { up_to: 240, ledgers, holders: ["a", "b"].map(str::to_owned).into() };
        let mut moves = Moves { planned: [(key("a"), planned(3)), (key("b"), planned(0))].into(), ..Moves::default() };
        assert_eq!(moves.released_by("scan", "a"), None);
        moves.reached.insert(key("a"), Some(240));
        assert_eq!(moves.released_by("scan", "a"), Some(Released::Unknown));
        for (reached, released) in
            [(None, Released::Unknown), (Some(120), Released::Unknown), (Some(240), Released::Ledgers(3))]
        {
            moves.reached.insert(key("b"), reached);
            assert_eq!(moves.released_by("scan", "a"), Some(released));
        }
        assert_eq!(moves.released_by("scan", "b"), Some(Released::Ledgers(0)));
        // The log of an audit worker has no intents.
        moves.planned.clear();
        assert_eq!(moves.released_by("scan", "a"), Some(Released::Unknown));
    }
}
