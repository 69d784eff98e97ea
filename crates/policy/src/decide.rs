//! Decides whether to trim a Pulsar topic.

mod unknown_last;

use std::borrow::Cow;

use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::internal::v1::{Gap, HasGap};
use trimtab_events::{
    Cursor, Decision, Expire, Holder, LastLedger, LedgerCandidate, LedgerInfo, LedgerSet, Loaded, Policies, Reason,
    Retention, Verdict, show_ledgers,
};

use crate::config::{Action, AgeRule, Rule};
use crate::context::Context;
use crate::diagnose::{describe_holder, evaluate_segment, explain_overdue, is_segment};
use crate::needs::could_be_due;
use crate::pinned::{broker_ttl, check_safe_to_load, expiry_ttl, pin_cursors};
use crate::policy::Policy;
use crate::rules::cursors::{self, Slowest};
use crate::rules::exclude::{self, Ruled, below_min_reclaim, cursors_of, keep, report, skip, unknown};
use crate::rules::gaps;
use crate::rules::retention::{self, AfterLoad};
use crate::wording::{NOTHING_DUE, level_name, show_retention};

/// The results of the rules, from which the decision is built.
#[derive(Default)]
struct Findings {
    ledgers: Vec<i64>,
    bytes: i64,
    dropped: Vec<i64>,
    copies: Vec<i64>,
    expire: Vec<Expire>,
    holder: Option<Holder>,
    revisit_ms: Option<i64>,
    reasons: Vec<Reason>,
    /// What expiry would free if no cursor were pinned. The guards judge this too, so that a protection cannot turn a
    /// refused action into a smaller one that passes.
    unpinned: Vec<i64>,
}

impl Findings {
    fn set_freed(&mut self, after: &AfterLoad, ledgers: Vec<i64>) {
        (self.bytes, self.ledgers) = (after.bytes_of(&ledgers), ledgers);
    }

    fn add_reason(&mut self, policies: &Policies, rule: &'static str, message: impl Into<String>) {
        self.reasons.push(reason_with_limits(rule, message.into(), policies));
    }
}

/// Decides what to do with one topic. Deterministic.
pub fn decide(topic: &LedgerCandidate, policy: &Policy, context: &Context<'_>) -> Decision {
    let mut found = Findings::default();
    let verdict = match evaluate(topic, policy, context, &mut found) {
        Ok(verdict) => verdict,
        Err((verdict, reason)) => {
            let left_to_broker = matches!(&*reason.rule, "loaded" | "system-topic") || is_segment(topic);
            found = Findings { reasons: vec![reason], holder: found.holder, ..Findings::default() };
            if left_to_broker {
                let ttl = expiry_ttl(topic, policy.topic_rule(context.target, topic, None).as_deref());
                found.holder = explain_overdue(topic, ttl.is_some(), context.now_ms, &mut found.reasons);
            }
            verdict
        }
    };
    Decision {
        ledgers: found.ledgers,
        bytes: found.bytes,
        dropped_by_load: found.dropped,
        offloaded_copies: found.copies,
        expire: found.expire,
        holder: found.holder,
        revisit_ms: found.revisit_ms,
        reasons: found.reasons,
        ..policy.new_decision(context, topic.subject.clone(), topic.seen, verdict)
    }
}

/// The inputs of the rules for one topic.
struct TopicInputs<'a> {
    topic: &'a LedgerCandidate,
    list: &'a [LedgerInfo],
    after: AfterLoad,
    retention: Retention,
    now_ms: i64,
}

impl TopicInputs<'_> {
    fn freed(&self, slowest: Option<Slowest<'_>>) -> Vec<i64> {
        retention::freed(self.topic, &self.after, self.retention, slowest.map(|s| s.first_kept), self.now_ms)
    }

    /// Fails if one of `ids` may be older than `limit_s`, and its close time is unknown.
    fn require_close_time(&self, ids: &[i64], limit_s: i64) -> Result<(), Ruled> {
        let last = self.after.ledgers.last().filter(|last| ids.last() == Some(&last.id));
        last.map_or(Ok(()), |last| gaps::require_close_time(last, self.topic.seen.modified_ms, limit_s, self.now_ms))
    }

    /// The ledgers that a trim would free if there were no cursors.
    fn due(&self) -> Vec<i64> {
        self.freed(None)
    }
}

