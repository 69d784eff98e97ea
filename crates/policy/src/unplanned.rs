//! Finds what a Pulsar topic lost during an action beyond its decision, and whether something else explains that.

use std::collections::HashMap;

use trimtab_events::internal::load::LoadEffects;
use trimtab_events::{
    Cursor, CursorKind, Decision, LedgerCandidate, LedgerInfo, LedgerSet, Loaded, Position, Verdict, show_ledgers,
};

use crate::config::Action;
use crate::context::Context;
use crate::load::causes;
use crate::pinned::{expiry_ttl, pin_cursors};
use crate::policy::Policy;
use crate::rules::cursors::{old_enough, passed, slowest};
use crate::rules::retention::{AfterLoad, Ledger, freed};

/// A loss that a decision does not list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// The topic is gone, or was created again.
    TopicDeleted,
    /// These ledgers had entries and are gone.
    LedgersDeleted(Vec<i64>),
    /// This cursor is gone.
    CursorDeleted(String),
    /// This cursor has passed entries, from the first position to the second.
    CursorMoved(String, Position, Position),
}

impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Change::TopicDeleted => f.write_str("the topic was deleted"),
            Change::LedgersDeleted(ids) => write!(f, "ledgers {} were deleted", show_ledgers(ids)),
            Change::CursorDeleted(name) => write!(f, "cursor {name:?} was deleted"),
            Change::CursorMoved(name, from, to) => write!(f, "cursor {name:?} moved from {from} to {to}"),
        }
    }
}

/// What the metadata does not show about an action.
#[derive(Debug, Clone, Copy, Default)]
pub struct Circumstances {
    /// The broker has reported a client of the topic.
    pub had_clients: bool,
    /// The action has unloaded the topic.
    pub unloaded: bool,
    /// The action is verified afterwards, so later actions on its subscription may have run.
    pub interrupted: bool,
    /// How far the broker's clock may be ahead.
    pub skew_ms: i64,
}

/// The losses that a decision does not list.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Nothing but the action is known to have caused them.
    pub unplanned: Vec<Change>,
    /// A client, another action, or the retention of acknowledged data accounts for them.
    pub explained: Vec<Change>,
    /// The ledgers or a cursor could not be compared.
    pub incomplete: bool,
}

impl Comparison {
    fn add(&mut self, change: Change, is_explained: bool) {
        if is_explained { &mut self.explained } else { &mut self.unplanned }.push(change);
    }
}

/// Compares the topic on which `decision` was revalidated with its state after the action, which is `None` if it is gone.
pub fn compare_topic(
    decision: &Decision,
    before: &LedgerCandidate,
    after: Option<&LedgerCandidate>,
    circumstances: Circumstances,
    policy: &Policy,
    context: &Context<'_>,
) -> Comparison {
    let (effects, mut found) = (LoadEffects::of(&decision.reasons), Comparison::default());
    // The broker applies its policies to a loaded topic with or without the action.
    let was_loaded = !matches!(before.loaded, Loaded::No | Loaded::LeftOver);
    let Some(after) = after.filter(|after| after.seen.created_zxid == before.seen.created_zxid) else {
        if !effects.deletes_topic {
            found.add(Change::TopicDeleted, was_loaded);
        }
        return found;
    };
    let (Some(old), Some(new)) = (before.ledgers.present(), after.ledgers.present()) else {
        return Comparison { incomplete: true, ..found };
    };
    let is_new = |id| old.last().is_none_or(|last| id > last.id);
    let in_use = was_loaded
        || circumstances.had_clients
        || (circumstances.unloaded && after.loaded == Loaded::Yes)
        || AfterLoad::of(new, &after.last).ledgers.iter().any(|ledger| is_new(ledger.id) && !ledger.open);
    let mut data = AfterLoad::of(old, &before.last);
    // The load has recorded the size of a last ledger that was open or unknown.
    if let Some(last) = data.ledgers.last_mut().filter(|last| last.open)
        && let Some(&LedgerInfo { entries: Some(entries), bytes: Some(bytes), .. }) =
            new.iter().find(|info| info.id == last.id)
    {
        *last = Ledger { entries, bytes, open: false, ..*last };
    }
    let topic = Topic { decision, effects, before, after, data, was_loaded, in_use, circumstances, policy, context };
    let first_held = topic.compare_cursors(&mut found);
    topic.compare_ledgers(new, first_held, &mut found);
    found
}

struct Topic<'a> {
    decision: &'a Decision,
    effects: LoadEffects,
    before: &'a LedgerCandidate,
    after: &'a LedgerCandidate,
    /// The ledgers before the action, without the empty ones. An open one may be empty.
    data: AfterLoad,
    was_loaded: bool,
    /// Whether a client may have acknowledged, unsubscribed or published.
    in_use: bool,
    circumstances: Circumstances,
    policy: &'a Policy,
    context: &'a Context<'a>,
}

