//! Which of a broker's policies can reach data that a hold, an exclusion or a rule keeps.

use std::fmt;

use trimtab_events::internal::load::{DEDUP_CURSOR, LoadFacts};
use trimtab_events::{CursorKind, LastLedger, LedgerCandidate, Reason, Retention};

use super::causes::{self, Cause};
use super::unmodelled::unclassified;
use crate::config::{Action, Rule};
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::PROTECTED;
use crate::rules::exclude::reason;

/// A way in which a broker can remove kept data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Threat {
    /// The policy.
    pub cause: Cause,
    /// The cursor that it acts on. `None` for the topic or its ledgers. A glob if the cursors were not read.
    pub cursor: Option<String>,
    /// The hold, exclusion or rule.
    pub kept_by: Reason,
}

impl fmt::Display for Threat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cursor {
            Some(name) => write!(f, "{} can discard the backlog of {name:?}", self.cause),
            None => write!(f, "{} can delete its data", self.cause),
        }?;
        write!(f, " ({})", self.kept_by.says)
    }
}

/// How much of a topic or backlog must stay.
pub(super) struct Kept {
    pub(super) why: Reason,
    /// `i64::MAX` keeps everything, and the topic or cursor itself.
    pub(super) age_s: i64,
    pub(super) bytes: i64,
}

impl Kept {
    /// What is kept of a cursor's backlog, or of the ledgers for `None`.
    pub(super) fn of(topic: &LedgerCandidate, cursor: Option<&str>, policy: &Policy, at: &Context<'_>) -> Option<Kept> {
        let everything = |why| Some(Kept { why, age_s: i64::MAX, bytes: i64::MAX });
        if let Some(why) = policy.topic_holds(at.target, topic, at.now_ms).reason(cursor) {
            return everything(why);
        }
        if topic.ledgers.unknown().is_some() && policy.names_ledgers() {
            return everything(reason(PROTECTED, "a protected ledger may belong to it"));
        }
        let rule = policy.topic_rule(at.target, topic, cursor)?;
        let why = reason("rule", format!("{} limits what may be deleted", rule.label()));
        let shared = policy.topic_rule(at.target, topic, None).unwrap_or_default();
        // For a single subscription, `report` only withholds trimtab's own moves.
        if rule.action == Action::Keep || matches!(shared.action, Action::Keep | Action::Report) {
            return everything(why);
        }
        let (age_s, bytes) = match cursor {
            None => (rule.retention_s, rule.retention_bytes),
            Some(_) => (
                rule.retention_s.max(rule.ttl_s).max(shared.ttl_s),
                rule.retention_bytes.filter(|bytes| Some(*bytes) > shared.retention_bytes),
            ),
        };
        let (age_s, bytes) = (age_s.unwrap_or(0), bytes.unwrap_or(0));
        (age_s > 0 || bytes > 0).then_some(Kept { why, age_s, bytes })
    }

    pub(super) fn is_everything(&self) -> bool {
        self.age_s == i64::MAX
    }

    /// Whether a cause removes more than this allows. `kind` is that of the cursor that it acts on.
    pub(super) fn is_reached_by(&self, cause: Cause, kind: Option<CursorKind>) -> bool {
        match cause {
            Cause::Retention(Retention { minutes, mib }) => {
                (minutes >= 0 && (self.bytes > 0 || minutes.saturating_mul(60) < self.age_s))
                    || (mib >= 0 && (self.age_s > 0 || mib.saturating_mul(1 << 20) < self.bytes))
            }
            Cause::Ttl(seconds) | Cause::AgeQuota(seconds) => self.bytes > 0 || seconds < self.age_s,
            _ => !cause.is_progress(kind),
        }
    }

    pub(super) fn threat(&self, cause: Cause, cursor: Option<&str>) -> Threat {
        Threat { cause, cursor: cursor.map(str::to_owned), kept_by: self.why.clone() }
    }
}

fn keeps_data(rule: &Rule) -> bool {
    rule.protect.is_some()
        || matches!(rule.action, Action::Keep | Action::Report)
        || rule.retains()
        || rule.ttl_s.is_some()
}

impl Policy {
    /// Whether any hold, exclusion or rule keeps data.
    pub(super) fn keeps_anything(&self) -> bool {
        !(self.protect.entries().is_empty()
            && self.exclusions.entries().is_empty()
            && self.stored.0.entries().is_empty())
            || self.rules.iter().any(|compiled| keeps_data(&compiled.rule))
    }
}

