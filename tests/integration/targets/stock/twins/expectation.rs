//! What trimtab must and must not do with a generated topic, without using its rules. Between the two it may choose.

use std::mem::discriminant;

use trimtab_tests::pulsar::Version;
use trimtab_tests::stock::twins::{Case, Cursor, Feature, Hold, Policy, Replication, TopicCase, Twin};

/// Whether no action may load the topic. A short load can miss a periodic check, so no difference need show this.
pub fn is_unsafe_to_load(case: &Case, topic: &TopicCase, source: Twin, version: Version) -> bool {
    let hold_is_exposed = match topic.hold {
        Some(Hold::Backlog("consumed")) => may_apply(case, topic, Policy::Inactivity(true)),
        Some(Hold::Backlog("behind")) => {
            // The metadata does not show the release.
            let may_be_5_0 = version >= Version::V5_0 || source == Twin::Metadata;
            may_lose_backlog(case, topic) || may_be_5_0 && may_apply(case, topic, Policy::Expiration(true))
        }
        Some(Hold::Backlog(_)) => may_lose_backlog(case, topic) || case.replication == Some(Replication::Removed),
        // Such a rule allows a load that deletes no message.
        Some(Hold::RetentionRule) | None => false,
        Some(Hold::Protection | Hold::Exclusion | Hold::KeepRule) => true,
    };
    hold_is_exposed
        || case.replication.is_some() && !case.consent
        || case.is_replicated() && !consent_may_apply(case)
        || case.replication == Some(Replication::MovedAway)
        || case.policies.contains(&Policy::Migrated)
        // A broker neither applies nor shows a field that it does not know.
        || case.policies.contains(&Policy::UnknownField) && source != Twin::Url
        || matches!(topic.feature, Some(Feature::Shadowed | Feature::Replicated))
}

/// Whether the first ledger of a topic that is not unsafe must be freed.
pub fn must_be_trimmed(case: &Case, topic: &TopicCase, source: Twin) -> bool {
    let sets = |policy| [&topic.local, &topic.global, &case.policies].iter().any(|level| level.contains(&policy));
    let retention = effective(case, topic, Policy::Retention(true));
    let is_due = retention != Some(Policy::Retention(false)) && !topic.cursors.contains(&Cursor::Unread);
    let is_free = matches!(topic.hold, None | Some(Hold::Backlog("behind")));
    let is_visible = source != Twin::Metadata || !has_topic_policies(case) && !sets(Policy::FormerDeduplication);
    let lacks_compaction_cursor = sets(Policy::Compaction) && topic.feature != Some(Feature::Compacted);
    let has_own_lag = find(&topic.local, Policy::OffloadLagDays(0)).is_some();
    let is_supported = !lacks_compaction_cursor && !has_own_lag && !sets(Policy::Inactivity(true));
    // Through a URL, only a request that wakes the namespace shows whether a held subscription is replicated.
    let consent_is_certain =
        case.topics.iter().all(|topic| topic.hold.is_none() || source != Twin::Url && is_secured(case, topic));
    is_due && is_free && is_visible && is_supported && (!case.consent || consent_is_certain)
}

/// Whether `apply` may skip a planned action. Only a broker knows its cluster's name and whether it deduplicates.
pub fn may_be_skipped(case: &Case, source: Twin) -> bool {
    source == Twin::Metadata
        && (case.replication == Some(Replication::MovedAway) || case.policies.contains(&Policy::FormerDeduplication))
}

/// Whether a replicated namespace has consent, and no hold that its brokers would certainly break.
pub fn consent_may_apply(case: &Case) -> bool {
    let is_exposed = |topic: &TopicCase| match topic.hold {
        Some(Hold::Backlog(_)) => may_lose_backlog(case, topic),
        Some(_) => {
            effective(case, topic, Policy::Retention(true)) != Some(Policy::Retention(false))
                && !topic.cursors.contains(&Cursor::Unread)
        }
        None => false,
    };
    case.is_replicated() && case.consent && !case.topics.iter().any(is_exposed)
}

fn is_secured(case: &Case, topic: &TopicCase) -> bool {
    topic.hold == Some(Hold::Backlog("behind"))
        && !has_topic_policies(case)
        && case.policies == [Policy::Retention(true)]
}

fn has_topic_policies(case: &Case) -> bool {
    case.has(Feature::Shadowed)
        || case.has(Feature::Replicated)
        || case.topics.iter().any(|topic| !topic.local.is_empty() || !topic.global.is_empty())
}

fn may_lose_backlog(case: &Case, topic: &TopicCase) -> bool {
    [Policy::Ttl(true), Policy::SizeQuota(true), Policy::AgeQuota(true)].iter().any(|it| may_apply(case, topic, *it))
}

/// A broker applies local and global policies one after the other, so only both together hide the namespace's.
fn may_apply(case: &Case, topic: &TopicCase, policy: Policy) -> bool {
    [&topic.local, &topic.global]
        .iter()
        .any(|level| find(level, policy).or(find(&case.policies, policy)) == Some(policy))
}

pub fn effective(case: &Case, topic: &TopicCase, kind: Policy) -> Option<Policy> {
    [&topic.local, &topic.global, &case.policies].iter().find_map(|level| find(level, kind))
}

fn find(level: &[Policy], kind: Policy) -> Option<Policy> {
    level.iter().copied().find(|policy| discriminant(policy) == discriminant(&kind))
}
