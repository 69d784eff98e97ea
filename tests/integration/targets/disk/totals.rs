//! A plan tells logical bytes, bookie bytes and tiered-storage bytes apart.

use serde_json::{Value, json};
use trimtab_tests::trimtab::run;

/// Four offloaded ledgers of 10 entries each, with a write quorum of 1 and CRC32C.
const LENGTH: u64 = 41_280;
const ON_BOOKIES: u64 = LENGTH + 40 * 40;

/// Plans on a snapshot in `data/pulsar/offload`, and returns the JSON and the text.
fn plan(case: &str) -> (Value, String) {
    let state = tempfile::tempdir().unwrap();
    let policies = state.path().join("policies.json").display().to_string();
    std::fs::write(&policies, "{}").unwrap();
    let snapshot = format!("{}/data/pulsar/offload/{case}.jsonl.gz", env!("CARGO_MANIFEST_DIR"));
    let args = ["plan", "--snapshot", &snapshot, "--topic-policies", &policies, "--now", "2026-11-29T21:02:04.974Z"];
    let json = run(state.path(), &[&args[..], &["--output", "json"]].concat()).exits(0).json();
    (json, run(state.path(), &args).exits(0).out)
}

/// The logical, bookie and tiered bytes, which must be complete.
fn figures(plan: &Value) -> [u64; 3] {
    ["logical", "bookie", "tiered"].map(|kind| {
        assert_eq!(plan["storage"][kind]["complete"], true, "{plan}");
        plan["storage"][kind]["bytes"].as_u64().unwrap()
    })
}

#[test]
fn ledgers_with_both_copies_free_bookies_and_tiered_storage() {
    let (plan, text) = plan("both-copies");
    assert_eq!(figures(&plan), [LENGTH, ON_BOOKIES, LENGTH]);
    assert_eq!(plan["storage"]["bookie_estimated"], true);
    assert_eq!(plan["totals"]["proposed"], json!({ "acts": 1, "ledgers": 4, "bytes": LENGTH }));
    let line = "That is about 41.9 KiB on bookies after compaction, and 40.3 KiB offloaded.";
    assert!(text.contains(line), "{text}");
}

#[test]
fn ledgers_that_are_only_in_tiered_storage_free_nothing_on_bookies() {
    let (plan, text) = plan("tiered-only");
    assert_eq!(figures(&plan), [LENGTH, 0, LENGTH]);
    assert_eq!(plan["totals"]["proposed"]["bytes"], LENGTH);
    assert!(text.contains("That is 0 B on bookies after compaction, and 40.3 KiB offloaded."), "{text}");
}

#[test]
fn due_bookie_copies_free_only_bookies_and_do_not_count_towards_the_limits() {
    let (plan, text) = plan("bookie-copy-due");
    assert_eq!(figures(&plan), [0, ON_BOOKIES, 0]);
    assert_eq!(plan["totals"]["proposed"], json!({ "acts": 1, "ledgers": 0, "bytes": 0 }));
    assert!(text.contains("about 41.9 KiB on bookies") && !text.contains("past retention that"), "{text}");
}

#[test]
fn hedwig_totals_are_unknown() {
    let state = tempfile::tempdir().unwrap();
    let config = state.path().join("config.toml").display().to_string();
    let rule = "[[rules]]\nstale_after = '30d'\ntrust = 'field'\ngrace = '0s'\n";
    std::fs::write(&config, format!("system = 'hedwig'\n[hedwig]\nregion = 'local'\n{rule}")).unwrap();
    let snapshot = concat!(env!("CARGO_MANIFEST_DIR"), "/data/hedwig/metadata-small.jsonl.gz");
    let args = ["plan", "--config", &config, "--snapshot", snapshot, "--now", "2026-11-29T20:16:40Z"];
    let plan = run(state.path(), &[&args[..], &["--output", "json"]].concat()).json();
    let unknown = json!({ "bytes": null, "complete": false });
    assert_eq!([&plan["storage"]["logical"], &plan["storage"]["bookie"]], [&unknown; 2]);
    assert_eq!(plan["storage"]["tiered"], json!({ "bytes": 0, "complete": true }));
    let text = run(state.path(), &args).out;
    assert!(text.contains("ledgers (size unknown)") && !text.contains(" 0 B"), "{text}");
}
