//! The console in a real browser: all views, live updates, permissions and accessibility.

use std::path::PathBuf;

use serde_json::json;
use trimtab::config::{Caps, ConsoleConfig};
use trimtab_console::{Grade, PlanDispatcher, new_token};
use trimtab_events::{Proposed, ScanRef};
use trimtab_runtime::journal::{Entry, RecordKind};
use trimtab_state::scans::Leader;
use trimtab_tests::browser::{Driver, Session, SessionOptions, axe};
use trimtab_tests::eventually;
use uuid::Uuid;

use super::fixture::{Fixture, NOW_MS, Response};

pub(crate) const DESKTOP: SessionOptions = SessionOptions { dark: false, width: 1200, height: 900, no_script: false };
pub(crate) const PHONE: SessionOptions = SessionOptions { dark: false, width: 390, height: 800, no_script: false };

/// The directory for screenshots, if they were requested.
fn screenshot_directory() -> Option<PathBuf> {
    std::env::var_os("TRIMTAB_PICTURES").map(PathBuf::from)
}

pub(crate) async fn picture(session: &Session<'_>, name: &str) {
    if let Some(directory) = screenshot_directory() {
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join(format!("{name}.png")), session.screenshot().await.unwrap()).unwrap();
    }
}

fn intent(subject: &str, decision: &str) -> Entry {
    let decision_body = json!({
        "id": decision, "scan": {"id": Uuid::nil(), "fence": 1}, "verdict": "trim", "ledgers": [1, 2], "bytes": 2048, "decided_ms": NOW_MS,
        "reasons": [{"rule": "retention", "says": "past it", "inputs": {"age": "9 d"}}],
    });
    Entry {
        kind: RecordKind::Intent,
        id: decision.to_owned(),
        subject: subject.to_owned(),
        trace_id: "0123456789abcdef0123456789abcdef".to_owned(),
        body: json!({"decision": decision_body, "before": {"ledgers": [1, 2, 3], "bytes": 4096}, "evidence": {}}),
    }
}

fn outcome(subject: &str, decision: &str) -> Entry {
    let state = |ledgers: serde_json::Value, bytes: i64| json!({"ledgers": ledgers, "bytes": bytes});
    let body = json!({
        "decision": decision, "scan": {"id": Uuid::nil(), "fence": 1}, "target": "pulsar", "subject": subject, "verdict": "trim",
        "status": "done", "reasons": [], "before": state(json!([1, 2, 3]), 4096), "after": state(json!([3]), 2048), "predicted": [1, 2],
        "freed": [1, 2], "predicted_bytes": 2048, "freed_bytes": 2048, "unloaded": true, "executor": "e", "started_ms": NOW_MS,
        "ended_ms": NOW_MS + 900, "trace_id": "",
    });
    let trace_id = "0123456789abcdef0123456789abcdef".to_owned();
    Entry { kind: RecordKind::Outcome, id: decision.to_owned(), subject: subject.to_owned(), trace_id, body }
}

fn approval() -> Entry {
    let body = json!({"by": "alice", "acts": 2, "marks": 0, "expires_ms": NOW_MS});
    let (id, subject, trace_id) = (Uuid::nil().to_string(), String::new(), String::new());
    Entry { kind: RecordKind::Approve, id, subject, trace_id, body }
}

/// A console with data on every page.
async fn seeded_console() -> Fixture {
    let fixture = Fixture::start().await;
    fixture.plan().await;
    let subject = "persistent://acme/week/done";
    fixture.journal.write(intent(subject, "d0")).await.unwrap();
    fixture.journal.write(outcome(subject, "d0")).await.unwrap();
    let scan = ScanRef { id: Uuid::now_v7(), fence: 1 };
    fixture.scans.lead("pulsar", &Leader { scan, ended: true, at_ms: NOW_MS }).await.unwrap();
    let stopped = Some("51.0 % of the bytes seen would be acted on, more than max_share (50.0 %)".to_owned());
    let proposed = Proposed { acts: 77, ledgers: 239, bytes: 6_477_400 };
    let gate = trimtab_state::scans::Gate { scan, proposed, stopped, confirmed_by: None, incomplete: false };
    fixture.scans.approve(&gate).await.unwrap();
    fixture.bus.publish_bytes(trimtab_bus::Role::Scanner, b"{".to_vec()).await.unwrap();
    let taken = trimtab_bus::Bus::take(&*fixture.bus, trimtab_bus::Role::Scanner).await.unwrap();
    taken.settle.dead("it is not an event: EOF while parsing an object".to_owned()).await.unwrap();
    let protection = trimtab_events::Protection {
        subject: "persistent://acme/live/kept".into(),
        by: "alice".into(),
        until_ms: None,
    };
    fixture.activity.protect(&protection).await.unwrap();
    fixture.write_recovery_progress("/var/lib/kafka/data-1");
    fixture.journal.write(approval()).await.unwrap();
    fixture.poll_until("/api/v1/acts", |response| response.body.contains("\"done\"")).await;
    fixture
}

