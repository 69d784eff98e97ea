//! Stale consumers that hold the same messages.

use futures::FutureExt;
use serde_json::{Value, json};
use trimtab_policy::Action;
use trimtab_targets::jetstream::ActionPhase;
use trimtab_tests::trimtab::CommandOutput;

use super::fixture::{FAST_TIMES, Fixture, consumer, decide, with_hook};
use super::operator::{Operator, STALE, rule};

/// Applies the plan's actions on these consumers of the stream `planned`.
fn apply_only(operator: &Operator, names: &[&str]) -> CommandOutput {
    let mut plan: Value = serde_json::from_slice(&std::fs::read(operator.file("plan.json")).unwrap()).unwrap();
    plan["items"].as_array_mut().unwrap().retain(|item| {
        names.iter().any(|name| item["subject"] == format!("jetstream://$G/planned?subscription={name}"))
    });
    std::fs::write(operator.file("part.json"), plan.to_string()).unwrap();
    operator.run(&["apply", &operator.file("part.json")])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn sharer_that_frees_only_its_other_subjects_completes_no_action() {
    let fixture = Fixture::new().await;
    fixture.stream("planned", json!({})).await;
    fixture.consumer("planned", "stale1", json!({ "filter_subject": "planned.a" })).await;
    for (name, own) in [("stale2", "planned.b"), ("stale3", "planned.c")] {
        fixture.consumer("planned", name, json!({ "filter_subjects": ["planned.a", own] })).await;
    }
    for subject in ["planned.a", "planned.b", "planned.c"] {
        fixture.publish(subject, 10).await;
    }
    let operator = Operator::new(&fixture, &[rule("*", &format!("{STALE}action = \"delete\""))]);
    operator.plan().await;
    for (name, exit, stored, first) in
        [("stale1", 4, 30, "pending"), ("stale3", 0, 20, "pending"), ("stale2", 0, 0, "done")]
    {
        let _ = apply_only(&operator, &[name]).exits(exit);
        let action = operator.audit().into_iter().find(|one| one["subject"].as_str().unwrap().ends_with("stale1"));
        assert_eq!((fixture.stream_state("planned").await.0, action.unwrap()["status"].take()), (stored, json!(first)));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn action_on_a_shared_backlog_is_done_only_once_that_is_freed() {
    let fixture = Fixture::new().await;
    for stream in ["planned", "scanned"] {
        fixture.stream(stream, json!({})).await;
        for name in ["stale1", "stale2", "stale3"] {
            fixture.consumer(stream, name, json!({})).await;
        }
        fixture.publish(&format!("{stream}.a"), 10).await;
    }
    let operator = Operator::new(&fixture, &[rule("*", &format!("{STALE}action = \"delete\""))]);
    operator.plan().await;
    let statuses = || Vec::from_iter(operator.audit().into_iter().map(|mut action| action["status"].take()));

    let first = apply_only(&operator, &["stale1"]).exits(4);
    assert!(first.out.contains("0 done, 1 pending") && first.out.contains("still held it"), "{first:?}");
    assert_eq!((fixture.stream_state("planned").await.0, statuses()), (10, vec![json!("pending")]));

    let rest = apply_only(&operator, &["stale2", "stale3"]).exits(0);
    assert!(rest.out.contains("2 done, 0 pending"), "{rest:?}");
    let ran = operator.run(&["run", "--apply"]).exits(0);
    assert!(ran.out.contains("3 done; freed") && ran.out.matches("Deleted ").count() == 3, "{ran:?}");
    assert_eq!(statuses(), ["done"; 6]);
    for stream in ["planned", "scanned"] {
        assert_eq!(fixture.stream_state(stream).await.0, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn actions_do_not_block_each_other_with_their_pauses() {
    let fixture = Fixture::new().await;
    // More resets than run at once. A consumer that delivers only new messages needs a purge.
    for (stream, consumers, policy) in [("reset", 10, "all"), ("purged", 3, "new")] {
        fixture.stream(stream, json!({})).await;
        for number in 0..consumers {
            fixture.consumer(stream, &format!("stale{number}"), json!({ "deliver_policy": policy })).await;
        }
        fixture.consumer(stream, "live", json!({})).await;
        fixture.publish(&format!("{stream}.a"), 10).await;
        fixture.drain(stream, "live", 8).await;
    }
    let operator = Operator::new(&fixture, &[rule("*", STALE)]);
    operator.plan().await;
    let applied = operator.apply();
    assert!(applied.out.contains("11 done, 0 pending, 2 skipped"), "{applied:?}");
    for stream in ["reset", "purged"] {
        assert_eq!(fixture.stored(stream, 10).await, [9, 10], "{applied:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn shared_messages_count_once_and_stay_if_a_sharer_is_protected_meanwhile() {
    let fixture = Fixture::new().await;
    fixture.stream("s", json!({})).await;
    fixture.consumer("s", "all", json!({})).await;
    fixture.consumer("s", "part", json!({ "filter_subject": "s.a" })).await;
    fixture.publish("s.a", 10).await;
    for name in ["all", "part"] {
        fixture.await_pending_count("s", name).await;
    }
    let planned: i64 = decide(&fixture.observe_idle("s", &[]).await, Action::Reclaim).iter().map(|one| one.bytes).sum();
    assert_eq!(planned, fixture.api("STREAM.INFO.s", Value::Null).await["state"]["bytes"]);

    let client = fixture.client.clone();
    let protect = async move { consumer(&client, "s", "all", json!({ "metadata": { "trimtab.keep": "true" } })).await };
    let act = with_hook(fixture.action(FAST_TIMES), ActionPhase::Held, move || protect.boxed());
    let effect = fixture.decide_and_execute(&act, "s", "part", &[], Action::Reclaim).await.unwrap();
    assert!(effect.skipped.is_some_and(|why| why.rule == "changed" && !why.alive));
    assert_eq!(fixture.drain("s", "part", 10).await.len(), 10);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn backlog_stays_if_a_sharer_reads_a_part_after_the_plan() {
    let fixture = Fixture::new().await;
    for stream in ["reset", "deleted"] {
        fixture.stream(stream, json!({})).await;
        for name in ["stale1", "stale2"] {
            fixture.consumer(stream, name, json!({})).await;
        }
        fixture.publish(&format!("{stream}.a"), 10).await;
    }
    let rules = [rule("reset", STALE), rule("deleted", &format!("{STALE}action = \"delete\""))];
    let operator = Operator::new(&fixture, &rules);
    operator.plan().await;
    for stream in ["reset", "deleted"] {
        fixture.drain(stream, "stale2", 1).await;
    }
    let applied = operator.apply().exits(4);
    assert!(applied.out.contains("0 done, 0 pending, 4 skipped"), "{applied:?}");
    for stream in ["reset", "deleted"] {
        assert_eq!(fixture.drain(stream, "stale1", 10).await.len(), 10);
    }
}