fn evaluate(
    topic: &LedgerCandidate,
    policy: &Policy,
    context: &Context<'_>,
    found: &mut Findings,
) -> Result<Verdict, Ruled> {
    if let Some(ruled) = evaluate_segment(topic, context.now_ms) {
        return Err(ruled);
    }
    if unknown_last::applies(topic) {
        return unknown_last::evaluate(topic, policy, context, found);
    }
    let (policies, list) = exclude::readable(topic)?;
    if let Some(reason) = policy.protected(context.target, topic, context.now_ms) {
        return Err((Verdict::Keep, reason));
    }
    match &topic.loaded {
        Loaded::Yes => {
            let message = "a broker has the topic open and applies retention itself";
            return skip("loaded", message);
        }
        Loaded::Unknown { why } if matches!(topic.last, LastLedger::Open) => {
            return skip("loaded", format!("cannot tell whether a broker has the topic open: {why}"));
        }
        Loaded::No | Loaded::LeftOver | Loaded::Unknown { .. } => {}
    }
    let rule = policy.topic_rule(context.target, topic, None);
    let rule = rule.as_deref();
    let inputs = TopicInputs {
        topic,
        list,
        after: AfterLoad::of(list, &topic.last),
        retention: policies.retention.value,
        now_ms: context.now_ms,
    };
    let verdict = match policy.age_rule() {
        AgeRule::Broker => evaluate_broker_rules(&inputs, policies, rule, policy, context, found)?,
        AgeRule::Pip219 => evaluate_pip219(&inputs, policies, found)?,
    };
    if verdict.acts() {
        if let Loaded::Unknown { why } = &topic.loaded {
            return Err(unknown(format!("cannot tell whether a broker has the topic loaded: {why}")));
        }
        exclude::unread(&topic.partition)?;
        exclude::expires_unseen(verdict, policies)?;
        check_safe_to_load(topic, &[], policy, context)?;
        apply_rule_limits(&inputs, rule, found)?;
    }
    match gaps::unknown_offload(list, &found.ledgers, policies.offload_deletion_lag_ms) {
        Some(why) if !verdict.acts() => return Err((Verdict::Skip, why)),
        why => found.reasons.extend(why),
    }
    Ok(verdict)
}

fn slowest<'a>(
    inputs: &TopicInputs<'a>,
    cursors: &'a [Cursor],
    expire_s: Option<i64>,
) -> Result<Option<Slowest<'a>>, Ruled> {
    cursors::slowest(cursors, &inputs.after, expire_s, inputs.now_ms)
        .map_err(|(name, why)| unknown(format!("cannot read the position of cursor {name:?}: {why}")))
}

