//! Estimates what a marked subscriber will lose, for its notice.

use trimtab_events::{Consume, Log, Mark, SubscriberCandidate, subscriber_subject};
use trimtab_policy::{Context, Policy, decide_subscribers};

use trimtab_runtime::values::show_bytes;

/// Returns the bytes that the action would free if the grace period were over (0 if unknown), and a description.
/// Subscribers that are stale together free their data together, so each notice has the total.
pub(super) fn estimate(
    log: &SubscriberCandidate,
    consume: &Consume,
    policy: &Policy,
    context: &Context<'_>,
) -> (i64, String) {
    let mut later = log.clone();
    for one in &mut later.subscribers {
        let stale = consume.stale.iter().find(|stale| stale.subscription == one.name);
        let subject = subscriber_subject(&log.subject, &one.name);
        one.mark = stale.map(|stale| Mark { subject, marked_ms: i64::MIN, progress: stale.progress.clone() });
    }
    let decisions = decide_subscribers(&later, policy, context);
    let of_subscribers = decisions.iter().take(log.subscribers.len());
    let bytes = of_subscribers.filter(|one| one.verdict.acts()).map(|one| one.bytes).fold(0, i64::saturating_add);
    let unit = if matches!(log.log, Log::Pulsar(_)) { "entries" } else { "messages" };
    let size = match (bytes, consume.stale.len()) {
        (0, _) => "size unknown".to_owned(),
        (_, 0 | 1) => format!("frees about {}", show_bytes(bytes)),
        (_, count) => format!("the {count} stale subscribers together free about {}", show_bytes(bytes)),
    };
    (bytes, format!("up to {} unacknowledged {unit} would be discarded ({size})", consume.messages))
}
