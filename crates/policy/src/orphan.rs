//! Decides whether an unreferenced ledger may be deleted. Any unknown fact keeps the ledger.

use std::collections::BTreeSet;

use trimtab_events::internal::units::{show_seconds, show_size};
use trimtab_events::internal::{CURSOR_LEDGER, count};
use trimtab_events::{
    Decision, DeleteOrphan, Evidence, GuardKind, LedgerContent, LedgerOwner, LedgerStage, Marks, OrphanCandidate,
    Reason, ReferenceKind, TopicClass, Verdict,
};

use crate::config::{Action, OrphanRules};
use crate::context::Context;
use crate::policy::Policy;
use crate::protections::kept_by;
use crate::rules::exclude::{Ruled, UNKNOWN, keep, reason, report, skip};

/// Decides what to do with one ledger: [`Verdict::DeleteOrphan`], `Keep`, `Skip` (a fact is unknown) or `Report`.
/// Deterministic.
pub fn decide_orphan(ledger: &OrphanCandidate, policy: &Policy, context: &Context<'_>) -> Decision {
    let rules = policy.orphans();
    let (verdict, mut reason) = match evaluate(ledger, policy, rules, context) {
        Ok(reason) => (Verdict::DeleteOrphan, reason),
        Err(ruled) => ruled,
    };
    if let Some(owner) = ledger.owner() {
        reason.inputs.insert("owner".into(), owner.topic.clone().into());
    }
    let acts = verdict == Verdict::DeleteOrphan;
    let orphan = ledger.owner().filter(|_| acts).map(|owner| DeleteOrphan {
        path: ledger.path.clone(),
        owner: owner.clone(),
        ceiling: ledger.ceiling.clone(),
        clock: ledger.clock,
        sightings: ledger.sightings.clone(),
        collected_within_s: rules.gc_wait_s,
    });
    let bytes = ledger.content.present().and_then(|content| content.bytes).filter(|bytes| *bytes >= 0);
    if !acts {
        let size = bytes.map_or("size unknown".to_owned(), show_size);
        let topic = ledger.owner().map(|owner| &owner.topic).filter(|topic| !reason.says.contains(*topic));
        reason.says += &topic.map_or_else(|| format!(" ({size})"), |topic| format!(" ({size}, from {topic})"));
        reason.inputs.insert("size_bytes".into(), bytes.map_or(UNKNOWN.into(), |bytes| bytes.to_string().into()));
    }
    Decision {
        ledgers: if acts { vec![ledger.ledger] } else { Vec::new() },
        bytes: bytes.filter(|_| acts).unwrap_or(0),
        orphan,
        reasons: vec![reason],
        ..policy.new_decision(context, ledger.subject.clone(), ledger.seen, verdict)
    }
}

/// Restores the facts that only a full scan can establish to a ledger that was read again: the id bounds from before
/// the scan's first read, the clock, the observations, and that its topic references no missing ledger. The references,
/// version and owner stay as they were just read.
pub fn reinstate_orphan(ledger: &mut OrphanCandidate, decision: &Decision) {
    let Some(decided) = &decision.orphan else { return };
    ledger.ceiling = decided.ceiling.clone();
    ledger.clock = decided.clock;
    ledger.sightings = decided.sightings.clone();
    if ledger.missing.is_not_read() && ledger.owner() == Some(&decided.owner) {
        ledger.missing = Evidence::Absent;
    }
}

fn evaluate(
    ledger: &OrphanCandidate,
    policy: &Policy,
    rules: &OrphanRules,
    context: &Context<'_>,
) -> Result<Reason, Ruled> {
    let owner = require_pulsar_owner(ledger)?;
    // A manual command must not be advised for data that is kept anyway.
    let without_command = |(verdict, found): Ruled| match require_unprotected(ledger, owner, policy, context) {
        Err((Verdict::Keep, kept)) if verdict == Verdict::Report => {
            (verdict, Reason { says: format!("leave the ledger as it is: {}", kept.says), ..found })
        }
        _ => (verdict, found),
    };
    require_unreferenced(ledger).map_err(without_command)?;
    require_below_ceiling(ledger)?;
    require_min_age(ledger, rules, context.now_ms)?;
    require_closed(ledger).map_err(without_command)?;
    require_unprotected(ledger, owner, policy, context)?;
    require_namespace(ledger, owner)?;
    require_no_missing_ledgers(ledger)?;
    if let Some((code, message)) = report_only(ledger) {
        return report(code, message);
    }
    require_known_guards(ledger, rules)?;
    require_observations(ledger, rules, context)?;
    let message = format!(
        "no metadata references this ledger ({}); bookies drop its data within {} of the deletion, and \
             `trimtab undo` works only until then",
        describe_content(owner),
        show_seconds(rules.gc_wait_s)
    );
    let mut reason = reason("orphan", message);
    reason.inputs.insert("sightings".into(), (ledger.sightings.len() + 1).to_string().into());
    Ok(reason)
}

