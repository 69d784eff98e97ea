//! The times that a load or an action writes are not activity, and they hide none.

use trimtab_events::{Evidence, Log, SubscriberCandidate};
use trimtab_state::activity::Activity;
use trimtab_state::internal::{Role, discount_loads, record_visit};

use super::builders::*;
use super::history::{log_at, scan_logs, store};

fn with_times(stored_ms: i64, alive_ms: i64) -> SubscriberCandidate {
    let mut log = log_at("x", 0);
    (log.subscribers[0].stored_ms, log.subscribers[0].alive_ms) = (stored_ms, alive_ms);
    if let Log::Pulsar(topic) = &mut log.log
        && let Evidence::Present(cursors) = &mut topic.cursors
    {
        cursors[0].last_active_ms = stored_ms;
    }
    log
}

/// The start of the idle time, on which a revalidation and a scan must agree.
async fn idle_since(activity: &Activity, log: SubscriberCandidate, now_ms: i64) -> i64 {
    let (mut revalidated, mut scanned) = (log.clone(), [log]);
    activity.recall_marks(&mut revalidated).await.unwrap();
    discount_loads(activity, &mut revalidated, 0).await.unwrap();
    scan_logs(activity, &mut scanned, now_ms).await;
    let since_ms = scanned[0].subscribers[0].history.unwrap().since_ms;
    assert_eq!(revalidated.subscribers[0].alive_ms.max(NOW), since_ms);
    since_ms
}

#[tokio::test]
async fn load_stays_explained_after_its_evidence_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let (activity, load) = (Activity::new(store(&directory), "a"), NOW + 5_500);
    for (day, stored, alive, since) in
        [(0, 0, 0, NOW), (1, load, 0, NOW), (2, load, load, NOW), (3, NOW + DAY, NOW + DAY, NOW + DAY)]
    {
        assert_eq!(idle_since(&activity, with_times(stored, alive), NOW + day * DAY).await, since, "day {day}");
    }
}

#[tokio::test]
async fn visit_hides_only_its_own_times() {
    let (earlier, visit, later) = (NOW + 1_000, NOW + 5_000, NOW + 9_000);
    for (role, alive_before, stored_at_once, found, since) in [
        (Role::Bystander, 0, visit, visit, NOW),
        (Role::Bystander, earlier, visit, visit, earlier),
        (Role::Bystander, 0, visit, later, later),
        (Role::Attempted, 0, 0, visit, NOW),
        (Role::Attempted, 0, 0, later, later),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let activity = Activity::new(store(&directory), "a");
        idle_since(&activity, with_times(0, 0), NOW).await;
        let [before, after, found] = [alive_before, stored_at_once, found].map(|ms| with_times(ms, ms));
        record_visit(&activity, &after, [&before.subscribers[0], &after.subscribers[0]], role, visit).await.unwrap();
        for day in 1..3 {
            assert_eq!(idle_since(&activity, found.clone(), NOW + day * DAY).await, since, "{role:?} on day {day}");
        }
    }
}

#[tokio::test]
async fn deletion_on_one_partition_hides_no_write_on_another() {
    for (written_ms, is_own) in [(NOW, true), (NOW + 1, false)] {
        let directory = tempfile::tempdir().unwrap();
        let activity = Activity::new(store(&directory), "a");
        let (before, mut rest) = (with_times(NOW, 0), with_times(written_ms, 0));
        rest.subscribers[0].progress = Evidence::Present("other".into());
        let old = &before.subscribers[0];
        record_visit(&activity, &rest, [old, &rest.subscribers[0]], Role::Deleted, NOW + 5_000).await.unwrap();
        assert_eq!(activity.is_own_progress(&rest, &old.name, old.progress.present().unwrap()).await.unwrap(), is_own);
    }
}
