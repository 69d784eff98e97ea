//! The activity history across scans, with the SQLite store. A subscriber with any activity within the idle time never
//! gets an action.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use trimtab_bus::{SqliteStore, Store};
use trimtab_events::{CursorKind, Evidence, Log, Position, Protection, ScanRef, SubscriberCandidate, Verdict};
use trimtab_policy::{Context, Policy, PolicyConfig, decide_subscribers};
use trimtab_state::activity::Activity;

use super::builders::*;

const SUB: CursorKind = CursorKind::Subscription;

pub(super) fn store(directory: &tempfile::TempDir) -> Arc<dyn Store> {
    Arc::new(SqliteStore::open(directory.path().join("state.db")).unwrap())
}

fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(future)
}

/// A log whose only subscriber is at an entry of ledger 1.
pub(super) fn log_at(topic_name: &str, entry: i64) -> SubscriberCandidate {
    let mut candidate = topic(&[("old", SUB, 1, entry)]);
    candidate.subject = format!("persistent://t/n/{topic_name}");
    let mut log = pulsar(candidate, vec![subscriber("old", 0)]);
    log.subscribers[0].progress = Evidence::Present(format!("{:016x}", entry + 100));
    log.subscribers[0].history = None;
    log
}

pub(super) async fn scan_logs(activity: &Activity, logs: &mut [SubscriberCandidate], now_ms: i64) -> Vec<String> {
    let watch = activity.begin().await.unwrap();
    let mut shard = watch.shard("t/n", true).await.unwrap();
    for log in logs.iter_mut() {
        shard.observe(log, now_ms).await.unwrap();
    }
    shard.finish(true).await.unwrap().into_iter().map(|cleared| cleared.subject).collect()
}

#[test]
fn observations_accumulate_and_progress_restarts_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let store = store(&directory);
    let activity = Activity::new(store, "a");
    block_on(async {
        let mut got = Vec::new();
        for (scan, entry) in [0, 0, 0, 4, 4].into_iter().enumerate() {
            let mut log = log_at("x", entry);
            let now = NOW + scan as i64 * DAY;
            scan_logs(&activity, std::slice::from_mut(&mut log), now).await;
            let history = log.subscribers[0].history.unwrap();
            got.push(((now - history.since_ms) / DAY, history.sightings));
        }
        assert_eq!(got, [(0, 1), (1, 2), (2, 3), (0, 1), (1, 2)]);
    });
}

#[test]
fn only_a_clock_that_is_far_behind_restarts_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        let mut got = Vec::new();
        for now in [NOW, NOW + DAY, NOW + DAY - 2_000, NOW + DAY - 400_000] {
            let mut log = log_at("x", 0);
            scan_logs(&activity, std::slice::from_mut(&mut log), now).await;
            let history = log.subscribers[0].history.unwrap();
            got.push((history.since_ms, history.sightings));
        }
        assert_eq!(got, [(NOW, 1), (NOW, 2), (NOW, 2), (NOW + DAY - 400_000, 1)]);
    });
}

#[test]
fn interrupted_or_partial_scan_preserves_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        scan_logs(&activity, &mut [log_at("x", 0), log_at("y", 0)], NOW).await;
        // An interrupted scan does not record what it observed of x.
        let watch = activity.begin().await.unwrap();
        let mut shard = watch.shard("t/n", true).await.unwrap();
        shard.observe(&mut log_at("x", 5), NOW + DAY).await.unwrap();
        shard.finish(false).await.unwrap();
        // A partial scan does not forget y.
        let mut shard = watch.shard("t/n", false).await.unwrap();
        let mut part = log_at("x", 0);
        shard.observe(&mut part, NOW + DAY).await.unwrap();
        shard.finish(true).await.unwrap();
        assert_eq!(part.subscribers[0].history.unwrap().sightings, 2);
        let mut logs = [log_at("x", 0), log_at("y", 0)];
        scan_logs(&activity, &mut logs, NOW + 2 * DAY).await;
        let sightings = logs.map(|log| log.subscribers[0].history.unwrap().sightings);
        assert_eq!(sightings, [2, 2]);
    });
}

#[test]
fn only_one_concurrent_scan_of_a_shard_is_recorded() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        let watch = activity.begin().await.unwrap();
        let (mut one, mut other) = (watch.shard("t/n", true).await.unwrap(), watch.shard("t/n", true).await.unwrap());
        one.observe(&mut log_at("x", 0), NOW).await.unwrap();
        other.observe(&mut log_at("x", 1), NOW).await.unwrap();
        one.finish(true).await.unwrap();
        assert!(
            other.finish(true).await.is_err(),
            "the scan that lost its lease must not overwrite the other's history"
        );
    });
}

