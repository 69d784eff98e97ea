//! What the executor checks after the intent is logged, and the budget of a repeated attempt.

use trimtab_events::Status;
use trimtab_state::scans::Gate;

use super::executor::trim;
use super::fixture::{Fixture, SCAN, open_gate};

#[tokio::test]
async fn gate_that_closes_after_the_revalidation_withholds_the_action() {
    let f = Fixture::new();
    let closed = Gate { stopped: Some("stopped by ops".to_owned()), ..open_gate(SCAN.fence) };
    let (outcome, _) =
        f.calls.interleave(f.executor().execute(&trim(), &f.out), "put budget", f.scans.approve(&closed)).await;
    assert_eq!(outcome.unwrap().reasons[0].rule, "caps");
    assert!(!f.calls.take().contains(&"act".to_owned()));
}

#[tokio::test]
async fn retries_hold_exactly_one_reservation() {
    let f = Fixture::new();
    assert!(f.scans.reserve(SCAN.id, 1, &f.caps).await.unwrap());
    let retry = async || {
        // The first executor is killed before it attempts anything.
        f.executor().reopen_unfinished(SCAN.id).await.unwrap();
        let executor = f.executor();
        executor.reopen_unfinished(SCAN.id).await.unwrap();
        f.calls.fail_last(&["act"]);
        (executor.execute(&trim(), &f.out).await.unwrap().status, f.scans.budget(SCAN.id).await.unwrap().acts)
    };
    assert_eq!([retry().await, retry().await], [(Status::Failed, 2); 2]);
    f.target.set(None);
    assert_eq!([retry().await, retry().await], [(Status::Skipped, 1); 2]);
}
