//! How far a rule's `retention` and `size` allow a stale subscriber to be moved. An unknown age or size keeps the data.

use trimtab_events::{HedwigTopic, JetStreamStream, LedgerCandidate, LedgerInfo, Verdict};

use crate::config::{Action, Rule};
use crate::pinned::broker_ttl;
use crate::rules::cursors::old_enough;
use crate::rules::exclude::{Ruled, reason, unknown};
use crate::rules::retention::AfterLoad;

pub(super) fn retained(rule: &Rule, detail: &str) -> Ruled {
    (Verdict::Keep, reason("rule", format!("the retention or size of {} keeps the backlog{detail}", rule.label())))
}

const DELETE: &str = ": a deletion would release all of it; action = \"reclaim\" releases the older part";

/// The number of ledgers at the start of a Pulsar topic that a subscription may pass. Never counts the last ledger.
pub(super) fn pulsar(topic: &LedgerCandidate, list: &[LedgerInfo], rule: &Rule, now_ms: i64) -> Result<usize, Ruled> {
    let old = |closed_ms: Option<i64>| rule.retention_s.is_none_or(|seconds| old_enough(closed_ms, seconds, now_ms));
    let size = rule.retention_bytes.unwrap_or(0);
    let keeps_some =
        size > 0 || !AfterLoad::of(list, &topic.last).ledgers.iter().all(|one| !one.open && old(one.really_closed_ms));
    if keeps_some && rule.action == Action::Delete {
        return Err(retained(rule, DELETE));
    }
    if keeps_some && broker_ttl(topic).is_some_and(|ttl_s| size > 0 || rule.retention_s > Some(ttl_s)) {
        return Err(retained(rule, ": loading the topic would let the broker's TTL expire it"));
    }
    let closed = &list[..list.len().saturating_sub(1)];
    let bytes = |info: &LedgerInfo| info.bytes.unwrap_or(0).max(0);
    let mut rest = closed.iter().map(bytes).fold(0, i64::saturating_add);
    let releasable = closed.iter().take_while(|info| {
        rest = rest.saturating_sub(bytes(info));
        info.entries == Some(0) || (old(Some(info.closed_ms)) && rest >= size)
    });
    Ok(releasable.count())
}

/// Hedwig stores no size or age for a range. Every closed range is at least as old as the last write of the range list.
pub(super) fn hedwig(topic: &HedwigTopic, rule: &Rule, now_ms: i64) -> Result<(), Ruled> {
    if rule.retention_bytes > Some(0) {
        return Err(retained(rule, ": Hedwig does not record sizes"));
    }
    let written_ms = topic.seen.present().map(|seen| seen.modified_ms);
    match rule.retention_s.is_none_or(|seconds| old_enough(written_ms, seconds, now_ms)) {
        true => Ok(()),
        false => Err(retained(rule, "")),
    }
}

/// The highest stream sequence that may be removed without going below the rule's `size`.
pub(super) fn size_bound(stream: &JetStreamStream, rule: &Rule) -> u64 {
    rule.retention_bytes.filter(|size| *size != 0).map_or(u64::MAX, |size| stream.last_removable(size.unsigned_abs()))
}

/// The highest stream sequence that a consumer with this acknowledgement floor may pass.
pub(super) fn jetstream(stream: &JetStreamStream, floor: u64, rule: &Rule) -> Result<u64, Ruled> {
    let mut bound = size_bound(stream, rule);
    if let Some(seconds) = rule.retention_s.filter(|seconds| *seconds > 0) {
        let Some(aged) = stream.aged.filter(|aged| aged.age_s >= seconds) else {
            let message = format!("{} sets a retention, and the age of the messages is unknown", rule.label());
            return Err(unknown(message));
        };
        bound = bound.min(aged.first_younger.saturating_sub(1));
    }
    if rule.action == Action::Delete && bound < stream.last {
        return Err(retained(rule, DELETE));
    }
    if bound <= floor.max(stream.first.saturating_sub(1)) {
        return Err(retained(rule, ""));
    }
    Ok(bound)
}
