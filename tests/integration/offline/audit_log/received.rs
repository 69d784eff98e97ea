//! Records that reach the audit worker over the bus: where they lead, and what a forged one cannot do.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use trimtab_audit::Audit;
use trimtab_audit::internal::{Found, find_records};
use trimtab_bus::{Bus, BusOptions, InProcess, Role, SqliteStore};
use trimtab_events::internal::cause::Cause;
use trimtab_events::internal::record::PublishedRecord;
use trimtab_events::{Event, Scope, Trace};
use trimtab_executor::internal::{NoAction, PastAction};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::journal::{self, Entry, Journal, RecordKind};
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{Failure, Publisher, Worker};
use trimtab_scanner::internal::record_merge;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::scans::Scans;
use uuid::Uuid;

const DECISION: Uuid = Uuid::from_u128(7);

struct Fixture {
    bus: Arc<dyn Bus>,
    audit: Audit,
    journal: Arc<Journal>,
    executor: Signer,
    _directory: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Fixture {
        let (directory, executor) = (tempfile::tempdir().unwrap(), Signer::ephemeral());
        let journal = Arc::new(Journal::open(&directory.path().join("audit.jsonl"), Clock::fixed(0)).unwrap());
        let scans = Scans::new(Arc::new(SqliteStore::open_shared(":memory:").unwrap()));
        let trusted = Trusted::new([executor.public_key()]).unwrap();
        let audit = Audit::new(journal.clone(), true, trusted, scans, Arc::new(Metrics::new()), None).unwrap();
        Fixture {
            bus: Arc::new(InProcess::new(BusOptions::default())),
            audit,
            journal,
            executor,
            _directory: directory,
        }
    }

    async fn deliver(&self, event: &Event) -> Result<(), Failure> {
        self.audit.handle_message(event, event.message()?, &Publisher::new(self.bus.clone())).await
    }

    async fn take(&self, role: Role) -> Event {
        self.bus.take(role).await.unwrap().event.unwrap()
    }

    async fn request(&self, cause: Cause) -> (Uuid, Event) {
        let triggers = Triggers::new(self.bus.clone(), "t", Clock::system(), "test").audited("user".to_owned());
        let scan = triggers.scan_for(Scope::default(), cause, &Trace::default()).await.unwrap();
        self.deliver(&self.take(Role::Audit).await).await.unwrap();
        (scan, self.take(Role::Scanner).await)
    }

    async fn write(&self, kind: RecordKind, id: Uuid, body: Value) {
        let (subject, trace_id) = Default::default();
        self.journal.write(Entry { kind, id: id.to_string(), subject, trace_id, body }).await.unwrap();
    }

    fn find(&self, name: &str) -> Found {
        find_records(&[self.journal.path().to_owned()], name).unwrap()
    }

    fn evidence(&self) -> Result<Vec<Value>, NoAction> {
        PastAction::find(&[self.journal.path().to_owned()], DECISION).unwrap().map(|action| action.undo.evidence)
    }
}

fn event_of(record: Value) -> Event {
    let record: PublishedRecord = serde_json::from_value(record).unwrap();
    record.to_event("/trimtab/test/x", "t", timestamp(0), Trace::default()).unwrap()
}

fn user_request(kind: &str, id: Uuid, body: Value) -> Event {
    event_of(json!({ "request": { "kind": kind, "seq": 0, "id": id, "subject": "", "trace_id": "", "body": body } }))
}

fn example(name: &str) -> Value {
    let path = format!("{}/../schemas/examples/0.1.0/{name}.json", env!("CARGO_MANIFEST_DIR"));
    serde_json::from_slice::<Value>(&std::fs::read(path).unwrap()).unwrap()["data"].take()
}

fn action_copy(evidence: &str, intended_ms: i64) -> Value {
    json!({ "action": {
        "decision": DECISION, "subject": "s", "intended_ms": intended_ms, "outcome": example("outcome.done"),
        "intent": { "decision": example("decision.consume"), "evidence": "seen" }, "evidence": [{ "evidence": evidence }],
    } })
}