/// Every reload renews the stored time. `alive_ms` is set only if no ledger's close time explains that, and so counts
/// as the subscriber's own activity.
#[test]
fn stored_activity_time_restarts_the_history() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        scan_logs(&activity, &mut [log_at("x", 0)], NOW).await;
        let mut log = log_at("x", 0);
        log.subscribers[0].alive_ms = NOW + DAY / 2;
        scan_logs(&activity, std::slice::from_mut(&mut log), NOW + DAY).await;
        let history = log.subscribers[0].history.unwrap();
        assert_eq!((history.since_ms, history.sightings), (NOW + DAY / 2, 1));
    });
}

/// A clock jump is indistinguishable from a scanner that was down for a year, so unobserved time counts for at most 1
/// week.
#[test]
fn gap_between_scans_counts_for_at_most_a_week() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        let mut got = Vec::new();
        for now in [NOW, NOW + 6 * DAY, NOW + 406 * DAY, NOW + 407 * DAY, NOW + 7 * DAY, NOW + 8 * DAY] {
            let mut log = log_at("x", 0);
            scan_logs(&activity, std::slice::from_mut(&mut log), now).await;
            let history = log.subscribers[0].history.unwrap();
            got.push(((now - history.since_ms) / DAY, history.sightings));
        }
        assert_eq!(
            got,
            [(0, 1), (6, 2), (13, 3), (14, 4), (0, 1), (1, 2)],
            "a backward clock jump restarts the history"
        );
    });
}

#[test]
fn repeated_snapshot_counts_as_one_observation() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        for _ in 0..3 {
            let mut log = log_at("x", 0);
            scan_logs(&activity, std::slice::from_mut(&mut log), NOW).await;
            assert_eq!(log.subscribers[0].history.unwrap().sightings, 1);
        }
    });
}

#[test]
fn idle_time_counts_only_while_there_is_a_backlog() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        let caught_up = || {
            let mut log = log_at("x", 0);
            if let Log::Pulsar(topic) = &mut log.log
                && let Evidence::Present(cursors) = &mut topic.cursors
            {
                cursors[0].mark_delete = Evidence::Present(Position { ledger: 6, entry: -1 });
            }
            log
        };
        scan_logs(&activity, &mut [log_at("x", 0)], NOW).await;
        scan_logs(&activity, &mut [caught_up()], NOW + DAY).await;
        let mut log = log_at("x", 0);
        scan_logs(&activity, std::slice::from_mut(&mut log), NOW + 30 * DAY).await;
        assert_eq!(log.subscribers[0].history.unwrap().since_ms, NOW + 30 * DAY);
    });
}

#[test]
fn own_action_does_not_count_as_activity() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        scan_logs(&activity, &mut [log_at("x", 0)], NOW).await;
        let before = log_at("x", 0).subscribers[0].progress.present().unwrap().clone();
        let mut after = log_at("x", 9);
        activity.record_own_progress(&after, "old", &before, NOW + DAY).await.unwrap();
        assert!(activity.is_own_progress(&after, "old", &before).await.unwrap());
        assert!(!activity.is_own_progress(&log_at("x", 10), "old", &before).await.unwrap());
        // The action also updated the activity time.
        after.subscribers[0].alive_ms = NOW + DAY - 1000;
        for scan in 2..4 {
            let mut seen = after.clone();
            scan_logs(&activity, std::slice::from_mut(&mut seen), NOW + scan * DAY).await;
            assert_eq!(seen.subscribers[0].history.unwrap().since_ms, NOW);
            assert_eq!(seen.subscribers[0].alive_ms, 0);
        }
    });
}

