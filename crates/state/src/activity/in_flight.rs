//! Tells scans that an action is changing the subscribers of a topic. Its notes explain the changes only after it ends.

use serde::{Deserialize, Serialize};
use tracing::warn;
use trimtab_bus::Expect;
use trimtab_events::{Candidate, Decision, Evidence, Subscriber, SubscriberCandidate};
use trimtab_runtime::worker::Failure;

use super::{Activity, OWN};

/// Outside the prefix that scans list in the same bucket.
pub(super) const ACTING: &str = "acting.";

/// Ends the effect of a record that a crash has left.
const VALID_MS: u64 = 120_000;

#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) started_ms: i64,
    /// The subscriber that the action may attach to.
    subscriber: Option<String>,
}

/// The record of a running action. Without it, a concurrent scan only restarts idle times, so failures are logged.
pub struct InFlight<'a>(Option<(&'a Activity, String)>);

impl<'a> InFlight<'a> {
    /// Records an action on the subscribers in `seen`, or a trim that can change those of `disturbed`.
    pub async fn begin(
        activity: &'a Activity,
        decision: &Decision,
        seen: &Candidate,
        disturbed: Option<&SubscriberCandidate>,
        now_ms: i64,
    ) -> InFlight<'a> {
        let log = if let Candidate::Subscriber(log) = seen { Some(&**log) } else { disturbed };
        let Some(log) = log.filter(|log| !log.subscribers.is_empty()) else { return InFlight(None) };
        let key = prefix(activity, log.parent_subject()) + &activity.hash_subject(&decision.subject);
        let subscriber = decision.consume.as_ref().map(|consume| consume.subscription.clone());
        if let Err(e) = activity.put(OWN, &key, &Record { started_ms: now_ms, subscriber }, Expect::Anything).await {
            warn!(subject = decision.subject, error = %e, "cannot record a running action; idle times may restart");
        }
        InFlight(Some((activity, key)))
    }

    /// Call it after the action's notes are stored.
    pub async fn end(self) {
        if let Some((activity, key)) = self.0
            && let Err(e) = activity.store.delete(OWN, &key, Expect::Anything).await
        {
            warn!(key, error = %e, "cannot remove the record of a finished action; it expires");
        }
    }
}

fn prefix(activity: &Activity, topic: &str) -> String {
    format!("{ACTING}{}/", activity.key(topic))
}

/// Whether a running action on `topic` can have changed this subscriber.
pub(super) async fn may_change(
    activity: &Activity,
    topic: &str,
    subscriber: &Subscriber,
    now_ms: i64,
) -> Result<bool, Failure> {
    let has_consumer = matches!(subscriber.connected, Evidence::Present(1..));
    Ok(activity.list::<Record>(OWN, &prefix(activity, topic)).await?.iter().any(|(_, record)| {
        now_ms.abs_diff(record.started_ms) <= VALID_MS
            && (!has_consumer || record.subscriber.as_ref() == Some(&subscriber.name))
    }))
}
