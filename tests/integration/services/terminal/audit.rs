//! `audit list` and `audit show`.

use serde_json::{Value, json};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};

use super::fixture::Terminal;

#[test]
fn deleted_consumer() {
    let terminal = Terminal::with_data("format-1/state.tar.gz");
    let lines = ["audit list", "audit show $G/DELETED?subscription=billing", "audit show $G/HELD"];
    insta::assert_snapshot!(lines.map(|line| format!("$ trimtab {line}\n{}", terminal.screen(line, 0))).join("\n"));
    assert!(!terminal.run("audit list", None).out.contains("LEDGERS"));
}

/// A log with an approved plan and its only action.
async fn record_action(subject: &str, verdict: &str, approval: Value) -> Terminal {
    let terminal = Terminal::new();
    let journal = Journal::open(&terminal.path("audit/executor.jsonl"), Clock::system()).unwrap();
    let scan = json!({ "id": "plan-1" });
    let decision = json!({ "id": "action-1", "scan": scan, "verdict": verdict, "bytes": 2048 });
    let outcome =
        json!({ "decision": "action-1", "scan": scan, "verdict": verdict, "status": "done", "freed_bytes": 0 });
    for (kind, id, subject, body) in [
        (RecordKind::Approve, "plan-1", "", approval),
        (RecordKind::Intent, "action-1", subject, json!({ "decision": decision })),
        (RecordKind::Outcome, "action-1", subject, outcome),
    ] {
        journal
            .write(Entry { kind, id: id.into(), subject: subject.into(), trace_id: String::new(), body })
            .await
            .unwrap();
    }
    terminal
}

#[tokio::test]
async fn approval_over_a_limit_is_shown_once() {
    let approval =
        json!({ "by": "anna", "digest": "3f9a", "exceeded_limit": "10 of 13 streams", "approved_with": "prompt" });
    let terminal = record_action("jetstream://$G/A\nB\u{202e}", "purge", approval).await;
    for line in ["audit list", "audit show plan-1", "audit show action-1"] {
        let out = terminal.run(line, None).exits(0).out;
        for fact in ["3f9a", "10 of 13 streams", "at the prompt", "$G/A\\nB\\u{202e}"] {
            assert_eq!(out.matches(fact).count(), 1, "{fact}: {out}");
        }
        assert!(terminal.screen(line, 0).contains("anna"), "{out}");
    }
    assert!(!terminal.screen("audit list --subject other", 0).contains("anna"));
    assert_eq!(terminal.run("audit list --output json", Some("80")).json()["decision"], "action-1");
}

#[tokio::test]
async fn restore_is_not_shown_as_freeing_nothing() {
    let terminal = record_action("kafka://orders/0", "restore-segments", json!({ "by": "anna" })).await;
    let out = terminal.screen("audit list", 0) + &terminal.screen("audit show action-1", 0);
    assert!(out.contains("2.0 KiB restored") && !out.contains(" 0 B") && !out.contains("limit"), "{out}");
}
