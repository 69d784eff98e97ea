//! Targets that share a bus and an audit log see only their own dead letters and live updates.

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;
use trimtab::config::{Caps, ConsoleConfig};
use trimtab_bus::{Bus, BusOptions, InProcess, SqliteStore};
use trimtab_console::{Access, ConsoleGroup, ConsoleParts, GroupParts, GroupTarget, PlanDispatcher};
use trimtab_events::{Scope, Trigger};
use trimtab_recovery_worker::ProgressStore;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::config::System;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_scanner::triggers::Triggers;
use trimtab_state::activity::Activity;
use trimtab_state::scans::Scans;
use trimtab_tests::eventually;

/// Serves the targets `east` and `west`, and returns the URL.
async fn serve(
    directory: &std::path::Path,
    bus: &Arc<InProcess>,
    journal: &Arc<Journal>,
    stop: &CancellationToken,
) -> String {
    let (listener, address) = trimtab::http::listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let (names, clock) = (["east", "west"], Clock::system());
    let target = |name: &str| GroupTarget { name: name.to_owned(), system: System::Pulsar, cluster: name.to_owned() };
    let (folder, audit) = (directory.join("console"), directory.join("audit"));
    let group = ConsoleGroup::start(GroupParts {
        targets: names.map(target).to_vec(),
        folder: folder.clone(),
        audit: audit.clone(),
        access: Access::new(&ConsoleConfig::default(), address, clock.clone()).unwrap(),
        clock: clock.clone(),
        stop: stop.clone(),
    })
    .unwrap();
    let store = Arc::new(SqliteStore::open(directory.join("state.db")).unwrap());
    for name in names {
        let parts = ConsoleParts {
            target: name.to_owned(),
            planner: None,
            scope: Scope::default(),
            now_ms: None,
            every: None,
            folder: folder.clone(),
            audit: audit.clone(),
            scans: Scans::new(store.clone()),
            activity: Activity::new(store.clone(), name),
            recoveries: ProgressStore::Folder(directory.join("recovery")),
            bus: bus.clone(),
            journal: journal.clone(),
            hands: PlanDispatcher::None("read-only".to_owned()),
            caps: Caps::default(),
            trace_link: None,
            access: group.access(),
            clock: clock.clone(),
            stop: stop.clone(),
            tasks: tokio_util::task::TaskTracker::new(),
        };
        group.join(parts).unwrap();
    }
    let service = group.routes().into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(axum::serve(listener, service).into_future());
    format!("http://{address}/targets")
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_and_live_updates_stay_with_their_target() {
    let _ = rustls::crypto::ring::default_provider().install_default();
    let (directory, stop) = (tempfile::tempdir().unwrap(), CancellationToken::new());
    let _stop = stop.drop_guard_ref();
    let bus = Arc::new(InProcess::new(BusOptions::default()));
    let journal = Arc::new(Journal::open(&directory.path().join("audit/console.jsonl"), Clock::system()).unwrap());
    let url = serve(directory.path(), &bus, &journal, &stop).await;
    let client = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none()).build().unwrap();
    let get = async |path: &str| client.get(format!("{url}/{path}")).send().await.unwrap();
    let letters = async |target: &str| {
        let body = get(&format!("{target}/api/v1/dead-letters")).await.text().await.unwrap();
        serde_json::from_str::<Vec<Value>>(&body).unwrap()
    };

    Triggers::new(bus.clone(), "east", Clock::system(), "test").scan(Scope::default(), Trigger::Http).await.unwrap();
    bus.take(trimtab_bus::Role::Scanner).await.unwrap().settle.dead("refused".to_owned()).await.unwrap();
    let id = letters("east").await[0]["id"].as_str().unwrap().to_owned();
    assert!(letters("west").await.is_empty());
    let page = get("east/dead").await.text().await.unwrap();
    let token = page.split("name=\"form\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    for (path, status, left) in [("west/dead/drop", 404, 1), ("west/dead/retry", 404, 1), ("east/dead/drop", 303, 0)] {
        let post = client.post(format!("{url}/{path}")).header("content-type", "application/x-www-form-urlencoded");
        let response = post.body(format!("form={token}&id={id}")).send().await.unwrap();
        assert_eq!((response.status().as_u16(), letters("east").await.len()), (status, left), "{path}");
    }

    let mut streams = [("east", "west", get("east/live").await), ("west", "east", get("west/live").await)];
    for (target, id) in [("east", "of-east"), ("west", "of-west"), ("east", "last"), ("west", "last")] {
        let body = json!({ "decision": { "target": target, "scan": { "id": target }, "verdict": "trim" } });
        let (id, subject) = (id.to_owned(), format!("persistent://a/b/{id}"));
        journal.write(Entry { kind: RecordKind::Intent, id, subject, trace_id: String::new(), body }).await.unwrap();
    }
    for (own, other, stream) in &mut streams {
        let mut events = String::new();
        eventually!(async "the last action", {
            events += &String::from_utf8_lossy(&stream.chunk().await.unwrap().unwrap());
            events.contains("a/b/last")
        }, |has_ended| *has_ended);
        assert!(events.contains(&format!("of-{own}")) && !events.contains(*other), "{own}: {events}");
    }
}
