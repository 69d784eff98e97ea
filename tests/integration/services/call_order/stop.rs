//! An unplanned change is stored before its outcome, and withholds every later action.

use trimtab_events::{Candidate, Decision, Evidence};
use trimtab_state::internal::{Stop, Stops};
use uuid::Uuid;

use super::executor::trim;
use super::fixture::{Fixture, topic};

/// The trim also deletes the topic's subscription.
fn lossy() -> Fixture {
    let (before, Candidate::Ledger(mut after)) = topic(3) else { panic!("not a topic") };
    after.cursors = Evidence::Absent;
    Fixture::with_candidate(before, Candidate::Ledger(after))
}

fn another(id: u128) -> Decision {
    Decision { id: Uuid::from_u128(id), ..trim() }
}

#[tokio::test]
async fn stop_survives_a_failure_or_crash_at_each_later_step() {
    for steps in [&["observe", "observe"][..], &["put stops"], &["append outcome"]] {
        for restart in [false, true] {
            let f = lossy();
            let executor = f.executor();
            f.calls.fail_last(steps);
            executor.execute(&trim(), &f.out).await.unwrap_err();
            let executor = if restart { f.executor() } else { executor };
            assert_eq!(executor.execute(&trim(), &f.out).await.unwrap().reasons[0].rule, "unplanned", "{steps:?}");
            assert_eq!(Stops(&f.scans).all().await.unwrap().len(), 1);

            f.calls.take();
            assert_eq!(f.executor().execute(&another(1), &f.out).await.unwrap().reasons[0].rule, "stopped");
            assert_eq!(f.calls.take(), ["append outcome", "sync", "publish outcome"]);
        }
    }
}

#[tokio::test]
async fn stop_that_cannot_be_stored_binds_its_own_process() {
    let f = lossy();
    let executor = f.executor();
    f.calls.fail_last(&["put stops"]);
    executor.execute(&trim(), &f.out).await.unwrap_err();
    assert_eq!(executor.execute(&another(1), &f.out).await.unwrap().reasons[0].rule, "stopped");
}

#[tokio::test]
async fn stop_after_the_revalidation_withholds_only_the_actions_of_its_target() {
    for (target, acts) in [("mock", false), ("other", true)] {
        let f = Fixture::new();
        let stop = Stop { target: target.into(), decision: Uuid::nil(), subject: "t".into(), found: "f".into() };
        let _ =
            f.calls.interleave(f.executor().execute(&trim(), &f.out), "put budget", Stops(&f.scans).add(&stop)).await;
        assert_eq!(f.calls.take().contains(&"act".to_owned()), acts, "{target}");
    }
}
