//! Checks the exported metrics with a real Prometheus and an OTLP receiver.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use trimtab_tests::eventually;
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::http::once;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::otlp::Receiver;
use trimtab_tests::ports::Port;
use trimtab_tests::prometheus::{Prometheus, promtool};
use trimtab_tests::time::let_pass_async;
use trimtab_tests::trimtab::{binary, run, start};

use super::{alerts, expressions, metric_of, root};

const RULES: &str = r#"
[caps]
max_share = 1.0

[[rules]]
name = "age"
match = ["*/*"]
ttl = "1s"
override = true
allow_unguarded = true
"#;

/// Creates streams whose messages are older than the TTL.
async fn seed_streams(url: &str) {
    let client = async_nats::connect(url).await.unwrap();
    let context = async_nats::jetstream::new(client);
    for (name, messages) in [("ONE", 20), ("TWO", 7)] {
        let subjects = vec![format!("{}.>", name.to_lowercase())];
        let config = async_nats::jetstream::stream::Config { name: name.to_owned(), subjects, ..Default::default() };
        context.create_stream(config).await.unwrap();
        for _ in 0..messages {
            let sent = context.publish(format!("{}.a", name.to_lowercase()), vec![b'x'; 1_000].into()).await.unwrap();
            sent.await.unwrap();
        }
    }
    // Elapsed time is the input: every message must be older than the ttl before the first scan. Otherwise a scan
    // purges the older part of a stream, and a later scan the rest.
    let_pass_async(Duration::from_millis(1_100)).await;
}

/// The series of a page in Prometheus' format: name and labels, without values.
fn series(page: &str) -> BTreeSet<String> {
    let lines = page.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect()
}

