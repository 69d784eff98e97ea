//! Snapshot files. Line order and compression do not affect the decisions. A truncated, damaged or incomplete file
//! never frees more data, and the damage is reported.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use futures::StreamExt;
use serde_json::{Value, json};
use trimtab_events::{Candidate, Decision, Evidence, LastLedger, LedgerCandidate, Loaded, ScanRef, Scope, Verdict};
use trimtab_policy::{Context, Policy, PolicyConfig, check, decide};
use trimtab_targets::pulsar::snapshot::Snapshot;
use trimtab_targets::pulsar::{Settings, TopicName, ledger_path, managed_ledger_info, topic_policies_file};
use trimtab_targets::{Inventory, Item, Reads};

const NOW_MS: i64 = 1_795_986_124_974;
const BASE64: base64::engine::GeneralPurpose = base64::engine::general_purpose::STANDARD;

fn data_path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("data/pulsar").join(name)
}

/// The captured nodes, sorted by path.
fn captured() -> Vec<Value> {
    let file = std::fs::File::open(data_path("metadata-small.jsonl.gz")).unwrap();
    let content = std::io::read_to_string(flate2::read::GzDecoder::new(file)).unwrap();
    content.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// A few of the captured namespaces, with at least one topic per verdict and with corrected child counts.
fn small_capture() -> Vec<Value> {
    let wanted = ["acme/week", "acme/live", "acme/parts", "acme/ttl", "acme/misc2"];
    let nodes = captured();
    let ledgers: BTreeSet<String> = nodes
        .iter()
        .filter(|node| {
            wanted.iter().any(|shard| path(node).starts_with(&format!("/managed-ledgers/{shard}/persistent/")))
        })
        .flat_map(|node| managed_ledger_info(&value(node)).into_iter().flat_map(|list| list.ledgers))
        .map(|info| ledger_path("/ledgers", false, false, info.id))
        .collect();
    let keep = |node: &&Value| {
        let path = path(node);
        let parts: Vec<&str> = path.split('/').collect();
        let shard = |at: usize| {
            parts.len() <= at
                || (parts[at] == "acme"
                    && (parts.len() == at + 1 || wanted.contains(&format!("acme/{}", parts[at + 1]).as_str())))
        };
        match parts[1] {
            "" => true,
            "ledgers" => path.split("/L").count() == 1 && !path.contains("available") || ledgers.contains(path),
            "managed-ledgers" | "namespace" => shard(2),
            "admin" => {
                ["policies", "local-policies", "partitioned-topics"].contains(parts.get(2).unwrap_or(&"")) && shard(3)
            }
            _ => false,
        }
    };
    let mut nodes: Vec<Value> = nodes.iter().filter(keep).cloned().collect();
    let paths: Vec<String> = nodes.iter().map(|node| path(node).to_owned()).collect();
    for node in &mut nodes {
        let above = format!("{}/", path(node).trim_end_matches('/'));
        let below =
            |other: &&String| other.strip_prefix(&above).is_some_and(|rest| !rest.is_empty() && !rest.contains('/'));
        node["numChildren"] = json!(paths.iter().filter(below).count());
    }
    nodes
}

fn path(node: &Value) -> &str {
    node["path"].as_str().unwrap()
}

fn value(node: &Value) -> Vec<u8> {
    BASE64.decode(node["data"].as_str().unwrap()).unwrap()
}

/// Orders the nodes as `trimtab snapshot` writes them, without using the writer's code: first the roots, then for each
/// namespace its own nodes, then for each topic the nodes that it depends on, the topic and its cursors.
fn scan_order(nodes: &[Value]) -> Vec<Value> {
    let by_path: BTreeMap<&str, &Value> = nodes.iter().map(|node| (path(node), node)).collect();
    let mut out: Vec<Value> = vec![by_path["/"].clone()];
    let roots = ["/ledgers", "/admin/policies", "/admin/partitioned-topics", "/managed-ledgers", "/namespace"];
    out.extend(roots.iter().filter_map(|root| by_path.get(root)).map(|node| (*node).clone()));
    let topics = |path: &&str| {
        let parts: Vec<&str> = path.split('/').collect();
        parts.len() == parts.iter().position(|part| *part == "persistent").map_or(0, |at| at + 2)
            && parts[1] == "managed-ledgers"
    };
    let mut shards: BTreeMap<String, Vec<(String, &str)>> = BTreeMap::new();
    for path in by_path.keys().copied().filter(topics) {
        let relative = path.strip_prefix("/managed-ledgers/").unwrap();
        let name = TopicName::of_managed_ledger(relative).unwrap();
        let first = if name.local.starts_with("__change_events") { "a" } else { "b" };
        let key = format!("{first}{}", name.partitioned_path());
        shards.entry(relative.split('/').take(2).collect::<Vec<_>>().join("/")).or_default().push((key, path));
    }
    for (shard, mut topics) in shards {
        let own = ["managed-ledgers", "admin/policies", "admin/local-policies", "namespace"];
        for root in own {
            let node = format!("/{root}/{shard}{}", if root == "managed-ledgers" { "/persistent" } else { "" });
            out.extend(by_path.get(node.as_str()).map(|node| (*node).clone()));
        }
        let locks = format!("/namespace/{shard}/");
        out.extend(
            by_path.range(locks.as_str()..).take_while(|(p, _)| p.starts_with(&locks)).map(|(_, node)| (*node).clone()),
        );
        topics.sort();
        let mut before = String::new();
        for (key, path) in topics {
            if key != before {
                out.extend(by_path.get(&key[1..]).map(|node| (*node).clone()));
                before = key;
            }
            let node = by_path[path];
            let last = managed_ledger_info(&value(node)).ok().and_then(|list| list.ledgers.last().map(|info| info.id));
            let last = last.map(|id| ledger_path("/ledgers", false, false, id));
            out.extend(last.and_then(|last| by_path.get(last.as_str()).map(|node| (*node).clone())));
            out.push(node.clone());
            let cursors = format!("{path}/");
            out.extend(
                by_path
                    .range(cursors.as_str()..)
                    .take_while(|(p, _)| p.starts_with(&cursors))
                    .map(|(_, node)| (*node).clone()),
            );
        }
    }
    with_header_and_footer(out)
}

/// Adds the header and the closing line with the line count.
fn with_header_and_footer(mut nodes: Vec<Value>) -> Vec<Value> {
    nodes[0]["order"] = json!("scan-1");
    nodes[0]["source"] = json!("zk://test");
    let mut end = nodes[0].clone();
    end["end"] = json!(nodes.len() + 1);
    end.as_object_mut().unwrap().remove("order");
    nodes.push(end);
    nodes
}

fn to_jsonl(nodes: &[Value]) -> Vec<u8> {
    nodes.iter().flat_map(|node| format!("{node}\n").into_bytes()).collect()
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    out.write_all(bytes).unwrap();
    out.finish().unwrap()
}

/// Compresses in frames of 64 KiB.
fn zstd(bytes: &[u8]) -> Vec<u8> {
    let level = ruzstd::encoding::CompressionLevel::Fastest;
    bytes.chunks(64 * 1024).flat_map(|chunk| ruzstd::encoding::compress_to_vec(chunk, level)).collect()
}

/// The result of scanning a snapshot file.
#[derive(Debug, PartialEq)]
struct ScanResult {
    topics: BTreeMap<String, LedgerCandidate>,
    decisions: BTreeMap<String, Decision>,
    problems: Vec<String>,
}

impl ScanResult {
    fn freed_ledgers(&self, subject: &str) -> &[i64] {
        self.decisions.get(subject).filter(|d| d.verdict.acts()).map_or(&[], |d| &d.ledgers)
    }

    /// Whether every action also exists in `other` and frees at least the same ledgers there.
    fn frees_no_more_than(&self, other: &ScanResult) -> bool {
        self.decisions.iter().filter(|(_, d)| d.verdict.acts()).all(|(subject, decision)| {
            let known = other.decisions.get(subject).is_some_and(|d| d.verdict.acts());
            known && other.freed_ledgers(subject).starts_with(&decision.ledgers)
        })
    }
}

fn settings(with_topic_policies: bool) -> Settings {
    let content = std::fs::read_to_string(data_path("topic-policies.json")).unwrap();
    let known = with_topic_policies.then(|| Arc::new(topic_policies_file(&content).unwrap()));
    Settings { topic_policies: known, ..Settings::default() }
}

/// Scans a file with these bytes and decides on each topic.
fn read(bytes: &[u8]) -> Result<ScanResult, String> {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(bytes).unwrap();
    read_file(file.path(), settings(true))
}

fn read_file(path: &Path, settings: Settings) -> Result<ScanResult, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let snapshot = Snapshot::open(path, settings).map_err(|e| e.to_string())?;
    let scope = Scope::default();
    let items: Vec<_> = runtime.block_on(async { snapshot.scan("", &scope, &|_| Reads::ALL).collect().await });
    let policy = Policy::new(PolicyConfig::default(), "test").unwrap();
    let context = Context { scan: ScanRef { id: uuid::Uuid::nil(), fence: 0 }, target: "pulsar", now_ms: NOW_MS };
    let mut read = ScanResult { topics: BTreeMap::new(), decisions: BTreeMap::new(), problems: Vec::new() };
    for item in items {
        match item.map_err(|e| e.to_string())? {
            Item::Problem(problem) => read.problems.push(problem),
            other @ (Item::Candidate(Candidate::Subscriber(_) | Candidate::Orphan(_)) | Item::Surveyed(_)) => {
                panic!("unexpected item: {other:?}")
            }
            Item::Candidate(Candidate::Ledger(topic)) => {
                let decision = decide(&topic, &policy, &context);
                check(&decision, &topic, NOW_MS).unwrap();
                assert!(
                    read.decisions.insert(topic.subject.clone(), decision).is_none(),
                    "{} appeared twice",
                    topic.subject
                );
                read.topics.insert(topic.subject.clone(), *topic);
            }
        }
    }
    Ok(read)
}

