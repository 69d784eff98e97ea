//! Keeps a visit, in which an action loads and unloads a Pulsar topic, from counting as activity of its subscriptions.
//! A visit renews the stored times of every cursor, and can give a position its other spelling.

use serde::{Deserialize, Serialize};
use tracing::warn;
use trimtab_bus::Expect;
use trimtab_events::{Mark, Subscriber, SubscriberCandidate};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use super::notes::ActionNote;
use super::{Activity, MARKS, OWN, history, state_subject};

/// What an action did with a subscription of its topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Nothing, or it only expired messages.
    Bystander,
    /// It may have attached to the subscription, but did not move it.
    Attempted,
    /// It moved the subscription.
    Moved,
    /// It deleted the subscription on one partition, and the others remain.
    Deleted,
}

/// The stored times that visits have overwritten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Overwritten {
    before: Times,
    after: Times,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Times {
    stored_ms: i64,
    alive_ms: i64,
}

impl Times {
    fn of(subscriber: &Subscriber) -> Times {
        Times { stored_ms: subscriber.stored_ms, alive_ms: subscriber.alive_ms }
    }

    fn latest_ms(self) -> i64 {
        self.stored_ms.max(self.alive_ms)
    }
}

impl ActionNote {
    /// The latest time in the note.
    pub(super) fn latest_ms(&self) -> i64 {
        self.until_ms.max(self.alive_ms).max(self.overwritten.map_or(0, |times| times.after.latest_ms()))
    }

    /// Gives a subscriber its times from before the visits, if it is as the last one left it. Returns whether it is.
    pub(super) fn restore_times(&self, subscriber: &mut Subscriber) -> bool {
        let Some(Overwritten { before, after }) = self.overwritten else { return false };
        let is_untouched = subscriber.progress.present() == self.chain.last()
            && subscriber.stored_ms == after.stored_ms
            && subscriber.alive_ms <= after.alive_ms.max(after.stored_ms);
        if is_untouched {
            (subscriber.stored_ms, subscriber.alive_ms) = (before.stored_ms, before.alive_ms);
        }
        is_untouched
    }
}

/// Records that only a visit changed a subscriber of `log`. `before` has its marks and notes applied, and `after` has not.
///
/// # Errors
/// If the store cannot be written. The visit then looks like activity, which only delays the next action.
pub async fn record_visit(
    activity: &Activity,
    log: &SubscriberCandidate,
    [before, after]: [&Subscriber; 2],
    role: Role,
    now_ms: i64,
) -> Result<(), Failure> {
    let (Some(from), Some(to)) = (before.progress.present(), after.progress.present()) else { return Ok(()) };
    let overwritten = Overwritten { before: Times::of(before), after: Times::of(after) };
    if role == Role::Bystander && from == to && overwritten.before == overwritten.after {
        return Ok(());
    }
    let subject = state_subject(log, &before.name);
    let key = activity.key(&subject);
    let (mut note, expect) = match activity.document::<ActionNote>(OWN, &key).await? {
        Some((note, revision)) => (note, Expect::Revision(revision)),
        None => (ActionNote::new(subject), Expect::Absent),
    };
    // A deletion writes no other partition's cursor, so a newer time there is not its own.
    let visited = note.overwritten.map_or(0, |earlier| earlier.after.latest_ms());
    if role == Role::Deleted && overwritten.after.latest_ms() > overwritten.before.latest_ms().max(visited) {
        return Ok(());
    }
    if note.chain.last() != Some(from) {
        note.chain = vec![from.clone()];
    }
    if from != to {
        note.push_progress(to);
    }
    note.overwritten = Some(overwritten);
    if matches!(role, Role::Attempted | Role::Moved) {
        // A topic that stays loaded stores the time of the attach only later.
        note.until_ms = now_ms;
    }
    activity.put(OWN, &key, &note, expect).await?;
    if matches!(role, Role::Bystander | Role::Attempted)
        && from != to
        && let Some((mark, revision)) = activity.document::<Mark>(MARKS, &key).await?
        && mark.progress == *from
    {
        activity.put(MARKS, &key, &Mark { progress: to.clone(), ..mark }, Expect::Revision(revision)).await?;
    }
    Ok(())
}

/// Clears the activity time of a Pulsar subscriber that was read again, if a scan would attribute it to an action or a load.
///
/// # Errors
/// If the store cannot be read.
pub async fn discount_loads(activity: &Activity, log: &mut SubscriberCandidate, index: usize) -> Result<(), Failure> {
    let subject = state_subject(log, &log.subscribers[index].name);
    let note = activity.document::<ActionNote>(OWN, &activity.key(&subject)).await?;
    let explained = match history::explained_until_ms(activity, log, &subject).await {
        // The permissions of release 0.1.0 do not let an executor read the history.
        Err(Failure::Failed { class: Class::Refused, why }) => {
            warn!(
                subject,
                error = why,
                "cannot read the history, so a load counts as activity; load the current pipeline.conf"
            );
            0
        }
        explained => explained?,
    };
    let subscriber = &mut log.subscribers[index];
    let note = note.filter(|(note, _)| note.chain.last() == subscriber.progress.present());
    if subscriber.alive_ms <= explained.max(note.map_or(0, |(note, _)| note.until_ms)) {
        subscriber.alive_ms = 0;
    }
    Ok(())
}
