use serde_json::{Value, json};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::RecordKind::{Evidence, Intent, Outcome};
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use uuid::Uuid;

use super::{NoAction, PastAction};

const DECISION: Uuid = Uuid::from_u128(7);

fn scan(number: u128) -> Value {
    json!({ "id": Uuid::from_u128(number), "fence": 0 })
}

fn example(name: &str, scan_number: u128) -> Value {
    let mut data = crate::examples::example(name);
    data["scan"] = scan(scan_number);
    data
}

/// The intent, the evidence and the outcome of an action that succeeded.
fn attempt(number: u128) -> [(RecordKind, Value); 3] {
    [
        (Intent, json!({ "decision": example("decision.consume", number), "evidence": format!("seen {number}") })),
        (Evidence, json!({ "scan": scan(number), "evidence": format!("saved {number}") })),
        (Outcome, example("outcome.done", number)),
    ]
}

async fn find(records: impl IntoIterator<Item = (RecordKind, Value)>) -> Result<PastAction, NoAction> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("log.jsonl");
    let journal = Journal::open(&path, Clock::fixed(0)).unwrap();
    for (kind, body) in records {
        let entry = Entry { kind, id: DECISION.to_string(), subject: String::new(), trace_id: String::new(), body };
        journal.write(entry).await.unwrap();
    }
    PastAction::find(&[path], DECISION).unwrap()
}

#[tokio::test]
async fn last_attempt_has_only_its_own_evidence() {
    let action = find([attempt(1), attempt(2)].concat()).await.unwrap();
    assert_eq!(action.undo.evidence, ["seen 2", "saved 2"]);
}

#[tokio::test]
async fn evidence_of_a_scan_without_an_intent_joins_no_attempt() {
    let [_, confirmation, _] = attempt(2);
    let action = find(attempt(1).into_iter().chain([confirmation])).await.unwrap();
    assert_eq!(action.undo.evidence, ["seen 1", "saved 1"]);
}

#[tokio::test]
async fn unreadable_attempt_is_not_replaced_by_an_earlier_one() {
    for (record, field) in [(0, "/decision/verdict"), (0, "/decision/scan"), (2, "/verdict"), (2, "/status")] {
        let mut last = attempt(2);
        *last[record].1.pointer_mut(field).unwrap() = json!("from-a-later-release");
        let found = find([attempt(1), last].concat()).await.map(|action| action.undo.evidence);
        assert!(matches!(found, Err(NoAction::Unreadable(DECISION))), "{field}: {found:?}");
    }
}

#[tokio::test]
async fn unreadable_attempt_that_was_skipped_hides_nothing() {
    let mut last = attempt(2);
    last[0].1["decision"]["verdict"] = json!("from-a-later-release");
    last[2].1["status"] = json!("skipped");
    let action = find([attempt(1), last].concat()).await.unwrap();
    assert_eq!(action.undo.evidence, ["seen 1", "saved 1"]);
}