/// Shuffles with a fixed seed.
fn shuffled(nodes: &[Value]) -> Vec<Value> {
    let mut nodes = nodes.to_vec();
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    for i in (1..nodes.len()).rev() {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        nodes.swap(i, (state >> 33) as usize % (i + 1));
    }
    nodes
}

#[test]
fn order_and_compression_do_not_affect_decisions() {
    let nodes = captured();
    let plain = to_jsonl(&nodes);
    let expected = read(&plain).unwrap();
    assert_eq!(expected.problems, Vec::<String>::new());
    assert!(expected.decisions.len() > 150);
    let half = plain.len() / 2;
    let ordered = to_jsonl(&scan_order(&nodes));
    let files = [
        ("gzip", gzip(&plain)),
        ("two members of gzip", [gzip(&plain[..half]), gzip(&plain[half..])].concat()),
        ("zstd", zstd(&plain)),
        ("shuffled", to_jsonl(&shuffled(&nodes))),
        ("scan order", ordered.clone()),
        ("scan order, gzip", gzip(&ordered)),
        ("scan order, zstd", zstd(&ordered)),
    ];
    for (name, bytes) in files {
        let got = read(&bytes).unwrap_or_else(|e| panic!("{name}: {e}"));
        assert_eq!(got.problems, expected.problems, "{name}");
        for (subject, decision) in &expected.decisions {
            assert_eq!(got.decisions.get(subject), Some(decision), "{name}: {:#?}", expected.topics[subject]);
        }
        assert_eq!(got.decisions.len(), expected.decisions.len(), "{name}");
    }
}

