//! The whole pipeline on a real Pulsar cluster: scan, decide, execute and audit. Exactly the ledgers that the seeded
//! cluster declares as due are freed.

mod admin_api;
mod console;
mod fixture;
mod kills;
mod live;
pub(crate) mod moments;
mod offload;
mod other_targets;
pub(crate) mod protections;
mod roles;
mod single_process;
mod together;
pub(crate) mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde_json::Value;
use trimtab_tests::java::JavaClient;
use trimtab_tests::seeded_cluster::{Fate, SeededCluster};
use trimtab_tests::trimtab::run;

/// Policies of topics, which only brokers and `__change_events` know.
const TOPIC_POLICIES: &str = r#"{
    "persistent://attic/topical/short": {"retention": [60, -1]},
    "persistent://attic/topical/long": {"retention": [-1, -1]},
    "persistent://attic/topical/ttl": {"ttl": 3600}
}"#;

/// Ids and entries of every topic's ledgers, from the metadata.
type Lists = BTreeMap<String, BTreeMap<i64, i64>>;

fn lists(client: &mut JavaClient) -> Lists {
    let list = |(name, _): (String, Fate)| {
        let listed = client.listed(&SeededCluster::managed_ledger(&name)).unwrap();
        (name, listed.iter().map(|l| (l.id, l.entries)).collect())
    };
    SeededCluster::topics().into_iter().map(list).collect()
}

/// The ledgers that a topic no longer lists, except those without entries.
fn lost(before: &Lists, after: &Lists, topic: &str) -> BTreeSet<i64> {
    let gone = before[topic].iter().filter(|(id, entries)| **entries > 0 && !after[topic].contains_key(id));
    gone.map(|(id, _)| *id).collect()
}

fn topic_policies(folder: &Path) -> String {
    let path = folder.join("topic-policies.json");
    std::fs::write(&path, TOPIC_POLICIES).unwrap();
    path.display().to_string()
}

/// Asserts that every topic of `before` lost the expected number of ledgers, and returns their ids.
fn assert_expected_losses(before: &Lists, after: &Lists) -> BTreeSet<i64> {
    let (mut wrong, mut all) = (Vec::new(), BTreeSet::new());
    for (name, fate) in SeededCluster::topics().into_iter().filter(|(name, _)| before.contains_key(name)) {
        let gone = lost(before, after, &name);
        let due = match fate {
            Fate::Trim(n) | Fate::ExpireThenTrim(n) => n,
            _ => 0,
        };
        if gone.len() != due {
            wrong.push(format!("{name}: {fate:?}, lost {gone:?}"));
        }
        all.extend(gone);
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    all
}

/// The ZooKeeper stat of a ledger's node, or `none`.
fn ledger_stat(client: &mut JavaClient, id: i64) -> String {
    let digits = format!("{id:010}");
    client.run(&format!("stat /ledgers/{}/{}/L{}", &digits[..2], &digits[2..6], &digits[6..])).unwrap()
}

fn audit(state: &Path) -> Vec<Value> {
    let listed = run(state, &["audit", "list", "--output", "json"]).exits(0);
    listed.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}
