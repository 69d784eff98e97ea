//! An action ends after a scan has loaded the notes of actions.

use std::sync::Arc;

use trimtab_bus::MemoryStore;
use trimtab_state::activity::Activity;

use super::builders::{DAY, NOW};
use super::history::{log_at, scan_logs};

#[tokio::test]
async fn own_move_keeps_the_idle_time_and_found_activity_ends_it() {
    for is_active in [false, true] {
        let activity = Activity::new(Arc::new(MemoryStore::default()), "a");
        for day in 0..2 {
            scan_logs(&activity, &mut [log_at("x", 0)], NOW + day * DAY).await;
        }
        let (decided, now) = (log_at("x", 0).subscribers[0].progress.present().unwrap().clone(), NOW + 2 * DAY);
        activity.record_own_progress(&log_at("x", 1), "old", &decided, now - 5000).await.unwrap();
        let mut shard = activity.begin().await.unwrap().shard("t/n", true).await.unwrap();
        let mut logs = [log_at("x", if is_active { 1 } else { 2 })];
        match is_active {
            true => activity.record_activity(&logs[0], "old", None, now).await.unwrap(),
            false => activity.record_own_progress(&logs[0], "old", &decided, now).await.unwrap(),
        }
        shard.observe(&mut logs[0].clone(), now).await.unwrap();
        shard.finish(true).await.unwrap();
        scan_logs(&activity, &mut logs, now + DAY).await;
        assert_eq!(logs[0].subscribers[0].history.unwrap().since_ms, if is_active { now } else { NOW });
    }
}
