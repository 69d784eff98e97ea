//! Recognises the progress digests that release 0.2.0 and earlier stored for a Pulsar cursor at the end of a ledger.
//! They cover the position as its node spells it, whereas scans use the start of the next ledger.

use trimtab_events::{Log, Mark, Partition, Subscriber, SubscriberCandidate};

use super::pages::{progress_number, short_key};

/// The subscriber's current progress in that form.
pub(super) fn stored_spelling(log: &SubscriberCandidate, subscriber: &Subscriber) -> Option<u64> {
    let Log::Pulsar(topic) = &log.log else { return None };
    let detail = topic.cursors.present()?.iter().find(|cursor| cursor.name == subscriber.name)?.detail.as_ref()?;
    // A connected consumer is part of the progress.
    (topic.partition == Partition::None && detail.told.is_none_or(|stats| stats.consumers == 0))
        .then(|| short_key(&format!("{}\0{}", topic.subject, detail.progress)))
}

/// Whether `progress` is the subscriber's current progress in that form.
pub fn is_stored_spelling(log: &SubscriberCandidate, subscriber: &Subscriber, progress: &str) -> bool {
    stored_spelling(log, subscriber) == Some(progress_number(progress))
}

/// The mark of a subscriber, with its progress in the form that scans use.
pub(super) fn update_mark(log: &SubscriberCandidate, index: usize, mark: Mark) -> Mark {
    let subscriber = &log.subscribers[index];
    match subscriber.progress.present() {
        Some(progress) if is_stored_spelling(log, subscriber, &mark.progress) => {
            Mark { progress: progress.clone(), ..mark }
        }
        _ => mark,
    }
}
