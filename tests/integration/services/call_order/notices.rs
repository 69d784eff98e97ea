//! Notices for Pulsar and Hedwig subscribers: what `marked` reports, and when a scan sends `cleared`.

use trimtab_bus::Role;
use trimtab_events::{Body, Candidate, CursorKind, Evidence, Log, Partition, Status, SubscriberCandidate, Verdict};
use trimtab_policy::{PolicyConfig, Trust};
use trimtab_state::activity::Activity;
use trimtab_state::internal::InFlight;

use super::candidates::{self, DAY, NOW, subscriber};
use super::fixture::{Fixture, decide, subscriber_policy};

fn with_progress(mut log: SubscriberCandidate, progress: i64) -> SubscriberCandidate {
    log.subscribers[0].progress = Evidence::Present(format!("{progress:016x}"));
    log
}

/// A topic whose subscriber is at the start, or at the end of the last ledger that a move can free.
fn pulsar(moved: bool) -> SubscriberCandidate {
    let (ledger, entry) = if moved { (5, 9) } else { (1, -1) };
    let topic = candidates::topic(&[("old", CursorKind::Subscription, ledger, entry)]);
    with_progress(candidates::pulsar(topic, vec![subscriber("old", 30 * DAY)]), ledger)
}

fn hedwig(moved: bool) -> SubscriberCandidate {
    let at = if moved { 100 } else { 0 };
    with_progress(candidates::hedwig(&[(1, Some(100)), (2, None)], &[(at, 0)], vec![subscriber("old", 30 * DAY)]), at)
}

fn policy() -> PolicyConfig {
    let mut policy = subscriber_policy(Trust::Field);
    policy.rules[0].grace_s = Some(60);
    policy
}

fn candidate(log: SubscriberCandidate) -> Candidate {
    Candidate::Subscriber(Box::new(log))
}

fn fixture(log: fn(bool) -> SubscriberCandidate) -> (Fixture, Activity) {
    let mut f = Fixture::with_candidate(candidate(log(false)), candidate(log(true)));
    f.policy = policy();
    let activity = Activity::new(f.store.clone(), f.name);
    (f, activity)
}

/// Records a scan, and returns the number of `cleared` notices that it would send.
async fn scan(activity: &Activity, logs: &[SubscriberCandidate]) -> usize {
    let watch = activity.begin().await.unwrap();
    let mut shard = watch.shard("shard", true).await.unwrap();
    for log in logs {
        shard.observe(&mut log.clone(), NOW).await.unwrap();
    }
    shard.finish(true).await.unwrap().len()
}

async fn mark(activity: &Activity, log: &mut SubscriberCandidate, at_ms: i64) {
    scan(activity, std::slice::from_ref(log)).await;
    let progress = log.subscribers[0].progress.present().unwrap().clone();
    log.subscribers[0].mark = Some(activity.mark(log, "old", &progress, at_ms).await.unwrap());
}

#[tokio::test]
async fn marked_notice_gives_the_bytes_at_stake_or_says_unknown() {
    let check = async |log: fn(bool) -> SubscriberCandidate, bytes: i64, message: &str| {
        let (f, _) = fixture(log);
        f.executor().execute(&decide(&candidate(log(false)), policy(), NOW), &f.out).await.unwrap();
        let Body::Notice(notice) = f.pop(Role::Audit).await.body().unwrap() else { panic!("no notice") };
        assert!(notice.bytes == bytes && notice.says.contains(message), "{notice:?}");
    };
    check(
        pulsar,
        500,
        "50 unacknowledged entries would be discarded (frees about 500 B); the action can also reach the last ledger",
    )
    .await;
    check(hedwig, 0, "100 unacknowledged messages would be discarded (size unknown)").await;
}

#[tokio::test]
async fn own_move_ends_the_mark_without_a_notice_and_a_later_mark_is_cleared_with_one() {
    for log in [pulsar, hedwig] {
        let ((f, activity), mut marked) = (fixture(log), log(false));
        mark(&activity, &mut marked, NOW - DAY).await;
        let outcome = f.executor().execute(&decide(&candidate(marked), policy(), NOW), &f.out).await.unwrap();
        assert_eq!((outcome.verdict, outcome.status), (Verdict::Consume, Status::Done), "{outcome:?}");
        assert_eq!((scan(&activity, &[log(true)]).await, activity.marks().await.unwrap()), (0, Vec::new()));

        mark(&activity, &mut log(false), NOW).await;
        assert_eq!(scan(&activity, &[log(true)]).await, 1);
    }
}

#[tokio::test]
async fn partition_without_backlog_does_not_clear_the_mark() {
    let partition = |index: u32, moved: bool| {
        let mut log = with_progress(pulsar(moved), 7);
        let Log::Pulsar(topic) = &mut log.log else { unreachable!() };
        topic.partition = Partition::Of { index, count: Evidence::Present(2) };
        topic.subject += &format!("-partition-{index}");
        log.subject.clone_from(&topic.subject);
        log
    };
    let (_f, activity) = fixture(pulsar);
    mark(&activity, &mut partition(1, false), NOW).await;
    assert_eq!(scan(&activity, &[partition(0, true), partition(1, false)]).await, 0);
    assert_eq!(activity.marks().await.unwrap().len(), 1);
    assert_eq!(scan(&activity, &[partition(0, true), partition(1, true)]).await, 1);
}

#[tokio::test]
async fn change_during_an_action_is_judged_by_the_next_scan() {
    for log in [pulsar, hedwig] {
        let ((_f, activity), mut marked) = (fixture(log), log(false));
        mark(&activity, &mut marked, NOW - DAY).await;
        let (seen, changed) = (candidate(marked), [with_progress(log(false), 77)]);
        let decision = decide(&seen, policy(), NOW);
        let action = InFlight::begin(&activity, &decision, &seen, None, NOW).await;
        let mut observed = changed[0].clone();
        activity.begin().await.unwrap().shard("shard", false).await.unwrap().observe(&mut observed, NOW).await.unwrap();
        assert_eq!(decide(&candidate(observed), policy(), NOW).verdict, Verdict::Keep);
        assert_eq!((scan(&activity, &changed).await, activity.marks().await.unwrap().len()), (0, 1));
        action.end().await;
        assert_eq!(scan(&activity, &changed).await, 1, "no note explains the change");

        mark(&activity, &mut log(false), NOW - DAY).await;
        let _crashed = InFlight::begin(&activity, &decision, &seen, None, NOW - DAY).await;
        assert_eq!(scan(&activity, &changed).await, 1);
    }
}

#[tokio::test]
async fn scan_between_a_call_and_its_note_keeps_the_mark() {
    for log in [pulsar, hedwig] {
        let ((f, activity), mut marked) = (fixture(log), log(false));
        mark(&activity, &mut marked, NOW - DAY).await;
        let (executor, decision) = (f.executor(), decide(&candidate(marked), policy(), NOW));
        let attached = [with_progress(log(false), 77)];
        f.calls.take();
        f.calls
            .interleave(executor.execute(&decision, &f.out), "put mock", scan(&activity, &attached))
            .await
            .0
            .unwrap();
        assert_eq!(activity.marks().await.unwrap().len(), 1);
        assert!(f.calls.take().contains(&"delete acting".to_owned()));
    }
}