/// Predicts what the broker's own retention and TTL free.
fn evaluate_broker_rules(
    inputs: &TopicInputs<'_>,
    policies: &Policies,
    rule: Option<&Rule>,
    policy: &Policy,
    context: &Context<'_>,
    found: &mut Findings,
) -> Result<Verdict, Ruled> {
    let due = inputs.due();
    let copies = |freed: &[i64]| {
        retention::offloaded_copies(inputs.list, policies.offload_deletion_lag_ms, freed, inputs.now_ms)
    };
    if due.is_empty() && copies(&[]).is_empty() {
        return evaluate_nothing_due(inputs, policies, found);
    }
    require_known_ledgers(inputs)?;
    let cursors = cursors_of(inputs.topic)?;
    let slow = slowest(inputs, cursors, None)?;
    let now = inputs.freed(slow);
    let ttl = expiry_ttl(inputs.topic, rule);
    let shortest = ttl.into_iter().chain(broker_ttl(inputs.topic)).min().filter(|_| now.len() < due.len());
    let has_close_time = shortest.map_or(Ok(()), |shortest| inputs.require_close_time(&due, shortest));
    if unknown_last::keeps_data(inputs.topic, rule) {
        has_close_time.clone()?;
    }
    let pinned = pin_cursors(inputs.topic, policy, context);
    let after_expiry = match ttl {
        Some(ttl) => inputs.freed(slowest(inputs, &pinned, Some(ttl))?),
        None => now.clone(),
    };
    found.unpinned = match pinned {
        Cow::Owned(_) => inputs.freed(slowest(inputs, cursors, ttl)?),
        Cow::Borrowed(_) => Vec::new(),
    };
    if found.unpinned.len() > now.len() {
        exclude::expires_unseen(Verdict::ExpireThenTrim, policies)?;
    }
    found.holder = holder(inputs, slow, &due, &after_expiry);
    if found.unpinned.len() > after_expiry.len()
        && let Some(slow) = slowest(inputs, &pinned, ttl)?
        && policy.topic_holds(context.target, inputs.topic, context.now_ms).reason(Some(&slow.cursor.name)).is_none()
        && let Some(unknown) = gaps::unknown_delayed_messages(slow.cursor)
    {
        return Err(unknown);
    }
    found.dropped = inputs.after.dropped.clone();
    if after_expiry.len() > now.len() {
        let ttl = ttl.unwrap_or_default();
        found.expire = expiry_requests(&pinned, ttl);
        found.copies = copies(&after_expiry);
        found.set_freed(&inputs.after, after_expiry);
        let source = if policies.ttl_s.value > 0 { "" } else { ", as a rule specifies," };
        let message =
            format!("expiring messages older than {}{source} lets a trim free these ledgers", show_seconds(ttl));
        found.add_reason(policies, "ttl", message);
        return Ok(Verdict::ExpireThenTrim);
    }
    found.copies = copies(&now);
    if !now.is_empty() || !found.copies.is_empty() {
        let message = match now.is_empty() {
            true => "offloaded ledgers are past the deletion lag, so their BookKeeper copies can be deleted",
            false => "ledgers are past the time or size limit, and no cursor holds them",
        };
        found.set_freed(&inputs.after, now);
        found.add_reason(policies, "retention", message);
        return Ok(Verdict::Trim);
    }
    has_close_time?;
    // Name the protection if it is what prevents expiry.
    if !found.unpinned.is_empty() {
        let holds = policy.topic_holds(context.target, inputs.topic, context.now_ms);
        if let Some(why) = slowest(inputs, &pinned, ttl)?.and_then(|slow| holds.reason(Some(&slow.cursor.name))) {
            return Err((Verdict::Keep, why));
        }
    }
    evaluate_blocked(inputs, slow, &due, policies, found)
}

fn expiry_requests(cursors: &[Cursor], ttl_s: i64) -> Vec<Expire> {
    let subscriptions = cursors.iter().filter(|cursor| cursor.kind.expires());
    subscriptions.map(|cursor| Expire { subscription: cursor.name.clone(), ttl_s }).collect()
}

/// Requires the state of the last ledger and the entry count of every closed ledger. Both affect what a trim frees.
fn require_known_ledgers(inputs: &TopicInputs<'_>) -> Result<(), Ruled> {
    match &inputs.topic.last {
        LastLedger::Unknown { why } => Err(unknown(format!("cannot read the topic's last ledger: {why}"))),
        _ => match exclude::unknown_entries(inputs.list) {
            Some(id) => Err(unknown(format!("the ledger list has no entry count for ledger {id}"))),
            None => Ok(()),
        },
    }
}

