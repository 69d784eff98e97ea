use trimtab_bus::SqliteStore;
use trimtab_events::{BookieStatus, CauseBytes, DamagedLog, DiskCause, LedgerDirectory};
use trimtab_runtime::clock::timestamp;

use super::*;

const BOOKIE: &str = "bookie-1.example:3181";
const START_MS: i64 = 500_000 * HOUR_MS;

fn disks() -> Disks {
    Disks::new(Arc::new(SqliteStore::open_shared(":memory:").unwrap()))
}

fn at(hour: i64) -> i64 {
    START_MS + hour * HOUR_MS
}

fn measured(hour: i64, causes: &[(DiskCause, u64)]) -> DiskReport {
    let mut report = DiskReport::default();
    (report.bookie, report.instance_id) = (BOOKIE.to_owned(), Some("one".to_owned()));
    (report.source, report.measured_ms, report.complete) = (DiskSource::Files, at(hour), true);
    report.total_bytes = Some(causes.iter().map(|(_, bytes)| bytes).sum());
    report.causes =
        causes.iter().map(|&(cause, bytes)| CauseBytes { cause, bytes, next_step: String::new() }).collect();
    report
}

fn estimated(hour: i64) -> DiskReport {
    let mut report = measured(hour, &[(DiskCause::Live, 5)]);
    report.source = DiskSource::Estimate;
    report.status = Some(BookieStatus { read_only: Some(true), ..BookieStatus::default() });
    report
}

async fn publish_at(disks: &Disks, report: &DiskReport, now_ms: i64) -> bool {
    let event = Event::of_disk_report("/trimtab/disk/host", "pulsar", timestamp(now_ms), report).unwrap();
    disks.publish(&event).await.unwrap()
}

async fn publish(disks: &Disks, report: &DiskReport) {
    assert!(publish_at(disks, report, report.measured_ms).await);
}

async fn only_bookie(disks: &Disks, hour: i64) -> BookieDisk {
    let DiskListing { mut bookies, problems } = disks.list(at(hour)).await.unwrap();
    assert_eq!((bookies.len(), problems), (1, Vec::new()));
    bookies.remove(0)
}

#[tokio::test]
async fn clusters_with_the_same_bookie_id_stay_apart() {
    let (disks, mut report) = (disks(), measured(0, &[]));
    let instances = [Some("one"), Some("two"), None];
    for (bytes, instance_id) in (1..).zip(instances) {
        (report.instance_id, report.total_bytes) = (instance_id.map(str::to_owned), Some(bytes));
        publish(&disks, &report).await;
    }
    for (bytes, instance_id) in (1..).zip(instances) {
        assert_eq!(disks.latest(instance_id, BOOKIE).await.unwrap().unwrap().total_bytes, Some(bytes));
    }
    assert_eq!(disks.latest(Some("three"), BOOKIE).await.unwrap(), None);
}

#[tokio::test]
async fn older_report_replaces_only_one_from_the_future() {
    let disks = disks();
    let latest_ms = async || disks.latest(Some("one"), BOOKIE).await.unwrap().unwrap().measured_ms;
    publish(&disks, &measured(2, &[])).await;
    assert!(!publish_at(&disks, &measured(1, &[]), at(2)).await);
    assert_eq!(latest_ms().await, at(2));
    publish(&disks, &measured(9_000, &[])).await;
    assert!(only_bookie(&disks, 3).await.stale);
    publish(&disks, &measured(3, &[])).await;
    assert_eq!(latest_ms().await, at(3));
    assert_eq!(only_bookie(&disks, 3).await.history.unwrap().until_ms(), at(3));
}

#[tokio::test]
async fn estimate_hides_neither_a_recent_measurement_nor_damage() {
    let (disks, mut report) = (disks(), measured(0, &[(DiskCause::Damaged, 9)]));
    report.damaged = vec![DamagedLog::default()];
    publish(&disks, &report).await;
    for (hour, source) in [(1, DiskSource::Files), (100, DiskSource::Estimate)] {
        publish(&disks, &estimated(hour)).await;
        let bookie = only_bookie(&disks, hour).await;
        assert_eq!((bookie.current.report.source, bookie.stale), (source, false));
        assert_eq!(bookie.status.unwrap().read_only, Some(true));
        assert_eq!(bookie.measured.unwrap().damaged_count(), 1);
        assert_eq!(disks.latest(Some("one"), BOOKIE).await.unwrap().as_ref(), Some(&report));
    }
    publish(&disks, &measured(200, &[])).await;
    assert_eq!(only_bookie(&disks, 200).await.status, None, "an old status is unknown");
}