/// The reason code and message, if the scan read all metadata and still cannot allow a deletion.
fn report_only(ledger: &OrphanCandidate) -> Option<(&'static str, &str)> {
    ledger.report_only().or_else(|| {
        let (code, message) = ledger.references.unknown()?.split_once(": ")?;
        (code == CURSOR_LEDGER).then_some((CURSOR_LEDGER, message))
    })
}

/// Describes a ledger's content for a message.
fn describe_content(owner: &LedgerOwner) -> String {
    use trimtab_events::OwnedKind::{Compacted, Cursor, Data, DelayedBucket, Schema};
    let topic = &owner.topic;
    let cursor = owner.cursor.as_deref().unwrap_or_default();
    match owner.kind {
        Data => format!("messages of {topic}"),
        Cursor => format!("positions of cursor {cursor:?} of {topic}"),
        Schema => format!("a schema of {topic}"),
        Compacted => format!("the compacted data of {topic}"),
        DelayedBucket => format!("delayed messages of subscription {cursor:?} of {topic}"),
    }
}

/// Requires custom metadata that identifies the ledger as Pulsar's and names its topic.
fn require_pulsar_owner(ledger: &OrphanCandidate) -> Result<&LedgerOwner, Ruled> {
    if let Evidence::Unknown(why) = &ledger.content {
        return skip(UNKNOWN, format!("cannot read the ledger's metadata: {why}"));
    }
    match &ledger.marks {
        Marks::None => keep("foreign", "the ledger's metadata names no application; only Pulsar's ledgers are deleted"),
        Marks::Other { application } => {
            keep("foreign", format!("the ledger belongs to {application:?}; only Pulsar's ledgers are deleted"))
        }
        Marks::Unknown { why } => skip(UNKNOWN, format!("cannot determine the ledger's owner: {why}")),
        Marks::Pulsar(owner) => Ok(owner),
    }
}

fn require_unreferenced(ledger: &OrphanCandidate) -> Result<(), Ruled> {
    match &ledger.references {
        Evidence::Absent => Ok(()),
        // `evaluate` reports these after the rules that keep a ledger.
        Evidence::Unknown(_) if report_only(ledger).is_some() => Ok(()),
        Evidence::Present(by) if !by.is_empty() && by.iter().all(|r| r.kind == ReferenceKind::Tiered) => report(
            "offloaded-copy",
            format!(
                "{} records this ledger as offloaded and deleted, but BookKeeper still has it; \
                 check the offloaded copy, then delete the ledger with `bookkeeper shell deleteledger -l {}`",
                by[0].by, ledger.ledger
            ),
        ),
        Evidence::Present(by) => {
            let by: Vec<String> = by.iter().map(|r| format!("{} {}", r.kind.name(), r.by)).collect();
            keep("referenced", format!("the ledger is in use by {}", by.join(", ")))
        }
        Evidence::Unknown(why) => {
            skip(UNKNOWN, format!("cannot read all metadata that may reference the ledger: {why}"))
        }
    }
}

/// Ids only grow. A ledger may still be in creation if its id was allocated after the scan began or is above every
/// referenced id.
fn require_below_ceiling(ledger: &OrphanCandidate) -> Result<(), Ruled> {
    let id = ledger.ledger;
    match &ledger.ceiling.highest_named {
        Evidence::Present(highest) if id < *highest => {}
        Evidence::Present(highest) => {
            return keep(
                "ceiling",
                format!(
                    "the id is above the highest referenced id ({highest}), so the ledger may still be in creation"
                ),
            );
        }
        Evidence::Absent => return keep("ceiling", "no metadata references any ledger, so no id is known to be safe"),
        Evidence::Unknown(why) => {
            return skip(UNKNOWN, format!("cannot determine the highest referenced ledger id: {why}"));
        }
    }
    match &ledger.ceiling.handed_out {
        Evidence::Present(next) if id < *next => Ok(()),
        Evidence::Absent if id >= i64::from(i32::MAX) => Ok(()),
        Evidence::Present(next) => keep(
            "ceiling",
            format!("ids from {next} on were allocated after the scan began, so the ledger may still be in creation"),
        ),
        Evidence::Absent => skip(UNKNOWN, "cannot determine which ledger ids were allocated before the scan began"),
        Evidence::Unknown(why) => {
            skip(UNKNOWN, format!("cannot determine which ledger ids were allocated before the scan began: {why}"))
        }
    }
}

