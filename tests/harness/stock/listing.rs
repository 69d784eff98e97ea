//! Lists what a cluster stores, with Pulsar's own decoders and without loading a topic.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::StockCluster;

/// Two fields that a broker copies from the local policies, and the unknown field of the twins, which it drops.
const REWRITTEN_BY_SPLIT: [&str; 3] = ["bundles", "migrated", "purge_on_load"];

/// Everything in one tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Topics by `namespace/topic`, and segments by `namespace/segment/topic/id`.
    pub topics: BTreeMap<String, Topic>,
    /// The nodes that define namespaces, schemas, partitioned topics and scalable topics, in Base64.
    pub definitions: BTreeMap<String, String>,
}

/// A managed ledger. Loading it always changes its ledger list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topic {
    /// The listed ledgers by id.
    pub ledgers: BTreeMap<i64, Ledger>,
    /// Unacknowledged messages by subscription.
    pub backlogs: BTreeMap<String, i64>,
    /// The stored ledger and entry of each cursor.
    pub positions: BTreeMap<String, (i64, i64)>,
}

/// A ledger as BookKeeper's metadata describes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ledger {
    /// The number of entries: 0 while the ledger is open, -1 if it was deleted.
    pub entries: i64,
    /// Its size.
    pub bytes: i64,
    /// Whether its writer has not closed it.
    pub open: bool,
}

impl Topic {
    /// The sizes of the ledgers that hold messages, by id.
    pub fn data(&self) -> BTreeMap<i64, i64> {
        self.ledgers.iter().filter(|(_, ledger)| ledger.entries > 0).map(|(id, ledger)| (*id, ledger.bytes)).collect()
    }

    /// Whether a broker loaded the topic and has not unloaded it.
    pub fn is_open(&self) -> bool {
        self.ledgers.values().any(|ledger| ledger.open)
    }

    fn parse(topic: &Value) -> Option<Self> {
        let ledger = |ledger: &Value| {
            let (entries, bytes) = (ledger["entries"].as_i64()?, ledger["bytes"].as_i64()?);
            Some((ledger["id"].as_i64()?, Ledger { entries, bytes, open: ledger["open"].as_bool()? }))
        };
        Some(Self {
            ledgers: topic["ledgers"].as_array()?.iter().map(ledger).collect::<Option<_>>()?,
            positions: serde_json::from_value(topic["positions"].clone()).ok()?,
            backlogs: serde_json::from_value(topic["backlogs"].clone()).ok()?,
        })
    }
}

impl StockCluster {
    /// Lists a tenant with its system topics.
    pub fn list_tenant(&mut self, tenant: &str) -> Result<Listing> {
        let mut listing = Listing { topics: self.read_topics(tenant, "")?, definitions: BTreeMap::new() };
        for tree in ["/schemas", "/admin/partitioned-topics", "/topics"] {
            listing.definitions.extend(self.read_nodes(&format!("{tree}/{tenant}"))?);
        }
        for (path, node) in self.read_nodes(&format!("/admin/policies/{tenant}"))? {
            let mut policies: BTreeMap<String, Value> = serde_json::from_slice(&STANDARD.decode(node)?)?;
            // A release can split a bundle. The broker then stores the policies as its admin API shows them.
            policies.retain(|name, value| !value.is_null() && !REWRITTEN_BY_SPLIT.contains(&name.as_str()));
            policies.entry("is_allow_auto_update_schema".into()).or_insert(true.into());

            listing.definitions.insert(path, STANDARD.encode(serde_json::to_vec(&policies)?));
        }
        Ok(listing)
    }

    /// The owner's web address for each `tenant/namespace/range` in a tenant or namespace that has an owner.
    pub fn owners(&mut self, scope: &str) -> Result<BTreeMap<String, String>> {
        let parse = |(path, node): (String, String)| {
            let owner: Value = serde_json::from_slice(&STANDARD.decode(node)?)?;
            let url = owner["httpUrl"].as_str().with_context(|| format!("{path} has no httpUrl"))?;
            Ok((path.replacen("/namespace/", "", 1), url.to_owned()))
        };
        self.read_nodes(&format!("/namespace/{scope}"))?.into_iter().map(parse).collect()
    }

    /// Lists the tenant `shop` without its system topics.
    pub fn list(&mut self) -> Result<Listing> {
        let mut listing = self.list_tenant("shop")?;
        listing.topics.retain(|name, _| !name.contains("/__"));
        listing.definitions.retain(|path, _| !path.contains("/__"));
        Ok(listing)
    }

    /// Reads one `namespace/topic`, which may be a system topic.
    pub fn topic(&mut self, name: &str) -> Result<Topic> {
        let path = format!("/{}", name.replace('/', "/persistent/"));
        self.read_topics("shop", &path)?.remove(name).with_context(|| format!("shop/{name} does not exist"))
    }

    fn read_topics(&mut self, tenant: &str, below: &str) -> Result<BTreeMap<String, Topic>> {
        let root = format!("{}/managed-ledgers/{tenant}", self.local_root);
        let found: BTreeMap<String, Value> = serde_json::from_str(&self.client.run(&format!("topics {root}{below}"))?)?;
        let parse = |(path, topic): (String, Value)| {
            let name = path[root.len() + 1..].replace("/persistent/", "/");
            Ok((name, Topic::parse(&topic).with_context(|| format!("decoding {path}: {topic}"))?))
        };
        found.into_iter().map(parse).collect()
    }

    pub(super) fn read_nodes(&mut self, tree: &str) -> Result<BTreeMap<String, String>> {
        Ok(serde_json::from_str(&self.client.run(&format!("nodes {}{tree}", self.local_root))?)?)
    }
}
