//! The content of the console's pages, and the read API's conformance to its OpenAPI document.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use trimtab_runtime::journal::{Entry, RecordKind};
use trimtab_tests::browser::PAGES;

use super::fixture::Fixture;

/// A topic name that attempts HTML injection.
const HOSTILE: &str = "persistent://a/b/<script>alert(1)</script>\"onload='x'&amp;";

fn outcome(subject: &str, decision: &str, bytes: i64) -> Entry {
    let scan = json!({"id": "01890000-0000-7000-8000-000000000001", "fence": 1});
    Entry {
        kind: RecordKind::Outcome,
        id: decision.to_owned(),
        subject: subject.to_owned(),
        trace_id: "0123456789abcdef0123456789abcdef".to_owned(),
        body: json!({
            "decision": decision, "scan": scan, "target": "pulsar", "subject": subject, "verdict": "trim", "status": "failed",
            "reasons": [{"rule": "call", "says": HOSTILE, "inputs": {HOSTILE: HOSTILE}}], "predicted": [1], "freed": [1], "predicted_bytes": bytes,
            "freed_bytes": bytes, "unloaded": true, "executor": HOSTILE, "started_ms": 1_795_986_000_000_i64,
            "ended_ms": 1_795_986_001_000_i64, "trace_id": "",
        }),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn read_api_matches_its_openapi_document() {
    let fixture = Fixture::start().await;
    fixture.plan().await;
    fixture.journal.write(outcome("persistent://a/b/c", "d1", 7)).await.unwrap();
    fixture.poll_until("/api/v1/acts", |response| response.body.contains("d1")).await;
    fixture.write_recovery_progress("/data");
    let protect = fixture.post("/protect", &[("subject", "persistent://a/b/c"), ("until", "")]).await;
    assert_eq!(protect.status, 303, "{protect:?}");
    let document = fixture.get("/api/v1/openapi.json").await.json();
    assert_eq!(document["openapi"], "3.1.0");
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.len() > 10);
    let check = |response: &Value, schema: &Value, of: &str| {
        let mut whole = schema.clone();
        whole["components"] = document["components"].clone();
        let validator = jsonschema::draft202012::new(&whole).unwrap_or_else(|e| panic!("{of}: {e}"));
        let wrong: Vec<String> =
            validator.iter_errors(response).map(|e| format!("{}: {e}", e.instance_path())).collect();
        assert!(wrong.is_empty(), "{of}: {wrong:?}");
    };
    // The list of targets exists only with several targets.
    assert_eq!(fixture.get("/api/v1/targets").await.status, 404);
    for (path, described) in paths.iter().filter(|(path, _)| *path != "/api/v1/targets") {
        let described = &described["get"];
        let queries: &[&str] = match path.as_str() {
            "/api/v1/plan/items" => {
                &["", "?acts=true&last=1", "?namespace=acme/week&text=e", "?reason=retention&verdict=trim"]
            }
            "/api/v1/stories" => &["?about=d1", "?about=persistent%3A%2F%2Fa%2Fb%2Fc", "?about=nobody"],
            _ => &[""],
        };
        for query in queries {
            let asked = path.replace("{id}", "1") + query;
            let response = fixture.get(&asked).await;
            assert_eq!(response.status, 200, "{asked}: {}", response.body);
            check(&response.json(), &described["responses"]["200"]["content"]["application/json"]["schema"], &asked);
        }
    }
    let problem = &paths["/api/v1/plan"]["get"]["responses"]["default"]["content"]["application/json"]["schema"];
    for (asked, status) in [
        ("/api/v1/plan/items/100000", 404),
        ("/api/v1/plan/items?after=1_2&before=1_2", 400),
        ("/api/v1/plan/items?after=x", 400),
        ("/api/v1/acts?before=x", 400),
        ("/api/v1/nothing", 404),
    ] {
        let response = fixture.get(asked).await;
        assert_eq!(response.status, status, "{asked}");
        check(&response.json(), problem, asked);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pagination_returns_every_item_once() {
    let fixture = Fixture::start().await;
    let plan = fixture.plan().await;
    for filter in [
        "",
        "acts=true",
        "acts=false",
        "namespace=bulk/n",
        "verdict=trim",
        "reason=retention",
        "verdict=trim&namespace=acme/week",
    ] {
        let mut seen: Vec<i64> = Vec::new();
        let mut sizes: Vec<i64> = Vec::new();
        let mut last = Value::Null;
        let mut place = String::new();
        loop {
            let page = fixture.get(&format!("/api/v1/plan/items?{filter}{place}")).await.json();
            for item in page["items"].as_array().unwrap() {
                seen.push(item["id"].as_i64().unwrap());
                sizes.push(if item["acts"] == true { &item["bytes"] } else { &item["held_bytes"] }.as_i64().unwrap());
            }
            let next = page["next"].as_str().map(str::to_owned);
            last = if next.is_none() { page } else { last };
            let Some(next) = next else { break };
            place = format!("&after={next}");
        }
        assert!(sizes.is_sorted_by(|a, b| a >= b), "{filter}: {sizes:?}");
        let once: BTreeSet<i64> = seen.iter().copied().collect();
        assert_eq!(once.len(), seen.len(), "{filter}");
        assert_eq!(last["total"]["items"].as_u64().unwrap(), seen.len() as u64, "{filter}");
        // Requesting the last page directly gives the same final item.
        let end = fixture.get(&format!("/api/v1/plan/items?{filter}&last=1")).await.json();
        assert_eq!(end["items"].as_array().unwrap().last(), last["items"].as_array().unwrap().last(), "{filter}");
        assert_eq!(end["next"], Value::Null);
    }
    let totals =
        |name: &str| plan[name].as_array().unwrap().iter().map(|sum| sum["bytes"].as_i64().unwrap()).sum::<i64>();
    assert_eq!(totals("verdicts"), plan["total"]["bytes"].as_i64().unwrap());
    assert_eq!(totals("reasons"), plan["total"]["bytes"].as_i64().unwrap());
}

/// The console shows the same plan as `trimtab plan`.
#[tokio::test(flavor = "multi_thread")]
async fn totals_match_the_plan() {
    let fixture = Fixture::start().await;
    let plan = fixture.plan().await;
    // The expected verdicts of the captured cluster.
    let expected = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/data/pulsar/expected.jsonl")).unwrap();
    let acting = expected.lines().filter(|line| {
        let line: Value = serde_json::from_str(line).unwrap();
        // A broker would trim the replicated topic, which is only reported.
        line["topic"] != "persistent://acme/repl/t"
            && ["trim", "expire-then-trim", "start-clock"].contains(&line["verdict"].as_str().unwrap_or_default())
    });
    assert_eq!(plan["total"]["items"].as_u64().unwrap(), acting.count() as u64);
    let page = fixture.get("/").await;
    assert!(page.body.contains("acme/sizetime") && page.body.contains("<svg class=\"treemap"), "{}", page.body);
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_text_is_escaped_on_every_page() {
    let fixture = Fixture::start().await;
    fixture.plan().await;
    fixture.journal.write(outcome(HOSTILE, "d1", 7)).await.unwrap();
    fixture.write_recovery_progress(HOSTILE);
    let protection = [("subject", HOSTILE), ("until", "2099-01-01")];
    assert_eq!(fixture.post("/protect", &protection).await.status, 303);
    // A malformed event and its dead-letter reason.
    fixture.bus.publish_bytes(trimtab_bus::Role::Scanner, HOSTILE.as_bytes().to_vec()).await.unwrap();
    let delivery = trimtab_bus::Bus::take(&*fixture.bus, trimtab_bus::Role::Scanner).await.unwrap();
    delivery.settle.dead(HOSTILE.to_owned()).await.unwrap();
    fixture.poll_until("/api/v1/acts", |response| response.body.contains("d1")).await;
    let about = "/story?about=%3Cscript%3Ealert(1)%3C%2Fscript%3E";
    let of = "/story?about=d1";
    let texts = ["/plan?text=%22%3E%3Cscript%3E&namespace=%3Cb%3E&reason=%22x", "/nothing", "/limits?done=%3Cb%3E"];
    for page in PAGES.iter().copied().chain([about, of]).chain(texts) {
        let response = fixture.get(page).await;
        let policy = response.header("content-security-policy");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{page}: {policy}");
        assert_eq!(response.header("x-content-type-options"), "nosniff", "{page}");
        assert_eq!(response.header("cache-control"), "no-store", "{page}");
        let body = response.body.to_ascii_lowercase();
        for part in ["<script>", "<script>alert", " style=", "javascript:", "\"onload", "<b>"] {
            assert!(!body.contains(part), "{page} has {part}");
        }
        assert!(!body.contains("http://") || page == "/", "{page} names another host");
    }
    assert!(fixture.get("/acts").await.body.contains("&lt;script&gt;alert(1)&lt;/script&gt;"));
    assert!(fixture.get("/dead").await.body.contains("&lt;script&gt;"));
    let timeline = fixture.get(of).await.body;
    assert!(timeline.contains("https://traces.example/0123456789abcdef0123456789abcdef"));
}

#[tokio::test(flavor = "multi_thread")]
async fn static_assets_are_immutable_and_named_by_content() {
    let fixture = Fixture::start().await;
    let page = fixture.get("/acts").await.body;
    for (end, kind) in [(".css", "text/css"), (".js", "text/javascript")] {
        let at = page.find(end).unwrap();
        let from = page[..at].rfind('"').unwrap() + 1;
        let asset = fixture.get(&page[from..at + end.len()]).await;
        assert_eq!(asset.status, 200);
        assert!(asset.header("content-type").starts_with(kind) && asset.header("cache-control").contains("immutable"));
    }
    assert_eq!(fixture.get("/static/console.css").await.status, 404);
}

/// A tampered audit log is reported on the overview and in the API, and records after the change are not trusted.
#[tokio::test(flavor = "multi_thread")]
async fn tampered_audit_log_is_reported() {
    let fixture = Fixture::start().await;
    fixture.plan().await;
    for n in 0..3 {
        fixture.journal.write(outcome("persistent://a/b/c", &format!("d{n}"), 7)).await.unwrap();
    }
    fixture.poll_until("/api/v1/record", |response| response.json()[0]["records"] == 3).await;
    assert_eq!(fixture.get("/api/v1/record").await.json()[0]["damaged"], Value::Null);
    assert!(fixture.get("/").await.body.contains("verified intact at"));
    fixture.add_forged_log();
    fixture.poll_until("/api/v1/record", |response| response.body.contains("was changed")).await;
    assert!(fixture.get("/").await.body.contains("The audit log failed verification"));
    assert_eq!(fixture.get("/api/v1/overview").await.json()["attention"]["damaged"], 1);
}

/// A change to records that were already read is found by a recheck, which any operator can request.
#[tokio::test(flavor = "multi_thread")]
async fn recheck_detects_tampering_with_records_already_read() {
    let write_three_outcomes = async |fixture: &Fixture, bytes| {
        fixture.plan().await;
        for n in 0..3 {
            fixture.journal.write(outcome("persistent://a/b/c", &format!("d{n}"), bytes)).await.unwrap();
        }
        fixture.poll_until("/api/v1/record", |response| response.json()[0]["records"] == 3).await;
    };
    let check = async |fixture: &Fixture| {
        let checked = fixture.post("/record/check", &[("back", "/acts?done=checked")]).await;
        assert_eq!(checked.header("location"), "/acts?done=checked");
        fixture.get("/api/v1/record").await.json()[0].clone()
    };
    let fixture = Fixture::start().await;
    write_three_outcomes(&fixture, 7).await;
    let whole = check(&fixture).await;
    assert_eq!((&whole["damaged"], &whole["checked_ms"]), (&Value::Null, &json!(super::fixture::NOW_MS)));
    let page = fixture.get("/acts?done=checked").await.body;
    assert!(
        page.contains("verified intact at") && page.contains("The audit log was checked from its first record"),
        "{page}"
    );
    fixture.tamper("\"freed_bytes\":7", "\"freed_bytes\":8");
    assert!(check(&fixture).await["damaged"].as_str().unwrap().contains("was changed"));
    assert!(fixture.get("/").await.body.contains("The audit log failed verification"));
    // The log is replaced with different records that form a valid chain.
    let (fixture, other) = (Fixture::start().await, Fixture::start().await);
    write_three_outcomes(&fixture, 7).await;
    write_three_outcomes(&other, 8).await;
    other.copy_audit_log_to(&fixture);
    assert!(check(&fixture).await["damaged"].as_str().unwrap().contains("differ from those read earlier"));
    // The log is replaced with a shorter one.
    let (fixture, other) = (Fixture::start().await, Fixture::start().await);
    write_three_outcomes(&fixture, 7).await;
    other.journal.write(outcome("persistent://a/b/c", "d0", 7)).await.unwrap();
    other.copy_audit_log_to(&fixture);
    assert!(!check(&fixture).await["damaged"].is_null());
}

#[tokio::test(flavor = "multi_thread")]
async fn timeline_lists_steps_from_observation_to_freed_bytes() {
    let fixture = Fixture::start().await;
    let id = fixture.plan().await["id"].as_str().unwrap().to_owned();
    let item = fixture.get("/api/v1/plan/items/1").await.json();
    let list = fixture.get("/api/v1/plan/items?acts=true").await.json();
    let item = if item["item"]["acts"] == true {
        item
    } else {
        let id = list["items"][0]["id"].as_i64().unwrap();
        fixture.get(&format!("/api/v1/plan/items/{id}")).await.json()
    };
    let decision = item["full"]["decision"].clone();
    let subject = decision["subject"].as_str().unwrap().to_owned();
    let write = async |kind, id: &str, subject: &str, body: Value| {
        let entry = Entry { kind, id: id.to_owned(), subject: subject.to_owned(), trace_id: String::new(), body };
        fixture.journal.write(entry).await.unwrap();
    };
    write(RecordKind::Approve, &id, "", json!({"by": "alice", "digest": "d"})).await;
    let decided = decision["id"].as_str().unwrap();
    let before = json!({"seen": decision["seen"], "ledgers": [1, 2, 3], "bytes": 300});
    write(RecordKind::Intent, decided, &subject, json!({"decision": decision, "before": before, "evidence": {}})).await;
    let mut body = outcome(&subject, decided, 7).body;
    body["scan"] = decision["scan"].clone();
    // An executor always starts an action before it writes the intent.
    (body["started_ms"], body["ended_ms"]) = (json!(super::fixture::NOW_MS - 20), json!(super::fixture::NOW_MS + 900));
    (body["status"], body["before"], body["after"]) = (json!("done"), before.clone(), before);
    write(RecordKind::Outcome, decided, &subject, body).await;
    fixture.poll_until("/api/v1/acts", |response| response.body.contains("\"done\"")).await;
    let encoded: String = subject.bytes().map(|b| format!("%{b:02X}")).collect();
    let timeline = fixture.get(&format!("/api/v1/stories?about={encoded}")).await.json();
    let steps: Vec<&str> =
        timeline["steps"].as_array().unwrap().iter().map(|step| step["step"].as_str().unwrap()).collect();
    let action_steps: Vec<&str> = steps.into_iter().filter(|step| *step != "approved").collect();
    assert_eq!(action_steps, ["seen", "decided", "intended", "called", "verified", "freed"], "{timeline:#}");
    assert!(timeline.to_string().contains("alice approved"));
}
