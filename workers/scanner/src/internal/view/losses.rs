//! What the actions of a plan discard, and what can be undone.

use trimtab_events::internal::count;
use trimtab_events::internal::load::{LOAD_EFFECTS, LoadEffects};
use trimtab_events::{Decision, PlanNotes, Verdict, subscriber_subject};
use trimtab_runtime::internal::systems::{Profile, Storage};

use super::{Block, Detail, Listing, unsigned};
use crate::internal::caveats::{REMOTE_COPIES, describe_side_effects, describe_unmeasured, purges_stream};

/// A backlog in the unit that its system counts.
pub fn count_unacknowledged(number: u64, system: &Profile) -> String {
    match (system.storage, number) {
        (Storage::Ledgers, 1) => "1 unacknowledged entry".to_owned(),
        (Storage::Ledgers, _) => format!("{number} unacknowledged entries"),
        _ => count(number, "unacknowledged message"),
    }
}

/// The resources that lose data in the same way.
#[derive(Debug, Clone, Default)]
struct Affected {
    resources: u64,
    messages: u64,
    /// The messages and the name of the resource that loses the most.
    largest: Option<(u64, String)>,
}

impl Affected {
    fn add(&mut self, decision: &Decision) {
        let messages = decision.consume.as_ref().map_or(0, |consume| unsigned(consume.messages));
        self.add_named(&decision.subject, messages);
    }

    fn add_named(&mut self, subject: &str, messages: u64) {
        self.resources += 1;
        self.messages = self.messages.saturating_add(messages);
        if self.largest.as_ref().is_none_or(|(most, _)| messages > *most) {
            self.largest = Some((messages, subject.to_owned()));
        }
    }

    /// `None` if there is no such resource.
    fn name(&self, noun: &str) -> Option<String> {
        let (most, name) = self.largest.as_ref()?;
        Some(match (self.resources, most) {
            (1, _) => format!("1 {noun}: {name}"),
            (all, 0) => format!("{}, such as {name}", count(all, noun)),
            (all, _) => format!("{}, including {most} of {name}", count(all, noun)),
        })
    }
}

/// The sum of what some actions discard.
#[derive(Debug, Clone, Default)]
pub struct Losses {
    moved: Affected,
    deleted: Affected,
    purged: Affected,
    expired: Affected,
    marked: Affected,
    trimmed_topics: u64,
    offloaded_topics: u64,
    orphans: u64,
    side_effects: Listing,
    topics_at_risk: u64,
    cursors_at_risk: usize,
    purges_stream: bool,
}

impl Losses {
    /// Adds an action.
    pub fn add(&mut self, decision: &Decision) {
        match decision.verdict {
            Verdict::Consume => self.moved.add(decision),
            Verdict::DeleteSubscription => self.deleted.add(decision),
            Verdict::Purge => self.purged.add(decision),
            Verdict::ExpireThenTrim => {
                for expiry in &decision.expire {
                    self.expired.add_named(&subscriber_subject(&decision.subject, &expiry.subscription), 0);
                }
            }
            Verdict::Mark => self.marked.add(decision),
            Verdict::Trim if decision.ledgers.is_empty() && !decision.offloaded_copies.is_empty() => {
                self.offloaded_topics += 1
            }
            Verdict::Trim => self.trimmed_topics += 1,
            Verdict::DeleteOrphan => self.orphans += 1,
            Verdict::StartClock => {}
            Verdict::Blocked | Verdict::Keep | Verdict::Nothing | Verdict::Skip | Verdict::Report => {}
        }
        self.purges_stream |= purges_stream(decision.verdict, &decision.subject);
        if let Some(reason) = decision.reasons.iter().find(|reason| reason.rule == LOAD_EFFECTS) {
            let effects = LoadEffects::of(&decision.reasons);
            self.topics_at_risk += u64::from(effects.deletes_topic);
            self.cursors_at_risk += effects.moved_cursors.union(&effects.deleted_cursors).count();
            self.side_effects.add(&decision.subject, &reason.says);
        }
    }

