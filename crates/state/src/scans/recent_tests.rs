//! Approvals, the allowance, retention and the status over long times, on a store in memory.

use std::sync::Arc;

use serde_json::{Value, json};
use trimtab_events::{Event, Outcome, Proposed, Reason, ScanRef, ScanReport, ScanRequest, Scope, Status, Trigger};
use uuid::Uuid;

use super::{BUCKET, Gate, Leader, Scans};
use crate::caps::Caps;
use crate::internal::scans::*;
use crate::internal::status::{Kind, undone_work};

const HOUR: i64 = 3_600_000;

struct Fixture(Scans);

fn topic(name: impl ToString) -> Scope {
    Scope { topic: Some(name.to_string()), ..Scope::default() }
}

/// Scan `number` with one action, which ends at that millisecond.
fn report(number: u64, scope: &Scope) -> ScanReport {
    let id = uuid::Builder::from_unix_timestamp_millis(number, &[0; 10]).into_uuid();
    let begun = ScanReport::begun(ScanRef { id, fence: number }, "t", scope, number.cast_signed());
    ScanReport { proposed: Proposed { acts: 1, ..Proposed::default() }, ..begun }
}

impl Fixture {
    fn new() -> Fixture {
        Fixture(Scans::new(Arc::new(trimtab_bus::MemoryStore::default())))
    }

    fn of(&self) -> TargetScans<'_> {
        TargetScans { scans: &self.0, target: "t" }
    }

    async fn finish(&self, report: ScanReport, is_stopped: bool) -> Gate {
        let ScanReport { scan, proposed, ref scope, .. } = report;
        let stopped = is_stopped.then(|| "too much".to_owned());
        let (cause, listed) = (StopCause::Volume, proposed);
        let review = |why| Review { cause, why, approved_by: None, pages: 0, listed, unlisted: 0, rescans: true };
        let approvals = self.of().recent().await.unwrap().approved().map(|scan| (scan, 1)).collect();
        let (target, review) = ("t".to_owned(), stopped.clone().map(review));
        let record =
            ScanRecord { scan, target, cluster: 0, scope: scope.clone(), traceparent: None, approvals, review };
        let record = record.write_once(&self.0).await.unwrap();
        let recent =
            RecentScan::new(&record, &report, ScanKind::of(Trigger::Alert, scope), scan.fence, &Default::default());
        self.of().add(&recent, &record, Some(HOUR)).await.unwrap();
        let gate = Gate { scan, proposed, stopped, confirmed_by: None, incomplete: false };
        self.0.finish(&gate, &report).await.unwrap();
        self.0.lead("t", &Leader { scan, ended: true, at_ms: report.ended_ms }).await.unwrap();
        gate
    }

    async fn conclude(&self, Gate { scan, .. }: Gate, status: Status) {
        let example =
            Event::from_bytes(include_bytes!("../../../../schemas/examples/0.1.0/outcome.done.json")).unwrap();
        let reasons = vec![Reason { rule: "unconfirmed".into(), says: String::new(), inputs: Default::default() }];
        let outcome =
            Outcome { scan, status, reasons, ended_ms: 0, ..serde_json::from_str(example.data.get()).unwrap() };
        self.0.reserve(scan.id, 1, &Caps::default()).await.unwrap();
        self.0.count("outcome", &outcome).await.unwrap();
    }

    async fn status(&self, now_ms: i64) -> Vec<Kind> {
        undone_work(self.of(), true, now_ms).await.unwrap().iter().map(|problem| problem.kind).collect()
    }

    /// Returns the number of documents that remain.
    async fn clean_up(&self, now_ms: i64) -> usize {
        let retention = Retention { of: self.of(), now_ms, valid_ms: 24 * HOUR };
        retention.prune(true).await.unwrap();
        retention.sweep().await.unwrap();
        self.0.store.list(BUCKET, "", None, 10_000).await.unwrap().len()
    }
}

