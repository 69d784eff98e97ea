//! A real Pulsar cluster: outdated plans, snapshots, the HTTP API and follow mode.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use trimtab_targets::pulsar::managed_ledger_info;
use trimtab_tests::cache::path_with_nats_server;
use trimtab_tests::doc_commands::{Scenario, commands_for, quickstart};
use trimtab_tests::doc_runner::DocCommandRunner;
use trimtab_tests::eventually;
use trimtab_tests::formats::Proto;
use trimtab_tests::http::request;
use trimtab_tests::kafka::unpack;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::now_ms;
use trimtab_tests::ports::Port;
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::trimtab::{run, start};

use super::fixture::Fixture;

/// The topic whose ledger list [`follow_mode_trims_a_topic_when_due`] rewrites.
pub(super) const FOLLOWED: &str = "persistent://attic/bulk/t023";

fn varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// A cursor before the first entry of this ledger, as a broker stores it.
fn cursor_before(ledger: i64) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (field, value) in [(1, -1), (2, ledger), (3, -1)] {
        varint(field << 3, &mut bytes);
        varint(value as u64, &mut bytes);
    }
    bytes
}

/// Only the reviewed plan is executed. A topic that changed since is skipped, and the outcome states the difference. A
/// topic that is due but not in the plan is kept.
pub(super) fn apply_executes_only_unchanged_items_of_the_plan(fixture: &Fixture) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let trimtab = |args: &[&str]| run(state, &[args, &fixture.source(), &["--output", "json"]].concat());
    let file = state.join("plan.json").display().to_string();
    let plan = trimtab(&["plan", "--include", "attic/bulk/t00?", "-o", &file]).exits(0).json();
    let items: BTreeMap<String, Vec<i64>> = plan["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|item| {
            (item["subject"].as_str().unwrap().to_owned(), serde_json::from_value(item["ledgers"].clone()).unwrap())
        })
        .collect();
    assert_eq!(items.len(), 10, "{plan}");

    let changed = "persistent://attic/bulk/t004";
    let first = fixture.ids(changed)[0];
    let late = format!("/managed-ledgers/{}/late", SeededCluster::managed_ledger(changed));
    fixture.client().put(&late, &cursor_before(first)).unwrap();
    let outside = "persistent://attic/either/big";
    let before: BTreeMap<&str, Vec<i64>> =
        items.keys().map(String::as_str).chain([outside]).map(|topic| (topic, fixture.ids(topic))).collect();

    let ended = trimtab(&["apply", &file, "--max-share", "1"]).exits(4);
    let outcomes: Vec<Value> = ended.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let subjects: BTreeSet<&str> = outcomes.iter().map(|outcome| outcome["subject"].as_str().unwrap()).collect();
    assert_eq!(subjects, items.keys().map(String::as_str).collect(), "exactly the plan's topics, no other");
    for outcome in &outcomes {
        let topic = outcome["subject"].as_str().unwrap();
        let now = fixture.ids(topic);
        if topic == changed {
            assert_eq!(outcome["status"], "skipped", "{outcome}");
            let reasons = outcome["reasons"].to_string();
            assert!(
                reasons.contains("the verdict changed from trim to blocked") && reasons.contains("late"),
                "{reasons}"
            );
            assert!(before[topic].iter().take(3).all(|id| now.contains(id)), "{:?} -> {now:?}", before[topic]);
        } else {
            assert_eq!(outcome["status"], "done", "{outcome}");
            assert!(items[topic].iter().all(|id| !now.contains(id)), "{topic}: {now:?}");
            let beyond = before[topic].iter().filter(|id| !now.contains(id) && !items[topic].contains(id));
            assert!(beyond.count() <= 1, "{topic}: only an empty last ledger may be freed beyond the plan: {outcome}");
        }
    }
    assert_eq!(fixture.ids(outside), before[outside]);
    // Applying the plan again skips every item.
    let again = trimtab(&["apply", &file, "--max-share", "1"]);
    assert!(again.out.lines().all(|line| line.contains("\"skipped\"")), "{again:?}");
    // Later subtests expect the seeded cursors.
    fixture.client().run(&format!("rm {late}")).unwrap();

    // A plan for another cluster, an expired plan, and a file that is not a plan.
    for (name, text, code) in [
        ("other", plan.to_string().replace(plan["cluster"].as_str().unwrap(), "pulsar 1@2"), 2),
        (
            "old",
            {
                let mut old = plan.clone();
                old["expires_ms"] = json!(1);
                old.to_string()
            },
            2,
        ),
        ("none", "{}".to_owned(), 2),
    ] {
        let file = state.join(name).display().to_string();
        std::fs::write(&file, text).unwrap();
        let _ = run(state, &["apply", &file, "--from", &fixture.from, "--max-share", "1"]).exits(code);
    }
}