    /// The discarded data, the side effects, and what can be undone.
    pub fn describe(&self, notes: &PlanNotes, system: &Profile, detail: Detail) -> Vec<Block> {
        let mut blocks = Vec::from_iter(self.discarded(system).map(Block::Point));
        if let [only] = self.side_effects.lines.as_slice() {
            blocks.push(Block::Point(format!("A side effect on {only}")));
        } else if self.side_effects.count > 0 {
            let limit = detail.limit(2);
            let actions = count(self.side_effects.count, "action");
            let mut text = format!("{actions} can make a broker remove more by its own policies");
            if self.side_effects.count > limit.min(Listing::MAX_LINES) {
                let (cursors, topics) = (count(self.cursors_at_risk, "cursor"), count(self.topics_at_risk, "topic"));
                text += &format!(". It may move or delete {cursors}, and delete {topics}");
            }
            blocks.push(Block::Point(text + ":"));
            blocks.extend(self.side_effects.notes(limit));
        }
        let remote_copies = self.purges_stream.then(|| REMOTE_COPIES.to_owned());
        let caveats = [describe_side_effects(notes), describe_unmeasured(notes), remote_copies, self.undo(system)];
        blocks.extend(caveats.into_iter().flatten().map(Block::Point));
        blocks
    }

    fn discarded(&self, system: &Profile) -> impl Iterator<Item = String> {
        let subscriber = if system.storage == Storage::Ledgers { "subscription" } else { system.subscriber };
        let backlog = |of: &Affected| count_unacknowledged(of.messages, system);
        let Losses { moved, deleted, purged, expired, marked, .. } = self;
        let counts_entries =
            system.storage == Storage::Ledgers && moved.resources + deleted.resources + marked.resources > 0;
        let last = if system.has_ledgers() { "the last ledger and " } else { "" };
        let lines = [
            moved.name(subscriber).map(|name| format!("Up to {} of {name}", backlog(moved))),
            deleted
                .name(&format!("deleted {subscriber}"))
                .map(|name| format!("Up to {}, and all newer ones, of {name}", backlog(deleted))),
            purged.name(system.log).map(|name| format!("Up to {} of {name}", count(purged.messages, "message"))),
            expired.name(subscriber).map(|name| format!("All unacknowledged messages past the TTL, of {name}")),
            marked.name(&format!("marked {subscriber}")).map(|name| {
                let backlog = backlog(marked);
                format!("Not yet, but after the grace period: up to {backlog}, plus {last}any newer ones, of {name}")
            }),
            counts_entries.then(|| "An entry is a message or a batch, and may be delayed and not yet due.".to_owned()),
            (self.trimmed_topics > 0).then(|| {
                format!(
                    "Data past retention that no subscription needs, in {}.",
                    count(self.trimmed_topics, system.log)
                )
            }),
            (self.offloaded_topics > 0).then(|| {
                format!("The bookie copies of offloaded ledgers, in {}.", count(self.offloaded_topics, system.log))
            }),
            (self.orphans > 0).then(|| format!("The data of {}.", count(self.orphans, "unreferenced ledger"))),
        ];
        lines.into_iter().flatten()
    }

    fn undo(&self, system: &Profile) -> Option<String> {
        let subscribers = self.moved.resources + self.deleted.resources;
        let others = self.purged.resources + self.expired.resources + self.trimmed_topics + self.offloaded_topics;
        let text = if self.orphans > 0 {
            "`trimtab undo` restores a ledger only until the bookies' next garbage collection, which can be immediate."
        } else if subscribers > 0 && system.storage == Storage::Messages {
            "`trimtab undo` restores a consumer, but not the deleted messages."
        } else if subscribers + others > 0 || self.side_effects.count > 0 {
            "These deletions cannot be undone."
        } else {
            return None;
        };
        Some(text.to_owned())
    }
}
