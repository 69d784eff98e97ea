//! Each kind of reader keeps its messages, and the rest is reclaimed. The extended tier also runs these on nats-server
//! 2.11 and 2.14.

use std::sync::Arc;

use serde_json::{Value, json};
use trimtab_tests::eventually;

use super::fixture::Fixture;
use super::operator::{Operator, STALE, TTL, rule};

/// A stream that copies 10 messages and is then full.
fn full_source(origin: &str) -> Value {
    json!({ "subjects": [], "retention": "limits", "sources": [{ "name": origin }], "max_msgs": 10, "discard": "new" })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn no_action_overtakes_a_lagging_source() {
    let fixture = Fixture::new().await;
    fixture.stream("AGED", json!({ "retention": "limits" })).await;
    fixture.stream("COPIED", json!({ "retention": "limits" })).await;
    for (stream, policy) in [("RESET", "all"), ("PURGE", "new"), ("DELETE", "all")] {
        fixture.stream(stream, json!({})).await;
        fixture.consumer(stream, "stale", json!({ "deliver_policy": policy })).await;
    }
    // With one message left to copy, a source reports a lag of 0.
    let lagging = [("AGED", 11), ("RESET", 30), ("PURGE", 30), ("DELETE", 30)];
    for (stream, count) in lagging {
        fixture.publish(&format!("{}.a", stream.to_lowercase()), count).await;
        fixture.stream(&format!("OF{stream}"), full_source(stream)).await;
        fixture.await_messages(&format!("OF{stream}"), 10).await;
    }
    fixture.publish("copied.a", 20).await;
    fixture.publish("copied.b", 10).await;
    let mirror = json!({ "name": "COPIED", "filter_subject": "copied.a" });
    fixture.stream("MIRROR", json!({ "subjects": [], "retention": "limits", "mirror": mirror })).await;
    fixture.await_messages("MIRROR", 20).await;

    let delete = format!("{STALE}action = \"delete\"\n");
    let rules = [rule("AGED", TTL), rule("COPIED", TTL), rule("DELETE", &delete), rule("*", STALE)];
    let operator = Operator::new(&fixture, &rules);
    let planned = operator.plan().await;
    planned.has("AGED?subscription=source.OFAGED", "keep", "is not known to have copied");
    planned.has("COPIED", "purge", "on leaf nodes cannot be seen");
    let _ = operator.apply().exits(0);

    assert_eq!((fixture.stream_state("COPIED").await.0, fixture.stream_state("MIRROR").await.0), (0, 20));
    for (stream, count) in lagging {
        let uncopied: Vec<u64> = (11..=count as u64).collect();
        assert!(fixture.stored(stream, 30).await.ends_with(&uncopied), "{stream}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_source_that_appears_after_the_plan_stops_the_purge() {
    let fixture = Fixture::new().await;
    fixture.stream("AGED", json!({ "retention": "limits" })).await;
    fixture.publish("aged.a", 30).await;
    let operator = Operator::new(&fixture, &[rule("AGED", TTL)]);
    operator.plan().await.has("AGED", "purge", "no known reader");
    fixture.stream("LATE", full_source("AGED")).await;
    fixture.await_messages("LATE", 10).await;
    let _ = operator.apply().exits(4);
    assert_eq!(fixture.stream_state("AGED").await.0, 30);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_stream_recreated_while_its_readers_are_listed_is_not_purged() {
    let fixture = Arc::new(Fixture::new().await);
    fixture.stream("AGED", json!({ "retention": "limits" })).await;
    fixture.publish("aged.a", 30).await;
    let mut operator = Operator::new(&fixture, &[rule("AGED", TTL)]);
    let (server, runtime) = (fixture.clone(), tokio::runtime::Handle::current());
    let _proxy = operator.interrupt_last_check(move || {
        runtime.block_on(async {
            server.api("STREAM.DELETE.AGED", Value::Null).await;
            server.stream("AGED", json!({ "retention": "limits" })).await;
            server.publish("aged.a", 35).await;
        });
    });
    operator.plan().await.has("AGED", "purge", "no known reader");
    let applied = operator.apply();
    assert_eq!(fixture.stream_state("AGED").await.0, 35, "{applied:?}");
    let _ = applied.exits(4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn messages_past_max_deliver_survive_every_action() {
    let fixture = Fixture::new().await;
    let cases = [
        ("OTHER", "interest", 2, json!({ "filter_subject": "other.log", "deliver_policy": "new" })),
        ("ONCE", "interest", 1, json!({ "deliver_policy": "new" })),
        ("WIDE", "interest", 2, json!({ "deliver_policy": "new" })),
        ("AGED", "limits", 2, Value::Null),
    ];
    for (stream, retention, max_deliver, stale) in &cases {
        let [pay, log] = ["pay", "log"].map(|subject| format!("{}.{subject}", stream.to_lowercase()));
        fixture.stream(stream, json!({ "retention": retention })).await;
        fixture.consumer(stream, "payments", json!({ "filter_subject": pay, "max_deliver": max_deliver })).await;
        if !stale.is_null() {
            fixture.consumer(stream, "stale", stale.clone()).await;
        }
        fixture.publish(&pay, 5).await;
        fixture.reject(stream, "payments", 5, *max_deliver).await;
        fixture.publish(&log, 20).await;
        // A later acknowledgement moves the floor past the rejected messages.
        fixture.publish(&pay, 1).await;
        assert_eq!(fixture.drain(stream, "payments", 1).await, [26]);
    }
    fixture.stream("OWN", json!({})).await;
    fixture.consumer("OWN", "stale", json!({ "max_deliver": 2 })).await;
    fixture.publish("own.a", 26).await;
    fixture.reject("OWN", "stale", 5, 2).await;
    assert_eq!(fixture.drain("OWN", "stale", 1).await, [6]);

    let operator = Operator::new(&fixture, &[rule("AGED", TTL), rule("*", STALE)]);
    let planned = operator.plan().await;
    planned.has("OTHER?subscription=stale", "purge", "only the subject \"other.log\"");
    planned.has("OTHER?subscription=payments", "report", "up to 5 messages (about");
    planned.has("WIDE?subscription=stale", "blocked", "action = \"delete\"");
    planned.has("AGED", "keep", "(max_deliver) of \"payments\"");
    planned.has("OWN?subscription=stale", "report", "reached max_deliver");
    let _ = operator.apply().exits(0);

    assert_eq!(fixture.stored("OTHER", 26).await, [1, 2, 3, 4, 5]);
    for stream in ["ONCE", "WIDE", "AGED", "OWN"] {
        assert_eq!(fixture.stored(stream, 5).await, [1, 2, 3, 4, 5], "{stream}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn messages_past_max_deliver_survive_a_restart_and_a_removed_limit() {
    let mut fixture = Fixture::new().await;
    for stream in ["RESTARTED", "UNLIMITED"] {
        fixture.stream(stream, json!({ "retention": "limits" })).await;
        fixture.consumer(stream, "payments", json!({ "max_deliver": 2 })).await;
        fixture.publish(&format!("{}.a", stream.to_lowercase()), 6).await;
        fixture.reject(stream, "payments", 5, 2).await;
        assert_eq!(fixture.drain(stream, "payments", 1).await, [6]);
        if stream == "RESTARTED" {
            tokio::task::block_in_place(|| fixture.rig.stop(0).and_then(|()| fixture.rig.start(0))).unwrap();
            fixture.client = super::fixture::client(&fixture.rig, None).await;
        }
    }
    fixture.consumer("UNLIMITED", "payments", json!({ "max_deliver": -1 })).await;
    let operator = Operator::new(&fixture, &[rule("*", TTL)]);
    let planned = operator.plan().await;
    for stream in ["RESTARTED", "UNLIMITED"] {
        planned.has(stream, "keep", "(max_deliver) of \"payments\"");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_filtered_purge_spares_consumers_of_other_subjects() {
    let fixture = Fixture::new().await;
    let live =
        [("ONE", json!({ "filter_subject": "one.a" })), ("TWO", json!({ "filter_subjects": ["two.a", "two.b"] }))];
    for (stream, config) in live {
        let [a, b] = ["a", "b"].map(|subject| format!("{}.{subject}", stream.to_lowercase()));
        fixture.stream(stream, json!({})).await;
        fixture.consumer(stream, "live", config).await;
        fixture.consumer(stream, "stale", json!({ "filter_subject": b, "deliver_policy": "new" })).await;
        fixture.publish(&b, 20).await;
        fixture.publish(&a, 3).await;
        fixture.publish(&b, 20).await;
    }
    fixture.drain("TWO", "live", 20).await;
    let operator = Operator::new(&fixture, &[rule("*", STALE)]);
    operator.plan().await;
    let _ = operator.apply().exits(0);

    assert_eq!(fixture.stored("ONE", 43).await, [21, 22, 23]);
    assert_eq!(fixture.drain_backlog("ONE", "live", 3).await, [21, 22, 23]);
    assert_eq!(fixture.stream_state("TWO").await.2, 21);
    assert_eq!(fixture.drain_backlog("TWO", "live", 23).await, (21..=43).collect::<Vec<u64>>());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn buckets_and_streams_with_special_options_are_not_purged() {
    let fixture = Fixture::new().await;
    fixture.stream("PLAIN\u{a0}\u{1b}", json!({ "retention": "limits", "subjects": ["plain.>"] })).await;
    for _ in 0..5 {
        // For this name the server's acknowledgement is not valid JSON, so it is not parsed.
        let request = async_nats::Request::new().timeout(Some(eventually::LIMIT));
        fixture.client.send_request("plain.a", request).await.unwrap();
    }
    for bucket in ["KV_all", "OBJ_all"] {
        let sources = json!([{ "name": "PLAIN\u{a0}\u{1b}" }]);
        fixture.stream(bucket, json!({ "retention": "limits", "subjects": [], "sources": sources })).await;
        fixture.await_messages(bucket, 5).await;
    }
    let mut options = vec![("TTLS", "limits", "allow_msg_ttl")];
    if fixture.client.is_server_compatible(2, 12, 0) {
        options.extend([("LATER", "limits", "allow_msg_schedules"), ("PINNED", "interest", "allow_msg_schedules")]);
    }
    for (stream, retention, option) in &options {
        fixture.stream(stream, json!({ "retention": retention, *option: true })).await;
        if *retention == "interest" {
            fixture.consumer(stream, "stale", json!({})).await;
        }
        fixture.publish(&format!("{}.a", stream.to_lowercase()), 5).await;
    }
    let operator = Operator::new(&fixture, &[rule("PINNED", STALE), rule("*", TTL)]);
    // A source on a server before 2.15 counts as lagging while its heartbeat is late.
    let planned =
        eventually!(async "a purge", operator.plan().await.0, |all| all.iter().any(|one| one["verdict"] == "purge"));
    let planned = super::operator::Planned(planned);
    let _ = operator.apply().exits(0);

    assert_eq!(fixture.stream_state("PLAIN\u{a0}\u{1b}").await.0, 0);
    for (stream, retention, option) in options {
        let name = if retention == "interest" { format!("{stream}?subscription=stale") } else { stream.to_owned() };
        planned.has(&name, "report", option);
        assert_eq!(fixture.stream_state(stream).await.0, 5, "{stream}");
    }
    assert_eq!((fixture.stream_state("KV_all").await.0, fixture.stream_state("OBJ_all").await.0), (5, 5));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_purge_in_steps_approaches_the_size_and_never_goes_below_it() {
    const SIZE: u64 = 20 * 1024;
    const LARGEST: u64 = 8_000 + 4_126;
    let fixture = Fixture::new().await;
    fixture.stream("SKEWED", json!({ "retention": "limits", "max_msg_size": 8_000 })).await;
    // Nearly all bytes are in the oldest messages, so a purge by average size would leave far too little.
    for size in [[7_000; 30], [10; 30], [10; 30], [10; 30]].concat() {
        let request = async_nats::Request::new().payload(vec![0; size].into()).timeout(Some(eventually::LIMIT));
        fixture.client.send_request("skewed.a", request).await.unwrap();
    }
    let operator = Operator::new(&fixture, &[rule("*", &format!("{TTL}size = \"20KiB\"\n"))]);
    operator.plan().await.has("SKEWED", "purge", "measured steps");
    let _ = operator.apply().exits(0);
    let (_, bytes, _) = fixture.stream_state("SKEWED").await;
    assert!((SIZE..SIZE + LARGEST).contains(&bytes), "{bytes}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn undo_restores_a_deleted_consumer_at_its_position() {
    let fixture = Fixture::new().await;
    fixture.stream("S", json!({})).await;
    fixture.consumer("S", "stale", json!({})).await;
    fixture.consumer("S", "live", json!({ "filter_subject": "s.a" })).await;
    for (subject, count) in [("s.a", 10), ("s.b", 20)] {
        fixture.publish(subject, count).await;
    }
    fixture.drain("S", "stale", 4).await;
    let operator = Operator::new(&fixture, &[rule("*", &format!("{STALE}action = \"delete\"\n"))]);
    operator.plan().await;
    let _ = operator.apply().exits(0);
    assert!(fixture.info("S", "stale").await["error"].is_object());
    let id = operator.audit()[0]["decision"].as_str().unwrap().to_owned();
    let _ = operator.run(&["undo", &id, "--by", "operator"]).exits(0);
    assert_eq!(fixture.drain_backlog("S", "stale", 6).await, [5, 6, 7, 8, 9, 10]);
}