/// The server's position for a subscriber can be ahead of the metadata. At the first action, that counts as activity at
/// an unknown time. Later, the same position is not activity, and a different one is.
#[test]
fn observed_position_is_kept_until_the_next_action() {
    let directory = tempfile::tempdir().unwrap();
    let store = store(&directory);
    let activity = Activity::new(store.clone(), "a");
    block_on(async {
        scan_logs(&activity, &mut [log_at("x", 0), log_at("y", 0)], NOW).await;
        activity.record_activity(&log_at("x", 0), "old", Some(5), NOW + DAY).await.unwrap();
        // The position survives two scans. Executors recall it and count the idle time from that action.
        for scan in 2..4 {
            let mut log = log_at("x", 0);
            scan_logs(&activity, &mut [log.clone(), log_at("y", 0)], NOW + scan * DAY).await;
            activity.recall(&mut log).await.unwrap();
            let stood = log.subscribers[0].stood.unwrap();
            assert_eq!((stood.at, stood.since_ms, log.subscribers[0].alive_ms), (5, NOW + DAY, NOW + DAY));
        }
        let mut log = log_at("x", 0);
        scan_logs(&activity, &mut [log.clone(), log_at("y", 0)], NOW + 4 * DAY).await;
        // The same position does not restart the history, and a different one does.
        for (place, day) in [(5, 1), (8, 5)] {
            activity.record_activity(&log, "old", Some(place), NOW + 5 * DAY).await.unwrap();
            scan_logs(&activity, std::slice::from_mut(&mut log), NOW + 6 * DAY).await;
            let seen = &log.subscribers[0];
            assert_eq!(seen.stood.map(|stood| (stood.at, stood.since_ms)), Some((place, NOW + day * DAY)));
            assert_eq!(seen.history.unwrap().since_ms, NOW + day * DAY);
        }
        // A write to the node makes the observed position obsolete.
        let mut log = log_at("x", 9);
        scan_logs(&activity, std::slice::from_mut(&mut log), NOW + 7 * DAY).await;
        activity.recall(&mut log).await.unwrap();
        assert_eq!(log.subscribers[0].stood, None);
        assert!(store.list("own", "", None, 9).await.unwrap().is_empty());
        // The subscriber is deleted.
        activity.record_activity(&log, "old", Some(10), NOW + 8 * DAY).await.unwrap();
        scan_logs(&activity, &mut [log_at("y", 0)], NOW + 9 * DAY).await;
        assert!(store.list("own", "", None, 9).await.unwrap().is_empty());
    });
}

#[test]
fn mark_is_cleared_by_activity_or_by_catching_up() {
    // The mark is set by a scan, which records it in the history, or by applying a plan.
    for (back, by_a_scan) in [(5, true), (i64::MAX, true), (5, false), (i64::MAX, false)] {
        let directory = tempfile::tempdir().unwrap();
        let activity = Activity::new(store(&directory), "a");
        block_on(async {
            let watch = activity.begin().await.unwrap();
            let mut shard = watch.shard("t/n", true).await.unwrap();
            let mut log = log_at("x", 0);
            shard.observe(&mut log, NOW).await.unwrap();
            if by_a_scan {
                shard.set_marked(&log, "old");
            }
            shard.finish(true).await.unwrap();
            let progress = log.subscribers[0].progress.present().unwrap().clone();
            activity.mark(&log, "old", &progress, NOW).await.unwrap();
            let mut log = log_at("x", 0);
            assert!(scan_logs(&activity, std::slice::from_mut(&mut log), NOW + DAY).await.is_empty());
            assert_eq!(log.subscribers[0].mark.as_ref().map(|mark| mark.marked_ms), Some(NOW));
            let mut log = log_at("x", back.min(8));
            if back == i64::MAX
                && let Log::Pulsar(topic) = &mut log.log
                && let Evidence::Present(cursors) = &mut topic.cursors
            {
                cursors[0].mark_delete = Evidence::Present(Position { ledger: 6, entry: -1 });
            }
            let cleared = scan_logs(&activity, std::slice::from_mut(&mut log), NOW + 2 * DAY).await;
            assert_eq!(cleared, ["persistent://t/n/x?subscription=old"]);
            assert!(activity.marks().await.unwrap().is_empty());
        });
    }
}

#[test]
fn protection_covers_a_topic_or_subscriber_and_can_be_removed() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        for subject in ["persistent://t/n/x", "persistent://t/n/x?subscription=old"] {
            let protection = Protection { subject: subject.into(), by: "ops".into(), until_ms: None };
            activity.protect(&protection).await.unwrap();
            let mut log = log_at("x", 0);
            scan_logs(&activity, std::slice::from_mut(&mut log), NOW).await;
            assert_eq!(log.subscribers[0].protected.as_ref().map(|w| w.by.as_str()), Some("ops"), "{subject}");
            log.subscribers[0].protected = None;
            activity.recall(&mut log).await.unwrap();
            assert!(log.subscribers[0].protected.is_some(), "{subject}");
            assert!(activity.unprotect(subject).await.unwrap());
            assert!(!activity.unprotect(subject).await.unwrap());
            activity.recall(&mut log).await.unwrap();
            assert!(log.subscribers[0].protected.is_none(), "{subject}");
        }
    });
}