fn comparable_items(plan: &Value) -> BTreeMap<String, Value> {
    let of = |item: &Value| {
        // Only a live plan reads a cursor again to count its individual acknowledgements.
        let reasons =
            Vec::from_iter(item["reasons"].as_array().unwrap().iter().filter(|it| it["rule"] != "unacknowledged"));
        json!([item["verdict"], item["ledgers"], item["bytes"], reasons, item["holder"]])
    };
    plan["items"].as_array().unwrap().iter().map(|i| (i["subject"].as_str().unwrap().to_owned(), of(i))).collect()
}

fn keep_all_but(topics: &str) -> String {
    format!("[[rules]]\nmatch = [{topics:?}]\n[[rules]]\nmatch = ['**']\naction = 'keep'\n")
}

/// Runs the documented commands. They scan the whole cluster, and a rule keeps the topics that do not match `topics`.
pub(super) fn documented_commands_work(fixture: &Fixture, topics: &str) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let (from, admin) = (fixture.from.as_str(), &fixture.rig.web());
    let config = format!(
        "[caps]\nmax_share = 1.0\n[pulsar]\ntopic_policies_file = {:?}\n{}",
        fixture.policies,
        keep_all_but(topics)
    );
    let planned =
        run(state, &[["plan", "--include", topics].as_slice(), &fixture.source(), &["--output", "json"]].concat())
            .json();
    let items = planned["items"].as_array().unwrap().iter();
    let due = items.filter(|item| item["verdict"] == "trim").map(|item| item["subject"].as_str().unwrap());
    let topic = due.min().expect("a topic that is due");
    let nats = NatsRig::single().unwrap();
    unpack("unclean-small.tar.zst", state);
    let log_dir = state.join("unclean-small").display().to_string();
    let snapshot = state.join("snapshot.jsonl.gz").display().to_string();
    let _ = run(state, &["snapshot", "--from", from, "-o", &snapshot]);
    let runner = || {
        // Parts of the seeded cluster are unreadable, so exit code 4 is allowed.
        let runner = DocCommandRunner::new(state).allow(&[4]).config(&config);
        let runner = runner
            .substitute("zk://HOST:2181", from)
            .substitute("http://BROKER:8080", admin)
            .substitute("TOPIC", topic);
        let runner = runner.substitute("nats://HOST:4222", &nats.url()).substitute("FILE", &snapshot);
        runner.substitute("/tmp/kafka/unclean-small", &log_dir).substitute("2027-02-01T", "2999-02-01T")
    };
    runner().run_all(&quickstart("Orphan ledgers of BookKeeper"));
    // The page states that its commands also accept ZooKeeper's address. `standalone` runs them as written.
    runner().substitute("http://HOST:8080", from).run_all(&quickstart("Pulsar"));
    let timeline = run(state, &["audit", "show", topic]).exits(0);
    assert!(timeline.out.contains("freed"), "{timeline:?}");
    let listed = run(state, &["audit", "list", "--output", "json"]).exits(0);
    // Tracing is off here. A decision id can be searched for in the same way as a trace id.
    let action: Value = serde_json::from_str(listed.out.lines().next().unwrap()).unwrap();
    let id = action["decision"].as_str().unwrap();
    let bundled = concat!(env!("CARGO_MANIFEST_DIR"), "/data/");
    for page in commands_for(Scenario::Pulsar) {
        let runner = runner().substitute("383423f2b0649fb61371cf3d63d32a50", id).substitute("tests/data/", bundled);
        runner.env("PATH", &path_with_nats_server().unwrap()).run_all(&page);
    }
    for page in commands_for(Scenario::Console) {
        runner().one_at_a_time().run_all(&page);
    }
}