/// Whether a protection covers the topic or one of its subscriptions.
pub fn is_held(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> bool {
    !policy.topic_holds(context.target, topic, context.now_ms).0.is_empty()
}

/// The name and kind of each cursor, and whether it is replicated. Patterns stand in for cursors that were not read.
fn readers(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Vec<(String, CursorKind, bool)> {
    if topic.cursors.unknown().is_none() {
        let cursors = causes::cursors(topic).iter();
        return cursors.map(|c| (c.name.clone(), c.kind, c.detail.as_ref().is_some_and(|d| d.replicated))).collect();
    }
    let holds = policy.topic_holds(context.target, topic, context.now_ms);
    let of_rules = policy.covering(context.target, &topic.subject).into_iter().map(|(_, pattern, _)| pattern);
    let names = holds.0.iter().map(|hold| hold.pattern).chain(of_rules).map(|one| one.subscription().unwrap_or("*"));
    let kind = |name: &str| match name.starts_with("pulsar.repl.") {
        true => CursorKind::Replicator,
        false => CursorKind::Subscription,
    };
    names.map(|name| (name.to_owned(), kind(name), true)).collect()
}

/// A broker moves or deletes `pulsar.dedup` under any policy. That matters only to a hold that names this cursor.
fn dedup_threat(topic: &LedgerCandidate, facts: &LoadFacts, policy: &Policy, at: &Context<'_>) -> Option<Threat> {
    let exists = topic.has_dedup_cursor() || facts.own.as_ref().is_some_and(|own| own.drops_dedup_cursor);
    let holds = exists.then(|| policy.topic_holds(at.target, topic, at.now_ms))?;
    let is_named = holds.0.iter().any(|hold| hold.pattern.subscription() == Some(DEDUP_CURSOR));
    let kept = Kept::of(topic, Some(DEDUP_CURSOR), policy, at).filter(|_| is_named)?;
    Some(kept.threat(Cause::Deduplication, Some(DEDUP_CURSOR)))
}

/// How a broker can remove kept data if any client loads the topic, now or later. Empty if the data is secured.
pub fn threats(topic: &LedgerCandidate, facts: &LoadFacts, policy: &Policy, context: &Context<'_>) -> Vec<Threat> {
    let readers = readers(topic, policy, context);
    let of_ledgers = Kept::of(topic, None, policy, context);
    let of_cursors: Vec<_> =
        readers.iter().filter_map(|one| Some((one, Kept::of(topic, Some(&one.0), policy, context)?))).collect();
    let mut all = Vec::from_iter(dedup_threat(topic, facts, policy, context));
    let Some(strongest) = of_cursors.iter().map(|(_, kept)| kept).chain(&of_ledgers).max_by_key(|kept| kept.age_s)
    else {
        return all;
    };
    let retentions = causes::retentions(facts);
    if let Some(kept) = &of_ledgers {
        let reaching = retentions.iter().copied().map(Cause::Retention).filter(|one| kept.is_reached_by(*one, None));
        all.extend(reaching.map(|cause| kept.threat(cause, None)));
    }
    for ((name, kind, is_replicated), kept) in &of_cursors {
        let found = causes::of_cursor(name, *kind, *is_replicated, facts).into_iter();
        let reaching = found.filter(|cause| kept.is_reached_by(*cause, Some(*kind)));
        all.extend(reaching.map(|cause| kept.threat(cause, Some(name))));
    }
    // Infinite retention keeps an inactive topic only if it has entries.
    let has_entries = topic.ledgers.present().into_iter().flatten().any(|info| info.entries > Some(0))
        || matches!(topic.last, LastLedger::Closed { entries: 1.., .. });
    if strongest.is_everything() && !(has_entries && retentions.iter().all(|one| one.minutes < 0 && one.mib != 0)) {
        let has_subscription = of_ledgers.as_ref().is_none_or(|kept| !kept.is_everything())
            || causes::cursors(topic).iter().any(|cursor| cursor.kind == CursorKind::Subscription);
        all.extend(causes::inactivity(has_subscription, facts).into_iter().map(|(one, _)| strongest.threat(one, None)));
    }
    let others = [
        (causes::omits_local_cluster(facts), Cause::LocalClusterRemoved),
        (causes::has_shadow(topic, facts), Cause::Shadow),
        (facts.own.as_ref().is_none_or(|own| own.is_from_file), Cause::UnknownPolicies),
        (!unclassified(facts, policy).is_empty(), Cause::UnknownSettings),
    ];
    all.extend(others.into_iter().filter(|(applies, _)| *applies).map(|(_, cause)| strongest.threat(cause, None)));
    all
}