/// The history spans many pages and stays correct while topics appear and disappear.
#[test]
fn history_of_a_large_shard_spans_several_pages() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    let names = |step: usize| (0..30_000).filter(move |n| n % step != 1).map(|n| format!("topic-{n:06}"));
    block_on(async {
        for (scan, step) in [(0, 7), (1, 5), (2, 7)] {
            let watch = activity.begin().await.unwrap();
            let mut shard = watch.shard("t/n", true).await.unwrap();
            for name in names(step) {
                let mut log = log_at(&name, 0);
                shard.observe(&mut log, NOW + scan * DAY).await.unwrap();
                let number: usize = name[6..].parse().unwrap();
                let wanted = match (scan, number % 7 != 1, number % 5 != 1) {
                    (0, ..) => 1,
                    (1, known, _) => 1 + u32::from(known),
                    (_, _, seen_last) => {
                        if seen_last {
                            3
                        } else {
                            1
                        }
                    }
                };
                assert_eq!(log.subscribers[0].history.unwrap().sightings, wanted, "{name} in scan {scan}");
            }
            shard.finish(true).await.unwrap();
        }
        let pages = activity.history_size().await.unwrap();
        assert!(pages.documents > 3, "{pages:?}");
        assert!(pages.largest <= 512 * 1024, "{pages:?}");
        assert!(pages.bytes / names(7).count() <= 64, "{pages:?}");
    });
}

/// What a subscriber does between two scans.
#[derive(Debug, Clone, Copy)]
enum Event {
    Nothing,
    /// Consumes a message.
    Consumes,
    /// Connects without consuming, which leaves an unexplained stored activity time.
    Connects,
    /// The subscriber's state is unreadable in this scan.
    Unreadable,
}

fn events() -> impl Strategy<Value = Vec<(Event, i64)>> {
    let event = prop_oneof![
        6 => Just(Event::Nothing), 1 => Just(Event::Consumes), 1 => Just(Event::Connects), 1 => Just(Event::Unreadable),
    ];
    proptest::collection::vec((event, 1..36_i64), 1..24)
}

#[test]
fn recently_active_subscriber_never_gets_an_action() {
    check_random_histories(40);
}

/// The oracle is the time of the subscriber's last real activity.
fn check_random_histories(cases: u32) {
    let mut runner = TestRunner::new(ProptestConfig { cases, ..ProptestConfig::default() });
    let reached = std::cell::Cell::new((0, 0));
    let result = runner.run(&events(), |events| {
        // The store need not survive a power loss.
        let memory = std::path::Path::new("/dev/shm");
        let directory = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() }.unwrap();
        let activity = Activity::new(store(&directory), "a");
        block_on(async {
            let (mut now, mut entry, mut alive_ms, mut last_activity_ms) = (NOW - 2000 * DAY, 0, 0, NOW - 2000 * DAY);
            for (event, hours) in &events {
                let then = now;
                now += hours * 3_600_000;
                // The event happens just after the previous scan.
                match event {
                    Event::Consumes if entry < 8 => (entry, last_activity_ms) = (entry + 1, then),
                    Event::Connects => (alive_ms, last_activity_ms) = (then + 1000, then + 1000),
                    _ => {}
                }
                let mut log = log_at("x", entry);
                log.subscribers[0].alive_ms = alive_ms;
                if matches!(event, Event::Unreadable) {
                    log.subscribers[0].progress = Evidence::Unknown("hidden".into());
                }
                scan_logs(&activity, std::slice::from_mut(&mut log), now).await;
                let config = PolicyConfig { rules: vec![rule()], ..PolicyConfig::default() };
                let policy = Policy::new(config, "test").unwrap();
                let scan = ScanRef { id: uuid::Uuid::nil(), fence: 0 };
                let context = Context { scan, target: "a", now_ms: now };
                let acts = decide_subscribers(&log, &policy, &context).remove(0).verdict == Verdict::Consume;
                let (acted, kept) = reached.get();
                reached.set((acted + u32::from(acts), kept + u32::from(!acts)));
                let since_h = (now - last_activity_ms) / 3_600_000;
                prop_assert!(!acts || since_h >= 72, "action {} h after the last activity: {:?}", since_h, events);
                prop_assert!(!acts || !matches!(event, Event::Unreadable));
            }
            Ok(())
        })
    });
    result.unwrap_or_else(|e| panic!("{e}"));
    let (acted, kept) = reached.get();
    assert!(acted > cases / 3 && kept > cases / 3, "too few cases: {acted} acted on, {kept} kept");
}

