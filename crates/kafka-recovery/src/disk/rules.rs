//! The broker's retention rules, as in Kafka's `UnifiedLog.deleteOldSegments`. They read no file.

use serde::{Deserialize, Serialize};

use super::partition::Kept;
use crate::config::Retention;
use crate::error::Result;

/// The offsets and sizes of a log.
#[derive(Clone, Debug)]
pub(super) struct Extent {
    /// The base offset and the valid bytes of each segment.
    pub(super) segments: Vec<(i64, u64)>,
    pub(super) log_start: i64,
    pub(super) log_end: i64,
    pub(super) high_watermark: i64,
}

impl Extent {
    /// The offset after a segment.
    pub(super) fn end_of(&self, at: usize) -> i64 {
        self.segments.get(at + 1).map_or(self.log_end, |next| next.0)
    }

    pub(super) fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.1).sum()
    }
}

/// Why the broker would delete a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expiry {
    /// It is below the log start offset.
    LogStart,
    /// The later segments reach `retention.bytes`.
    Size,
    /// It is older than `retention.ms`.
    Time,
    /// It is in a `-delete` directory.
    Deleted,
}

/// What an operator's rule keeps, whatever the broker's retention.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floor {
    /// The age up to which segments stay.
    pub ms: Option<i64>,
    /// The bytes that stay in each partition.
    pub bytes: u64,
}

/// The limits of one partition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub(super) ms: Option<i64>,
    pub(super) bytes: Option<u64>,
    pub(super) floor: Floor,
}

impl From<Retention> for Limits {
    fn from(retention: Retention) -> Self {
        Self { ms: retention.ms, bytes: retention.bytes, floor: Floor::default() }
    }
}

/// The oldest segments that may go, and why the next one stays if it has expired too or cannot be evaluated.
#[derive(Debug, Default)]
pub(super) struct Expired {
    pub(super) reasons: Vec<Expiry>,
    pub(super) blocked: Option<Kept>,
}

/// `is_older(segment, cutoff_ms)` is whether the segment's newest timestamp is before the cutoff.
pub(super) fn find_expired(
    extent: &Extent,
    limits: Limits,
    now_ms: i64,
    is_older: &dyn Fn(usize, i64) -> Result<bool>,
) -> Expired {
    let (mut expired, mut remaining) = (Expired::default(), extent.bytes());
    for (at, &(_, bytes)) in extent.segments.iter().enumerate() {
        let is_last = at + 1 == extent.segments.len();
        if is_last && bytes == 0 {
            break;
        }
        remaining -= bytes;
        let exceeds = |age_ms: i64| is_older(at, now_ms.saturating_sub(age_ms));
        let decide = || {
            if !is_last && extent.end_of(at) <= extent.log_start {
                return Ok(Some(Expiry::LogStart));
            }
            let reason = if limits.bytes.is_some_and(|limit| remaining >= limit) {
                Expiry::Size
            } else if limits.ms.map_or(Ok(false), exceeds)? {
                Expiry::Time
            } else {
                return Ok(None);
            };
            if extent.end_of(at) > extent.high_watermark.max(extent.log_start) {
                return Err(Kept::high_watermark());
            }
            if remaining < limits.floor.bytes || !limits.floor.ms.map_or(Ok(true), exceeds)? {
                return Err(Kept::new(Kept::RULE, "a rule's retention or size keeps the remaining segments"));
            }
            Ok(Some(reason))
        };
        match decide() {
            Ok(Some(reason)) => expired.reasons.push(reason),
            other => return Expired { blocked: other.err(), ..expired },
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::Expiry::{LogStart, Size, Time};
    use super::*;

    /// 4 segments of 10 offsets and 100 bytes, at time 100.
    fn expired(newest: [i64; 4], limits: Limits, log_start: i64, high_watermark: i64) -> (Vec<Expiry>, Option<String>) {
        let extent =
            Extent { segments: [0, 10, 20, 30].map(|base| (base, 100)).into(), log_start, log_end: 40, high_watermark };
        let found = find_expired(&extent, limits, 100, &|at, cutoff| Ok(newest[at] < cutoff));
        (found.reasons, found.blocked.map(|kept| kept.reason))
    }

    #[test]
    fn only_an_unbroken_prefix_below_the_high_watermark_expires() {
        let by_time = Limits { ms: Some(50), ..Limits::default() };
        assert_eq!(expired([49, 50, 1, 1], by_time, 0, 40), (vec![Time], None));
        assert_eq!(expired([1; 4], by_time, 0, 40), (vec![Time; 4], None));
        assert_eq!(expired([1; 4], by_time, 0, 39), (vec![Time; 3], Some("high-watermark".to_owned())));
        assert_eq!(expired([99, 99, 1, 99], Limits { bytes: Some(200), ..by_time }, 19, 40).0, [LogStart, Size, Time]);
        assert_eq!(expired([99; 4], Limits::default(), 40, 0), (vec![LogStart; 3], None));
    }

    #[test]
    fn floor_limits_both_kinds_of_retention() {
        let by_size = Limits { bytes: Some(0), floor: Floor { ms: Some(50), bytes: 0 }, ms: None };
        assert_eq!(expired([1, 60, 1, 1], by_size, 0, 40), (vec![Size], Some("rule".to_owned())));
        let by_time = Limits { ms: Some(1), floor: Floor { ms: None, bytes: 101 }, bytes: None };
        assert_eq!(expired([1; 4], by_time, 0, 40), (vec![Time; 2], Some("rule".to_owned())));
    }
}