pub(super) fn http_api_starts_scans_and_trims(fixture: &Fixture) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let port = Port::take().unwrap();
    let address = port.address();
    let token_file = state.join("http-token");
    std::fs::write(&token_file, "open-sesame\n").unwrap();
    let config = state.join("trimtab.toml").display().to_string();
    std::fs::write(&config, format!("[http]\ntoken_file = {token_file:?}\n")).unwrap();
    // The periodic scan covers a namespace with nothing due. All other scans are requested.
    let args =
        ["run", "--apply", "--every", "1h", "--namespace", "attic/forever", "--http", &address, "--config", &config];
    let mut process = start("serving", state, &[&args[..], &fixture.source()].concat(), &[]).unwrap();
    let url = |path: &str| format!("http://{address}{path}");
    let get = |path: &str| request("GET", &url(path), None, None);
    for path in ["/livez", "/readyz"] {
        eventually!(path, (get(path), process.tail()), |(reply, _)| reply.as_ref().is_ok_and(|r| r.status == 200))
            .0
            .unwrap();
    }
    let post = |path: &str, token: Option<&str>, body: &Value| {
        request("POST", &url(path), token, Some(&body.to_string())).unwrap()
    };
    let scanned = |id: &str| {
        let show = || run(state, &["audit", "show", id, "--output", "json"]);
        let shown = eventually!(format!("scan {id} is recorded"), show(), |shown| shown.code == 0);
        serde_json::from_str::<Value>(shown.out.lines().next().unwrap()).unwrap()["body"].clone()
    };

    // A readiness check that takes more than 2 s fails.
    let ready = eventually!("readiness", get("/readyz?verbose").unwrap(), |reply| reply.status == 200);
    assert!(ready.body.contains("[+] bus ok") && ready.body.contains("[+] store ok"), "{}", ready.body);

    // Requests that start work need the token. Read-only requests do not.
    let topic = "persistent://attic/zero/consumed";
    let before = fixture.ids(topic);
    let trim = json!({ "topic": topic });
    for token in [None, Some("open-sesam"), Some("open-sesame!"), Some("")] {
        assert_eq!(post("/v1/trims", token, &trim).status, 401, "{token:?}");
        assert_eq!(post("/v1/scans", token, &json!({})).status, 401, "{token:?}");
    }
    let token = Some("open-sesame");
    for (path, body) in [
        ("/v1/trims", json!({ "topic": "no topic's name" })),
        ("/v1/trims", json!({ "topics": topic })),
        ("/v1/trims", json!({})),
        ("/v1/scans", json!({ "namspace": "attic/week" })),
        ("/v1/scans", json!({ "namespace": "attic" })),
        ("/v1/scans", json!({ "include": ["["] })),
        ("/v1/scans", json!([])),
    ] {
        let reply = post(path, token, &body);
        assert_eq!(reply.status, 400, "{path} {body}: {reply:?}");
        assert!(reply.json().unwrap()["error"].as_str().is_some_and(|why| why.len() > 10), "{reply:?}");
    }
    assert_eq!(fixture.ids(topic), before);

    // A trim of one topic, like PIP-219's TrimLedger, passes through the scanner, decider and executor.
    let reply = post("/v1/trims", token, &trim);
    assert_eq!(reply.status, 202, "{reply:?}");
    let id = reply.json().unwrap()["scan"].as_str().unwrap().to_owned();
    let report = scanned(&id);
    assert_eq!((report["scope"]["topic"].as_str(), report["topics"].as_u64()), (Some(topic), Some(1)), "{report}");
    let list = || run(state, &["audit", "list", "--subject", topic, "--output", "json"]).exits(0).out;
    let listed = eventually!("a completed trim", list(), |listed| listed.contains("\"done\""));
    let outcome: Value = serde_json::from_str(listed.lines().find(|line| line.contains("\"done\"")).unwrap()).unwrap();
    assert_eq!(outcome["scan"].as_str(), Some(id.as_str()));
    let after = fixture.ids(topic);
    assert!(!after.contains(&before[0]), "{before:?} -> {after:?}");

    // A request with a scope and an alert for a namespace each scan only that namespace. Nothing is due in either.
    let reply = post("/v1/scans", token, &json!({ "namespace": "attic/live" }));
    assert_eq!(reply.status, 202, "{reply:?}");
    let report = scanned(reply.json().unwrap()["scans"][0].as_str().unwrap());
    assert_eq!(
        (report["scope"]["namespace"].as_str(), report["proposed"]["acts"].as_u64()),
        (Some("attic/live"), Some(0))
    );
    let alert = json!({ "version": "4", "groupKey": "{}", "status": "firing", "receiver": "trimtab", "alerts": [
        { "status": "firing", "labels": { "alertname": "BookieDiskFull", "namespace": "attic/size" } },
        { "status": "firing", "labels": { "alertname": "BookieDiskFull", "tenant": "attic", "namespace": "size" } },
        { "status": "resolved", "labels": { "namespace": "attic/week" } },
        { "status": "firing", "labels": { "alertname": "Watchdog" } } ] });
    let reply = post("/v1/scans", token, &alert);
    let scans = reply.json().unwrap()["scans"].as_array().unwrap().clone();
    assert_eq!((reply.status, scans.len()), (202, 1), "{reply:?}");
    let report = scanned(scans[0].as_str().unwrap());
    assert_eq!(
        (report["scope"]["namespace"].as_str(), report["proposed"]["acts"].as_u64()),
        (Some("attic/size"), Some(0))
    );
    assert!(report["topics"].as_u64().is_some_and(|topics| topics >= 2), "{report}");

    let metrics = get("/metrics").unwrap();
    assert_eq!(metrics.status, 200);
    for name in ["operations", "topics", "candidates", "scans", "decisions"] {
        let lines = metrics.body.lines().filter(|line| line.starts_with("trimtab_") && line.contains(name));
        let mut values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        assert!(values.any(|value| value > 0.0), "{name}\n{}", metrics.body);
    }
    assert_eq!(get("/v1/scans").unwrap().status, 405);
    assert_eq!(get("/nothing").unwrap().status, 404);
    assert!(process.stop().unwrap().success());
}

