//! The progress of a scan. It is one document, to which each shard's result is added once, by compare-and-set.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use trimtab_events::internal::v1::ScanStop;
use trimtab_events::{Accounting, ScanRef, ScanReport, Trigger};
use trimtab_policy::{Coverage, mutant};

/// The number of shards in a page of the shard list, and in one batch of emitted shards.
pub const SHARDS_PAGE: usize = 64;
/// The next page is emitted when fewer shards than this are in flight.
const MIN_IN_FLIGHT: u32 = SHARDS_PAGE as u32 / 2;
/// How long no shard may finish before the missing ones are emitted again. The timeout doubles each time, because a
/// large shard reports nothing while it is read, and a shard that waits for a reader is not lost.
const STALL_TIMEOUT_MS: i64 = 30 * 1000;
/// The maximum number of doublings, which gives about 1 hour.
const MAX_DOUBLINGS: u32 = 7;
/// The maximum number of failed shards that a report lists, because documents and events have a size limit.
const MAX_FAILED_SHARDS: usize = 500;
/// The maximum length of a failed shard's reason.
const MAX_REASON_BYTES: usize = 300;

/// The progress of a scan.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Progress {
    /// What started the scan.
    pub trigger: Trigger,
    /// The totals of the finished shards. Holds the current leader's fencing token.
    pub report: ScanReport,
    /// The number of user topics or subscribers in the finished shards.
    pub user_topics: u64,
    /// The latest modification time of any node, by the target's clock.
    pub newest_ms: i64,
    /// A lower bound on how far the target's clock is behind the local clock.
    pub behind_ms: i64,
    /// The number of failed shards that the report does not list.
    pub more_failed: u64,
    /// The fencing token under which the shard list is stored.
    pub list: u64,
    /// The total number of shards.
    pub shards: u32,
    /// The number of shards that have been emitted, counted from the start of the list.
    pub emitted: u32,
    /// The patterns that the finished shards matched, if this scan tracks them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// Where the bytes of the finished shards are.
    #[serde(default)]
    pub accounting: Accounting,
    /// What brokers may delete beyond the proposed actions. Unsupported outside trimtab.
    #[doc(hidden)]
    #[serde(default)]
    pub side_effects: trimtab_events::Proposed,
    /// Unsupported outside trimtab.
    #[doc(hidden)]
    #[serde(default)]
    pub counts: super::record::ActionCounts,
    /// Kept apart from the report's failed shards, which are limited in number and length.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stop: Option<ScanStop>,
    /// The finished shards.
    done: BitSet,
    /// For each unfinished shard, the number of actions whose candidates it has emitted.
    #[serde(rename = "under_way")]
    in_flight: BTreeMap<u32, u64>,
    /// How often the missing shards have been emitted again.
    pub round: u32,
    /// How often they have been emitted again since a shard last finished.
    #[serde(rename = "quiet")]
    stalls: u32,
    /// When a shard last finished or the missing shards were last emitted, in milliseconds since 1970.
    at_ms: i64,
}

/// The result of reading one shard.
#[derive(Debug, Clone)]
pub struct ShardResult {
    /// The totals of this shard alone. Holds the fencing token with which the shard was emitted.
    pub report: ScanReport,
    /// See [`Progress`].
    pub user_topics: u64,
    /// See [`Progress`].
    pub newest_ms: i64,
    /// See [`Progress`].
    pub behind_ms: i64,
}

/// The result of [`Progress::merge`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MergeResult {
    /// The shard was added. Holds the shards to emit next, if any.
    In(Option<Range<u32>>),
    /// The shard had already been added.
    Before,
    /// The shard was emitted by a previous leader. The current leader has emitted it again.
    Outdated,
}

/// A bit set, stored as base64 in JSON.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct BitSet(Vec<u8>);

impl BitSet {
    fn get(&self, index: u32) -> bool {
        self.0.get(index as usize / 8).is_some_and(|byte| byte & (1 << (index % 8)) != 0)
    }

    fn set(&mut self, index: u32) {
        let byte = index as usize / 8;
        if self.0.len() <= byte {
            self.0.resize(byte + 1, 0);
        }
        self.0[byte] |= 1 << (index % 8);
    }
}

impl Serialize for BitSet {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for BitSet {
    fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<BitSet, D::Error> {
        let text = String::deserialize(from)?;
        BASE64.decode(text).map(BitSet).map_err(serde::de::Error::custom)
    }
}

/// What rules out every action of the scan, if a finished shard has found it.
pub fn scan_stop(progress: &Progress) -> Option<&ScanStop> {
    progress.stop.as_ref()
}

impl Progress {
    /// The progress of a scan that has just started.
    pub fn begun(trigger: Trigger, report: ScanReport, shards: u32) -> Progress {
        Progress {
            trigger,
            user_topics: 0,
            newest_ms: 0,
            behind_ms: 0,
            more_failed: 0,
            list: report.scan.fence,
            shards,
            emitted: shards.min(SHARDS_PAGE as u32),
            coverage: None,
            accounting: Accounting::default(),
            stop: None,
            counts: Default::default(),
            side_effects: Default::default(),
            done: BitSet::default(),
            in_flight: BTreeMap::new(),
            round: 0,
            stalls: 0,
            at_ms: report.started_ms,
            report,
        }
    }

