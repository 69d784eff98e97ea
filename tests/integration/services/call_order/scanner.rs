//! How the scanner starts a scan, reads a shard and writes the gate, each under a lease.

use std::time::Duration;

use trimtab_bus::{Expect, Role, Store};
use trimtab_events::{Event, Trigger, key_of};
use trimtab_state::scans::{Baseline, Progress};
use uuid::Uuid;

use super::fixture::{Fixture, SCAN, assert_deferred, open_gate};
use super::mock_target::SHARD;

const START: &[&str] =
    &["acquire scan", "put leader", "list shards", "put shards", "put progress", "release scan", "publish scan.shard"];
const READ: &[&str] = &[
    "acquire shard",
    "scan",
    "put progress",
    "publish candidate.ledger",
    "renew shard",
    "put shards",
    "put progress",
    "release shard",
];
/// `put last` stores the allowance, the record, the recent scans, the summary and the topic count.
const FINISH: &[&str] = &[
    "acquire scan",
    "put leader",
    "put last",
    "put last",
    "put last",
    "put last",
    "publish scan.report",
    "put last",
    "put gate",
    "put leader",
];
const CLEAN_UP: &[&str] = &["delete progress", "delete shards", "delete shards", "release scan"];

const SCAN_LEASE: &str = "scan.mock";

fn shard_lease() -> String {
    format!("shard.mock.{}", key_of("mock", SHARD))
}

/// Gives a lease to another process, as after its expiry.
async fn reassign_lease(f: &Fixture, name: &str) {
    f.store.inner.lose_lease(name);
    f.store.inner.acquire(name, "other", Duration::from_secs(3600)).await.unwrap().unwrap();
}

/// Resumes the scan under a new fencing token, and returns the new shard event.
async fn change_leader(f: &Fixture) -> Event {
    f.store.inner.delete("scans", "leader/mock", Expect::Anything).await.unwrap();
    f.calls.take();
    assert_deferred(f.request_scan(Trigger::Cli).await);
    assert_eq!(f.calls.take(), ["acquire scan", "put leader", "put progress", "release scan", "publish scan.shard"]);
    f.pop(Role::Scanner).await
}

async fn progress(f: &Fixture) -> Progress {
    f.scans.progress(SCAN.id).await.unwrap().expect("the scan is unfinished")
}

#[tokio::test]
async fn each_phase_runs_under_its_lease() {
    let f = Fixture::new();
    assert_deferred(f.request_scan(Trigger::Cli).await);
    assert_eq!(f.calls.take(), START);
    f.handle(f.scanner(), &f.pop(Role::Scanner).await).await.unwrap();
    assert_eq!(f.calls.take(), [READ, FINISH, CLEAN_UP].concat());
}

#[tokio::test]
async fn failed_step_prevents_later_steps() {
    let steps = [START, READ, FINISH].concat();
    // A failed read is retried, and a lease that was not released expires.
    for index in (0..steps.len()).filter(|index| steps[*index] != "scan" && !steps[*index].starts_with("release")) {
        let (f, expected) = (Fixture::new(), &steps[..=index]);
        f.calls.fail_last(expected);
        f.request_scan(Trigger::Cli).await.unwrap_err();
        if index >= START.len() {
            f.handle(f.scanner(), &f.pop(Role::Scanner).await).await.unwrap_err();
        }
        let calls = f.calls.take();
        assert_eq!(calls[..=index], *expected);
        // The cause of a failed listing is stored for `status`.
        let recorded = usize::from(steps[index] == "list shards");
        assert_eq!(calls[index + 1..][..recorded], ["put last"][..recorded]);
        assert!(
            calls[index + 1 + recorded..].iter().all(|call| call.starts_with("release")),
            "{expected:?}: {calls:?}"
        );
    }
}

#[tokio::test]
async fn held_lease_prevents_starting_and_reading() {
    let f = Fixture::new();
    reassign_lease(&f, SCAN_LEASE).await;
    assert_deferred(f.request_scan(Trigger::Cli).await);
    // The request registers as waiting.
    assert_eq!(f.calls.take(), ["acquire scan", "put progress"]);

    let f = Fixture::new();
    reassign_lease(&f, &shard_lease()).await;
    assert_deferred(f.handle(f.scanner(), &f.start_scan(Trigger::Cli).await).await);
    assert_eq!(f.calls.take(), ["acquire shard"]);
}