#[test]
#[ignore = "needs nats-server and Prometheus"]
fn prometheus_values_match_the_audit_log() {
    let _ = binary();
    let rig = NatsRig::builder().sync_interval("2m").start().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(seed_streams(&rig.url()));
    let (directory, otlp, port) = (tempfile::tempdir().unwrap(), Receiver::start().unwrap(), Port::take().unwrap());
    let config = directory.path().join("trimtab.toml");
    std::fs::write(&config, RULES).unwrap();
    let (from, config, address) = (rig.url(), config.display().to_string(), port.address());
    // The counts below are exact only if the first scan's actions finish before the next scan proposes them again.
    let args = ["run", "--apply", "--every", "30s", "--from", &from, "--config", &config, "--http", &address];
    let (endpoint, often) = (otlp.url(), ("OTEL_METRIC_EXPORT_INTERVAL", "500"));
    let mut process =
        start("run", directory.path(), &args, &[("OTEL_EXPORTER_OTLP_ENDPOINT", &endpoint), often]).unwrap();
    let page = || once("GET", &format!("http://{address}/metrics"), None, None, LIMIT).unwrap().ok().unwrap().body;
    process.wait_until(|| once("GET", &format!("http://{address}/livez"), None, None, LIMIT).is_ok()).unwrap();

    let rules = root().join("deploy/prometheus/rules.yml");
    let prometheus = Prometheus::start("trimtab", &address, &rules).unwrap();
    let value = |expression: &str| prometheus.value(expression).unwrap();
    eventually!("both streams are trimmed", value(r#"trimtab_outcomes_total{status="done"}"#), |done| *done
        == Some(2.0));
    eventually!("a later scan proposes nothing", value("trimtab_scan_proposed_bytes"), |bytes| *bytes == Some(0.0));

    // Prometheus agrees with the audit log.
    let listed = run(directory.path(), &["audit", "list", "--output", "json"]).exits(0);
    let records: Vec<Value> = listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let done: Vec<&Value> = records.iter().filter(|record| record["status"] == "done").collect();
    let freed: f64 = done.iter().map(|record| record["freed_bytes"].as_f64().unwrap()).sum();
    assert!(done.len() == 2 && freed > 27_000.0, "{records:?}");
    // After a scrape that took longer than 1 s, Prometheus has no values until the next one.
    let wait_for = |expression: &str, wanted: f64| {
        eventually!(format!("{expression} is {wanted}"), value(expression), |found| *found == Some(wanted));
    };
    wait_for("trimtab_freed_bytes_total", freed);
    wait_for(r#"trimtab_decisions_total{verdict="purge"}"#, 2.0);
    // The series exists before the first failure.
    wait_for(r#"trimtab_outcomes_total{status="failed"}"#, 0.0);
    wait_for(r#"sum(trimtab_events_handled_total{role="executor",result="done"})"#, 2.0);
    wait_for("trimtab_work_done_timestamp_seconds >= bool trimtab_work_due_timestamp_seconds - 300", 1.0);
    wait_for("trimtab_scan_stopped", 0.0);
    wait_for("trimtab_target_stopped", 0.0);
    wait_for("min(trimtab_check)", 1.0);
    wait_for("count(trimtab_queue_depth)", 4.0);
    let age = "time() - trimtab_scan_last_complete_timestamp_seconds";
    let complete = eventually!(age, value(age), |seconds| seconds.is_some()).unwrap();
    assert!((-2.0..120.0).contains(&complete), "{complete}");
    wait_for(r#"count(trimtab_build_info{role="run"})"#, 1.0);

    // Every shipped expression is valid, every alert is loaded, and none fires.
    for (place, expression) in expressions() {
        let answer = prometheus.api("query", &[("query", &expression)]).unwrap();
        assert_eq!(answer.json().unwrap()["status"], "success", "{place}: {expression}: {answer:?}");
    }
    let loaded = || {
        let answer = prometheus.api("rules", &[]).unwrap().json().unwrap();
        answer["data"]["groups"][0]["rules"].as_array().unwrap().clone()
    };
    assert_eq!(loaded().len(), alerts().len());
    assert!(loaded().iter().all(|rule| rule["lastError"].is_null()), "{:?}", loaded());
    // One alert was pending before the first scrape.
    eventually!("no alert is active", loaded(), |rules| rules.iter().all(|rule| rule["state"] == "inactive"));

    // Every exposed metric is declared with the same kind, and promtool reports no problem.
    let text = page();
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = line.split_once(' ').unwrap();
        if name == "target_info" {
            continue;
        }
        let bucket = if kind == "histogram" { format!("{name}_bucket") } else { name.to_owned() };
        let declared = metric_of(&bucket).unwrap_or_else(|| panic!("{name} is not declared"));
        assert_eq!(declared.kind.name(), kind, "{name}");
    }
    let (passed, output) = promtool(directory.path(), &["check", "metrics"], &text).unwrap();
    assert!(passed && output.trim().is_empty(), "{output}");

    // The exemplar of the last counted outcome has a trace id from the audit log.
    let traces: BTreeSet<&str> = done.iter().map(|record| record["trace_id"].as_str().unwrap()).collect();
    let found = || {
        let query = r#"trimtab_outcomes_total{status="done"}"#;
        let times = [("query", query), ("start", "0"), ("end", "9999999999")];
        let answer = prometheus.api("query_exemplars", &times).unwrap().json().unwrap();
        let all =
            answer["data"].as_array().into_iter().flatten().flat_map(|of| of["exemplars"].as_array().unwrap().clone());
        all.map(|exemplar| exemplar["labels"]["trace_id"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    eventually!("an exemplar was taken", found(), |ids| !ids.is_empty());
    assert!(found().iter().all(|id| traces.contains(id.as_str())), "{:?} {traces:?}", found());

    // OTLP exports the same metrics.
    let sent = || otlp.metrics();
    let names = || {
        let sent: BTreeSet<String> = sent().keys().cloned().collect();
        let served: BTreeSet<String> = series(&page())
            .iter()
            .filter_map(|one| metric_of(one.split('{').next()?))
            .map(|m| m.name.to_owned())
            .collect();
        (sent, served)
    };
    eventually!("the same metrics are sent", names(), |(sent, served)| served.len() > 20 && sent == served);
    eventually!("the same values are sent", sent(), |sent| sent.get("trimtab.freed") == Some(&freed)
        && sent.get("trimtab.outcomes") == Some(&2.0));
    assert!(process.stop().unwrap().success());
}

/// The rules without annotations, which a rule test would otherwise have to repeat.
fn bare_rules() -> String {
    let mut rules: Value = serde_yaml_ng::from_str(&super::read("deploy/prometheus/rules.yml")).unwrap();
    for group in rules["groups"].as_array_mut().unwrap() {
        for rule in group["rules"].as_array_mut().unwrap() {
            rule.as_object_mut().unwrap().remove("annotations");
        }
    }
    rules.to_string()
}

#[test]
#[ignore = "needs Prometheus"]
fn each_alert_fires_in_its_case_and_not_before() {
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/prometheus");
    let (passed, output) = promtool(&root(), &["check", "rules", "deploy/prometheus/rules.yml"], "").unwrap();
    assert!(passed, "{output}");
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("rules.yml"), bare_rules()).unwrap();
    // For each alert: whether it fires in some case, and whether it stays inactive in another.
    let mut cases: BTreeMap<String, (bool, bool)> = BTreeMap::new();
    for name in ["alerts.yml", "alerts-of-days.yml"] {
        let text = std::fs::read_to_string(data.join(name)).unwrap();
        let file: Value = serde_yaml_ng::from_str(&text).unwrap();
        for case in
            file["tests"].as_array().unwrap().iter().flat_map(|test| test["alert_rule_test"].as_array().unwrap())
        {
            let (fired, quiet) = cases.entry(case["alertname"].as_str().unwrap().to_owned()).or_default();
            let fires = case["exp_alerts"].as_array().is_some_and(|alerts| !alerts.is_empty());
            *if fires { fired } else { quiet } = true;
        }
        std::fs::write(directory.path().join(name), text).unwrap();
        let (passed, output) = promtool(directory.path(), &["test", "rules", name], "").unwrap();
        assert!(passed, "{output}");
    }
    let all: BTreeMap<String, (bool, bool)> = alerts().into_keys().map(|name| (name, (true, true))).collect();
    assert_eq!(cases, all, "every alert needs a firing case and an inactive case");

    // Control: promtool fails a wrong expectation.
    let wrong = json!({ "rule_files": ["rules.yml"], "tests": [{ "input_series": [], "alert_rule_test": [
        { "eval_time": "5m", "alertname": "TrimtabAbsent", "exp_alerts": [{ "exp_labels": { "severity": "warning" } }] }] }] });
    std::fs::write(directory.path().join("wrong.yml"), wrong.to_string()).unwrap();
    assert!(!promtool(directory.path(), &["test", "rules", "wrong.yml"], "").unwrap().0);
}
