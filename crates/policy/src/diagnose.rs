//! Finds what holds the data of topics that trimtab does not trim: loaded topics, system topics and segments.

use trimtab_events::internal::count;
use trimtab_events::internal::load::Acknowledgements;
use trimtab_events::internal::units::show_size;
use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{
    Cursor, CursorKind, Holder, LastLedger, LedgerCandidate, Loaded, Reason, Retention, TopicClass, Verdict,
};

use crate::rules::cursors;
use crate::rules::exclude::{Ruled, reason};
use crate::rules::retention::{self, AfterLoad};
use crate::unevaluated::{OWNER_UNKNOWN, SEGMENT};
use crate::wording::{NOTHING_DUE, show_acknowledged};

/// Whether this is a segment of a scalable topic (Pulsar 5).
pub(crate) fn is_segment(topic: &LedgerCandidate) -> bool {
    topic.class == TopicClass::UnknownName && topic.subject.starts_with("segment://")
}

fn retention_of(topic: &LedgerCandidate) -> Option<Retention> {
    let configured = topic.policies.present().map(|policies| policies.retention.value);
    // The broker disables retention for its own topics, but not for those of protocol handlers.
    let is_brokers = || ["/__change_events", "__transaction_"].iter().any(|part| topic.subject.contains(part));
    match topic.class == TopicClass::System && (configured.is_none() || is_brokers()) {
        true => Some(Retention { minutes: 0, mib: 0 }),
        false => configured,
    }
}

/// The ledgers of a topic that are past retention, wherever its cursors are.
pub(crate) struct Overdue {
    after: AfterLoad,
    pub(crate) ids: Vec<i64>,
}

impl Overdue {
    /// `None` if the ledgers or the retention are unknown.
    pub(crate) fn of(topic: &LedgerCandidate, now_ms: i64) -> Option<Overdue> {
        // Scans do not read the last ledger of a system topic.
        let last = if topic.class == TopicClass::System { &LastLedger::Open } else { &topic.last };
        let after = AfterLoad::of(topic.ledgers.present()?, last);
        Some(Overdue { ids: retention::freed(topic, &after, retention_of(topic)?, None, now_ms), after })
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.after.bytes_of(&self.ids)
    }

    /// Prefers a cursor whose position is exact: the stored position of an active consumer can be far behind.
    fn holder<'a>(&self, topic: &'a LedgerCandidate) -> Option<(&'a Cursor, Holder, usize)> {
        let holding = topic.cursors.present()?.iter().filter_map(|cursor| {
            let position = *cursor.mark_delete.present()?;
            let first_kept = cursors::passed(position, &self.after);
            let held = &self.ids[self.ids.partition_point(|id| *id < first_kept)..];
            (!held.is_empty()).then_some((cursor, position, held))
        });
        let (cursor, position, held) = holding.min_by_key(|(cursor, position, _)| (cursor.lower_bound, *position))?;
        Some((cursor, cursors::holder(cursor, position, &self.after, held), held.len()))
    }
}

/// Explains which cursor holds ledgers and what the operator can do about it.
pub(crate) fn describe_holder(topic: &LedgerCandidate, cursor: &Cursor, holder: &Holder, ledgers: usize) -> String {
    let last_id = topic.ledgers.present().and_then(|list| list.last()).map(|last| last.id);
    let next_step = match cursor.kind {
        _ if cursor.lower_bound => "that is its last stored position, and its consumer may be further ahead",
        CursorKind::Dedup => {
            "the broker moves it at its next snapshot, once clients use the topic; if deduplication is disabled, the \
             cursor is left over, which a scan sees unless it reads only ZooKeeper, without --ask-brokers"
        }
        CursorKind::Subscription if cursor.detail.as_ref().is_some_and(|detail| detail.replicated) => {
            "the subscription is replicated and may be in use in another cluster, so no rule moves it; if no cluster \
             uses it, run `pulsar-admin topics unsubscribe`, but only while clients use the topic"
        }
        CursorKind::Subscription if cursor.has_delayed_messages() && !cursor.are_delayed_messages_unknown() => {
            "it has pending delayed messages"
        }
        CursorKind::Subscription if topic.class == TopicClass::User && last_id == Some(holder.position.ledger) => {
            "its backlog is in the last ledger, which stale_after does not reach; if the subscription is abandoned, a \
             TTL frees it"
        }
        CursorKind::Subscription if topic.class == TopicClass::User => {
            "if the subscription is abandoned, a rule with stale_after can move it"
        }
        CursorKind::Subscription => "if the subscription is abandoned, delete it with pulsar-admin",
        CursorKind::Replicator if matches!(topic.loaded, Loaded::No | Loaded::LeftOver) => {
            "the backlog waits for the topic to be loaded, because only a loaded topic replicates; it is sent when a \
             client next uses the topic, unless a TTL expires it first"
        }
        CursorKind::Replicator => "check the replication to that cluster",
        CursorKind::Compaction => "the next compaction moves it",
        CursorKind::Transaction | CursorKind::System => "trimtab never moves a system cursor",
    };
    let due = format!("{} {}", count(ledgers, "ledger"), if ledgers == 1 { "is" } else { "are" });
    let (cursor, position) = (&holder.cursor, show_acknowledged(holder.position));
    format!("{due} past retention, but cursor {cursor:?} has acknowledged {position}; {next_step}")
}

