//! Lower bounds for write times. ZooKeeper orders its transactions, so a node is no older than any node with a lower
//! zxid, even if the clock went backwards.

use std::collections::BTreeMap;

/// The most zxid buckets. Beyond it, adjacent buckets are merged in pairs.
const BUCKETS: usize = 2048;

/// The newest timestamp per range of zxids, in bounded memory.
#[derive(Debug, Clone)]
pub(crate) struct Timeline {
    /// Later timestamps are ignored.
    now_ms: i64,
    /// The zxids in one bucket differ only in this many low bits.
    shift: u32,
    buckets: BTreeMap<i64, i64>,
}

impl Timeline {
    /// Creates a timeline that ignores timestamps after `now_ms`.
    pub(crate) fn new(now_ms: i64) -> Timeline {
        Timeline { now_ms, shift: 0, buckets: BTreeMap::new() }
    }

    /// Records the timestamp of a transaction.
    pub(crate) fn record(&mut self, zxid: i64, ms: i64) {
        if zxid <= 0 || ms <= 0 || ms > self.now_ms {
            return;
        }
        let known = self.buckets.entry(zxid >> self.shift).or_insert(ms);
        *known = ms.max(*known);
        while self.buckets.len() > BUCKETS {
            self.shift += 1;
            let mut merged = BTreeMap::new();
            for (bucket, ms) in &self.buckets {
                let known = merged.entry(bucket >> 1).or_insert(*ms);
                *known = (*ms).max(*known);
            }
            self.buckets = merged;
        }
    }

    /// The newest timestamp, or 0 if there is none.
    pub(crate) fn newest_ms(&self) -> i64 {
        self.buckets.values().copied().max().unwrap_or(0)
    }

    /// Builds the lookup table from the timestamps recorded so far.
    pub(crate) fn bounds(&self) -> TimeBounds {
        let mut newest = 0;
        let ascending = self.buckets.iter().map(|(bucket, ms)| {
            newest = newest.max(*ms);
            (*bucket, newest)
        });
        TimeBounds { shift: self.shift, newest: ascending.collect() }
    }
}

/// Maps a zxid to a lower bound for its time.
#[derive(Debug, Clone, Default)]
pub(crate) struct TimeBounds {
    shift: u32,
    /// Each bucket with the newest timestamp up to and including it.
    newest: Vec<(i64, i64)>,
}

impl TimeBounds {
    /// A lower bound for the time of a transaction, or 0 if no earlier transaction is known.
    pub(crate) fn written_after_ms(&self, zxid: i64) -> i64 {
        // The transaction's own bucket may hold later transactions, so it is excluded.
        let before = self.newest.partition_point(|(bucket, _)| *bucket < zxid >> self.shift);
        before.checked_sub(1).map_or(0, |index| self.newest[index].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_going_backwards_does_not_age_a_node() {
        let mut timeline = Timeline::new(1_000);
        for (zxid, ms) in [(1, 100), (2, 200), (3, 5), (4, 300), (5, 2_000), (6, -1), (0, 999)] {
            timeline.record(zxid, ms);
        }
        let order = timeline.bounds();
        assert_eq!(order.written_after_ms(3), 200);
        assert_eq!(order.written_after_ms(1), 0);
        assert_eq!(order.written_after_ms(99), 300);
        assert_eq!(timeline.newest_ms(), 300);
    }

    #[test]
    fn merged_buckets_bound_memory_and_remain_lower_bounds() {
        let mut timeline = Timeline::new(i64::MAX);
        let zxid = |i: i64| ((i % 7) << 32) | (i * 31 % 100_003);
        for i in 1..100_000 {
            timeline.record(zxid(i), zxid(i) + 5);
        }
        assert!(timeline.buckets.len() <= BUCKETS);
        let order = timeline.bounds();
        for i in 1..1_000 {
            let after = order.written_after_ms(zxid(i));
            assert!(after < zxid(i) + 5, "{i}: {after}");
        }
    }
}
