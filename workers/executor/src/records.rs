//! The bodies of the executor's audit-log records. The body of an outcome record is the [`Outcome`] itself.

use serde::Serialize;
use serde_json::Value;
use trimtab_events::{Candidate, Decision, LedgerCandidate, Log, Outcome, ScanRef, SubscriberCandidate, TopicState};
use trimtab_runtime::internal::audit::{IntentView, OutcomeView};

/// Identifies an action. The same decision in a later scan is a different action.
pub(crate) fn action_key(decision: &Decision) -> String {
    trimtab_runtime::internal::audit::key_of_action(decision.id, decision.scan.id)
}

/// An intent, written before an action starts.
#[derive(Serialize)]
pub(crate) struct IntentBody<'a> {
    pub(crate) decision: &'a Decision,
    pub(crate) before: &'a TopicState,
    /// The metadata that the decision was revalidated on.
    pub(crate) evidence: &'a Candidate,
    /// Written as null if the cluster's identity is unknown.
    pub(crate) cluster: Option<&'a str>,
    /// Recognises a cluster whose identity is only its address.
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    pub(crate) fingerprint: &'a [String],
    /// The server's answers during revalidation, in the target's own format. Null if it was not asked.
    pub(crate) confirmation: &'a Value,
}

/// Evidence that an action must have on disk before it continues.
#[derive(Serialize)]
pub(crate) struct EvidenceBody {
    pub(crate) scan: ScanRef,
    /// In the target's own format.
    pub(crate) evidence: Value,
}

/// The fields of a recorded intent that are needed to verify an interrupted action.
pub(crate) struct StoredIntent {
    pub(crate) decision: Option<Decision>,
    pub(crate) before: Option<TopicState>,
    /// The Pulsar topic on which the decision was revalidated.
    pub(crate) topic: Option<LedgerCandidate>,
}

impl StoredIntent {
    pub(crate) fn read(body: &Value) -> StoredIntent {
        let intent = IntentView(body);
        let topic = match intent.evidence().parse() {
            Some(SubscriberCandidate { log: Log::Pulsar(topic), .. }) => Some(*topic),
            _ => intent.evidence().parse(),
        };
        StoredIntent { topic, decision: intent.decision().parse(), before: intent.before().parse() }
    }
}