/// Explains the bytes in a loaded topic's last ledger.
pub fn describe_open_ledger(bytes: u64) -> Reason {
    let size = show_size(bytes);
    let message = format!(
        "{size} is in the open ledger, which no trim frees; the broker closes it after \
         managedLedgerMaxLedgerRolloverTimeMinutes (4 hours by default), or when the topic is unloaded"
    );
    Reason { inputs: [("bytes".into(), bytes.to_string().into())].into(), ..reason("open-ledger", message) }
}

/// Explains a subscription that has acknowledged entries after unacknowledged ones.
pub fn describe_skipped_entries(
    cursor: &str,
    Acknowledgements { first, skipped, acknowledged }: Acknowledgements,
) -> Reason {
    let entries = if skipped == 1 { "entry at" } else { "entries from" };
    let message = format!(
        "{cursor:?} has {skipped} unacknowledged {entries} {first}, and the broker keeps all later data, including \
         {acknowledged} acknowledged entries; have its consumer acknowledge them, or give it a dead letter policy"
    );
    let inputs = [("first", first.to_string()), ("entries", skipped.to_string())];
    Reason {
        inputs: inputs.map(|(name, value)| (name.into(), value.into())).into(),
        ..reason("unacknowledged", message)
    }
}

/// The verdict for a segment. `None` for other topics, and if its retention is unknown.
pub(crate) fn evaluate_segment(topic: &LedgerCandidate, now_ms: i64) -> Option<Ruled> {
    if let Some(why) = topic.ledgers.unknown().filter(|_| topic.subject.ends_with("/*") && is_segment(topic)) {
        return Some((
            Verdict::Report,
            reason(SEGMENT, format!("the ledgers of this scalable topic are unknown: {why}")),
        ));
    }
    let overdue = is_segment(topic).then(|| Overdue::of(topic, now_ms))??;
    let gap = topic.policies.present().and_then(HasGap::gap);
    Some(if overdue.ids.is_empty() && gap.is_some_and(|gap| gap != Gap::ChangeEventsOpen) {
        (Verdict::Report, reason(SEGMENT, "the scalable topic may set its own retention, which trimtab does not read"))
    } else if overdue.ids.is_empty() {
        (Verdict::Keep, reason("retention", format!("{NOTHING_DUE} in this segment of a scalable topic")))
    } else if overdue.holder(topic).is_some_and(|(cursor, _, held)| held == overdue.ids.len() && !cursor.lower_bound) {
        (Verdict::Blocked, reason("cursor", "a cursor holds the overdue data of this segment of a scalable topic"))
    } else {
        let (bytes, ledgers) = (overdue.bytes(), count(overdue.ids.len(), "ledger"));
        let message = format!(
            "{} in {ledgers} is past retention, but trimtab does not trim segments of scalable topics",
            show_size(bytes)
        );
        let inputs = [("due_bytes".into(), bytes.to_string().into())].into();
        (Verdict::Report, Reason { inputs, ..reason(SEGMENT, message) })
    })
}

/// Adds the reasons why overdue data stays, and returns the cursor that holds it.
pub(crate) fn explain_overdue(
    topic: &LedgerCandidate,
    has_ttl: bool,
    now_ms: i64,
    reasons: &mut Vec<Reason>,
) -> Option<Holder> {
    let overdue = Overdue::of(topic, now_ms).filter(|overdue| !overdue.ids.is_empty())?;
    let holder = overdue.holder(topic);
    let all_held = holder.as_ref().is_some_and(|(cursor, _, held)| {
        *held == overdue.ids.len() && !cursor.lower_bound && !(has_ttl && cursor.kind.expires())
    });
    if topic.class == TopicClass::User && matches!(topic.loaded, Loaded::Unknown { .. }) && !all_held {
        let message =
            format!("{} is past retention, and the topic may have no broker to trim it", show_size(overdue.bytes()));
        reasons.push(reason(OWNER_UNKNOWN, message));
    }
    let (cursor, holder, held) = holder?;
    reasons.push(reason("cursor", describe_holder(topic, cursor, &holder, held)));
    Some(holder)
}