    /// Whether all shards have finished.
    pub fn finished(&self) -> bool {
        self.report.shards + u64::from(mutant!(FinishScanEarly)) >= u64::from(self.shards)
    }

    /// Whether a shard has finished.
    pub fn is_done(&self, index: u32) -> bool {
        self.done.get(index)
    }

    /// The shards that were emitted and have not finished.
    pub fn missing(&self) -> Vec<u32> {
        (0..self.emitted).filter(|index| !self.done.get(*index)).collect()
    }

    /// The actions that finished shards proposed, plus those that unfinished shards other than `index` have emitted.
    pub fn actions_excluding(&self, index: u32) -> u64 {
        let others: u64 = self.in_flight.iter().filter(|(other, _)| **other != index).map(|(_, acts)| acts).sum();
        self.report.proposed.acts.saturating_add(others)
    }

    /// Reserves capacity for all actions that a shard has emitted so far, replacing the reservation of any earlier
    /// attempt. Returns `false` if the shard has finished or the total would exceed `limit`.
    pub fn admit(&mut self, index: u32, acts: u64, limit: u64) -> bool {
        let fits = !self.done.get(index) && self.actions_excluding(index).saturating_add(acts) <= limit;
        if fits {
            self.in_flight.insert(index, acts);
        }
        fits
    }

    /// Adds the result of a shard, unless it was already added or a previous leader emitted the shard.
    pub fn merge(&mut self, index: u32, result: &ShardResult, now_ms: i64) -> MergeResult {
        if self.done.get(index) && !mutant!(MergeShardTwice) {
            return MergeResult::Before;
        }
        if self.report.scan != result.report.scan {
            return MergeResult::Outdated;
        }
        self.done.set(index);
        self.in_flight.remove(&index);
        self.add(result);
        (self.stalls, self.at_ms) = (0, now_ms);
        let in_flight = u64::from(self.emitted).saturating_sub(self.report.shards);
        if self.emitted == self.shards || in_flight >= u64::from(MIN_IN_FLIGHT) {
            return MergeResult::In(None);
        }
        let from = self.emitted;
        self.emitted = from.saturating_add(SHARDS_PAGE as u32).min(self.shards);
        MergeResult::In(Some(from..self.emitted))
    }

    fn add(&mut self, result: &ShardResult) {
        let (to, from) = (&mut self.report, &result.report);
        to.complete &= from.complete;
        to.shards += 1;
        for (shard, why) in &from.failed_shards {
            self.stop = self.stop.take().or_else(|| ScanStop::parse(why));
            if to.failed_shards.len() < MAX_FAILED_SHARDS {
                let end = why.floor_char_boundary(MAX_REASON_BYTES);
                to.failed_shards.insert(shard.clone(), why[..end].to_owned());
            } else {
                self.more_failed += 1;
            }
        }
        to.topics += from.topics;
        to.bytes = to.bytes.saturating_add(from.bytes);
        to.unknown += from.unknown;
        for (to, from) in [(&mut to.verdicts, &from.verdicts), (&mut to.subscribers, &from.subscribers)] {
            from.iter().for_each(|(verdict, count)| *to.entry(verdict.clone()).or_default() += count);
        }
        if from.survey.is_some() {
            to.survey.clone_from(&from.survey);
        }
        to.proposed = to.proposed.and(from.proposed);
        to.candidates += from.candidates;
        to.operations += from.operations;
        self.user_topics += result.user_topics;
        self.newest_ms = self.newest_ms.max(result.newest_ms);
        self.behind_ms = self.behind_ms.max(result.behind_ms);
    }

    /// Hands the scan to a new leader, which emits the missing shards again.
    pub fn change_leader(&mut self, scan: ScanRef, now_ms: i64) {
        self.report.scan = scan;
        self.round += 1;
        (self.stalls, self.at_ms) = (0, now_ms);
    }

    /// Starts a new round if no shard has finished within the timeout. Returns whether the missing shards must be
    /// emitted again.
    pub fn retry_if_stalled(&mut self, now_ms: i64) -> bool {
        // A time far in the future came from a wrong clock, and counts as expired too.
        let elapsed = now_ms.abs_diff(self.at_ms);
        let stalled = elapsed > (STALL_TIMEOUT_MS << self.stalls.min(MAX_DOUBLINGS)).unsigned_abs();
        if stalled {
            self.round += 1;
            self.stalls += 1;
            self.at_ms = now_ms;
        }
        stalled
    }
}

#[cfg(test)]
mod tests {
    use trimtab_events::{Proposed, Scope};
    use uuid::Uuid;

    use super::*;