/// Handles a topic with no ledger past retention: keeps it, or starts the retention time of its last ledger.
fn evaluate_nothing_due(inputs: &TopicInputs<'_>, policies: &Policies, found: &mut Findings) -> Result<Verdict, Ruled> {
    if inputs.retention.minutes < 0 && inputs.retention.mib < 0 {
        found.add_reason(policies, "retention", "the topic keeps data forever");
        return Ok(Verdict::Keep);
    }
    if inputs.after.ledgers.is_empty() {
        found.add_reason(policies, "retention", NOTHING_DUE);
        return Ok(Verdict::Keep);
    }
    if inputs.topic.last.gap().is_some_and(|gap| gap != Gap::NotRead)
        && could_be_due(inputs.topic, inputs.list, inputs.retention, inputs.now_ms)
    {
        require_known_ledgers(inputs)?;
    }
    if let [only] = inputs.after.ledgers.as_slice() {
        // Starting the clock deletes nothing, so it is enough that the ledger may be old.
        let limit_s = inputs.retention.minutes.saturating_mul(60);
        let old = cursors::old_enough(only.really_closed_ms, limit_s, inputs.now_ms)
            || inputs.require_close_time(&[only.id], limit_s).is_err();
        if only.last && !only.open && inputs.retention.minutes >= 0 && old && !inputs.topic.terminated {
            require_known_ledgers(inputs)?;
            let slow = slowest(inputs, cursors_of(inputs.topic)?, None)?;
            if slow.is_none_or(|s| s.first_kept > only.id) {
                found.dropped = inputs.after.dropped.clone();
                found.revisit_ms = Some(inputs.now_ms.saturating_add(inputs.retention.minutes.saturating_mul(60_000)));
                let message = format!(
                    "only the last ledger ({}) remains, and it is past retention; loading the topic \
                             restarts its retention time, and a later trim frees it",
                    show_size(only.bytes)
                );
                found.add_reason(policies, "start-clock", message);
                return Ok(Verdict::StartClock);
            }
            found.holder = holder(inputs, slow, &[only.id], &[]);
        }
        if only.open && inputs.topic.loaded == Loaded::LeftOver {
            let message =
                format!("{NOTHING_DUE}; a failed broker left the last ledger open, and it must roll over first");
            found.add_reason(policies, "retention", message);
            return Ok(Verdict::Keep);
        }
    }
    found.add_reason(policies, "retention", NOTHING_DUE);
    Ok(Verdict::Keep)
}

/// Handles a topic whose ledgers past retention are all held by a cursor.
fn evaluate_blocked(
    inputs: &TopicInputs<'_>,
    slow: Option<Slowest<'_>>,
    due: &[i64],
    policies: &Policies,
    found: &mut Findings,
) -> Result<Verdict, Ruled> {
    found.dropped.clear();
    let Some(slow) = slow else {
        // Unreachable in practice: without a cursor, `evaluate_broker_rules` has already returned a trim.
        found.add_reason(policies, "retention", NOTHING_DUE);
        return Ok(Verdict::Keep);
    };
    let holder = cursors::holder(slow.cursor, slow.position, &inputs.after, due);
    found.add_reason(policies, "cursor", describe_holder(inputs.topic, slow.cursor, &holder, due.len()));
    found.holder = Some(holder);
    Ok(Verdict::Blocked)
}

/// The slowest cursor, if it holds ledgers that are past retention.
fn holder(inputs: &TopicInputs<'_>, slow: Option<Slowest<'_>>, due: &[i64], freed: &[i64]) -> Option<Holder> {
    let freed = LedgerSet::new(freed);
    let held: Vec<i64> = due.iter().copied().filter(|id| !freed.contains(*id)).collect();
    let slow = slow.filter(|_| !held.is_empty())?;
    Some(cursors::holder(slow.cursor, slow.position, &inputs.after, &held))
}

fn reason_with_limits(rule: &'static str, mut message: String, policies: &Policies) -> Reason {
    let level = |level| level_name(level).into();
    let (retention, ttl) = (policies.retention, policies.ttl_s);
    let mut settings = format!(" ({} retention: {}", level_name(retention.level), show_retention(retention.value));
    if ttl.value > 0 {
        settings += &format!(", {} TTL: {}", level_name(ttl.level), show_seconds(ttl.value));
    }
    // They belong to the first clause, before any name or next step.
    let clause_end = message.find(", but ").or_else(|| message.find("; ")).unwrap_or(message.len());
    message.insert_str(clause_end, &(settings + ")"));
    let number = |value: i64| Cow::Owned(value.to_string());
    let limits = [
        ("retention_minutes", number(retention.value.minutes)),
        ("retention_mib", number(retention.value.mib)),
        ("retention_level", level(retention.level)),
        ("ttl_s", number(ttl.value)),
        ("ttl_level", level(ttl.level)),
    ];
    Reason { rule: rule.into(), says: message, inputs: limits.map(|(name, value)| (name.into(), value)).into() }
}

