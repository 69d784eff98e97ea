//! Compares the verdict for each ledger of the captured metadata with `expected.jsonl`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::fake::ScanResult;
use super::fake::{FakeTree, Nodes, captured_file, scan_live, scan_snapshot, scan_snapshot_file};

/// The expected ledger ids, by verdict.
fn expected() -> BTreeMap<String, BTreeSet<i64>> {
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar/expected.jsonl");
    let text = std::fs::read_to_string(path).unwrap();
    let mut all: BTreeMap<String, BTreeSet<i64>> = BTreeMap::new();
    for line in text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        if line["kind"] == "ledger" {
            let verdict = line["verdict"].as_str().unwrap().to_owned();
            all.entry(verdict).or_default().insert(line["id"].as_i64().unwrap());
        }
    }
    all
}

fn assert_expected_verdicts(result: &ScanResult) {
    let expected = expected();
    assert_eq!(result.orphans(), expected["orphan"]);
    assert_eq!(result.orphans().len(), 15);
    let rule = |rule: &str| result.by_rule(rule).into_iter().collect::<BTreeSet<i64>>();
    assert_eq!(rule("unlisted-data"), expected["unlisted-data"]);
    assert_eq!(rule("foreign"), expected["foreign"]);
    assert_eq!(rule("suspect-open"), expected["suspect-open"]);
    let young: BTreeSet<i64> = rule("too-young").union(&rule("ceiling")).copied().collect();
    assert_eq!(young, expected["too-young"]);
    assert_eq!(result.decisions.len(), 15 + 1 + 3 + 1 + 2);
    assert_eq!(result.report.ledgers, 622);
    assert_eq!(result.report.lonely, 22);
    let missing: BTreeSet<i64> = result.report.missing_examples.iter().map(|missing| missing.ledger).collect();
    assert_eq!(missing, expected["missing"]);
    assert_eq!(result.report.namespaces_missing_examples, ["acme/halfgone"]);
    assert_eq!(result.report.incomplete, BTreeMap::new());
    assert_eq!((&result.report.broken, result.report.strays), (&None, 0));
    // A plain difference from the topics' ledger lists would delete the 22 unreferenced ledgers and 82 referenced ones.
    let comparison = &result.report.comparison;
    let named: BTreeMap<&str, u64> =
        comparison.named.iter().map(|(kind, kept)| (kind.as_str(), kept.ledgers)).collect();
    assert_eq!(named, BTreeMap::from([("compacted", 1), ("cursor", 8), ("delayed-bucket", 2), ("schema", 71)]));
    assert_eq!(comparison.naive, 22 + 82);
}

#[test]
fn snapshot_scan_finds_exactly_the_expected_orphans() {
    assert_expected_verdicts(&scan_snapshot_file(&captured_file()).unwrap());
    assert_expected_verdicts(&scan_snapshot(&Nodes::captured()).unwrap());
}

#[test]
fn live_scan_finds_exactly_the_expected_orphans() {
    let tree = FakeTree::new(&Nodes::captured());
    assert_expected_verdicts(&scan_live(&tree).unwrap());
    // The scan reads each unreferenced ledger once, checks the 3 referenced ledgers that are missing, and reads no
    // other.
    let log = tree.log.lock().unwrap();
    let count_calls = |what: &str| log.iter().filter(|call| call.starts_with(what) && call.contains("/L0")).count();
    assert_eq!((count_calls("get"), count_calls("stat"), count_calls("children")), (22, 3, 0));
}
