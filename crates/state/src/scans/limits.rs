//! Checks a finished scan against the safety limits. Each check returns why the scan must be stopped, or `None`.

use trimtab_bus::internal::signed;
use trimtab_events::internal::shares::ResourceShares;
use trimtab_events::internal::v1::ScanStop;
use trimtab_events::{Proposed, ScanReport};
use trimtab_runtime::internal::systems::{HEDWIG, JETSTREAM, KAFKA, PULSAR, Profile, Storage};
use trimtab_runtime::values::show_bytes;

use crate::caps::Caps;

/// Checks `max_clock_skew`, since every age depends on the target's clock.
///
/// `newest_ms` is the latest modification time of a node, and `behind_ms` is a lower bound on how far the target's
/// clock is behind the local one.
pub fn check_clock_skew(newest_ms: i64, behind_ms: i64, now_ms: i64, caps: &Caps) -> Option<String> {
    let ahead_ms = newest_ms.saturating_sub(now_ms);
    let limit_ms = signed(caps.max_clock_skew.as_millis());
    let (skew_ms, direction, effect) = if behind_ms > limit_ms {
        (behind_ms, "behind", "older")
    } else if ahead_ms > limit_ms {
        (ahead_ms, "ahead of", "newer")
    } else {
        return None;
    };
    Some(format!(
        "the target's timestamps are at least {} s {direction} this host's clock, more than the limit of {} s \
         (max_clock_skew), so data would appear {effect} than it is; synchronise the clocks of this host and the \
         target's servers",
        skew_ms / 1000,
        limit_ms / 1000
    ))
}

/// Checks `max_shrink`. A scan that finds far fewer topics or streams than the previous one may have read a partial
/// listing.
pub fn check_shrink(report: &ScanReport, last_topics: Option<u64>, caps: &Caps) -> Option<String> {
    let last = last_topics.filter(|last| *last > 0)?;
    let shrink = 1.0 - share(report.topics, last);
    (shrink > caps.max_shrink).then(|| {
        let logs = Nouns::of(report).logs;
        format!(
            "the number of {logs} fell from {last} to {} since the previous scan, by {}, more than the limit of {} \
             (max_shrink); the listing may be incomplete; if the {logs} were really deleted, confirm the scan, or \
             use --max-shrink {} once with `trimtab run`",
            report.topics,
            above_limit(percent(shrink), &percent(caps.max_shrink)),
            percent(caps.max_shrink),
            sufficient_limit(shrink)
        )
    })
}

/// Finds the problem that rules out every action of a scan, not only those in one shard.
pub fn check_ledger_ids<'a>(problems: impl IntoIterator<Item = &'a String>) -> Option<String> {
    problems.into_iter().find_map(|problem| ScanStop::parse(problem)).map(|stop| stop.to_string())
}

/// Checks `max_shrink`, `max_acts`, `max_bytes` and `max_share`, and that the scan found the ledger ids in order.
///
/// `user_topics` is the number of user resources that `max_share` refers to, and `last_topics` is the topic count of
/// the previous scan of the same scope.
pub fn check_caps(report: &ScanReport, user_topics: u64, last_topics: Option<u64>, caps: &Caps) -> Option<String> {
    check_ledger_ids(report.failed_shards.values())
        .or_else(|| check_shrink(report, last_topics, caps))
        .or_else(|| check_volume(report, Resources { total: user_topics, by_kind: None }, caps))
}

/// The user resources that `max_share` refers to.
#[derive(Debug, Clone, Copy)]
pub struct Resources {
    /// Compared with the number of actions if there is nothing better.
    pub total: u64,
    /// Absent in the plans and scans of earlier releases.
    pub by_kind: Option<ResourceShares>,
}

/// Checks `max_acts`, `max_bytes` and `max_share`.
pub fn check_volume(report: &ScanReport, resources: Resources, caps: &Caps) -> Option<String> {
    if let Some(excess) = check_totals(report.proposed, caps) {
        return Some(format!("{excess}; review the plan, then raise the limit"));
    }
    let shares = Shares::of(report, resources);
    (report.scope.topic.is_none() && shares.largest() > caps.max_share).then(|| {
        format!(
            "{}; review the plan, then use --max-share {}",
            shares.describe(caps),
            sufficient_limit(shares.largest())
        )
    })
}

