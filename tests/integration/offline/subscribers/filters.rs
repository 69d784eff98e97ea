//! The history under scans that read only some topics of a shard.

use trimtab_events::{Scope, SubscriberCandidate};
use trimtab_state::activity::Activity;
use trimtab_state::internal::with_scope;

use super::builders::*;
use super::history::{log_at, scan_logs, store};

/// Returns the subscribers whose marks were cleared.
async fn scan_part(activity: &Activity, logs: &mut [SubscriberCandidate], now_ms: i64) -> Vec<String> {
    let scope = Scope { exclude: vec!["t/n/excluded".to_owned()], ..Scope::default() };
    let mut shard = with_scope(activity.begin().await.unwrap().shard("t/n", true).await.unwrap(), &scope);
    for log in logs {
        shard.observe(log, now_ms).await.unwrap();
    }
    shard.finish(true).await.unwrap().into_iter().map(|cleared| cleared.subject).collect()
}

fn sightings(log: &SubscriberCandidate) -> u32 {
    log.subscribers[0].history.unwrap().sightings
}

/// The first scan fills exactly two pages, and the others add topics before, between and after them.
#[tokio::test]
async fn each_scan_counts_for_its_own_topics_across_pages() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    let filters: [fn(&usize) -> bool; 4] = [|n| n % 9 != 0, |n| n % 6 == 0, |n| *n > 17_000, |_| true];
    let mut expected = vec![0; 18_433];
    for (day, filter) in (0..).zip(filters) {
        let numbers: Vec<usize> = (0..expected.len()).filter(filter).collect();
        let mut logs: Vec<_> = numbers.iter().map(|n| log_at(&format!("topic-{n:05}"), 0)).collect();
        scan_part(&activity, &mut logs, NOW + day * DAY).await;
        for (number, log) in numbers.into_iter().zip(&logs) {
            expected[number] += 1;
            assert_eq!(sightings(log), expected[number], "{} on day {day}", log.subject);
        }
    }
    assert_eq!(activity.history_size().await.unwrap().documents, 3);
}

#[tokio::test]
async fn only_marks_within_the_scope_are_cleared() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    let mut logs = ["active", "deleted", "excluded"].map(|name| log_at(name, 0));
    scan_logs(&activity, &mut logs, NOW).await;
    for log in &logs {
        activity.mark(log, "old", log.subscribers[0].progress.present().unwrap(), NOW).await.unwrap();
    }
    let cleared = scan_part(&activity, &mut [log_at("active", 1)], NOW + DAY).await;
    assert_eq!(cleared, ["active", "deleted"].map(|name| format!("persistent://t/n/{name}?subscription=old")));
    scan_logs(&activity, &mut logs, NOW + 2 * DAY).await;
    assert_eq!(
        logs.map(|log| (sightings(&log), log.subscribers[0].mark.is_some())),
        [(1, false), (1, false), (2, true)]
    );
}

#[tokio::test]
async fn hedwig_and_jetstream_entries_stay_for_90_days_without_an_observation() {
    let topic = hedwig(&[(1, Some(500)), (2, None)], &[(0, 0)], vec![subscriber("old", 0)]);
    for log in [topic, stream(vec![("old", consumer(0, 1000), 0)])] {
        let directory = tempfile::tempdir().unwrap();
        let (activity, mut logs) = (Activity::new(store(&directory), "a"), [log]);
        for (day, expected) in [(0, 1), (90, 2), (181, 1)] {
            scan_part(&activity, &mut [log_at("other", 0)], NOW + day * DAY).await;
            scan_part(&activity, &mut logs, NOW + day * DAY).await;
            assert_eq!(sightings(&logs[0]), expected, "{} on day {day}", logs[0].subject);
        }
    }
}
