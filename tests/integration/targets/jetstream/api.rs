//! `trimtab::api` on a real server.

use std::time::Duration;

use serde_json::json;
use trimtab::api::{ErrorKind, Status};
use trimtab_tests::eventually;
use trimtab_tests::time::let_pass_async;

use super::fixture::Fixture;

include!("../../../../workers/trimtab/src/api/example.rs");

/// Writes a configuration, and waits until the messages are older than a rule's 1 s.
async fn configure(fixture: &Fixture, directory: &Path, rule: &str) -> std::path::PathBuf {
    let (file, url) = (directory.join("trimtab.toml"), fixture.rig.url());
    let text = format!(
        "state_dir = 'state'\ncaps.max_share = 1.0\n[targets.prod]\nsystem = 'jetstream'\njetstream.url = '{url}'\n\
         jetstream.probe = '8s'\nrules = [{{ allow_unguarded = true, {rule} }}]"
    );
    std::fs::write(&file, text).unwrap();
    let_pass_async(Duration::from_millis(2100)).await;
    file
}

pub(crate) async fn documented_example_frees_all_but_the_protected_stream() {
    let (fixture, directory) = (Fixture::new().await, tempfile::tempdir().unwrap());
    for (stream, subject) in [("OLD", "old.a"), ("HELD", "held.a")] {
        fixture.stream(stream, json!({ "retention": "limits" })).await;
        fixture.publish(subject, 20).await;
    }
    let (file, before) =
        (configure(&fixture, directory.path(), "ttl = '1s', override = true").await, fixture.stream_state("OLD").await);
    let outcomes = clean_up(&file, "jetstream://$G/HELD").await.unwrap();
    let results: Vec<_> = outcomes.iter().map(|one| (one.subject(), one.status(), one.freed_bytes())).collect();
    assert_eq!(results, [("jetstream://$G/OLD", Status::Done, Some(before.1))]);
    assert_eq!((fixture.stream_state("OLD").await.0, fixture.stream_state("HELD").await.0), (0, 20));
}

pub(crate) async fn dropped_apply_ends_cleanly_and_a_move_can_be_undone() {
    let (fixture, directory) = (Fixture::new().await, tempfile::tempdir().unwrap());
    fixture.stream("S", json!({})).await;
    fixture.consumer("S", "old", json!({})).await;
    fixture.publish("s.a", 20).await;
    let file = configure(&fixture, directory.path(), "stale_after = '1s', grace = '0s'").await;
    let settings = Settings::load(file).unwrap();
    let client = Client::connect(&settings, "prod").await.unwrap();
    for _ in 0..3 {
        client.plan_and_remember(&Scope::all()).await.unwrap();
        let_pass_async(Duration::from_millis(1100)).await;
    }
    let plan = client.plan(&Scope::all()).await.unwrap();
    tokio::select! {
        result = client.apply(&plan, "first") => panic!("the consumer was never paused: {result:?}"),
        () = fixture.await_info("S", "old", "paused", true) => {}
    }
    // The dropped call keeps the state directory until its action has an outcome.
    let is_locked = |result: &Result<_>| result.as_ref().is_err_and(|e| e.kind() == ErrorKind::Failed);
    let outcomes =
        eventually!(async "a free state directory", client.apply(&plan, "second").await, |ended| !is_locked(ended));
    let outcomes = outcomes.unwrap();
    let mut logged = Vec::new();
    AuditLog::open(&settings)
        .unwrap()
        .records(|one| logged.extend((one.kind() == "outcome").then(|| one.to_json())))
        .unwrap();
    assert!(logged[0].contains("cancelled"), "{logged:?}");
    assert_eq!(outcomes[0].status(), Status::Done, "{outcomes:?}");
    let undone = client.undo(outcomes[0].id(), "owner").await.unwrap();
    assert!(!undone.is_restored() && undone.to_string().starts_with("Partly undone"), "{undone}");
}