/// Every limit of [`check_volume`] that is exceeded, without a next step.
pub fn describe_excess(report: &ScanReport, resources: Resources, caps: &Caps) -> Option<String> {
    let exceeded = [
        check_totals(Proposed { bytes: 0, ..report.proposed }, caps),
        check_totals(Proposed { acts: 0, ..report.proposed }, caps),
        check_share(report, resources, caps).filter(|_| report.scope.topic.is_none()),
    ];
    exceeded.into_iter().flatten().reduce(|all, next| format!("{all}; {next}"))
}

/// `caps`, with `max_acts`, `max_bytes` and `max_share` raised as far as the scan needs.
pub fn sufficient_caps(report: &ScanReport, resources: Resources, caps: &Caps) -> Caps {
    let share = Shares::of(report, resources).largest();
    let exceeds_share = report.scope.topic.is_none() && share > caps.max_share;
    Caps {
        max_acts: caps.max_acts.max(report.proposed.acts),
        max_bytes: caps.max_bytes.max(report.proposed.bytes),
        max_share: if exceeds_share { sufficient_limit(share) } else { caps.max_share },
        ..*caps
    }
}

/// Checks `max_share`, whatever the scope.
pub(super) fn check_share(report: &ScanReport, resources: Resources, caps: &Caps) -> Option<String> {
    let shares = Shares::of(report, resources);
    (shares.largest() > caps.max_share).then(|| shares.describe(caps))
}

/// Checks `max_acts` and `max_bytes`.
pub(super) fn check_totals(proposed: Proposed, caps: &Caps) -> Option<String> {
    if proposed.acts > caps.max_acts {
        let actions = if proposed.acts == 1 { "action is" } else { "actions are" };
        return Some(format!(
            "{} {actions} proposed, more than the limit of {} (max_acts)",
            proposed.acts, caps.max_acts
        ));
    }
    (proposed.bytes > caps.max_bytes).then(|| {
        let size = |bytes: u64| show_bytes(signed(bytes));
        let limit = size(caps.max_bytes);
        let bytes = above_limit(size(proposed.bytes), &limit);
        format!("the actions would delete {bytes}, more than the limit of {limit} (max_bytes)")
    })
}

/// Shows an amount that exceeds `limit`, even if both round to the same text.
fn above_limit(amount: String, limit: &str) -> String {
    if amount == limit { format!("just over {amount}") } else { amount }
}

/// The fractions of the scanned resources and bytes that the proposed actions affect.
struct Shares {
    /// Of the kind of resource that is affected most.
    resources: f64,
    affected: u64,
    total: u64,
    noun: String,
    /// `None` if the total is unknown, which counts as 100 %.
    bytes: Option<f64>,
    bytes_noun: &'static str,
}

impl Shares {
    fn of(report: &ScanReport, resources: Resources) -> Shares {
        let (nouns, acts) = (Nouns::of(report), report.proposed.acts);
        let (affected, total, noun) = match (&report.survey, resources.by_kind) {
            (Some(survey), _) => (acts, survey.ledgers, nouns.resources),
            (None, None) => (acts, resources.total, nouns.resources),
            (None, Some(ResourceShares { affected, scanned })) => {
                if share(affected.subscribers, scanned.subscribers) > share(affected.logs, scanned.logs) {
                    (affected.subscribers, scanned.subscribers, nouns.subscribers)
                } else {
                    (affected.logs, scanned.logs, format!("user {}", nouns.logs))
                }
            }
        };
        Shares {
            resources: share(affected, total),
            affected: affected.min(total),
            total,
            noun,
            bytes: byte_share(report.proposed.bytes, report.bytes),
            bytes_noun: if report.target == JETSTREAM.name { "scanned bytes outside buckets" } else { "scanned bytes" },
        }
    }

    fn largest(&self) -> f64 {
        self.resources.max(self.bytes.unwrap_or(1.0))
    }

    /// Describes the larger share as exceeding `max_share`.
    fn describe(&self, caps: &Caps) -> String {
        let limit = percent(caps.max_share);
        let Some(bytes) = self.bytes else {
            return format!(
                "the scanned size is unknown, so the actions may delete more than the limit of {limit} (max_share)"
            );
        };
        let share = above_limit(percent(self.largest()), &limit);
        let effect = if bytes >= self.resources {
            format!("delete {share} of the {}", self.bytes_noun)
        } else {
            format!("affect {} of {} {}", self.affected, self.total, self.noun)
        };
        format!("the actions would {effect}, more than the limit of {limit} (max_share)")
    }
}

/// The plural nouns for what a scan counts.
struct Nouns {
    /// What `max_shrink` counts.
    logs: String,
    /// What `max_share` counts.
    resources: String,
    subscribers: String,
}

