//! Predicts the most that a broker removes by itself while an action has a topic loaded.

use std::collections::BTreeSet;

use trimtab_events::internal::count;
use trimtab_events::internal::load::{Basis, DEDUP_CURSOR, LoadEffects, LoadFacts};
use trimtab_events::internal::units::show_size;
use trimtab_events::{Cursor, CursorKind, LastLedger, LedgerCandidate, Reason, Verdict};

use super::causes::{self, Cause};
use super::kept::{Kept, Threat};
use super::{Load, UNSAFE_LOAD};
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::PROTECTED;
use crate::rules::cursors::{old_enough, passed};
use crate::rules::exclude::{Ruled, reason};
use crate::rules::gaps::{ANY_SIZE, plausible_last_bytes, unknown_offload};
use crate::rules::retention::{self, AfterLoad, Ledger};

/// An action unloads its topic before it has been inactive for this long, which is Pulsar's default limit.
const LONGEST_VISIT_S: i64 = 60;

struct Prediction<'a> {
    load: Load<'a>,
    facts: &'a LoadFacts,
    policy: &'a Policy,
    context: &'a Context<'a>,
    after: AfterLoad,
    effects: LoadEffects,
    /// The first ledger that a cursor certainly still holds.
    first_kept: i64,
}

fn exposed(threat: Threat) -> Ruled {
    let message = format!("if the topic is loaded, {threat}; secure that data with Pulsar's own policies first");
    match threat.kept_by.rule == PROTECTED {
        true => (Verdict::Keep, Reason { says: message, ..threat.kept_by }),
        false => (Verdict::Report, reason(UNSAFE_LOAD, message)),
    }
}

pub(super) fn predict(
    load: Load<'_>,
    facts: &LoadFacts,
    policy: &Policy,
    context: &Context<'_>,
) -> Result<LoadEffects, Ruled> {
    let topic = load.topic;
    let after = AfterLoad::of(topic.ledgers.present().map_or(&[], Vec::as_slice), &topic.last);
    let nothing = LoadEffects { entries: Some(0), ..LoadEffects::default() };
    let mut prediction =
        Prediction { load, facts, policy, context, after, effects: nothing.clone(), first_kept: i64::MAX };
    causes::cursors(topic).iter().try_for_each(|cursor| prediction.add_cursor(cursor))?;
    prediction.add_dedup_cursor()?;
    prediction.add_ledgers()?;
    prediction.add_bookie_copies();
    Ok(if prediction.effects == nothing { LoadEffects::default() } else { prediction.effects })
}