#[tokio::test]
async fn status_names_each_state_in_which_work_is_not_done() {
    let (f, all) = (Fixture::new(), &Scope::default());
    let first = f.finish(report(1, all), false).await;
    assert_eq!([f.status(2).await, f.status(HOUR).await], [[Kind::WorkPending], [Kind::ActionsStalled]]);
    f.conclude(first, Status::Skipped).await;
    assert_eq!(f.status(HOUR).await, [Kind::WorkPending]);
    f.conclude(f.finish(report(2, all), false).await, Status::Skipped).await;
    assert_eq!(f.status(HOUR).await, [Kind::ActionsSkipped]);
    f.conclude(f.finish(ScanReport { complete: false, ..report(3, all) }, false).await, Status::Done).await;
    assert_eq!(f.status(HOUR).await, [Kind::ScanIncomplete]);
    f.conclude(f.finish(report(4, all), false).await, Status::Done).await;
    assert_eq!([f.status(HOUR).await, f.status(2 * HOUR).await], [vec![], vec![Kind::ScanOverdue]]);

    let request = ScanRequest { id: Uuid::max(), target: "t".into(), scope: topic("a"), trigger: Trigger::Alert };
    for now_ms in [0, HOUR] {
        assert_eq!(f.of().wait_or_merge(&request, now_ms).await.unwrap(), None);
    }
    assert_eq!(f.status(HOUR).await, [Kind::RequestBacklog]);
    // Nothing is merged into a request that the bus has lost.
    let later = ScanRequest { id: Uuid::nil(), ..request };
    assert_eq!(f.of().wait_or_merge(&later, HOUR).await.unwrap(), Some(Uuid::max()));
    assert_eq!(f.of().wait_or_merge(&later, 2 * HOUR).await.unwrap(), None);
}

#[tokio::test]
async fn clean_up_keeps_stopped_scans_queued_decisions_and_plans() {
    let f = Fixture::new();
    let (stopped, queued) = (f.finish(report(1, &topic(1)), true).await, f.finish(report(2, &topic(2)), false).await);
    let [plan, released] = [(3, 0), (4, 4)]
        .map(|(number, fence)| Gate { scan: ScanRef { fence, ..report(number, &topic(0)).scan }, ..queued.clone() });
    for gate in [&plan, &released] {
        f.0.approve(gate).await.unwrap();
    }
    let mut sizes = Vec::new();
    for round in [10..50, 50..90] {
        for number in round {
            f.conclude(f.finish(report(number, &topic(0)), false).await, Status::Done).await;
        }
        sizes.push(f.clean_up(HOUR).await);
    }
    assert_eq!(sizes[0], sizes[1]);
    for (days, kept) in [(0, 4), (3, 2), (40, 1)] {
        f.clean_up(days * 24 * HOUR).await;
        for (index, gate) in [&stopped, &plan, &queued, &released].into_iter().enumerate() {
            assert_eq!(f.0.gate(gate.scan.id).await.unwrap().is_some(), index < kept, "{index} after {days} days");
        }
    }
}

#[tokio::test]
async fn approval_ends_with_a_stop_or_after_a_week() {
    let f = Fixture::new();
    let approvals = async |now_ms| f.of().update_approvals(now_ms).await.unwrap().approved().count();
    f.0.confirm(&f.finish(report(1, &topic(1)), true).await, "anna").await.unwrap();
    assert_eq!(approvals(0).await, 1);
    let rescan = f.finish(report(2, &topic(1)), false).await;
    let stopped = f.0.stop(rescan.scan.id, "stopped by bob").await.unwrap();
    assert_eq!(approvals(0).await, 0);
    f.0.confirm(&stopped, "bob").await.unwrap();
    // Both scans are confirmed now.
    assert_eq!([approvals(0).await, approvals(167 * HOUR).await, approvals(169 * HOUR).await], [2, 2, 0]);
}