/// The time that ages are measured from: the earlier of the local clock and the target's clock.
fn agreed_now(ledger: &OrphanCandidate, now_ms: i64) -> i64 {
    now_ms.min(ledger.clock.newest_ms)
}

fn times_of(ledger: &OrphanCandidate) -> [Option<i64>; 3] {
    let content = ledger.content.present().and_then(|content| content.created_ms);
    [Some(ledger.created_ms), Some(ledger.seen.modified_ms), content]
}

fn require_min_age(ledger: &OrphanCandidate, rules: &OrphanRules, now_ms: i64) -> Result<(), Ruled> {
    let now = agreed_now(ledger, now_ms);
    if now <= 0 {
        return skip(UNKNOWN, "the scan found no timestamp in the metadata to measure the ledger's age from");
    }
    let times: Vec<i64> = times_of(ledger).into_iter().flatten().collect();
    if let Some(invalid) = times.iter().find(|time| **time <= 0 || **time > now) {
        return skip(UNKNOWN, format!("the ledger has a timestamp ({invalid}) that is invalid or in the future"));
    }
    let newest = times.into_iter().chain([ledger.clock.written_after_ms]).max().unwrap_or(now);
    let age_s = (now - newest) / 1000;
    if age_s < rules.min_age_s {
        return keep(
            "too-young",
            format!("the ledger was written {} ago and may still be in creation", show_seconds(age_s)),
        );
    }
    Ok(())
}

fn require_closed(ledger: &OrphanCandidate) -> Result<(), Ruled> {
    match &ledger.content {
        Evidence::Present(LedgerContent { state: LedgerStage::Closed, .. }) => Ok(()),
        Evidence::Present(_) => report("suspect-open", describe_open(ledger)),
        Evidence::Absent | Evidence::Unknown(_) => skip(UNKNOWN, "cannot tell whether the ledger is closed"),
    }
}

fn describe_open(ledger: &OrphanCandidate) -> String {
    // A recovery would also fence the writer of another cluster.
    let next_step = match report_only(ledger) {
        Some((OrphanCandidate::SHARED_BOOKKEEPER, message)) => format!("do not recover it yet, because {message}"),
        Some((code, _)) => format!("leave it open, because the reason {code} would still keep it"),
        None => format!(
            "if no other cluster uses this BookKeeper, fence the writer and close the ledger with `bookkeeper shell \
             readledger -l {} --force-recovery -fe 0 -le 0`, then scan again",
            ledger.ledger
        ),
    };
    format!("the ledger was never closed and may have a live writer; {next_step}")
}

fn require_unprotected(
    ledger: &OrphanCandidate,
    owner: &LedgerOwner,
    policy: &Policy,
    context: &Context<'_>,
) -> Result<(), Ruled> {
    match owner.class {
        TopicClass::User => {}
        TopicClass::System => return keep("system-topic", "the ledger belongs to a topic that Pulsar manages itself"),
        TopicClass::LegacyName => {
            return keep("legacy-name", "the ledger belongs to a topic with a name from before Pulsar 2.0");
        }
        TopicClass::UnknownName => return skip(UNKNOWN, "the ledger's topic has an unrecognised name format"),
    }
    let rule = policy.effective_rule(context.target, &owner.topic, true, None);
    let protection = policy.orphan_protection(context.target, ledger, context.now_ms);
    if let Some(reason) = protection.or_else(|| kept_by(rule.as_deref())) {
        return Err((Verdict::Keep, reason));
    }
    let written_ms = times_of(ledger).into_iter().flatten().fold(ledger.clock.written_after_ms, i64::max);
    let age_s = agreed_now(ledger, context.now_ms).saturating_sub(written_ms) / 1000;
    match rule {
        Some(rule) if rule.retention_s.is_some_and(|retention_s| age_s <= retention_s) => {
            keep("rule", format!("the ledger is {} old, within the retention of {}", show_seconds(age_s), rule.label()))
        }
        Some(rule) if rule.retention_bytes > Some(0) => {
            keep("rule", format!("{} sets a size, and an orphan scan does not know the topic's size", rule.label()))
        }
        Some(rule) if rule.action == Action::Report => report(
            "rule",
            format!("{} sets action = \"report\"; remove that setting to delete the ledger", rule.label()),
        ),
        _ => Ok(()),
    }
}