impl Prediction<'_> {
    fn kept(&self, cursor: Option<&str>) -> Option<Kept> {
        Kept::of(self.load.topic, cursor, self.policy, self.context)
    }

    fn is_older(&self, ledger: &Ledger, age_s: i64) -> bool {
        old_enough(ledger.really_closed_ms, age_s, self.context.now_ms)
    }

    /// The start of a backlog that a cause can discard completely, and the start that it can discard in part.
    fn reach(&self, cause: Cause, backlog: &[Ledger]) -> (usize, usize) {
        match cause {
            Cause::Ttl(age_s) | Cause::AgeQuota(age_s) => {
                let may_be_old = |one: &&Ledger| one.really_closed_ms <= Some(0) || self.is_older(one, age_s);
                let old = backlog.iter().take_while(may_be_old).count();
                (old, backlog.len().min(old + 1))
            }
            Cause::SizeQuota(limit) if self.after.bytes() < limit && backlog.iter().all(|one| !one.open) => (0, 0),
            _ => (backlog.len(), backlog.len()),
        }
    }

    /// Whether the action itself asks for what the cause does to a cursor.
    fn is_requested(&self, cause: Cause, cursor: &Cursor) -> bool {
        let mut expiries = self.load.action.into_iter().flat_map(|action| &action.expire);
        expiries.any(|one| one.subscription == cursor.name && matches!(cause, Cause::Ttl(own) if one.ttl_s <= own))
    }

    fn add_cursor(&mut self, cursor: &Cursor) -> Result<(), Ruled> {
        let mut first = cursor.mark_delete.present().map_or(i64::MIN, |at| passed(*at, &self.after));
        let backlog: Vec<Ledger> = self.after.ledgers.iter().filter(|one| one.id >= first).copied().collect();
        let is_replicated = cursor.detail.as_ref().is_some_and(|detail| detail.replicated);
        let kept = self.kept(Some(&cursor.name));
        for cause in causes::of_cursor(&cursor.name, cursor.kind, is_replicated, self.facts) {
            // Before 5.0, the idle time of a subscription starts when its topic is loaded.
            if cause == Cause::SubscriptionExpiration && self.facts.namespace.release.is_some_and(|v| v < (5, 0)) {
                continue;
            }
            let deletes = matches!(cause, Cause::SubscriptionExpiration | Cause::RemovedCluster);
            let (whole, touched) = self.reach(cause, &backlog);
            if let Some(kept) = kept.as_ref().filter(|kept| kept.is_reached_by(cause, Some(cursor.kind)))
                && ((deletes && kept.is_everything())
                    || backlog[..touched].iter().any(|one| kept.bytes > 0 || !self.is_older(one, kept.age_s)))
            {
                let (verdict, mut why) = exposed(kept.threat(cause, Some(&cursor.name)));
                if cause == Cause::SubscriptionExpiration && self.facts.namespace.basis == Basis::Assumed {
                    why.says += ", or plan with --ask-brokers if the brokers are older than 5.0";
                }
                return Err((verdict, why));
            }
            if cause == Cause::UnknownSettings {
                continue;
            }
            first = first.max(backlog[..whole].last().map_or(first, |one| one.id.saturating_add(1)));
            if deletes {
                self.effects.deleted_cursors.insert(cursor.name.clone());
            } else if touched > 0 && !self.is_requested(cause, cursor) {
                self.effects.moved_cursors.insert(cursor.name.clone());
            } else {
                continue;
            }
            if !cause.is_progress(Some(cursor.kind)) {
                let add = |sum: i64, one: &Ledger| (!one.open).then(|| sum.saturating_add(one.entries));
                let entries = backlog[..touched].iter().try_fold(0, add);
                self.effects.entries = self.effects.entries.zip(entries).map(|(most, own)| most.max(own));
            }
        }
        self.first_kept = self.first_kept.min(first.max(self.first_after_action(cursor, &backlog)));
        Ok(())
    }

    /// The cursor goes if deduplication is disabled at any level, even an overridden one.
    fn add_dedup_cursor(&mut self) -> Result<(), Ruled> {
        if self.load.topic.has_dedup_cursor() || self.load.own.is_some_and(|own| own.drops_dedup_cursor) {
            if let Some(kept) = self.kept(Some(DEDUP_CURSOR)).filter(Kept::is_everything) {
                return Err(exposed(kept.threat(Cause::Deduplication, Some(DEDUP_CURSOR))));
            }
            self.effects.moved_cursors.remove(DEDUP_CURSOR);
            self.effects.deleted_cursors.insert(DEDUP_CURSOR.to_owned());
        }
        Ok(())
    }

    fn add_bookie_copies(&mut self) {
        let Load { topic, action, .. } = self.load;
        let list = topic.ledgers.present().map_or(&[][..], Vec::as_slice);
        let lag_ms = topic.policies.present().map_or(0, |policies| policies.offload_deletion_lag_ms);
        let freed = action.map_or(&[][..], |action| &action.ledgers);
        self.effects.deletes_bookie_copies = unknown_offload(list, freed, lag_ms).is_some();
    }

    /// The first ledger that a cursor holds after the action's own requests.
    fn first_after_action(&self, cursor: &Cursor, backlog: &[Ledger]) -> i64 {
        let Some(action) = self.load.action else { return i64::MIN };
        if let Some(consume) = action.consume.as_ref().filter(|one| one.subscription == cursor.name) {
            let deletes = action.verdict == Verdict::DeleteSubscription;
            return if deletes { i64::MAX } else { passed(consume.to, &self.after) };
        }
        let expiry = action.expire.iter().find(|one| one.subscription == cursor.name);
        let expired = expiry.and_then(|one| backlog[..self.reach(Cause::Ttl(one.ttl_s), backlog).0].last());
        expired.map_or(i64::MIN, |one| one.id.saturating_add(1))
    }

    /// The number of ledgers that the weakest retention frees.
    fn trimmed(&self, topic: &LedgerCandidate) -> Option<(usize, Cause)> {
        // Loading closes an open ledger, and a cursor in it may turn out to be at its end or behind its real position.
        let mut closed = self.after.clone();
        let was_open = closed.ledgers.last_mut().filter(|last| last.open).map(|last| {
            // Its size can push the older ledgers over the size limit.
            let plausible = plausible_last_bytes(topic.ledgers.present().map_or(&[], Vec::as_slice));
            (last.open, last.bytes) = (false, if self.kept(None).is_some() { ANY_SIZE } else { plausible });
            last.id
        });
        let first_kept = Some(self.first_kept).filter(|first| Some(*first) != was_open);
        let freed = |one| retention::freed(topic, &closed, one, first_kept, self.context.now_ms).len();
        causes::retentions(self.facts)
            .into_iter()
            .map(|one| (freed(one), Cause::Retention(one)))
            .max_by_key(|one| one.0)
    }

    /// The policy that can delete the topic during the action, if `left` ledgers remain.
    fn topic_deletion(&self, left: usize) -> Option<Cause> {
        let topic = self.load.topic;
        let deleted = self.load.action.filter(|one| one.verdict == Verdict::DeleteSubscription);
        let deleted = deleted.and_then(|one| one.consume.as_ref()).map_or(&[][..], |one| &one.stale);
        let stays = |cursor: &Cursor| {
            cursor.kind == CursorKind::Subscription
                && !self.effects.deleted_cursors.contains(&cursor.name)
                && deleted.iter().all(|one| one.subscription != cursor.name)
        };
        let may_be_empty = left <= usize::from(!matches!(topic.last, LastLedger::Closed { .. }));
        let is_retained = !may_be_empty && causes::retentions(self.facts).iter().all(|one| one.minutes != 0);
        let policies = causes::inactivity(causes::cursors(topic).iter().any(stays), self.facts).into_iter();
        policies.filter(|(_, after_s)| *after_s < LONGEST_VISIT_S && !is_retained).map(|(cause, _)| cause).next()
    }

    fn add_ledgers(&mut self) -> Result<(), Ruled> {
        let (topic, total) = (self.load.topic, self.after.ledgers.len());
        let Some((mut freed, mut cause)) = self.trimmed(topic) else { return Ok(()) };
        if let Some(deletion) = self.topic_deletion(total - freed) {
            for name in causes::cursors(topic).iter().map(|cursor| Some(cursor.name.as_str())).chain([None]) {
                if let Some(kept) = self.kept(name).filter(Kept::is_everything) {
                    return Err(exposed(kept.threat(deletion, name)));
                }
            }
            (freed, cause, self.effects.deletes_topic) = (total, deletion, true);
        }
        let planned = self.load.action.and_then(|action| action.ledgers.last());
        let (gone, rest) = self.after.ledgers.split_at(freed);
        let extra = &gone[gone.partition_point(|one| Some(&one.id) <= planned)..];
        let bytes = |ledgers: &[Ledger]| ledgers.iter().map(|one| one.bytes).fold(0, i64::saturating_add);
        if let Some(kept) = self.kept(None)
            && extra.iter().any(|one| bytes(rest) < kept.bytes || (kept.age_s > 0 && !self.is_older(one, kept.age_s)))
        {
            return Err(exposed(kept.threat(cause, None)));
        }
        self.effects.through_ledger = extra.last().map(|one| one.id);
        (self.effects.ledgers, self.effects.bytes) = (extra.len() as u64, bytes(extra).unsigned_abs());
        Ok(())
    }
}

