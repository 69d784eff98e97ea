//! Compares the subscriptions of a Pulsar topic before and after an action, so that their idle times survive it.

use tracing::warn;
use trimtab_events::{
    Candidate, Cursor, Decision, Evidence, LastLedger, LedgerCandidate, Loaded, Log, Partition, Position,
    SubscriberCandidate, SubscriberClass, subscriber_subject,
};
use trimtab_policy::internal::trusts_stored_times;
use trimtab_policy::{holds, needs};
use trimtab_state::internal::{Role, record_visit};
use trimtab_target_api::internal::respell;

use crate::executor::Executor;

/// Whether `to` is `from`, or the spelling that loading the topic has given it.
fn is_unmoved([before, after]: [&LedgerCandidate; 2], from: Position, to: Position) -> bool {
    let last = before.ledgers.present().and_then(|list| list.last());
    // Only the load records the size of the last ledger, and the trim may have deleted it since.
    let was_at_end = last.is_some_and(|last| last.id == from.ledger)
        && matches!(before.last, LastLedger::Closed { entries, .. } if from.entry == entries - 1);
    let next = if was_at_end { Position { ledger: from.ledger + 1, entry: -1 } } else { respell(before, from) };
    to == from || to == next || to == respell(after, next)
}

impl Executor {
    /// A subscription whose idle time a trim could restart. Any other trim needs no further reads.
    pub(crate) fn disturbed_subscription(&self, decision: &Decision, seen: &Candidate) -> Option<String> {
        let Candidate::Ledger(topic) = seen else { return None };
        let (policy, context) = (&self.parts.policy, self.context(decision));
        let last = topic.ledgers.present()?.last()?.id;
        let is_disturbed = |cursor: &&Cursor| {
            let Some(&at) = cursor.mark_delete.present().filter(|_| cursor.kind.expires()) else { return false };
            let respelled = respell(topic, at);
            // Reading a subscription reads all partitions, so those need a certain cause.
            at.ledger < last
                && (topic.partition == Partition::None
                    || respelled != at
                    || trusts_stored_times(policy, context.target, topic, &cursor.name))
        };
        let cursor = topic.cursors.present()?.iter().find(is_disturbed)?;
        (topic.loaded != Loaded::Yes && needs(topic, policy, &context).subscribers)
            .then(|| subscriber_subject(&topic.subject, &cursor.name))
    }

    /// Reads the subscriptions of a topic that is trimmed. A failure only delays their actions.
    pub(crate) async fn observe_subscriptions(&self, subject: &str) -> Option<Box<SubscriberCandidate>> {
        match self.parts.inventory.observe(subject).await {
            Ok(Some(Candidate::Subscriber(log))) => Some(log),
            Ok(_) => None,
            Err(e) => {
                warn!(subject, error = %e, "cannot read the topic's subscriptions; their idle times may restart");
                None
            }
        }
    }

    /// Keeps the idle time of a subscription on the other partitions, after an action has deleted it on that of `before`.
    pub(crate) async fn save_deletion(&self, before: &SubscriberCandidate, name: &str) {
        let Some(rest) = self.observe_other_partition(before, name).await else { return };
        if let [Some(old), Some(new)] = [before, &*rest].map(|log| log.subscribers.iter().find(|one| one.name == name))
            && !matches!(new.connected, Evidence::Present(1..))
            && let Err(e) = record_visit(&self.parts.activity, &rest, [old, new], Role::Deleted, self.now_ms()).await
        {
            warn!(subject = before.subject, error = %e, "cannot save a subscriber's state after the action");
        }
    }

    /// The subscriptions of the next partition that has the one with this name.
    async fn observe_other_partition(&self, log: &SubscriberCandidate, name: &str) -> Option<Box<SubscriberCandidate>> {
        let Log::Pulsar(topic) = &log.log else { return None };
        let Partition::Of { index, count: Evidence::Present(count) } = topic.partition else { return None };
        for other in (index + 1..count).chain(0..index) {
            let subject = format!("{}-partition-{other}", log.parent_subject());
            // Unlike a subscription, a topic is read without its other partitions.
            let seen = self.parts.inventory.observe(&subject).await.ok()?;
            let cursors = seen.as_ref().and_then(|seen| seen.topic()?.cursors.present());
            if cursors.into_iter().flatten().any(|cursor| cursor.name == name) {
                return self.observe_subscriptions(&subscriber_subject(&subject, name)).await;
            }
        }
        None
    }

    /// Records the subscriptions that only the action has changed. `moved_to` is where it left its own subscription.
    pub(crate) async fn save_visit(
        &self,
        decision: &Decision,
        [before, after]: [&SubscriberCandidate; 2],
        moved_to: Option<Position>,
        had_clients: bool,
    ) {
        let (Log::Pulsar(old_topic), Log::Pulsar(new_topic)) = (&before.log, &after.log) else { return };
        for old in before.subscribers.iter().filter(|one| one.class == SubscriberClass::User) {
            let new = after
                .subscribers
                .iter()
                .find(|new| new.name == old.name && new.seen.created_zxid == old.seen.created_zxid);
            let (Some(new), Some(from), Some(to)) = (new, before.position(&old.name), after.position(&old.name)) else {
                continue;
            };
            let is_own = decision.consume.as_ref().is_some_and(|consume| consume.subscription == old.name);
            // On a topic that was loaded already, the action changes no other subscription.
            let was_alone = !had_clients && old_topic.loaded != Loaded::Yes;
            let is_expired = to > from && decision.expire.iter().any(|expire| expire.subscription == old.name);
            let is_respelled = from != to && is_unmoved([old_topic, new_topic], from, to);
            let was_idle = old.progress == new.progress || (was_alone && (is_respelled || is_expired));
            let role = match is_own {
                _ if [old, new].iter().any(|one| matches!(one.connected, Evidence::Present(1..))) => continue,
                true if moved_to == Some(to) => Role::Moved,
                true if was_idle && !had_clients && (was_alone || old.alive_ms >= new.alive_ms) => Role::Attempted,
                false if was_idle && was_alone && is_tracked(decision, after, &old.name) => Role::Bystander,
                _ => continue,
            };
            if let Err(e) = record_visit(&self.parts.activity, after, [old, new], role, self.now_ms()).await {
                warn!(subject = decision.subject, error = %e, "cannot save a subscriber's state after the action");
            }
        }
    }
}

/// Whether a subscription has an idle time here, or may have a move on another partition.
fn is_tracked(decision: &Decision, log: &SubscriberCandidate, name: &str) -> bool {
    log.subscribers.iter().position(|one| one.name == name).is_some_and(|index| holds(log, index))
        || (decision.consume.is_some() && log.parent_subject() != log.subject)
}