/// Without the topic policies file, a namespace that may have topic policies is skipped, in any line order.
#[test]
fn topic_policies_are_unknown_without_the_policies_file() {
    let nodes = captured();
    for bytes in [to_jsonl(&shuffled(&nodes)), to_jsonl(&scan_order(&nodes))] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(&bytes).unwrap();
        let read = read_file(file.path(), settings(false)).unwrap();
        let skipped = |d: &&Decision| d.reasons[0].rule == "topic-policies-unknown";
        let shards: BTreeSet<String> = read
            .decisions
            .values()
            .filter(skipped)
            .map(|d| TopicName::of_subject(&d.subject).unwrap().namespace)
            .collect();
        // Three more namespaces have an open `__change_events` whose closed ledgers are empty. That does not prevent a
        // trim.
        let unknown = ["acme/misc", "acme/tpol"];
        assert_eq!(shards.into_iter().collect::<Vec<_>>(), unknown);
        assert!(read.decisions.values().any(|d| d.verdict == Verdict::Trim));
    }
}

/// Returns evenly spaced offsets, and every offset near either end.
fn cut_offsets(length: usize, samples: usize) -> impl Iterator<Item = usize> {
    (0..length).filter(move |at| *at < 20 || length - at < 20 || at % (length / samples).max(1) == 0)
}

