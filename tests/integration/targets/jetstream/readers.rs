//! Each kind of reader keeps its messages, and the rest is reclaimed. The extended tier also runs these on nats-server 2.11 and 2.14.

use std::sync::Arc;

use serde_json::{Value, json};
use trimtab_tests::eventually;

use super::ground::Ground;
use super::operator::{Operator, STALE, TTL, rule};

/// A stream that copies 10 messages and is then full.
fn full_source(origin: &str) -> Value {
    json!({ "subjects": [], "retention": "limits", "sources": [{ "name": origin }], "max_msgs": 10, "discard": "new" })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn no_action_overtakes_a_lagging_source() {
    let ground = Ground::new().await;
    ground.stream("AGED", json!({ "retention": "limits" })).await;
    ground.stream("COPIED", json!({ "retention": "limits" })).await;
    for (stream, policy) in [("RESET", "all"), ("PURGE", "new"), ("DELETE", "all")] {
        ground.stream(stream, json!({})).await;
        ground.consumer(stream, "stale", json!({ "deliver_policy": policy })).await;
    }
    // With one message left to copy, a source reports a lag of 0.
    let lagging = [("AGED", 11), ("RESET", 30), ("PURGE", 30), ("DELETE", 30)];
    for (stream, count) in lagging {
        ground.publish(&format!("{}.a", stream.to_lowercase()), count).await;
        ground.stream(&format!("OF{stream}"), full_source(stream)).await;
        ground.await_messages(&format!("OF{stream}"), 10).await;
    }
    ground.publish("copied.a", 20).await;
    ground.publish("copied.b", 10).await;
    let mirror = json!({ "name": "COPIED", "filter_subject": "copied.a" });
    ground.stream("MIRROR", json!({ "subjects": [], "retention": "limits", "mirror": mirror })).await;
    ground.await_messages("MIRROR", 20).await;

    let delete = format!("{STALE}action = \"delete\"\n");
    let rules = [rule("AGED", TTL), rule("COPIED", TTL), rule("DELETE", &delete), rule("*", STALE)];
    let operator = Operator::new(&ground, &rules);
    let planned = operator.plan().await;
    planned.has("AGED?subscription=source.OFAGED", "keep", "is not known to have copied");
    planned.has("COPIED", "purge", "on leaf nodes cannot be seen");
    let _ = operator.apply().exits(0);

    assert_eq!((ground.held("COPIED").await.0, ground.held("MIRROR").await.0), (0, 20));
    for (stream, count) in lagging {
        let uncopied: Vec<u64> = (11..=count as u64).collect();
        assert!(ground.stored(stream, 30).await.ends_with(&uncopied), "{stream}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_source_that_appears_after_the_plan_stops_the_purge() {
    let ground = Ground::new().await;
    ground.stream("AGED", json!({ "retention": "limits" })).await;
    ground.publish("aged.a", 30).await;
    let operator = Operator::new(&ground, &[rule("AGED", TTL)]);
    operator.plan().await.has("AGED", "purge", "no known reader");
    ground.stream("LATE", full_source("AGED")).await;
    ground.await_messages("LATE", 10).await;
    let _ = operator.apply().exits(4);
    assert_eq!(ground.held("AGED").await.0, 30);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_stream_recreated_while_its_readers_are_listed_is_not_purged() {
    let ground = Arc::new(Ground::new().await);
    ground.stream("AGED", json!({ "retention": "limits" })).await;
    ground.publish("aged.a", 30).await;
    let mut operator = Operator::new(&ground, &[rule("AGED", TTL)]);
    let (server, runtime) = (ground.clone(), tokio::runtime::Handle::current());
    let _proxy = operator.interrupt_last_check(move || {
        runtime.block_on(async {
            server.api("STREAM.DELETE.AGED", Value::Null).await;
            server.stream("AGED", json!({ "retention": "limits" })).await;
            server.publish("aged.a", 35).await;
        });
    });
    operator.plan().await.has("AGED", "purge", "no known reader");
    let applied = operator.apply();
    assert_eq!(ground.held("AGED").await.0, 35, "{applied:?}");
    let _ = applied.exits(4);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn messages_past_max_deliver_survive_every_action() {
    let ground = Ground::new().await;
    let cases = [
        ("OTHER", "interest", 2, json!({ "filter_subject": "other.log", "deliver_policy": "new" })),
        ("ONCE", "interest", 1, json!({ "deliver_policy": "new" })),
        ("WIDE", "interest", 2, json!({ "deliver_policy": "new" })),
        ("AGED", "limits", 2, Value::Null),
    ];
    for (stream, retention, max_deliver, stale) in &cases {
        let [pay, log] = ["pay", "log"].map(|subject| format!("{}.{subject}", stream.to_lowercase()));
        ground.stream(stream, json!({ "retention": retention })).await;
        ground.consumer(stream, "payments", json!({ "filter_subject": pay, "max_deliver": max_deliver })).await;
        if !stale.is_null() {
            ground.consumer(stream, "stale", stale.clone()).await;
        }
        ground.publish(&pay, 5).await;
        ground.reject(stream, "payments", 5, *max_deliver).await;
        ground.publish(&log, 20).await;
        // A later acknowledgement moves the floor past the rejected messages.
        ground.publish(&pay, 1).await;
        assert_eq!(ground.drain(stream, "payments", 1).await, [26]);
    }
    ground.stream("OWN", json!({})).await;
    ground.consumer("OWN", "stale", json!({ "max_deliver": 2 })).await;
    ground.publish("own.a", 26).await;
    ground.reject("OWN", "stale", 5, 2).await;
    assert_eq!(ground.drain("OWN", "stale", 1).await, [6]);

    let operator = Operator::new(&ground, &[rule("AGED", TTL), rule("*", STALE)]);
    let planned = operator.plan().await;
    planned.has("OTHER?subscription=stale", "purge", "only the subject \"other.log\"");
    planned.has("OTHER?subscription=payments", "report", "up to 5 messages (about");
    planned.has("WIDE?subscription=stale", "blocked", "action = \"delete\"");
    planned.has("AGED", "keep", "(max_deliver) of \"payments\"");
    planned.has("OWN?subscription=stale", "report", "reached max_deliver");
    let _ = operator.apply().exits(0);

    assert_eq!(ground.stored("OTHER", 26).await, [1, 2, 3, 4, 5]);
    for stream in ["ONCE", "WIDE", "AGED", "OWN"] {
        assert_eq!(ground.stored(stream, 5).await, [1, 2, 3, 4, 5], "{stream}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn messages_past_max_deliver_survive_a_restart_and_a_removed_limit() {
    let mut ground = Ground::new().await;
    for stream in ["RESTARTED", "UNLIMITED"] {
        ground.stream(stream, json!({ "retention": "limits" })).await;
        ground.consumer(stream, "payments", json!({ "max_deliver": 2 })).await;
        ground.publish(&format!("{}.a", stream.to_lowercase()), 6).await;
        ground.reject(stream, "payments", 5, 2).await;
        assert_eq!(ground.drain(stream, "payments", 1).await, [6]);
        if stream == "RESTARTED" {
            tokio::task::block_in_place(|| ground.rig.stop(0).and_then(|()| ground.rig.start(0))).unwrap();
            ground.client = super::ground::client(&ground.rig, None).await;
        }
    }
    ground.consumer("UNLIMITED", "payments", json!({ "max_deliver": -1 })).await;
    let operator = Operator::new(&ground, &[rule("*", TTL)]);
    let planned = operator.plan().await;
    for stream in ["RESTARTED", "UNLIMITED"] {
        planned.has(stream, "keep", "(max_deliver) of \"payments\"");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_filtered_purge_spares_consumers_of_other_subjects() {
    let ground = Ground::new().await;
    let live =
        [("ONE", json!({ "filter_subject": "one.a" })), ("TWO", json!({ "filter_subjects": ["two.a", "two.b"] }))];
    for (stream, config) in live {
        let [a, b] = ["a", "b"].map(|subject| format!("{}.{subject}", stream.to_lowercase()));
        ground.stream(stream, json!({})).await;
        ground.consumer(stream, "live", config).await;
        ground.consumer(stream, "stale", json!({ "filter_subject": b, "deliver_policy": "new" })).await;
        ground.publish(&b, 20).await;
        ground.publish(&a, 3).await;
        ground.publish(&b, 20).await;
    }
    ground.drain("TWO", "live", 20).await;
    let operator = Operator::new(&ground, &[rule("*", STALE)]);
    operator.plan().await;
    let _ = operator.apply().exits(0);

    assert_eq!(ground.stored("ONE", 43).await, [21, 22, 23]);
    assert_eq!(ground.owed("ONE", "live", 3).await, [21, 22, 23]);
    assert_eq!(ground.held("TWO").await.2, 21);
    assert_eq!(ground.owed("TWO", "live", 23).await, (21..=43).collect::<Vec<u64>>());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn buckets_and_streams_with_special_options_are_not_purged() {
    let ground = Ground::new().await;
    ground.stream("PLAIN\u{a0}\u{1b}", json!({ "retention": "limits", "subjects": ["plain.>"] })).await;
    for _ in 0..5 {
        // For this name the server's acknowledgement is not valid JSON, so it is not parsed.
        let request = async_nats::Request::new().timeout(Some(eventually::LIMIT));
        ground.client.send_request("plain.a", request).await.unwrap();
    }
    for bucket in ["KV_all", "OBJ_all"] {
        let sources = json!([{ "name": "PLAIN\u{a0}\u{1b}" }]);
        ground.stream(bucket, json!({ "retention": "limits", "subjects": [], "sources": sources })).await;
        ground.await_messages(bucket, 5).await;
    }
    let mut options = vec![("TTLS", "limits", "allow_msg_ttl")];
    if ground.client.is_server_compatible(2, 12, 0) {
        options.extend([("LATER", "limits", "allow_msg_schedules"), ("PINNED", "interest", "allow_msg_schedules")]);
    }
    for (stream, retention, option) in &options {
        ground.stream(stream, json!({ "retention": retention, *option: true })).await;
        if *retention == "interest" {
            ground.consumer(stream, "stale", json!({})).await;
        }
        ground.publish(&format!("{}.a", stream.to_lowercase()), 5).await;
    }
    let operator = Operator::new(&ground, &[rule("PINNED", STALE), rule("*", TTL)]);
    // A source on a server before 2.15 counts as lagging while its heartbeat is late.
    let planned =
        eventually!(async "a purge", operator.plan().await.0, |all| all.iter().any(|one| one["verdict"] == "purge"));
    let planned = super::operator::Planned(planned);
    let _ = operator.apply().exits(0);

    assert_eq!(ground.held("PLAIN\u{a0}\u{1b}").await.0, 0);
    for (stream, retention, option) in options {
        let name = if retention == "interest" { format!("{stream}?subscription=stale") } else { stream.to_owned() };
        planned.has(&name, "report", option);
        assert_eq!(ground.held(stream).await.0, 5, "{stream}");
    }
    assert_eq!((ground.held("KV_all").await.0, ground.held("OBJ_all").await.0), (5, 5));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_purge_in_steps_approaches_the_size_and_never_goes_below_it() {
    const SIZE: u64 = 20 * 1024;
    const LARGEST: u64 = 8_000 + 4_126;
    let ground = Ground::new().await;
    ground.stream("SKEWED", json!({ "retention": "limits", "max_msg_size": 8_000 })).await;
    // Nearly all bytes are in the oldest messages, so a purge by average size would leave far too little.
    for size in [[7_000; 30], [10; 30], [10; 30], [10; 30]].concat() {
        let request = async_nats::Request::new().payload(vec![0; size].into()).timeout(Some(eventually::LIMIT));
        ground.client.send_request("skewed.a", request).await.unwrap();
    }
    let operator = Operator::new(&ground, &[rule("*", &format!("{TTL}size = \"20KiB\"\n"))]);
    operator.plan().await.has("SKEWED", "purge", "measured steps");
    let _ = operator.apply().exits(0);
    let (_, bytes, _) = ground.held("SKEWED").await;
    assert!((SIZE..SIZE + LARGEST).contains(&bytes), "{bytes}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn undo_restores_a_deleted_consumer_at_its_position() {
    let ground = Ground::new().await;
    ground.stream("S", json!({})).await;
    ground.consumer("S", "stale", json!({})).await;
    ground.consumer("S", "live", json!({ "filter_subject": "s.a" })).await;
    for (subject, count) in [("s.a", 10), ("s.b", 20)] {
        ground.publish(subject, count).await;
    }
    ground.drain("S", "stale", 4).await;
    let operator = Operator::new(&ground, &[rule("*", &format!("{STALE}action = \"delete\"\n"))]);
    operator.plan().await;
    let _ = operator.apply().exits(0);
    assert!(ground.info("S", "stale").await["error"].is_object());
    let id = operator.audit()[0]["decision"].as_str().unwrap().to_owned();
    let _ = operator.run(&["undo", &id, "--by", "operator"]).exits(0);
    assert_eq!(ground.owed("S", "stale", 6).await, [5, 6, 7, 8, 9, 10]);
}