#[tokio::test]
async fn stop_reaches_the_rescan_and_is_not_undone_by_a_repetition() {
    let f = Fixture::new();
    let first = f.0.confirm(&f.finish(report(1, &topic(1)), true).await, "anna").await.unwrap();
    let state = async || f.of().update_approvals(0).await.unwrap().scans[0].state;
    state().await;
    f.finish(report(2, &topic(1)), false).await;
    assert!(matches!(state().await, ScanState::Approved { rescan: Rescan::Finished, .. }));
    f.0.confirm(&first, "anna").await.unwrap();
    assert!(matches!(state().await, ScanState::Approved { rescan: Rescan::Needed, .. }));

    for repeated in [1, 0] {
        f.of().record_overlap(1, 2).await.unwrap();
        let open = f.of().open_overlap().await.unwrap().unwrap();
        assert_eq!(f.of().resolve_overlap(&open).await.unwrap().len(), repeated);
        f.0.stop(first.scan.id, "stopped by bob").await.unwrap();
    }
}

#[tokio::test]
async fn scan_that_a_user_stopped_stays_visible_and_can_be_confirmed() {
    let f = Fixture::new();
    let full = f.finish(report(1, &Scope::default()), false).await;
    let stopped = f.0.stop(full.scan.id, "stopped by bob").await.unwrap();
    f.of().update_approvals(0).await.unwrap();
    f.finish(report(2, &topic(1)), false).await;
    assert_eq!(f.status(2).await[0], Kind::ScanStopped);
    assert!(Confirmation::prepare(&f.0, &stopped).await.is_ok());
}

#[tokio::test]
async fn allowance_is_renewed_after_its_period() {
    let (f, caps) = (Fixture::new(), Caps { max_acts: 1, ..Caps::default() });
    for (number, fits) in [(1, true), (1, true), (100, false), (101, true), (102, false)] {
        let (report, resources) = (&report(number, &topic(number)), Resources { total: 1, by_kind: None });
        let spending = Spending { report, kind: ScanKind::Triggered, resources, actions: &[], period_ms: 100 };
        assert_eq!(f.of().spend_allowance(&spending, &caps).await.unwrap().is_none(), fits, "scan {number}");
    }
}

#[test]
fn approval_covers_no_more_than_was_shown() {
    let action = |fields: &[&Value]| {
        let mut all = json!({ "subject": "persistent://a/b/c", "verdict": "trim", "bytes": 1, "created": 1 });
        fields.iter().for_each(|more| all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone()));
        serde_json::from_value::<ListedAction>(all).unwrap()
    };
    let moves = |subject: &str, from: i64, to: i64, subscribers: &[&str]| {
        let [from, to] = [from, to].map(|entry| json!({ "ledger": 0, "entry": entry }));
        let messages = json!({ "from": from, "to": to, "count": 1, "subscribers": subscribers });
        json!({ "subject": subject, "verdict": "consume", "messages": messages })
    };
    let (trim, stream, hub) =
        (json!({ "last_ledger": 5 }), "jetstream://a/b?subscription=s", "hedwig://b?subscription=s");
    let effects =
        json!({ "moved_cursors": [], "deleted_cursors": ["s"], "ledgers": 0, "bytes": 0, "deletes_topic": false });
    for (shown, change, is_covered) in [
        (&trim, json!({ "last_ledger": 4 }), true),
        (&trim, json!({ "last_ledger": 6 }), false),
        (&trim, json!({ "created": 2 }), false),
        (&trim, json!({ "verdict": "expire-then-trim" }), false),
        (&trim, json!({ "expire": [{ "subscription": "s", "ttl_s": 1 }] }), false),
        (&trim, json!({ "last_offloaded_copy": 1 }), false),
        (&trim, json!({ "side_effects": effects }), false),
        (&moves(stream, 2, 5, &["s"]), moves(stream, 3, 9, &["s"]), true),
        (&moves(stream, 2, 5, &["s"]), moves(stream, 5, 9, &["s"]), false),
        (&moves(stream, 2, 5, &["s"]), moves(stream, 1, 5, &["s"]), false),
        (&moves(stream, 2, 5, &["s"]), moves(stream, 2, 5, &["s", "t"]), false),
        (&moves(hub, 2, 5, &["s"]), moves(hub, 2, 9, &["s"]), false),
    ] {
        assert_eq!(action(&[shown]).covers(&action(&[shown, &change])), is_covered, "{shown} and {change}");
    }
}