    fn scan(fence: u64) -> ScanRef {
        ScanRef { id: Uuid::nil(), fence }
    }

    fn progress(shards: u32) -> Progress {
        Progress::begun(Trigger::Cli, ScanReport::begun(scan(1), "t", &Scope::default(), 0), shards)
    }

    fn result(fence: u64, acts: u64) -> ShardResult {
        let mut report = ScanReport::begun(scan(fence), "t", &Scope::default(), 0);
        (report.topics, report.proposed) = (1, Proposed { acts, ..Proposed::default() });
        ShardResult { report, user_topics: 1, newest_ms: 5, behind_ms: 0 }
    }

    /// Shards arrive twice and out of order, and the document is serialised after each.
    #[test]
    fn shards_count_once_and_in_flight_is_bounded() {
        let mut progress = progress(1000);
        let (mut waiting, mut seen): (Vec<u32>, Vec<u32>) = ((0..64).collect(), Vec::new());
        while let Some(index) = waiting.pop() {
            assert!(waiting.len() < 96, "{} in flight", waiting.len());
            match progress.merge(index, &result(1, 2), 0) {
                MergeResult::In(Some(next)) => {
                    assert_eq!((next.start % 64, next.end), (0, (next.start + 64).min(1000)));
                    assert_eq!(progress.emitted, next.end);
                    waiting.extend(next);
                }
                other => assert_eq!(other, MergeResult::In(None)),
            }
            seen.push(index);
            assert_eq!(progress.merge(index, &result(1, 2), 0), MergeResult::Before);
            let stored = serde_json::to_vec(&progress).unwrap();
            progress = serde_json::from_slice(&stored).unwrap();
            assert_eq!(progress.finished(), seen.len() == 1000);
        }
        seen.sort_unstable();
        assert!(seen.into_iter().eq(0..1000));
        let report = &progress.report;
        assert_eq!(
            (report.shards, report.topics, report.proposed.acts, progress.user_topics),
            (1000, 1000, 2000, 1000)
        );
    }

    #[test]
    fn result_for_previous_leader_is_ignored() {
        let mut progress = progress(2);
        progress.change_leader(scan(2), 0);
        assert_eq!(progress.merge(0, &result(1, 1), 0), MergeResult::Outdated);
        assert_eq!((progress.missing(), progress.report.shards), (vec![0, 1], 0));
        assert_eq!(progress.merge(0, &result(2, 1), 0), MergeResult::In(None));
        assert_eq!(progress.missing(), [1]);
    }

    #[test]
    fn shards_share_action_limit() {
        let mut progress = progress(3);
        assert!(progress.admit(0, 6, 10) && progress.admit(1, 4, 10));
        assert!(!progress.admit(2, 1, 10));
        // A second attempt replaces the reservation of the first.
        assert!(progress.admit(0, 5, 10) && progress.admit(2, 1, 10) && !progress.admit(2, 2, 10));
        assert_eq!(progress.merge(1, &result(1, 40), 0), MergeResult::In(None));
        assert!(!progress.admit(0, 1, 10), "proposed actions count even if they were not emitted");
    }

    #[test]
    fn missing_shards_are_retried_with_backoff() {
        let mut progress = progress(2);
        let mut again = Vec::new();
        for minute in 0..600 {
            if progress.retry_if_stalled(minute * 60_000) {
                again.push(minute);
            }
        }
        assert_eq!(again, [1, 3, 6, 11, 20, 37, 70, 135, 200, 265, 330, 395, 460, 525, 590]);
        let _ = progress.merge(0, &result(1, 0), 600 * 60_000);
        assert!(!progress.retry_if_stalled(600 * 60_000 + 30_000) && progress.retry_if_stalled(600 * 60_000 + 30_001));
    }

    #[test]
    fn stop_survives_any_number_of_failed_shards() {
        let (mut progress, stop) = (progress(600), ScanStop::LedgerIdsBehind("evidence ".repeat(50)));
        for index in 0..600 {
            let mut result = result(1, 0);
            let why = if index == 550 { stop.to_string() } else { "unreadable".to_owned() };
            result.report.failed_shards.insert(index.to_string(), why);
            let _ = progress.merge(index, &result, 0);
        }
        let stored = serde_json::from_slice(&serde_json::to_vec(&progress).unwrap()).unwrap();
        assert_eq!(scan_stop(&stored), Some(&stop));
    }

    #[test]
    fn progress_fits_document_when_all_shards_fail() {
        let mut progress = progress(20_000);
        for index in 0..20_000 {
            let mut result = result(1, 0);
            result.report.complete = false;
            result.report.failed_shards.insert(format!("tenant/namespace-{index}"), "ä".repeat(5_000));
            let _ = progress.merge(index, &result, 0);
        }
        assert!(!progress.report.complete && progress.more_failed == 19_500);
        assert!(serde_json::to_vec(&progress).unwrap().len() < trimtab_bus::MAX_VALUE_BYTES / 2);
    }
}