/// Reads a whole outcome. `None` if it is malformed.
pub(crate) fn read_outcome(body: &Value) -> Option<Outcome> {
    OutcomeView(body).parse()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trimtab_runtime::clock::Clock;
    use trimtab_runtime::journal::{Entry, Journal, RecordKind};

    use super::*;
    use crate::examples::example;

    fn decision() -> Decision {
        serde_json::from_value(example("decision.delete-orphan")).unwrap()
    }

    /// An intent as release 0.1.0 wrote it, without `cluster` and `confirmation`.
    fn released_intent() -> Value {
        let before = TopicState::of_gone(decision().seen);
        json!({ "decision": example("decision.delete-orphan"), "before": before, "evidence": {} })
    }

    /// The body, and copies of it in which each of the fields is missing or has each JSON type.
    fn variants(body: &Value, pointers: &[&str]) -> Vec<Value> {
        let mut all = vec![body.clone()];
        for pointer in pointers {
            let arrays = [json!([]), json!(["a"]), json!(["a", { "id": "b" }]), json!([body["decision"]])];
            let others = [json!(null), json!(true), json!(7), json!(""), json!("other"), json!({})];
            for replacement in arrays.into_iter().chain(others) {
                let mut changed = body.clone();
                *changed.pointer_mut(pointer).unwrap() = replacement;
                all.push(changed);
            }
            if let Some((parent, field)) = pointer.rsplit_once('/') {
                let mut changed = body.clone();
                changed.pointer_mut(parent).unwrap().as_object_mut().unwrap().remove(field);
                all.push(changed);
            }
        }
        all
    }

    fn text(value: &Value) -> &str {
        value.as_str().unwrap_or_default()
    }

    /// A new audit log with one record.
    async fn log_with(kind: RecordKind, body: &Value) -> (Journal, tempfile::TempDir) {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(&directory.path().join("log.jsonl"), Clock::fixed(0)).unwrap();
        let entry =
            Entry { kind, id: String::new(), subject: String::new(), trace_id: String::new(), body: body.clone() };
        journal.write(entry).await.unwrap();
        (journal, directory)
    }

    /// The audit log hashes the bytes of a body, so the order of the keys matters too.
    fn assert_same_bytes(body: impl Serialize, expected: &Value) {
        assert_eq!(serde_json::to_value(body).unwrap().to_string(), expected.to_string());
    }

    #[test]
    fn intent_is_written_with_all_keys_and_explicit_nulls() {
        let decision = decision();
        let before = TopicState::of_gone(decision.seen);
        let ledger = example("candidate.orphan")["candidates"][0].take();
        let evidence = Candidate::Orphan(serde_json::from_value(ledger).unwrap());
        for (cluster, confirmation) in [(None, Value::Null), (Some("east"), json!({ "z": 1, "a": [null] }))] {
            let body = IntentBody {
                decision: &decision,
                before: &before,
                evidence: &evidence,
                cluster,
                fingerprint: &[],
                confirmation: &confirmation,
            };
            let expected = json!({
                "decision": decision,
                "before": before,
                "evidence": evidence,
                "cluster": cluster,
                "confirmation": confirmation,
            });
            assert_same_bytes(body, &expected);
        }
    }

    #[test]
    fn evidence_is_written_unchanged_with_its_scan() {
        let scan = decision().scan;
        for evidence in [Value::Null, json!({ "z": 1, "a": [null] })] {
            let expected = json!({ "scan": scan, "evidence": evidence });
            assert_same_bytes(EvidenceBody { scan, evidence }, &expected);
        }
    }

    #[tokio::test]
    async fn released_intent_belongs_to_any_cluster_of_its_target() {
        let (body, decision) = (released_intent(), decision());
        let header = log_with(RecordKind::Intent, &body).await.0.open_intents().unwrap().remove(0);
        assert_eq!(header.key, action_key(&decision));
        assert!(header.belongs_to(&decision.target, None) && header.belongs_to(&decision.target, Some("east")));
        assert!(!header.belongs_to("other", None));
        let stored = StoredIntent::read(&body);
        assert_eq!(stored.before, Some(TopicState::of_gone(decision.seen)));
        assert_eq!(stored.decision, Some(decision));
    }

    #[tokio::test]
    async fn malformed_intent_field_does_not_hide_the_others() {
        let (mut intent, target) = (released_intent(), decision().target);
        intent["cluster"] = json!("east");
        let pointers = [
            "",
            "/decision",
            "/decision/id",
            "/decision/scan",
            "/decision/scan/id",
            "/decision/target",
            "/decision/verdict",
            "/before",
            "/evidence",
            "/cluster",
        ];
        for body in variants(&intent, &pointers) {
            let header = log_with(RecordKind::Intent, &body).await.0.open_intents().unwrap().remove(0);
            let (stored, decision) = (StoredIntent::read(&body), &body["decision"]);
            assert_eq!(header.key, format!("{}/{}", text(&decision["id"]), text(&decision["scan"]["id"])), "{body}");
            for cluster in [None, Some("east"), Some("west")] {
                let is_own = decision["target"].as_str().is_none_or(|recorded| recorded == target)
                    && body["cluster"].as_str().zip(cluster).is_none_or(|(recorded, own)| recorded == own);
                assert_eq!(header.belongs_to(&target, cluster), is_own, "{cluster:?} {body}");
            }
            assert_eq!(stored.decision, serde_json::from_value::<Decision>(decision.clone()).ok(), "{body}");
            assert_eq!(stored.before, serde_json::from_value::<TopicState>(body["before"].clone()).ok(), "{body}");
        }
    }

    #[tokio::test]
    async fn released_outcome_is_read() {
        let body = example("outcome.done");
        let outcome = read_outcome(&body).unwrap();
        let (journal, _directory) = log_with(RecordKind::Outcome, &body).await;
        let found = journal.read_last_outcome(&format!("{}/{}", outcome.decision, outcome.scan.id)).await.unwrap();
        assert_eq!(found.unwrap().body, body);
    }

    #[tokio::test]
    async fn malformed_outcome_field_does_not_hide_the_others() {
        for body in variants(&example("outcome.done"), &["", "/decision", "/scan", "/scan/id", "/status"]) {
            let (journal, _directory) = log_with(RecordKind::Outcome, &body).await;
            let (decision, scan) = (text(&body["decision"]), text(&body["scan"]["id"]));
            let finished = journal.list_finished_actions(scan).await.unwrap();
            assert_eq!(finished, [format!("{decision}/{scan}")].into(), "{body}");
        }
        assert_eq!(read_outcome(&json!({ "decision": "a", "scan": { "id": "b" } })), None);
    }
}
