//! The executor's steps, guards and handling of redelivered decisions.

use trimtab_events::{Decision, Status, Trigger};
use trimtab_policy::PolicyConfig;
use trimtab_state::scans::Gate;
use trimtab_targets::Mode;

use super::candidates::NOW;
use super::fixture::{Fixture, SCAN, assert_deferred, decide, open_gate, topic};

const ACTION: &[&str] = &["observe", "put budget", "append intent", "sync", "act", "observe"];
const OUTCOME: &[&str] = &["append outcome", "sync", "publish outcome"];

pub(super) fn trim() -> Decision {
    Decision { revisit_ms: None, ..decide(&topic(3).0, PolicyConfig::default(), NOW) }
}

#[tokio::test]
async fn action_is_revalidated_logged_executed_and_verified() {
    let f = Fixture::new();
    assert_eq!(f.executor().execute(&trim(), &f.out).await.unwrap().status, Status::Done);
    assert_eq!(f.calls.take(), [ACTION, OUTCOME].concat());
}

#[tokio::test]
async fn failed_step_prevents_later_steps() {
    let steps = [ACTION, OUTCOME].concat();
    // A failed action is still verified, because it may have taken effect.
    for index in (0..steps.len()).filter(|index| steps[*index] != "act") {
        let (f, expected) = (Fixture::new(), &steps[..=index]);
        f.calls.fail_last(expected);
        let result = f.executor().execute(&trim(), &f.out).await;
        let calls = f.calls.take();
        assert!(result.is_err(), "{expected:?}: {calls:?}");
        assert_eq!(calls[..=index], *expected);
        let is_rollback = |call: &String| call == "sync" || call == "put budget";
        assert!(calls[index + 1..].iter().all(is_rollback), "{expected:?}: {calls:?}");
        assert_eq!(f.scans.budget(SCAN.id).await.unwrap().acts, u64::from(expected.contains(&"act")), "{calls:?}");
    }
}

#[tokio::test]
async fn status_follows_the_metadata_instead_of_the_reply() {
    let f = Fixture::with_candidate(topic(3).0, topic(3).0);
    assert_eq!(f.executor().execute(&trim(), &f.out).await.unwrap().status, Status::Failed);

    let f = Fixture::new();
    f.calls.fail_last(&["act"]);
    let take_effect = async { f.target.set(Some(topic(3).1)) };
    let (outcome, ()) = f.calls.interleave(f.executor().execute(&trim(), &f.out), "act", take_effect).await;
    assert_eq!(outcome.unwrap().status, Status::Done);
}

async fn assert_skipped(f: Fixture, reason: &str, calls: &[&str]) {
    let outcome = f.executor().execute(&trim(), &f.out).await.unwrap();
    assert_eq!(f.calls.take(), [calls, OUTCOME].concat());
    assert_eq!((outcome.status, &*outcome.reasons[0].rule), (Status::Skipped, reason));
}

#[tokio::test]
async fn dry_run_does_not_call_the_target() {
    let mut f = Fixture::new();
    f.mode = Mode::DryRun;
    assert_skipped(f, "dry-run", &[]).await;
}

#[tokio::test]
async fn changed_or_deleted_topic_is_skipped() {
    for (current, reason) in [(Some(topic(4).0), "changed"), (None, "gone")] {
        let f = Fixture::new();
        f.target.set(current);
        assert_skipped(f, reason, &["observe"]).await;
    }
}

#[tokio::test]
async fn invariant_violation_is_skipped() {
    let mut f = Fixture::new();
    // Revalidation yields the same action, but already expired. Only the invariant check detects that.
    f.policy.valid_s = -1;
    assert_skipped(f, "check", &["observe"]).await;
}

#[tokio::test]
async fn exhausted_budget_prevents_the_intent() {
    let mut f = Fixture::new();
    f.caps.max_acts = 0;
    assert_skipped(f, "caps", &["observe", "put budget"]).await;
}