/// Applies PIP-219's age rule. The rule only selects the topic; the broker's logic still determines what is freed.
fn evaluate_pip219(inputs: &TopicInputs<'_>, policies: &Policies, found: &mut Findings) -> Result<Verdict, Ruled> {
    let limit_s = inputs.retention.minutes.saturating_mul(60).saturating_add(policies.ttl_s.value.max(0));
    let old = |ledger: &&retention::Ledger| {
        inputs.retention.minutes >= 0 && !ledger.last && cursors::old_enough(ledger.closed_ms, limit_s, inputs.now_ms)
    };
    let ids: Vec<i64> = inputs.after.ledgers.iter().filter(old).map(|ledger| ledger.id).collect();
    if ids.is_empty() {
        found.add_reason(policies, "pip-219", "no ledger is older than retention plus TTL");
        return Ok(Verdict::Keep);
    }
    require_known_ledgers(inputs)?;
    let slow = slowest(inputs, cursors_of(inputs.topic)?, None)?;
    let now = inputs.freed(slow);
    if now.is_empty() {
        found.holder = holder(inputs, slow, &ids, &[]);
        let message = format!(
            "ledgers {} are older than retention plus TTL, but the broker would free nothing",
            show_ledgers(&ids)
        );
        found.add_reason(policies, "pip-219", message);
        return Ok(Verdict::Blocked);
    }
    found.dropped = inputs.after.dropped.clone();
    found.set_freed(&inputs.after, now);
    let message = format!("ledgers {} are older than retention plus TTL", show_ledgers(&ids));
    found.add_reason(policies, "pip-219", message);
    Ok(Verdict::Trim)
}

/// Applies the limits of the operator's rule. The broker trims all or nothing by its own settings, so the topic is left
/// alone if the rule keeps any ledger that the trim would free.
fn apply_rule_limits(inputs: &TopicInputs<'_>, rule: Option<&Rule>, found: &mut Findings) -> Result<(), Ruled> {
    let Some(rule) = rule else { return Ok(()) };
    if rule.action == Action::Report {
        let message = format!(
            "{} sets action = \"report\"; a trim would free {} in ledgers {}",
            rule.label(),
            show_size(found.bytes),
            show_ledgers(&found.ledgers)
        );
        return report("rule", message);
    }
    if found.bytes < rule.min_reclaim_bytes {
        return Err(below_min_reclaim(rule, show_size(found.bytes)));
    }
    let own_ttl = broker_ttl(inputs.topic);
    let cursors = cursors_of(inputs.topic)?;
    // The worst case: the broker may apply its own TTL when it loads the topic.
    let worst_case = match own_ttl {
        Some(ttl) => inputs.freed(slowest(inputs, cursors, Some(ttl))?),
        None => found.ledgers.clone(),
    };
    if rule.ttl_s.is_some() && worst_case.len() > found.ledgers.len() {
        let message = format!(
            "{0} sets a ttl that frees only ledgers {2}, but loading the topic would apply the broker's TTL and could \
             free {1}",
            rule.label(),
            show_ledgers(&worst_case),
            show_ledgers(&found.ledgers)
        );
        return keep("rule", message);
    }
    let at_risk = [&found.ledgers, &found.unpinned]
        .into_iter()
        .fold(&worst_case, |a, b| std::cmp::max_by_key(a, b, |ids| ids.len()));
    if rule.retains() {
        gaps::require_last_size(&inputs.topic.last, inputs.retention)?;
    }
    if let Some(seconds) = rule.retention_s {
        inputs.require_close_time(at_risk, seconds)?;
    }
    if let Some(id) = rule.retention_s.and_then(|seconds| {
        let at_risk = LedgerSet::new(at_risk);
        let young = |l: &&retention::Ledger| {
            at_risk.contains(l.id) && !cursors::old_enough(l.really_closed_ms, seconds, inputs.now_ms)
        };
        inputs.after.ledgers.iter().find(young).map(|ledger| ledger.id)
    }) {
        let message =
            format!("{} keeps ledger {id} longer than the broker's retention, and a trim would free it", rule.label());
        return keep("rule", message);
    }
    if let Some(bytes) = rule.retention_bytes {
        let rest = inputs.after.bytes() - inputs.after.bytes_of(at_risk);
        if rest < bytes {
            let (size, rest) = (show_size(bytes), show_size(rest));
            return keep("rule", format!("{} keeps {size}, and a trim would leave only {rest}", rule.label()));
        }
    }
    Ok(())
}