fn require_namespace(ledger: &OrphanCandidate, owner: &LedgerOwner) -> Result<(), Ruled> {
    match &ledger.namespace {
        Evidence::Present(state) if state.deleted => {
            let command = format!("`pulsar-admin namespaces delete {}`", owner.namespace);
            keep(
                "namespace-deleted",
                format!("the ledger's namespace is being deleted; if that has stalled, repeat {command}"),
            )
        }
        Evidence::Present(_) => Ok(()),
        Evidence::Absent => report("namespace-missing", describe_missing_namespace(ledger, &owner.namespace)),
        Evidence::Unknown(why) => skip(UNKNOWN, format!("cannot tell whether the ledger's namespace exists: {why}")),
    }
}

fn describe_missing_namespace(ledger: &OrphanCandidate, namespace: &str) -> String {
    // Brokers would apply the default policies of a new namespace to any topic that is left.
    let has_topic = ledger.guards.iter().any(|guard| guard.kind == GuardKind::Topic && guard.node != Evidence::Absent);
    let next_step = match has_topic {
        true => "otherwise restore them, because the ledger's topic still exists".to_owned(),
        false => format!(
            "only if it was deleted on purpose, no topic remains below /managed-ledgers/{namespace} and no other cluster \
             uses this BookKeeper, run `pulsar-admin namespaces create {namespace}` and set bookkeeper.absent_topics = true"
        ),
    };
    format!(
        "namespace {namespace} has no policies in this metadata store; if they are in another one, give \
         --configuration-metadata; {next_step}"
    )
}

fn require_no_missing_ledgers(ledger: &OrphanCandidate) -> Result<(), Ruled> {
    match &ledger.missing {
        Evidence::Absent => Ok(()),
        Evidence::Present(ids) => report(
            "missing-ledgers",
            format!(
                "the ledger's topic references ledgers that BookKeeper does not have ({ids:?}); look for each \
                 with `bookkeeper shell ledgermetadata -l ID`, and check for a partial metadata restore; this ledger is \
                 kept until they are restored or no longer referenced"
            ),
        ),
        Evidence::Unknown(why) => {
            skip(UNKNOWN, format!("cannot tell whether all ledgers of the ledger's topic exist: {why}"))
        }
    }
}

/// The deletion is conditional on the nodes that could reference the ledger, so each must be known to exist or not.
fn require_known_guards(ledger: &OrphanCandidate, rules: &OrphanRules) -> Result<(), Ruled> {
    if ledger.guards.is_empty() {
        return skip(UNKNOWN, "cannot determine which node could reference the ledger");
    }
    for guard in &ledger.guards {
        match (&guard.node, guard.kind) {
            (Evidence::Unknown(why), _) => return skip(UNKNOWN, format!("cannot read {}: {why}", guard.path)),
            (Evidence::Absent, GuardKind::Topic) if !rules.absent_topics => {
                return report(
                    "owner-unchecked",
                    "this ledger's topic no longer exists; to delete such ledgers, set bookkeeper.absent_topics = true \
                     (pattern consumers may briefly see the topic)",
                );
            }
            (Evidence::Present(_) | Evidence::Absent, _) => {}
        }
    }
    Ok(())
}

fn require_observations(ledger: &OrphanCandidate, rules: &OrphanRules, context: &Context<'_>) -> Result<(), Ruled> {
    let same: Vec<_> = ledger
        .sightings
        .iter()
        .filter(|sighting| sighting.scan != context.scan.id && sighting.seen == ledger.seen)
        .collect();
    let scans: BTreeSet<_> = same.iter().map(|sighting| sighting.scan).collect();
    let needed = rules.sightings.max(2) as usize;
    let seen = scans.len() + 1;
    if seen < needed {
        return keep("sightings", format!("observed as unreferenced in {seen} of {} required", count(needed, "scan")));
    }
    let first = same.iter().map(|sighting| sighting.at_ms).min().unwrap_or(context.now_ms);
    let waited_s = context.now_ms.saturating_sub(first) / 1000;
    if waited_s < rules.grace_s {
        return keep(
            "sightings",
            format!(
                "first observed as unreferenced {} ago; the grace period is {}",
                show_seconds(waited_s),
                show_seconds(rules.grace_s)
            ),
        );
    }
    Ok(())
}