#[tokio::test]
async fn space_counts_each_device_once_and_follows_the_fullest() {
    let (disks, mut report) = (disks(), measured(0, &[]));
    let directory = |device, free_bytes| LedgerDirectory {
        device,
        free_bytes,
        capacity_bytes: Some(100),
        ..LedgerDirectory::default()
    };
    report.directories = vec![directory(1, Some(80)), directory(1, Some(80)), directory(2, Some(25))];
    publish(&disks, &report).await;
    assert_eq!(
        only_bookie(&disks, 0).await.space,
        Some(Space { free_bytes: 105, capacity_bytes: 200, used_ratio: 0.75 })
    );
    report.directories.push(directory(3, None));
    publish(&disks, &report).await;
    assert_eq!(only_bookie(&disks, 0).await.space, None);
}

#[tokio::test]
async fn history_counts_only_decreases_between_comparable_reports() {
    use DiskCause::{Gc, Retained, Unknown};
    let disks = disks();
    publish(&disks, &measured(0, &[(Retained, 100), (Gc, 50)])).await;
    assert_eq!(only_bookie(&disks, 0).await.history.unwrap().since_ms, None);
    let mut incomplete = measured(1, &[]);
    incomplete.complete = false;
    let mut other_directory = measured(6, &[]);
    other_directory.directories = vec![LedgerDirectory { path: "/other".to_owned(), ..LedgerDirectory::default() }];
    let collected = measured(3, &[(Retained, 110), (Gc, 20)]);
    let trimmed = measured(4, &[(Retained, 40), (Gc, 90)]);
    let unclassified = measured(5, &[(Retained, 40), (Unknown, 90)]);
    for report in [&incomplete, &estimated(2), &collected, &collected, &trimmed, &unclassified, &other_directory] {
        publish(&disks, report).await;
    }
    let history = only_bookie(&disks, 6).await.history.unwrap();
    assert_eq!(history.since_ms, Some(at(0)));
    assert_eq!(history.hours, [Reclaimed { at_ms: at(3), dead_bytes: 30, total_bytes: 20 }]);
}

#[tokio::test]
async fn history_is_bounded() {
    let disks = disks();
    for step in 0..500 {
        let mut report = measured(0, &[(DiskCause::Gc, 1_000 - step)]);
        report.measured_ms += step.cast_signed() * HOUR_MS / 2;
        publish(&disks, &report).await;
    }
    let hours = only_bookie(&disks, 250).await.history.unwrap().hours;
    assert_eq!(hours.len() as i64, HISTORY_MS / HOUR_MS + 1);
    assert!(hours.iter().all(|hour| hour.dead_bytes == 2), "{hours:?}");
}

#[tokio::test]
async fn unreadable_report_is_named_and_replaced() {
    let disks = disks();
    publish(&disks, &estimated(0)).await;
    let key = report_key(DiskSource::Files, &id_of(Some("one"), BOOKIE));
    let mut other = measured(0, &[]);
    other.bookie = "other".to_owned();
    let misplaced = Event::of_disk_report("", "pulsar", timestamp(0), &other).unwrap().to_bytes().unwrap();
    for value in [b"{".to_vec(), misplaced] {
        disks.store.put(BUCKET, &key, &value, Expect::Anything).await.unwrap();
        assert!(disks.latest(Some("one"), BOOKIE).await.is_err(), "the estimate must not stand in for it");
        let listing = disks.list(at(0)).await.unwrap();
        assert!(listing.bookies.len() == 1 && listing.problems[0].contains(&key), "{listing:?}");
    }
    publish(&disks, &measured(1, &[])).await;
    assert!(only_bookie(&disks, 1).await.measured.is_some());
}