#[tokio::test]
async fn concurrent_duplicate_is_deferred() {
    for step in ["observe", "put budget", "act"] {
        let f = Fixture::new();
        let (executor, decision) = (f.executor(), trim());
        let deliver = || executor.execute(&decision, &f.out);
        let (first, duplicate) = f.calls.interleave(deliver(), step, deliver()).await;
        assert_deferred(duplicate);
        assert_eq!(first.unwrap().status, Status::Done);
        assert_eq!(f.calls.take(), [ACTION, OUTCOME].concat(), "duplicate during {step}");
    }
}

/// Fails `step` of the first delivery and checks the second one, with and without a restart in between.
async fn assert_redelivery(step: &'static str, reason: &str, calls: &[&str]) {
    for restart in [false, true] {
        let f = Fixture::new();
        let executor = f.executor();
        f.calls.fail_last(&[step]);
        executor.execute(&trim(), &f.out).await.unwrap_err();
        f.calls.take();
        let executor = if restart { f.executor() } else { executor };
        let outcome = executor.execute(&trim(), &f.out).await.unwrap();
        assert_eq!(f.calls.take(), calls, "restart: {restart}");
        assert_eq!(outcome.reasons[0].rule, reason);
    }
}

#[tokio::test]
async fn open_intent_is_closed_without_a_second_action() {
    assert_redelivery("append outcome", "restart", &[&["observe", "tidy"], OUTCOME].concat()).await;
}

#[tokio::test]
async fn logged_outcome_is_only_republished() {
    assert_redelivery("publish outcome", "repeated", &["publish outcome"]).await;
}

#[tokio::test]
async fn action_requires_an_open_gate_with_a_current_fencing_token() {
    let stopped = Gate { stopped: Some("over a limit".to_owned()), ..open_gate(SCAN.fence) };
    for (gate, expected) in [
        (None, vec![]),
        (Some(open_gate(SCAN.fence - 1)), vec![]),
        (Some(stopped), OUTCOME.to_vec()),
        (Some(open_gate(SCAN.fence)), [ACTION, OUTCOME].concat()),
        (Some(open_gate(SCAN.fence + 1)), [ACTION, OUTCOME].concat()),
    ] {
        let f = Fixture::new();
        if let Some(gate) = &gate {
            f.scans.approve(gate).await.unwrap();
            f.calls.take();
        }
        let result = f.handle(f.executor(), &f.signed(trim())).await;
        assert_eq!(f.calls.take(), expected, "{gate:?}");
        if expected.is_empty() { assert_deferred(result) } else { result.unwrap() }
    }
}

#[tokio::test(start_paused = true)]
async fn running_scan_does_not_hold_back_earlier_decisions() {
    // Without a gate, the decision's scan was abandoned, and the decision must make room for a newer one.
    for (has_gate, action) in [(true, ACTION), (false, &[])] {
        let f = Fixture::new();
        if has_gate {
            f.scans.approve(&open_gate(SCAN.fence)).await.unwrap();
        }
        let scan = trimtab_events::ScanRef { id: uuid::Uuid::max(), fence: SCAN.fence + 1 };
        f.scans.lead(f.name, &trimtab_state::scans::Leader { scan, ended: false, at_ms: i64::MAX }).await.unwrap();
        f.out.emit(&f.signed(trim())).await.unwrap();
        f.calls.take();
        // The last write records the overlap.
        assert_eq!(f.drain(f.executor()).await, [action, OUTCOME, &["ack", "put budget"]].concat());
    }
}

#[tokio::test(start_paused = true)]
async fn decision_is_acknowledged_after_its_outcome_is_published() {
    let f = Fixture::new();
    f.scan(Trigger::Cli).await;
    let scan = f.scans.gate(SCAN.id).await.unwrap().unwrap().scan;
    f.out.emit(&f.signed(Decision { scan, ..trim() })).await.unwrap();
    f.calls.take();
    f.calls.fail_last(&["publish outcome"]);
    assert_eq!(f.drain(f.executor()).await, [ACTION, OUTCOME, &["nak", "publish outcome", "ack"]].concat());
}