#[test]
fn truncated_file_is_an_error_that_names_the_line() {
    let ordered = to_jsonl(&scan_order(&small_capture()));
    assert!(read(&ordered).unwrap().decisions.len() > 20);
    for at in cut_offsets(ordered.len(), 60) {
        let error = read(&ordered[..at]).expect_err(&format!("cut at byte {at}"));
        let line = ordered[..at].iter().filter(|byte| **byte == b'\n').count();
        let named = [line, line + 1].iter().any(|line| error.contains(&format!("line {}: ", line.max(&1))));
        assert!(named, "cut at byte {at}, in line {}: {error}", line + 1);
    }
    let boundaries = (1..ordered.len()).filter(|at| ordered[at - 1] == b'\n');
    for at in boundaries {
        let error = read(&ordered[..at]).expect_err(&format!("cut at byte {at}"));
        assert!(error.contains("the file is truncated") && error.contains("line "), "{error}");
    }
    for (name, bytes) in
        [("gzip", gzip(&ordered)), ("zstd", zstd(&ordered)), ("sorted, gzip", gzip(&to_jsonl(&small_capture())))]
    {
        for at in cut_offsets(bytes.len(), 40) {
            let error = read(&bytes[..at]).expect_err(&format!("{name} cut at byte {at}"));
            assert!(error.contains("line "), "{name} cut at byte {at}: {error}");
        }
    }
}

/// A file in another order has no closing line, so only the child counts in its nodes reveal the truncation.
#[test]
fn truncation_at_a_line_boundary_is_detected_in_a_sorted_file() {
    let nodes = small_capture();
    let full = read(&to_jsonl(&nodes)).unwrap();
    assert_eq!(full.problems, Vec::<String>::new());
    for lines in 1..nodes.len() {
        let cut = read(&to_jsonl(&nodes[..lines])).unwrap();
        assert!(cut.frees_no_more_than(&full), "{lines} lines: {:#?}", cut.decisions);
        let topics_missing = cut.topics.len() < full.topics.len();
        let reported =
            !cut.problems.is_empty() || lines <= nodes.iter().position(|n| path(n) == "/managed-ledgers").unwrap();
        assert!(
            !topics_missing || reported,
            "{lines} lines: only {} topics, and no problem was reported",
            cut.topics.len()
        );
    }
}

#[test]
fn damaged_line_is_an_error_that_names_the_line() {
    let sorted = small_capture();
    type Damage = fn(&str) -> String;
    let damages: [(&str, Damage); 6] = [
        ("half of it", |line| line[..line.len() / 2].to_owned()),
        ("nothing", |_| String::new()),
        ("no object", |_| "[1,2]".to_owned()),
        ("not base64", |line| line.replacen("\"data\":\"", "\"data\":\"*", 1)),
        ("no version", |line| line.replacen("\"version\"", "\"versio\"", 1)),
        ("two in one", |line| format!("{line}{line}")),
    ];
    for nodes in [scan_order(&sorted), sorted] {
        let lines: Vec<String> = nodes.iter().map(Value::to_string).collect();
        for number in [1, 2, lines.len() / 2, lines.len()] {
            for (what, damage) in damages {
                let mut lines = lines.clone();
                lines[number - 1] = damage(&lines[number - 1]);
                let error = read(format!("{}\n", lines.join("\n")).as_bytes()).expect_err(what);
                assert!(error.contains(&format!("line {number}: ")), "{what} at line {number}: {error}");
            }
        }
    }
}

#[test]
fn trailing_data_and_wrong_line_count_are_errors() {
    let nodes = scan_order(&small_capture());
    let more = [nodes.as_slice(), &nodes[1..2]].concat();
    assert!(read(&to_jsonl(&more)).unwrap_err().contains("unexpected data after"));
    let mut wrong = nodes.clone();
    wrong.remove(3);
    assert!(read(&to_jsonl(&wrong)).unwrap_err().contains("the closing line specifies"));
}

