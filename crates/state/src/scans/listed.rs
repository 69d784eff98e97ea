//! An action as an operator reviews it, and which later decisions its approval covers.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trimtab_events::internal::count;
use trimtab_events::internal::load::LoadEffects;
use trimtab_events::internal::units::show_seconds;
use trimtab_events::{Decision, Expire, Position, Verdict};
use trimtab_policy::internal::load::describe_effects;
use trimtab_runtime::internal::systems::{HEDWIG, JETSTREAM, Profile};
use trimtab_runtime::values::show_bytes;

/// The resource, kind and extent of a proposed action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedAction {
    pub subject: String,
    pub verdict: Verdict,
    /// For one replica.
    pub bytes: i64,
    /// Tells the resource from a later one with its name.
    created: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_ledger: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_offloaded_copy: Option<i64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    messages: Option<Messages>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    expire: Vec<Expire>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub side_effects: Option<LoadEffects>,
    /// The approval of an earlier scan covers it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_approved: bool,
}

/// The messages that a move, a purge or a deletion discards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Messages {
    from: Position,
    to: Position,
    count: i64,
    /// The stale subscribers that can lose them.
    subscribers: BTreeSet<String>,
}

impl ListedAction {
    pub fn of(decision: &Decision) -> ListedAction {
        let consume = decision.consume.as_ref().filter(|_| decision.verdict != Verdict::Mark);
        ListedAction {
            subject: decision.subject.clone(),
            verdict: decision.verdict,
            bytes: decision.bytes,
            created: decision.seen.created_zxid,
            last_ledger: decision.ledgers.last().copied(),
            last_offloaded_copy: decision.offloaded_copies.last().copied(),
            messages: consume.map(|consume| Messages {
                from: consume.from,
                to: consume.to,
                count: consume.messages,
                subscribers: consume.stale.iter().map(|stale| stale.subscription.clone()).collect(),
            }),
            is_approved: false,
            expire: decision.expire.clone(),
            side_effects: Some(LoadEffects::of(&decision.reasons)).filter(|effects| *effects != LoadEffects::default()),
        }
    }

    /// `None` where 0 can mean that the size is unknown.
    pub fn known_bytes(&self) -> Option<i64> {
        Some(self.bytes).filter(|bytes| *bytes > 0)
    }

    pub fn size(&self) -> String {
        self.known_bytes().map_or_else(|| "-".to_owned(), show_bytes)
    }

    /// Describes the most that the action may delete.
    pub fn extent(&self) -> String {
        let main = match (self.verdict, &self.messages) {
            (Verdict::Mark, _) => return "deletes nothing; starts the grace period".to_owned(),
            (Verdict::DeleteSubscription, _) => Some("the subscription with its whole backlog".to_owned()),
            (Verdict::DeleteOrphan, _) => Some("the whole ledger".to_owned()),
            (_, Some(shown)) if Profile::of_subject(&self.subject) == Some(JETSTREAM) => {
                Some(format!("{} up to sequence {}", count(shown.count, "message"), shown.to.entry))
            }
            (_, Some(shown)) => Some(format!("the backlog up to {}", shown.to)),
            (_, None) => self.last_ledger.map(|last| format!("ledgers up to {last}")),
        };
        let copies = self.last_offloaded_copy.map(|last| format!("bookie copies of offloaded ledgers up to {last}"));
        let expired = self
            .expire
            .iter()
            .map(|one| format!("messages of {} older than {}", one.subscription, show_seconds(one.ttl_s)));
        let effects = self.side_effects.as_ref().map(describe_effects);
        main.into_iter().chain(copies).chain(expired).chain(effects).collect::<Vec<_>>().join("; ")
    }

    /// Whether `later` deletes nothing beyond this action, once it is [limited](ListedAction::limit) to it.
    pub(super) fn covers(&self, later: &ListedAction) -> bool {
        let is_listed = |effects: &LoadEffects| effects.is_within(&self.side_effects.clone().unwrap_or_default());
        (&self.subject, self.verdict, self.created) == (&later.subject, later.verdict, later.created)
            && (self.verdict == Verdict::Mark || (later.side_effects.iter().all(is_listed) && self.covers_data(later)))
    }

    fn covers_data(&self, later: &ListedAction) -> bool {
        match (&self.messages, &later.messages) {
            (None, None) => {
                later.last_ledger <= self.last_ledger
                    && later.last_offloaded_copy <= self.last_offloaded_copy
                    && later.expire.iter().all(|expire| self.expire.contains(expire))
            }
            (Some(shown), Some(now)) if now.subscribers.is_subset(&shown.subscribers) => match self.verdict {
                // A deletion is shown as discarding the whole backlog.
                Verdict::DeleteSubscription => now.from >= shown.from,
                // The rules move a Hedwig subscriber only to the end of the last closed range.
                _ if Profile::of_subject(&self.subject) == Some(HEDWIG) && now.to > shown.to => false,
                _ => (shown.from..shown.to).contains(&now.from),
            },
            _ => false,
        }
    }

    /// Ends a covered move or purge where this one ends. A busy log has grown since the review.
    pub(super) fn limit(&self, decision: &mut Decision) {
        if let (Some(shown), Some(consume)) = (&self.messages, &mut decision.consume)
            && self.verdict != Verdict::DeleteSubscription
            && consume.to > shown.to
        {
            (consume.to, consume.messages) = (shown.to, consume.messages.min(shown.count));
            decision.ledgers.retain(|ledger| *ledger <= shown.to.ledger);
            decision.bytes = decision.bytes.min(self.bytes);
        }
    }
}