#[test]
fn marks_of_deleted_subscribers_are_cleared_per_shard() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        let scan = async |shard: &str, names: &[&str], whole: bool, now: i64| {
            let watch = activity.begin().await.unwrap();
            let mut shard = watch.shard(shard, true).await.unwrap();
            for name in names {
                let mut log = log_at(name, 0);
                shard.observe(&mut log, now).await.unwrap();
                shard.set_marked(&log, "old");
                let progress = log.subscribers[0].progress.present().unwrap().clone();
                activity.mark(&log, "old", &progress, now).await.unwrap();
            }
            shard.finish(whole).await.unwrap()
        };
        let marked = async || {
            let mut marks: Vec<String> = activity.marks().await.unwrap().into_iter().map(|mark| mark.subject).collect();
            marks.sort();
            marks
        };
        let subject = |name: &str| format!("persistent://t/n/{name}?subscription=old");
        assert!(scan("t/n", &["x", "y", "z"], true, NOW).await.is_empty());
        assert!(scan("t/m", &["elsewhere"], true, NOW).await.is_empty());
        assert_eq!(marked().await.len(), 4);
        // An incomplete scan cannot tell what was deleted.
        assert!(scan("t/n", &["x"], false, NOW + DAY).await.is_empty());
        assert_eq!(marked().await.len(), 4);
        // Two of the three topics are deleted.
        let gone = scan("t/n", &["y"], true, NOW + 2 * DAY).await;
        assert!(gone.iter().all(|cleared| cleared.gone), "{gone:?}");
        assert_eq!(marked().await, [subject("elsewhere"), subject("y")]);
        // The shard has no topics left.
        scan("t/n", &[], true, NOW + 3 * DAY).await;
        assert_eq!(marked().await, [subject("elsewhere")]);
    });
}

#[test]
fn lagging_target_clock_is_detected() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    block_on(async {
        let scan = async |entry: i64, written_ms: i64, now: i64| {
            let watch = activity.begin().await.unwrap();
            let mut shard = watch.shard("t/n", true).await.unwrap();
            let mut log = log_at("x", entry);
            log.subscribers[0].seen.modified_ms = written_ms;
            shard.observe(&mut log, now).await.unwrap();
            let behind = shard.behind_ms();
            shard.finish(true).await.unwrap();
            behind
        };
        assert_eq!(scan(0, NOW - 9 * DAY, NOW).await, 0);
        assert_eq!(scan(0, NOW - 9 * DAY, NOW + DAY).await, 0, "not written since the last scan");
        assert_eq!(scan(3, NOW + DAY + 1000, NOW + 2 * DAY).await, 0, "written since, with a plausible time");
        assert_eq!(scan(4, NOW + DAY, NOW + 3 * DAY).await, DAY, "written since, with a time 1 day too early");
    });
}

/// One log with more subscribers than fit in a page, between two other logs.
#[test]
fn subscribers_of_one_log_can_span_several_pages() {
    let directory = tempfile::tempdir().unwrap();
    let activity = Activity::new(store(&directory), "a");
    let names: Vec<String> = (0..20_000).map(|index| format!("consumer-{index:05}")).collect();
    let many = || {
        let mut log = stream(names.iter().map(|name| (name.as_str(), consumer(0, 5), 0)).collect());
        log.subject = "jetstream://t/n".to_owned();
        for (index, subscriber) in log.subscribers.iter_mut().enumerate() {
            subscriber.progress = Evidence::Present(format!("{index:016x}"));
            subscriber.history = None;
        }
        log
    };
    block_on(async {
        for scan in 0..3 {
            // The other two subjects sort before and after it in scan order.
            let mut logs = [log_at("a", 0), many(), log_at("x", 0)];
            logs[0].subject = "a://t/n".to_owned();
            if let Log::Pulsar(topic) = &mut logs[0].log {
                topic.subject.clone_from(&logs[0].subject);
            }
            scan_logs(&activity, &mut logs, NOW + scan * DAY).await;
            for log in &logs {
                for subscriber in &log.subscribers {
                    let history = subscriber.history.unwrap();
                    let seen = (history.since_ms, i64::from(history.sightings));
                    assert_eq!(seen, (NOW, scan + 1), "{} of {}", subscriber.name, log.subject);
                }
            }
        }
        let size = activity.history_size().await.unwrap();
        assert!(size.largest < 400_000 && size.documents == 3, "{size:?}");
    });
}

mod soak {
    #[test]
    fn recently_active_subscriber_never_gets_an_action() {
        super::check_random_histories(300);
    }
}
