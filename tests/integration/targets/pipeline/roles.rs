//! The scanner, decider, executor and audit worker as separate processes over NATS.

use std::collections::BTreeSet;

use serde_json::Value;
use trimtab_tests::eventually;
use trimtab_tests::jaeger::{Jaeger, JaegerSpan};
use trimtab_tests::nats::NatsRig;
use trimtab_tests::roles::{Role, Settings, WorkerSet};
use trimtab_tests::trimtab::run;

use super::fixture::Fixture;
use super::{assert_expected_losses, audit};

/// Scans one namespace, or the whole cluster.
pub(super) fn roles_over_nats_free_due_ledgers_in_one_trace(fixture: &Fixture, namespace: Option<&str>) {
    let nats = NatsRig::single().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let mut before = fixture.seeded.clone();
    before.retain(|topic, _| namespace.is_none_or(|name| topic.starts_with(&format!("persistent://{name}/"))));
    // If a real Jaeger is available, it also receives every span.
    let jaeger = Jaeger::start().unwrap();
    let spans = trimtab_tests::otlp::Receiver::forwarding_to(jaeger.as_ref().map(Jaeger::otlp)).unwrap();
    let (from, policies) = (fixture.from.clone(), fixture.policies.clone());
    let url = nats.url();
    let otlp = Some(spans.url());
    let mut workers = WorkerSet::start_one_of_each(
        state,
        Settings { nats: url.clone(), from, policies: Some(policies), otlp, ..Settings::default() },
    );

    let scope: Vec<&str> = namespace.into_iter().flat_map(|name| ["--namespace", name]).collect();
    let asked = run(state, &[&["scan", "--wait", "--nats", &url], &scope[..]].concat()).exits(0);
    let actions = asked.json()["proposed"]["acts"].as_u64().unwrap();
    let audit_state = workers.folder((Role::Audit, "one"));
    let outcomes =
        eventually!(format!("{actions} outcomes"), audit(&audit_state), |outcomes| outcomes.len() as u64 >= actions);
    assert!(!assert_expected_losses(&before, &fixture.lists()).is_empty());
    assert!(outcomes.iter().all(|a| a["status"] == "done"), "{outcomes:#?}");

    // The workers stop on request and export their remaining spans.
    for role in Role::ALL {
        assert!(workers.worker((role, "one")).stop().unwrap().success());
    }
    for outcome in &outcomes {
        let trace = spans.trace(outcome["trace_id"].as_str().unwrap());
        let names: BTreeSet<&str> = trace.iter().map(|span| span.name.as_str()).collect();
        for name in ["create candidate.ledger", "decide candidate.ledger", "process decision"] {
            assert!(names.contains(name), "{}: {names:?}", outcome["subject"]);
        }
        assert!(names.iter().any(|name| name.starts_with("act ")), "{}: {names:?}", outcome["subject"]);
        let roles: BTreeSet<&str> = trace.iter().map(|span| span.role.as_str()).collect();
        assert!(roles.is_superset(&BTreeSet::from(["scanner", "decider", "executor"])), "{roles:?}");
    }
    match jaeger {
        Some(jaeger) => outcomes.iter().for_each(|outcome| assert_single_trace(outcome, &jaeger)),
        None => println!("skipped the Jaeger check; set TRIMTAB_TEST_JAEGER=1 to build Jaeger"),
    }
}

/// Searches Jaeger for an action's decision id. Exactly the trace in the audit log must match, and it must reach from
/// the command to the broker's response.
fn assert_single_trace(outcome: &Value, jaeger: &Jaeger) {
    let text = |key: &str| outcome[key].as_str().unwrap();
    let find = || jaeger.find("trimtab", "trimtab.decision", text("decision")).unwrap();
    let found = eventually!("the trace is indexed", find(), |found| !found.is_empty());
    assert_eq!(found, [text("trace_id")], "{outcome}");
    let spans = jaeger.trace(&found[0]).unwrap();
    let tag = |span: &JaegerSpan, key: &str| {
        let mut tags = span.attributes.as_array().unwrap().iter();
        tags.find(|tag| tag["key"] == key).map(|tag| tag["value"].clone()).unwrap_or_default()
    };
    let verdict = format!("act {}", text("verdict"));
    let action_span = spans
        .iter()
        .find(|span| span.name == verdict && tag(span, "trimtab.decision") == text("decision"))
        .unwrap_or_else(|| panic!("{verdict}: {spans:#?}"));
    let calls: Vec<&JaegerSpan> = spans.iter().filter(|span| span.parent == action_span.id).collect();
    let answered =
        |call: &&JaegerSpan| tag(call, "http.response.status_code").as_i64().is_some_and(|status| status < 300);
    assert!(calls.iter().any(answered), "no broker answered: {spans:#?}");
    // Follow the parents to the root span.
    let (mut span, mut ancestors) = (action_span, vec![(action_span.role.as_str(), action_span.name.as_str())]);
    while let Some(parent) = spans.iter().find(|other| other.id == span.parent) {
        ancestors.push((&parent.role, &parent.name));
        span = parent;
    }
    let expected = [
        ("executor", &*verdict),
        ("executor", "process decision"),
        ("decider", "decide candidate.ledger"),
        ("scanner", "create candidate.ledger"),
    ];
    assert_eq!(ancestors[..expected.len()], expected, "{spans:#?}");
    assert_eq!(span.name, "trimtab scan");
    assert_eq!(tag(action_span, "trimtab.subject"), text("subject"));
}
