//! Races on the shared scan documents: a second writer runs between the first writer's read and write.

use trimtab::config::Caps;
use trimtab_events::{ScanRef, ScanReport, Scope, Trigger};
use trimtab_state::scans::{Budget, Leader, MergeResult, Progress, ShardResult};

use super::candidates::NOW;
use super::fixture::{Fixture, SCAN, open_gate};

fn report() -> ScanReport {
    ScanReport::begun(SCAN, "mock", &Scope::default(), NOW)
}

#[tokio::test]
async fn scan_begins_once() {
    let f = Fixture::new();
    let [slow, fast] = [1, 2].map(|shards| Progress::begun(Trigger::Cli, report(), shards));
    let begun = f.calls.interleave(f.scans.begin(&slow, &[]), "put progress", f.scans.begin(&fast, &[])).await;
    assert_eq!((begun.0.unwrap(), begun.1.unwrap()), (false, true));
    assert_eq!(f.scans.progress(SCAN.id).await.unwrap(), Some(fast));
}

#[tokio::test]
async fn concurrent_merges_count_each_shard_once() {
    for (other_shard, expected, count) in [(0, MergeResult::Before, 1), (1, MergeResult::In(None), 2)] {
        let f = Fixture::new();
        f.scans.begin(&Progress::begun(Trigger::Cli, report(), 3), &[]).await.unwrap();
        let part = &ShardResult { report: report(), user_topics: 1, newest_ms: 0, behind_ms: 0 };
        let merge = |shard| f.scans.advance(SCAN.id, move |progress| (true, progress.merge(shard, part, NOW)));
        let (slow, _) = f.calls.interleave(merge(0), "put progress", merge(other_shard)).await;
        assert_eq!(slow.unwrap(), Some(expected));
        assert_eq!(f.scans.progress(SCAN.id).await.unwrap().unwrap().report.shards, count);
    }
}

#[tokio::test]
async fn older_leader_cannot_replace_a_newer_one() {
    let leader = |fence| Leader { scan: ScanRef { fence, ..SCAN }, ended: false, at_ms: NOW };
    let f = Fixture::new();
    // The first race creates the document; the others update it.
    for (fence, step) in [(1, "put leader"), (3, "put leader"), (5, "read leader")] {
        let (old, new) = (leader(fence), leader(fence + 1));
        f.calls.interleave(f.scans.lead(f.name, &old), step, f.scans.lead(f.name, &new)).await.0.unwrap_err();
        assert_eq!(f.scans.leader(f.name).await.unwrap(), Some(new));
    }
}

#[tokio::test]
async fn older_gate_cannot_replace_a_newer_one() {
    let (f, report) = (Fixture::new(), report());
    for (fence, step) in [(1, "put gate"), (3, "put gate"), (5, "read gate")] {
        let (old, new) = (open_gate(fence), open_gate(fence + 1));
        f.calls.interleave(f.scans.finish(&old, &report), step, f.scans.finish(&new, &report)).await.0.unwrap_err();
        assert_eq!(f.scans.gate(SCAN.id).await.unwrap(), Some(new));
    }
}

#[tokio::test]
async fn concurrent_reservations_stay_within_the_budget() {
    for caps in [Caps { max_acts: 1, ..Caps::default() }, Caps { max_bytes: 10, ..Caps::default() }] {
        let f = Fixture::new();
        let reserve = || f.scans.reserve(SCAN.id, 10, &caps);
        let (slow, fast) = f.calls.interleave(reserve(), "put budget", reserve()).await;
        assert_eq!((slow.unwrap(), fast.unwrap()), (false, true));
        assert_eq!(f.scans.budget(SCAN.id).await.unwrap(), Budget { acts: 1, bytes: 10 });
    }
}