/// Removes each line in turn from an otherwise complete file.
#[test]
fn missing_line_never_frees_more() {
    let nodes = small_capture();
    let full = read(&to_jsonl(&nodes)).unwrap();
    let acting = full.decisions.values().filter(|d| d.verdict.acts()).count();
    assert!(acting >= 10, "{acting}");
    let mut ordered = scan_order(&nodes);
    ordered.pop();
    assert_eq!(read(&to_jsonl(&with_header_and_footer(ordered.clone()))).unwrap(), full);
    // In scan order, a missing last ledger did not exist when the file was written, or the writer would have failed.
    let ledger = |node: &Value| path(node).starts_with("/ledgers/");
    let sorted = (1..nodes.len()).map(|i| (nodes[i].clone(), to_jsonl(&[&nodes[..i], &nodes[i + 1..]].concat())));
    let ordered = (1..ordered.len())
        .filter(|i| !ledger(&ordered[*i]))
        .map(|i| (ordered[i].clone(), to_jsonl(&with_header_and_footer([&ordered[..i], &ordered[i + 1..]].concat()))));
    for (removed, file) in sorted.chain(ordered) {
        // A file in scan order with cursors but without their topic is rejected.
        let Ok(partial) = read(&file) else { continue };
        let parts: Vec<&str> = path(&removed).split('/').collect();
        assert!(partial.frees_no_more_than(&full), "without {}: {:#?}", path(&removed), partial.decisions);
        for (subject, topic) in &partial.topics {
            let before = &full.topics[subject];
            let lost = matches!(topic.last, LastLedger::Unknown { .. });
            assert!(lost || topic.last == before.last, "without {}: {subject} {:?}", path(&removed), topic.last);
            let lost = matches!(topic.loaded, Loaded::Unknown { .. });
            assert!(lost || topic.loaded == before.loaded, "without {}: {subject} {:?}", path(&removed), topic.loaded);
        }
        if let ["", "managed-ledgers", _, _, "persistent", topic, rest @ ..] = parts.as_slice() {
            let name = TopicName::of_managed_ledger(&format!("{}/{}/persistent/{topic}", parts[2], parts[3])).unwrap();
            if rest.is_empty() {
                assert!(!partial.problems.is_empty(), "no problem was reported for the missing {}", path(&removed));
            } else {
                let cursors = &partial.topics[&name.subject()].cursors;
                assert!(matches!(cursors, Evidence::Unknown(_)), "without {}: {cursors:?}", path(&removed));
                assert!(!partial.decisions[&name.subject()].verdict.acts());
            }
        }
    }
}

#[test]
fn undecodable_value_affects_only_its_own_topics() {
    let nodes = small_capture();
    let full = read(&to_jsonl(&nodes)).unwrap();
    let mut corrupted = 0;
    for (i, node) in nodes.iter().enumerate() {
        let parts: Vec<&str> = path(node).split('/').collect();
        let affected = match parts.as_slice() {
            ["", "managed-ledgers", tenant, shard, "persistent", topic, ..] => {
                format!("persistent://{tenant}/{shard}/{topic}")
            }
            ["", "admin", "policies", tenant, shard] => format!("persistent://{tenant}/{shard}/"),
            ["", "admin", "partitioned-topics", tenant, shard, _, topic] => {
                format!("persistent://{tenant}/{shard}/{topic}")
            }
            _ => continue,
        };
        corrupted += 1;
        for value in [&b"\xff\xff\xff"[..], b"\x47\x78\x00\x00\x00\x02\x08\x09", b"\x0a\x7f\x08"] {
            let mut nodes = nodes.clone();
            nodes[i]["data"] = json!(BASE64.encode(value));
            let got = read(&to_jsonl(&nodes)).unwrap();
            assert_eq!(got.problems, full.problems);
            for (subject, decision) in &full.decisions {
                let now = &got.decisions[subject];
                let suffix = subject.strip_prefix(&affected);
                if suffix
                    .is_some_and(|rest| rest.is_empty() || affected.ends_with('/') || rest.starts_with("-partition-"))
                {
                    assert!(!now.verdict.acts(), "{} corrupted: {now:#?}", path(node));
                } else {
                    assert_eq!(now, decision, "{} corrupted", path(node));
                }
            }
        }
    }
    assert!(corrupted > 60, "{corrupted}");
}