#[tokio::test]
async fn merged_request_leads_through_approval_and_repeat_to_the_action() {
    let (f, trace) = (Fixture::new(), "0af7651916cd43dd8448eb211c80319c");
    let (stopped, _) = f.request(Cause::Timer).await;
    let (merged, mut event) = f.request(Cause::Http { by: Some("bob".into()) }).await;
    event.traceparent = Some(format!("00-{trace}-b7ad6b7169203331-01"));
    record_merge(&event, &Publisher::new(f.bus.clone()), stopped).await;
    f.deliver(&f.take(Role::Audit).await).await.unwrap();
    f.write(RecordKind::Confirm, stopped, json!({ "by": "anna" })).await;
    f.deliver(&user_request("confirm", stopped, json!({ "by": "anna" }))).await.unwrap();
    let (approved, _) = f.request(Cause::Approval { scan: stopped, by: "anna".into() }).await;
    let (repeated, _) = f.request(Cause::Repeat { scan: approved }).await;
    let (unrelated, _) = f.request(Cause::Due).await;
    let reasons = json!([{ "rule": "approved", "inputs": { "by": "anna", "scan": stopped } }]);
    f.write(RecordKind::Outcome, DECISION, json!({ "scan": { "id": repeated }, "reasons": reasons })).await;
    // Neither a false approver nor a cycle changes the result.
    f.deliver(&user_request("approve", unrelated, json!({ "by": "eve" }))).await.unwrap();
    f.deliver(&user_request("confirm", repeated, json!({ "by": "eve" }))).await.unwrap();
    f.deliver(&event_of(json!({ "merge": { "request": repeated, "scan": stopped } }))).await.unwrap();

    let later = [format!("approval of scan {stopped} by anna"), format!("repeat of scan {approved}")];
    let triggers = BTreeSet::from_iter(later.into_iter().chain(["timer".into(), "webhook call by bob".into()]));
    for name in [trace.to_owned(), merged.to_string(), stopped.to_string(), DECISION.to_string()] {
        let found = f.find(&name);
        let outcome = found.records.iter().find(|record| record.kind == RecordKind::Outcome).unwrap();
        assert_eq!(found.triggers_of(outcome), triggers);
        assert_eq!(found.approvers_of(outcome), [format!("anna, who confirmed scan {stopped}")].into());
    }
    assert_eq!(f.find(trace).records.iter().filter(|record| record.body["by"] == "anna").count(), 1);
    assert_eq!(f.find(&unrelated.to_string()).records.len(), 2);
}

#[tokio::test]
async fn undo_reads_only_what_a_trusted_executor_signed() {
    let f = Fixture::new();
    let (mut genuine, mut forged) = (event_of(action_copy("saved", 1)), event_of(action_copy("forged", 2)));
    f.executor.sign(&mut genuine).unwrap();
    assert!(f.deliver(&forged).await.is_err());
    Signer::ephemeral().sign(&mut forged).unwrap();
    assert!(f.deliver(&forged).await.is_err());
    assert!(f.deliver(&Event { data: forged.data, ..genuine.clone() }).await.is_err());

    let mut body = action_copy("forged", 2);
    body["compaction"] = json!({});
    let disguised = Event { id: genuine.id.clone(), ..user_request("undo", DECISION, body) };
    let changed = |from: &str, to: &str| {
        let text = String::from_utf8(disguised.to_bytes().unwrap()).unwrap();
        Event::from_bytes(text.replace(from, to).as_bytes()).unwrap()
    };
    for kind in ["intent", "evidence", "outcome", "note"] {
        assert!(f.deliver(&changed("\"undo\"", &format!("{kind:?}"))).await.is_err());
    }
    assert!(f.deliver(&changed("\"body\":{", r#""body":{"$serde_json::private::RawValue":1,"#)).await.is_err());
    f.deliver(&disguised).await.unwrap();
    assert!(matches!(f.evidence(), Err(NoAction::NotFound(_))));

    for event in [&genuine, &genuine, &disguised] {
        f.deliver(event).await.unwrap();
    }
    assert_eq!(journal::verify(f.journal.path(), None).unwrap().records, 2);
    assert_eq!(f.journal.open_intents().unwrap(), []);
    let mut outcome = example("outcome.done");
    f.write(RecordKind::Outcome, DECISION, outcome.clone()).await;
    assert_eq!(f.evidence().unwrap(), ["seen", "saved"]);

    // The records of a later attempt did not arrive.
    (outcome["ended_ms"], outcome["verdict"]) = (json!(i64::MAX), json!("consume"));
    f.write(RecordKind::Outcome, DECISION, outcome).await;
    assert!(matches!(f.evidence(), Err(NoAction::OnlyOutcome(..))));
}

#[tokio::test]
async fn copy_has_only_the_last_attempt() {
    let (f, scan) = (Fixture::new(), json!({ "id": "s" }));
    for attempt in [1, 2] {
        let body = json!({ "decision": { "scan": scan, "verdict": "consume" }, "scan": scan, "evidence": attempt });
        for kind in [RecordKind::Evidence, RecordKind::Intent, RecordKind::Evidence] {
            f.write(kind, DECISION, body.clone()).await;
        }
    }
    let records = f.journal.read_for_undo(&DECISION.to_string(), "s").await.unwrap();
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.seq)), [4, 5]);
}
