//! Decisions on server responses that no current nats-server sends.

use serde_json::{Value, json};
use trimtab_events::{Aged, Log, Verdict};
use trimtab_policy::{Action, Rule, narrow};
use trimtab_targets::jetstream::{StreamName, parse_stream_responses};

use super::builders::*;

fn merged(mut config: Value, more: &Value) -> Value {
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}

/// The verdicts for a stale consumer and for its stream's expired messages, with these extra options.
fn verdicts_with(stream: &Value, consumer: &Value, action: Action) -> [Verdict; 2] {
    let created = "2020-01-01T00:00:00Z";
    let state = json!({ "messages": 100, "bytes": 10_000, "first_seq": 1, "last_seq": 100 });
    let config = merged(json!({ "name": "ORDERS", "retention": "interest" }), stream);
    let stream = json!({ "config": config, "created": created, "state": state });
    let config = merged(json!({ "deliver_policy": "all" }), consumer);
    let at = json!({ "stream_seq": 50 });
    let old = json!({ "name": "old", "created": created, "config": config, "num_pending": 50, "ack_floor": at, "delivered": at });
    let consumers = json!({ "total": 1, "consumers": [old] });
    let name = StreamName::new("acme", "ORDERS");
    let mut log =
        parse_stream_responses(&name, stream.to_string().as_bytes(), consumers.to_string().as_bytes()).unwrap();
    log.subscribers[0].history = subscriber("old", 10 * DAY).history;
    let Log::JetStream(stream) = &mut log.log else { unreachable!() };
    stream.aged = Some(Aged { age_s: 60, first_younger: 101 });
    let rules = vec![Rule { action, allow_unguarded: true, overrides: true, ttl_s: Some(60), ..rule() }];
    let decisions = decide_checked(&log, rules.clone());
    let verdicts = [decisions[0].verdict, decisions.last().unwrap().verdict];

    // An executor decides again on a shortened list, and must still see the option.
    let mut earlier =
        decide_checked(&super::builders::stream(vec![("old", super::builders::consumer(50, 50), 10)]), rules.clone());
    narrow(&mut log, &earlier.remove(0));
    let again = decide_checked(&log, rules);
    assert_eq!([again[0].verdict, again.last().unwrap().verdict], verdicts);
    verdicts
}

#[test]
fn unknown_option_makes_the_stream_report_only_if_set() {
    for (action, verdict) in [(Action::Reclaim, Verdict::Consume), (Action::Delete, Verdict::DeleteSubscription)] {
        for value in [json!(true), json!(3), json!("on"), json!(["a"]), json!({ "a": 1 })] {
            let (option, none) = (json!({ "future_option": value }), json!({}));
            assert_eq!(verdicts_with(&option, &none, action), [Verdict::Report; 2], "stream: {option}");
            assert_eq!(verdicts_with(&none, &option, action), [Verdict::Report; 2], "consumer: {option}");
        }
        for value in [json!(false), json!(0), json!(""), json!([]), json!({}), Value::Null] {
            let option = json!({ "future_option": value });
            assert_eq!(verdicts_with(&option, &option, action), [verdict, Verdict::Purge], "{option}");
        }
    }
}

#[test]
fn server_version_decides_between_reset_and_purge() {
    for (version, verdict) in
        [("2.11.17", Verdict::Purge), ("2.14.0-RC.1", Verdict::Consume), ("3.0.0", Verdict::Consume)]
    {
        let labels = json!({ "metadata": { "_nats.ver": version } });
        assert_eq!(verdicts_with(&labels, &json!({}), Action::Reclaim)[0], verdict, "{version}");
    }
}