/// Follow mode: an unloaded topic changes, becomes due a few seconds later by age alone, and is trimmed by its broker
/// without a second full scan.
pub(super) fn follow_mode_trims_a_topic_when_due(fixture: &Fixture) {
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let config = state.join("trimtab.toml").display().to_string();
    let rules = keep_all_but(FOLLOWED.trim_start_matches("persistent://"));
    std::fs::write(&config, format!("[follow]\nenabled = true\ninterval = '500ms'\n{rules}")).unwrap();
    // Rewrites the ledger list so that the first ledger was closed at `first_ms` and the others just now.
    let topic = FOLLOWED;
    let node = format!("/managed-ledgers/{}", SeededCluster::managed_ledger(topic));
    let list = managed_ledger_info(&fixture.client().get(&node).unwrap()).unwrap().ledgers;
    let write = |first_ms: i64| {
        let mut changed = Proto::default();
        for (index, info) in list.iter().enumerate() {
            let closed_ms = if index == 0 { first_ms } else { now_ms() };
            let ledger = Proto::default().int(1, info.id);
            let ledger = match (info.entries, info.bytes) {
                (Some(entries), Some(bytes)) if info.closed_ms > 0 => {
                    ledger.int(2, entries).int(3, bytes).int(4, closed_ms)
                }
                _ => ledger.int(4, 0),
            };
            changed = changed.bytes(1, &ledger.0);
        }
        fixture.client().put(&node, &changed.0).unwrap();
    };
    write(now_ms());
    let args = [["run", "--apply", "--config", &config], fixture.source()].concat();
    let mut process = start("following", state, &args, &[]).unwrap();
    let scans = || {
        let record = std::fs::read_to_string(state.join("audit/executor.jsonl")).unwrap_or_default();
        let lines = record.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter(|line| line["kind"] == "scan").map(|line| line["body"].clone()).collect::<Vec<_>>()
    };
    eventually!("the first scan", (scans(), process.tail()), |(scans, _)| !scans.is_empty());
    assert_eq!(scans()[0]["proposed"]["acts"], 0, "{:?}", scans());
    // The first ledger exceeds the namespace's retention of 7 days in 5 s.
    let due_ms = now_ms() + 5_000;
    write(due_ms - 7 * 86_400_000);
    eventually!("the first ledger is freed", (fixture.ids(topic), process.tail()), |(ids, _)| !ids
        .contains(&list[0].id));
    assert!(now_ms() > due_ms);
    assert!(fixture.ids(topic).contains(&list[1].id));
    let all = scans().iter().filter(|report| report["scope"] == json!({})).count();
    assert_eq!(all, 1, "{:#?}", scans());
    assert!(process.stop().unwrap().success());
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
    fn snapshot_yields_the_same_plan_as_the_cluster() {
        let cluster = SeededCluster::start_with(trimtab_tests::pulsar::PulsarRig::builder().only_zookeeper()).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let state = folder.path();
        let from = format!("zk://{}", cluster.rig.zk());
        let at = ["--now", "2030-01-01T00:00:00Z", "--explain", "--output", "json"];
        let policies = state.join("policies.json").display().to_string();
        std::fs::write(&policies, r#"{"persistent://attic/topical/short": {"retention": [60, -1]}}"#).unwrap();
        for more in [&[][..], &["--topic-policies", &policies], &["--namespace", "attic/names"]] {
            let live = run(state, &[&["plan", "--from", &from], &at[..], more].concat());
            let live = (live.code, live.json());
            for name in ["mess.jsonl", "mess.jsonl.gz", "mess.jsonl.zst"] {
                let file = state.join(name).display().to_string();
                if !std::path::Path::new(&file).exists() {
                    let _ = run(state, &["snapshot", "--from", &from, "-o", &file]).exits(0);
                }
                let planned = run(state, &[&["plan", "--snapshot", &file], &at[..], more].concat());
                assert_eq!(planned.code, live.0, "{name}: {}", planned.err);
                let planned = planned.json();
                assert_eq!(planned["totals"], live.1["totals"], "{name} {more:?}");
                let (actual, expected) = (comparable_items(&planned), comparable_items(&live.1));
                for (subject, expected) in &expected {
                    assert_eq!(actual.get(subject), Some(expected), "{name} {more:?} {subject}");
                }
                assert_eq!(actual.len(), expected.len(), "{name}");
            }
        }
        // The error for a truncated file names the line.
        let text = std::fs::read_to_string(state.join("mess.jsonl")).unwrap();
        let cut = state.join("cut.jsonl");
        std::fs::write(&cut, &text[..text.len() / 2]).unwrap();
        let ended = run(state, &["plan", "--snapshot", &cut.display().to_string()]).exits(1);
        assert!(ended.err.contains("line"), "{ended:?}");
    }
}