/// Whether the broker advances the cursor as part of its work, without a local client.
fn advances_by_itself(cursor: &Cursor) -> bool {
    match cursor.kind {
        CursorKind::Replicator | CursorKind::Compaction | CursorKind::Dedup | CursorKind::Transaction => true,
        CursorKind::Subscription | CursorKind::System => cursor.detail.as_ref().is_some_and(|detail| detail.replicated),
    }
}

impl Topic<'_> {
    /// Returns the first ledger that a cursor should still hold.
    fn compare_cursors(&self, found: &mut Comparison) -> Option<i64> {
        if self.after.cursors.unknown().is_some() {
            found.incomplete = true;
            return None;
        }
        let current: HashMap<_, _> = causes::cursors(self.after).iter().map(|cursor| (&cursor.name, cursor)).collect();
        let expiring = self.expiring_subscriptions();
        // The deduplication cursor holds nothing that a reader needs, and a load deletes it if it is unused.
        let cursors = causes::cursors(self.before).iter().filter(|cursor| cursor.kind != CursorKind::Dedup);
        let positions = cursors.filter_map(|old| match current.get(&old.name) {
            Some(new) => self.compare_positions(old, new, expiring.contains(&old.name), found),
            None => self.judge_deletion(old, found),
        });
        positions.min().map(|position| passed(position, &self.data))
    }

    /// Returns the cursor's position if it should still exist.
    fn judge_deletion(&self, cursor: &Cursor, found: &mut Comparison) -> Option<Position> {
        let is_own = self.decision.consume.as_ref().is_some_and(|consume| consume.subscription == cursor.name);
        if (is_own && self.decision.verdict == Verdict::DeleteSubscription)
            || self.effects.deleted_cursors.contains(&cursor.name)
        {
            return None;
        }
        let is_explained = self.was_loaded
            || (self.in_use && cursor.kind.expires())
            || self.action_if_stale(cursor) == Some(Action::Delete);
        if !(is_explained && self.is_partner(cursor)) {
            found.add(Change::CursorDeleted(cursor.name.clone()), is_explained);
        }
        cursor.mark_delete.present().copied().filter(|_| !is_explained)
    }

    /// Returns the position that the cursor should have, if that is known.
    fn compare_positions(&self, old: &Cursor, new: &Cursor, expires: bool, found: &mut Comparison) -> Option<Position> {
        let (Some(&from), Some(&to)) = (old.mark_delete.present(), new.mark_delete.present()) else {
            found.incomplete = true;
            return None;
        };
        let (decision, name) = (self.decision, &old.name);
        // A loaded topic's cursors are ahead of their nodes.
        let reached = Some(to).filter(|_| !new.lower_bound && self.after.loaded == Loaded::No);
        let is_listed = decision.expire.iter().any(|expire| expire.subscription == *name)
            || self.effects.moved_cursors.contains(name)
            || self.effects.deleted_cursors.contains(name)
            || self.is_partner(old);
        // A lower bound jumps to the true position when the cursor is stored.
        if is_listed || old.lower_bound || advances_by_itself(old) {
            return reached;
        }
        let own = decision.consume.as_ref().filter(|consume| consume.subscription == *name);
        let planned = own.map_or(from, |consume| consume.to.max(from));
        let may_be_reclaimed = (own.is_none() || self.circumstances.interrupted) && self.action_if_stale(old).is_some();
        let is_explained = self.in_use || expires || may_be_reclaimed;
        if !self.was_loaded && self.has_entries_between(planned, to) {
            found.add(Change::CursorMoved(name.clone(), from, to), is_explained);
        }
        if is_explained { reached } else { Some(planned) }
    }

    /// Whether the decision frees its data together with an action on this other subscription.
    fn is_partner(&self, cursor: &Cursor) -> bool {
        let others = self.decision.consume.iter().filter(|consume| consume.subscription != cursor.name);
        others.flat_map(|consume| &consume.stale).any(|stale| stale.subscription == cursor.name)
    }

    /// Whether an entry certainly lies after `from` and up to `to`. A ledger's end equals the start of the next.
    fn has_entries_between(&self, from: Position, to: Position) -> bool {
        let start = self.data.ledgers.partition_point(|ledger| ledger.id < from.ledger);
        self.data.ledgers[start..].iter().take_while(|ledger| ledger.id <= to.ledger).any(|ledger| {
            let last_passed = match (ledger.id == to.ledger, ledger.open) {
                (true, _) => to.entry.min(ledger.entries - 1),
                (false, false) => ledger.entries - 1,
                (false, true) => -1,
            };
            last_passed > if ledger.id == from.ledger { from.entry } else { -1 }
        })
    }

    /// What another executor may be doing to this subscription. Only its decision has the history that shows whether
    /// the subscription is stale.
    fn action_if_stale(&self, cursor: &Cursor) -> Option<Action> {
        let Context { target, now_ms, .. } = *self.context;
        let rule = self.policy.topic_rule(target, self.before, Some(&cursor.name)).unwrap_or_default();
        let expiration = self.before.policies.present().and_then(|policies| policies.subscription_expiration_minutes);
        let acts = cursor.kind.expires()
            && (rule.stale_after_s.is_some() || expiration.is_some_and(|setting| setting.value > 0))
            && !matches!(rule.action, Action::Keep | Action::Report)
            && self.policy.topic_holds(target, self.before, now_ms).reason(Some(&cursor.name)).is_none();
        acts.then_some(rule.action)
    }

    /// The subscriptions that an `expire-then-trim` of the same topic may be moving.
    fn expiring_subscriptions(&self) -> Vec<String> {
        let Context { target, now_ms, .. } = *self.context;
        let ttl_s = expiry_ttl(self.before, self.policy.topic_rule(target, self.before, None).as_deref());
        let cursors = pin_cursors(self.before, self.policy, self.context);
        let count_freed = |ttl_s| {
            let first_held = slowest(&cursors, &self.data, ttl_s, now_ms).ok()??.first_kept;
            Some(self.past_retention(&self.data, Some(first_held), now_ms).len())
        };
        let is_due = count_freed(ttl_s) > count_freed(None);
        cursors.iter().filter(|cursor| is_due && cursor.kind.expires()).map(|cursor| cursor.name.clone()).collect()
    }

    fn past_retention(&self, data: &AfterLoad, first_held: Option<i64>, now_ms: i64) -> Vec<i64> {
        let retention = self.before.policies.present().map(|policies| policies.retention.value);
        retention.map(|retention| freed(self.before, data, retention, first_held, now_ms)).unwrap_or_default()
    }

    /// The acknowledged ledgers that the broker's retention can have freed by now.
    fn due_by_now(&self, first_held: Option<i64>) -> Vec<i64> {
        let mut data = self.data.clone();
        let Some(last) = data.ledgers.last_mut() else { return Vec::new() };
        if last.last {
            last.closed_ms = Some(self.decision.decided_ms.saturating_add(self.circumstances.skew_ms));
        }
        if last.open || self.in_use {
            // Data of unknown size can exceed any size limit.
            let unknown = Ledger { id: i64::MAX, bytes: i64::MAX / 2, open: true, ..*last };
            data.ledgers.push(unknown);
        }
        self.past_retention(&data, first_held, self.context.now_ms.saturating_add(self.circumstances.skew_ms))
    }

    fn compare_ledgers(&self, list: &[LedgerInfo], first_held: Option<i64>, found: &mut Comparison) {
        let Context { target, now_ms, .. } = *self.context;
        let remaining: Vec<i64> = list.iter().map(|info| info.id).collect();
        let listed =
            [&remaining, &self.decision.ledgers, &self.decision.dropped_by_load].map(|ids| LedgerSet::new(ids));
        let due = self.due_by_now(first_held);
        let due = LedgerSet::new(&due);
        let rule = self.policy.topic_rule(target, self.before, None).unwrap_or_default();
        let keeps_size =
            self.in_use || rule.retention_bytes.is_none_or(|bytes| self.data.bytes_of(&remaining) >= bytes);
        // Of several joint moves, only the first lists the ledgers.
        let is_joint = self.decision.consume.as_ref().is_some_and(|consume| consume.stale.len() > 1);
        let (mut unplanned, mut explained) = (Vec::new(), Vec::new());
        for ledger in self.data.ledgers.iter().filter(|ledger| !ledger.open) {
            if listed.iter().any(|ids| ids.contains(ledger.id)) || Some(ledger.id) <= self.effects.through_ledger {
                continue;
            }
            let is_old = rule.retention_s.is_none_or(|seconds| old_enough(ledger.really_closed_ms, seconds, now_ms));
            match due.contains(ledger.id) && is_old && keeps_size {
                true if is_joint && !ledger.last => {}
                false if !self.was_loaded => unplanned.push(ledger.id),
                _ => explained.push(ledger.id),
            }
        }
        for (ids, is_explained) in [(unplanned, false), (explained, true)] {
            if !ids.is_empty() {
                found.add(Change::LedgersDeleted(ids), is_explained);
            }
        }
    }
}