#[tokio::test]
async fn finished_shard_is_not_read_again() {
    let f = Fixture::new();
    let shard = f.start_scan(Trigger::Cli).await;
    reassign_lease(&f, SCAN_LEASE).await;
    f.handle(f.scanner(), &shard).await.unwrap();
    assert_eq!(f.calls.take(), [READ, &["acquire scan"]].concat());

    f.store.inner.lose_lease(SCAN_LEASE);
    f.handle(f.scanner(), &shard).await.unwrap();
    assert_eq!(f.calls.take(), [&["acquire shard", "release shard"], FINISH, CLEAN_UP].concat());
}

#[tokio::test]
async fn shard_event_of_a_previous_leader_is_not_read() {
    let f = Fixture::new();
    let outdated = f.start_scan(Trigger::Cli).await;
    let current = change_leader(&f).await;
    f.handle(f.scanner(), &outdated).await.unwrap_err();
    assert_eq!(f.calls.take(), ["acquire shard", "release shard"]);
    f.handle(f.scanner(), &current).await.unwrap();
    assert_eq!(f.calls.take(), [READ, FINISH, CLEAN_UP].concat());
}

#[tokio::test]
async fn shard_is_not_merged_after_a_leader_change() {
    let f = Fixture::new();
    let shard = f.start_scan(Trigger::Cli).await;
    f.calls.interleave(f.handle(f.scanner(), &shard), "scan", change_leader(&f)).await.0.unwrap();
    assert_eq!(progress(&f).await.missing(), [0]);
}

#[tokio::test]
async fn shard_is_not_merged_after_its_lease_is_lost() {
    let f = Fixture::new();
    let shard = f.start_scan(Trigger::Cli).await;
    f.calls.interleave(f.handle(f.scanner(), &shard), "scan", reassign_lease(&f, &shard_lease())).await.0.unwrap_err();
    assert_eq!(progress(&f).await.missing(), [0]);
}

#[tokio::test]
async fn completion_is_rechecked_under_the_lease() {
    let f = Fixture::new();
    let shard = f.start_scan(Trigger::Cli).await;
    let restart = async {
        f.scans.abandon(f.name).await.unwrap();
        f.start_scan(Trigger::Cli).await
    };
    f.calls.interleave(f.handle(f.scanner(), &shard), "acquire scan", restart).await.0.unwrap();
    assert_eq!(f.calls.take(), ["release scan"]);
}

#[tokio::test]
async fn gate_is_closed_when_a_scan_exceeds_a_limit() {
    for (max_acts, closed) in [(1, false), (0, true)] {
        let mut f = Fixture::new();
        f.caps.max_acts = max_acts;
        f.scan(Trigger::Cli).await;
        assert_eq!(f.scans.gate(SCAN.id).await.unwrap().unwrap().closed().is_some(), closed);
    }
}

#[tokio::test]
async fn incremental_scans_share_one_limit() {
    for (trigger, used, closed) in [(Trigger::Change, 0, false), (Trigger::Change, 1, true), (Trigger::Cli, 1, false)] {
        let mut f = Fixture::new();
        f.caps.max_acts = 1;
        let mut full_scan = open_gate(0);
        full_scan.scan.id = Uuid::max();
        f.scans.approve(&full_scan).await.unwrap();
        let mut totals = Baseline { scan: full_scan.scan.id, ..Baseline::default() };
        totals.followed.acts = used;
        f.scans.set_baseline(f.name, &totals).await.unwrap();
        f.scan(trigger).await;
        let gate = f.scans.gate(SCAN.id).await.unwrap().unwrap();
        assert_eq!(gate.closed().is_some(), closed, "{trigger:?} after {used} actions: {gate:?}");
    }
}

#[tokio::test]
async fn candidates_that_a_failed_shard_has_published_count_towards_the_limits() {
    let mut f = Fixture::new();
    f.caps.max_bytes = 1;
    let renamed = |number| {
        let mut topic = f.target.candidate().unwrap().topic().unwrap().clone();
        topic.subject += &format!("{number}");
        trimtab_events::Candidate::Ledger(Box::new(topic))
    };
    *f.target.before_failure.lock().unwrap() = Some((0..40).map(renamed).collect());
    f.scan(Trigger::Cli).await;
    let gate = f.scans.gate(SCAN.id).await.unwrap().unwrap();
    assert_eq!((gate.proposed.acts, gate.incomplete, gate.closed().is_some()), (32, true, true));
}

#[tokio::test]
async fn request_is_not_scanned_again_after_its_gate_is_deleted() {
    let f = Fixture::new();
    f.scan(Trigger::Cli).await;
    f.scans.forget_gate(SCAN.id).await.unwrap();
    f.calls.take();
    f.request_scan(Trigger::Cli).await.unwrap();
    assert_eq!(f.calls.take(), [""; 0]);
}
