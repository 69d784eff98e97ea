use trimtab_bus::SqliteStore;
use trimtab_events::{Proposed, ScanRef, ScanReport, Scope};
use uuid::Uuid;

use super::*;
use crate::caps::Caps;

/// A leader is paused just before it writes the gate, and its successor finishes the same scan.
#[tokio::test]
async fn stale_leader_cannot_overwrite_gate() {
    let directory = tempfile::tempdir().unwrap();
    let scans = Scans::new(Arc::new(SqliteStore::open(directory.path().join("state.db")).unwrap()));
    let id = Uuid::now_v7();
    let ended = |fence: u64, stopped: Option<&str>| {
        let scan = ScanRef { id, fence };
        let stopped = stopped.map(str::to_owned);
        let report = ScanReport::begun(scan, "pulsar", &Scope::default(), 0);
        (Gate { scan, proposed: Proposed::default(), stopped, confirmed_by: None, incomplete: false }, report)
    };
    let (late, report) = ended(1, None);
    let (stopped, stopped_report) = ended(2, Some("too much"));
    scans.finish(&stopped, &stopped_report).await.unwrap();
    let refused = scans.finish(&late, &report).await.unwrap_err();
    assert!(matches!(refused, Failure::Failed { class: Class::Gone, .. }), "{refused}");
    assert_eq!(scans.gate(id).await.unwrap().as_ref(), Some(&stopped));
    // A review of the earlier gate cannot confirm the later one.
    let unseen = scans.confirm(&late, "somebody").await.unwrap_err();
    assert!(unseen.to_string().contains("too much"), "{unseen}");
    assert_eq!(scans.gate(id).await.unwrap().as_ref(), Some(&stopped));
    // A later leader replaces the gate, and finishing twice changes nothing.
    let (last, report) = ended(3, None);
    for _ in 0..2 {
        scans.finish(&last, &report).await.unwrap();
        assert_eq!(scans.gate(id).await.unwrap().as_ref(), Some(&last));
    }
}

#[tokio::test]
async fn incremental_scans_share_limits_of_one_full_scan() {
    let directory = tempfile::tempdir().unwrap();
    let scans = Scans::new(Arc::new(SqliteStore::open(directory.path().join("state.db")).unwrap()));
    let caps = Caps { max_acts: 10, max_bytes: 1_000, max_share: 0.5, ..Caps::default() };
    let report = |id: u128, acts: u64, bytes: u64| {
        let scan = ScanRef { id: Uuid::from_u128(id), fence: 1 };
        let proposed = Proposed { acts, ledgers: acts, bytes };
        // An incremental scan may propose everything that it scans.
        ScanReport { proposed, topics: acts, bytes, ..ScanReport::begun(scan, "pulsar", &Scope::default(), 0) }
    };
    let check = async |id, acts, bytes| scans.check_incremental_scan(&report(id, acts, bytes), &caps).await.unwrap();
    assert_eq!(check(1, 0, 0).await, None);
    assert!(check(2, 1, 1).await.unwrap().contains("no full scan"));
    let end = async |id: u128, stopped: Option<&str>| {
        let (scan, stopped) = (ScanRef { id: Uuid::from_u128(id), fence: 1 }, stopped.map(str::to_owned));
        let gate = Gate { scan, proposed: Proposed::default(), stopped, confirmed_by: None, incomplete: false };
        scans.finish(&gate, &ScanReport::begun(scan, "pulsar", &Scope::default(), 0)).await.unwrap();
    };
    let baseline = async |user_topics, bytes| {
        let baseline = Baseline { scan: Uuid::from_u128(9), user_topics, bytes, ..Baseline::default() };
        scans.set_baseline("pulsar", &baseline).await.unwrap();
    };
    baseline(100, 100_000).await;
    assert!(check(3, 6, 10).await.unwrap().contains("has not finished"));
    end(9, Some("too much")).await;
    assert!(check(3, 6, 10).await.unwrap().contains("too much"));
    let stopped = scans.gate(Uuid::from_u128(9)).await.unwrap().unwrap();
    scans.confirm(&stopped, "somebody").await.unwrap();
    assert_eq!(check(3, 6, 10).await, None);
    assert_eq!(check(4, 4, 10).await, None);
    // A scan that finishes twice counts once. A stopped scan does not count.
    assert_eq!(check(4, 4, 10).await, None);
    assert!(check(5, 1, 10).await.unwrap().contains("max_acts"));
    baseline(100, 100_000).await;
    assert_eq!(check(6, 1, 990).await, None);
    assert!(check(7, 1, 11).await.unwrap().contains("max_bytes"));
    assert_eq!(check(8, 1, 10).await, None);
    baseline(10, 1_000).await;
    assert_eq!(check(10, 5, 10).await, None);
    assert!(check(11, 1, 10).await.unwrap().contains("max_share"));
    baseline(0, 0).await;
    assert!(check(12, 1, 0).await.unwrap().contains("max_share"));
}