/// The effects in words.
pub fn describe(effects: &LoadEffects) -> String {
    let list = |verb: &str, names: &BTreeSet<String>| {
        let quoted: Vec<_> = names.iter().map(|name| format!("the cursor {name:?}")).collect();
        (!names.is_empty()).then(|| format!("{verb} {}", quoted.join(", ")))
    };
    let parts = [
        list("move", &effects.moved_cursors),
        list("delete", &effects.deleted_cursors),
        match effects.entries {
            Some(0) => None,
            Some(entries) => Some(format!("discard up to {entries} unacknowledged entries")),
            None => Some("discard an unknown number of unacknowledged entries".to_owned()),
        },
        effects.through_ledger.map(|id| {
            let size = if effects.bytes == 0 {
                "size unknown".to_owned()
            } else {
                format!("at least {}", show_size(effects.bytes))
            };
            format!("delete {} up to ledger {id} ({size})", count(effects.ledgers, "more ledger"))
        }),
        effects
            .deletes_bookie_copies
            .then(|| "delete the bookie copies of ledgers that stay in tiered storage".to_owned()),
        effects.deletes_topic.then(|| "delete the topic with its schema and policies".to_owned()),
    ];
    let parts: Vec<_> = parts.into_iter().flatten().collect();
    format!("while the topic is loaded, the broker's own policies may {}", parts.join("; "))
}