const VIEWS: [(&str, &str, &str); 11] = [
    ("overview", "/", "Reclaimable storage"),
    ("plan", "/plan?acts=true", "persistent://acme/sizetime/old"),
    ("item", "/plan/item/1", "Rules and evidence"),
    ("approve", "/plan/approve", "this console is read-only"),
    ("story", "/story?about=d0", "2.0 KiB of the predicted 2.0 KiB"),
    ("acts", "/acts", "persistent://acme/week/done"),
    ("disks-empty", "/disks", "trimtab disk --ledger-dir"),
    ("limits", "/limits", "more than max_share"),
    ("marks", "/marks", "persistent://acme/live/kept"),
    ("dead", "/dead", "it is not an event"),
    ("recovery", "/recovery", "383 of 1537"),
];

/// Loads every view in every look, and runs axe-core on it.
async fn check_views() {
    let (fixture, driver, axe) = (seeded_console().await, Driver::start().await.unwrap(), axe().unwrap());
    let mut violations = Vec::new();
    let looks = [("light", DESKTOP), ("dark", SessionOptions { dark: true, ..DESKTOP }), ("phone", PHONE)];
    for (name, look) in looks {
        let session = driver.open(look).await.unwrap();
        for (view, path, expected) in VIEWS {
            session.navigate(&format!("{}{path}", fixture.base)).await.unwrap();
            session.wait_for_text(expected).await.unwrap();
            let wide = session
                .run("return document.documentElement.scrollWidth - document.documentElement.clientWidth")
                .await
                .unwrap();
            assert_eq!(wide, 0, "{view} is wider than its window ({name})");
            let found = session.axe(&axe).await.unwrap();
            violations.extend(found.into_iter().map(|why| format!("{view}, {name}: {why}")));
            picture(&session, &format!("{view}-{name}")).await;
        }
        let dark = session.run("return matchMedia('(prefers-color-scheme: dark)').matches").await.unwrap();
        assert_eq!(dark, look.dark);
        session.close().await.unwrap();
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    // Every view also works without JavaScript.
    let session = driver.open(SessionOptions { no_script: true, ..DESKTOP }).await.unwrap();
    for (_, path, expected) in VIEWS {
        session.navigate(&format!("{}{path}", fixture.base)).await.unwrap();
        session.wait_for_text(expected).await.unwrap();
    }
    session.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn actions_update_live_and_forms_work() {
    let (fixture, driver) = (seeded_console().await, Driver::start().await.unwrap());
    let session = driver.open(DESKTOP).await.unwrap();
    session.navigate(&format!("{}/acts", fixture.base)).await.unwrap();
    session.wait_for_text("Live: new actions appear automatically.").await.unwrap();
    session.wait_for_text("2 decisions: 1 done 2.0 KiB freed.").await.unwrap();
    session.wait_for_text("3 records in 1 file").await.unwrap();
    let hostile = "persistent://acme/week/<img src=x onerror=\"window.broken=1\">";
    fixture.journal.write(intent(hostile, "d1")).await.unwrap();
    session.wait_for_text(hostile).await.unwrap();
    session.wait_for_text("in progress").await.unwrap();
    fixture.journal.write(outcome(hostile, "d1")).await.unwrap();
    let rows = "return [...document.querySelectorAll('tbody[data-live] tr')].map((row) => row.innerText).filter((text) => text.includes('onerror'))";
    // The outcome updates the action's existing row.
    let shown =
        eventually!(async "the outcome", session.run(rows).await.unwrap(), |rows| rows.to_string().contains("done"));
    assert!(shown.as_array().is_some_and(|rows| rows.len() == 1) && shown.to_string().contains("done"), "{shown}");
    assert_eq!(session.run("return window.broken ?? null").await.unwrap(), json!(null));
    // The plan and audit log summaries are updated too.
    session.wait_for_text("2 decisions: 2 done 4.0 KiB freed.").await.unwrap();
    session.wait_for_text("5 records in 1 file").await.unwrap();
    session.click("form[action='/record/check'] button").await.unwrap();
    session.wait_for_text("The audit log was checked from its first record").await.unwrap();
    // The review button submits the selection. Any other navigation would lose it, so the browser asks first.
    session.navigate(&format!("{}/plan?acts=true", fixture.base)).await.unwrap();
    let leaves = "const leaving = new Event('beforeunload', {cancelable: true}); window.dispatchEvent(leaving); return leaving.defaultPrevented";
    assert_eq!(session.run(leaves).await.unwrap(), json!(false));
    let name = session.run("return document.querySelector('td.name a').innerText").await.unwrap();
    session.click("input[name=ticked]").await.unwrap();
    assert_eq!(session.run(leaves).await.unwrap(), json!(true));
    session.click("button[value='/plan/approve']").await.unwrap();
    session.wait_for_text("Excluded: 1").await.unwrap();
    session.wait_for_text(name.as_str().unwrap()).await.unwrap();
    // Protects the resource from its item page.
    session.navigate(&format!("{}/plan/item/1", fixture.base)).await.unwrap();
    session.click("form[action='/protect'] button").await.unwrap();
    session.wait_for_text("Protection added.").await.unwrap();
    assert_eq!(fixture.activity.protections().await.unwrap().len(), 2);
    // An irreversible step needs confirmation, and cancelling has no effect.
    session.navigate(&format!("{}/limits", fixture.base)).await.unwrap();
    let confirm = "form[action='/scans/confirm'] button";
    session.click(confirm).await.unwrap();
    assert!(session.answer_dialog(false).await.unwrap().contains("of this stopped scan?"));
    assert!(!fixture.record_kinds().contains(&RecordKind::Confirm));
    session.click(confirm).await.unwrap();
    session.answer_dialog(true).await.unwrap();
    session.wait_for_text("Confirmed: the scan's decisions may now be executed.").await.unwrap();
    assert!(fixture.record_kinds().contains(&RecordKind::Confirm));
    // Keyboard navigation: the first tab stop is the link to the main content.
    session.navigate(&fixture.base).await.unwrap();
    session.send_keys("body", "\u{e004}\u{e007}").await.unwrap();
    assert_eq!(session.run("return location.hash").await.unwrap(), "#main");
    session.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn live_pages_show_changes_between_rendering_and_connecting() {
    let (fixture, first_plan) = Fixture::before_the_first_plan().await;
    let driver = Driver::start().await.unwrap();
    let session = driver.open(DESKTOP).await.unwrap();
    let (overview, actions, recovery) = tokio::join!(fixture.get("/"), fixture.get("/acts"), fixture.get("/recovery"));
    // Lets the browser receive a page that was rendered earlier.
    let deliver = async |page: &Response| {
        session.navigate(&format!("{}/marks", fixture.base)).await.unwrap();
        let write = format!("document.open(); document.write({}); document.close()", json!(page.body));
        session.run(&write).await.unwrap();
    };
    let subject = "persistent://acme/week/done";
    for entry in [intent(subject, "d0"), outcome(subject, "d0"), approval()] {
        fixture.journal.write(entry).await.unwrap();
    }
    fixture.write_recovery_progress("/var/lib/kafka/data-1");
    fixture.poll_until("/api/v1/record", |response| response.json()[0]["records"] == 3).await;
    for (page, texts) in [
        (&recovery, &["383 of 1537"][..]),
        (&actions, &[subject, "3 records in 1 file", "2 decisions: 1 done"]),
        (&overview, &[subject, "3 records in 1 file"]),
    ] {
        deliver(page).await;
        for text in texts {
            assert!(!page.body.contains(text), "{text}");
            session.wait_for_text(text).await.unwrap();
        }
    }
    // A record that changes no action is counted too, and an overview without a plan shows the first one.
    session.navigate(&fixture.base).await.unwrap();
    session.wait_for_text("Live: new actions appear automatically.").await.unwrap();
    fixture.journal.write(Entry { kind: RecordKind::Evidence, ..intent(subject, "d1") }).await.unwrap();
    session.wait_for_text("4 records in 1 file").await.unwrap();
    assert!(!session.text().await.unwrap().contains("Review and approve"));
    drop(first_plan);
    session.wait_for_text("Review and approve").await.unwrap();
    session.close().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Chromium"]
async fn viewer_sees_no_action_buttons() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (token, line) = new_token("bob", Grade::Viewer).unwrap();
    std::fs::write(file.path(), line).unwrap();
    let config = ConsoleConfig { tokens_file: Some(file.path().to_owned()), ..ConsoleConfig::default() };
    let fixture =
        Fixture::with(config, Caps::default(), |_| PlanDispatcher::None("this console is read-only".to_owned())).await;
    let driver = Driver::start().await.unwrap();
    let session = driver.open(DESKTOP).await.unwrap();
    session.navigate(&format!("{}/plan", fixture.base)).await.unwrap();
    session.wait_for_text("Your token").await.unwrap();
    session.send_keys("input[name=token]", "wrong\u{e007}").await.unwrap();
    session.wait_for_text("Unknown token.").await.unwrap();
    session.send_keys("input[name=token]", &format!("{token}\u{e007}")).await.unwrap();
    session.wait_for_text("bob, viewer").await.unwrap();
    session.wait_for_text("Review and approve").await.unwrap();
    for path in ["/", "/plan?acts=true", "/plan/item/1", "/plan/approve", "/limits", "/marks", "/dead"] {
        session.navigate(&format!("{}{path}", fixture.base)).await.unwrap();
        let forms = session
            .run("return [...document.querySelectorAll('form[method=post]')].map((form) => form.action)")
            .await
            .unwrap();
        assert_eq!(forms, json!([format!("{}/logout", fixture.base)]), "{path}");
    }
    assert_eq!(session.run("return document.cookie").await.unwrap(), "");
    session.click("form[action='/logout'] button").await.unwrap();
    session.wait_for_text("Your token").await.unwrap();
    session.close().await.unwrap();
}

mod soak {
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "needs Chromium"]
    async fn every_view_is_accessible() {
        super::check_views().await;
    }
}