impl Nouns {
    /// A report does not name its system, so this goes by the default target names. A renamed target gets nouns that
    /// fit every system.
    fn of(report: &ScanReport) -> Nouns {
        let system = [PULSAR, HEDWIG, JETSTREAM, KAFKA].into_iter().find(|system| system.name == report.target);
        let (logs, resources) = match system {
            _ if report.survey.is_some() => ("topics".to_owned(), "ledgers".to_owned()),
            Some(Profile { storage: Storage::Ledgers, log, .. }) => (format!("{log}s"), format!("user {log}s")),
            Some(Profile { log, subscriber, .. }) => (format!("{log}s"), format!("{subscriber}s")),
            None => ("topics or streams".to_owned(), "user topics, subscribers or consumers".to_owned()),
        };
        let subscribers =
            system.map_or("subscribers or consumers".to_owned(), |system| format!("{}s", system.subscriber));
        Nouns { logs, resources, subscribers }
    }
}

/// At most 1: several actions can concern the same topic and the same bytes.
fn share(part: u64, total: u64) -> f64 {
    if total == 0 { 0.0 } else { part.min(total) as f64 / total as f64 }
}

/// Bytes cannot be freed from a total of 0, so such a total was not measured.
fn byte_share(freed: u64, total: u64) -> Option<f64> {
    (total > 0 || freed == 0).then(|| share(freed.min(total), total))
}

fn percent(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

/// The smallest limit with 2 decimal places that allows `share`.
fn sufficient_limit(share: f64) -> f64 {
    (0..=100).map(|percent| f64::from(percent) / 100.0).find(|limit| *limit >= share).unwrap_or(1.0)
}

#[cfg(test)]
mod tests {
    use trimtab_events::{ScanRef, Scope, SurveyReport};
    use uuid::Uuid;

    use super::*;

    fn report(target: &str, acts: u64, bytes: u64) -> ScanReport {
        let begun = ScanReport::begun(ScanRef { id: Uuid::nil(), fence: 1 }, target, &Scope::default(), 0);
        ScanReport { topics: 1, bytes: 1_000, proposed: Proposed { acts, ledgers: 0, bytes }, ..begun }
    }

    #[test]
    fn messages_name_the_resources_of_the_target() {
        let caps = Caps::default();
        for (target, logs, resources) in [
            ("pulsar", "topics", "user topics"),
            ("hedwig", "topics", "subscribers"),
            ("jetstream", "streams", "consumers"),
            ("east", "topics or streams", "user topics, subscribers or consumers"),
        ] {
            let why = check_shrink(&report(target, 0, 0), Some(2), &caps).unwrap();
            assert!(why.starts_with(&format!("the number of {logs} fell from 2 to 1 ")), "{why}");
            let why = check_caps(&report(target, 3, 0), 4, None, &caps).unwrap();
            assert!(why.contains(&format!("3 of 4 {resources}")), "{why}");
        }
        let survey = Some(SurveyReport { ledgers: 5, ..SurveyReport::default() });
        let why = check_caps(&ScanReport { survey, ..report("pulsar", 3, 0) }, 0, None, &caps).unwrap();
        assert!(why.contains("3 of 5 ledgers"), "{why}");
    }

    #[test]
    fn share_that_rounds_to_the_limit_is_shown_as_larger() {
        let why =
            check_caps(&report("pulsar", 1, 500), 28, None, &Caps { max_share: 0.4999, ..Caps::default() }).unwrap();
        assert!(why.contains("just over 50.0 % of the scanned bytes, more than the limit of 50.0 %"), "{why}");
    }

    #[test]
    fn unknown_total_passes_only_without_a_share_limit() {
        let check = |freed, max_share| {
            let report = ScanReport { bytes: 0, ..report("bookkeeper", 1, freed) };
            check_caps(&report, 28, None, &Caps { max_share, ..Caps::default() })
        };
        assert!(check(1, 0.99).unwrap().contains("unknown"));
        assert_eq!((check(1, 1.0), check(0, 0.5)), (None, None));
    }

    #[test]
    fn suggested_limit_allows_the_scan() {
        let report = report("pulsar", 1, 574);
        assert_eq!(
            check_caps(&report, 28, None, &Caps::default()).unwrap(),
            "the actions would delete 57.4 % of the scanned bytes, more than the limit of 50.0 % (max_share); \
             review the plan, then use --max-share 0.58"
        );
        assert_eq!(check_caps(&report, 28, None, &Caps { max_share: 0.58, ..Caps::default() }), None);
    }
}
