//! Identifies a ledger's owner from its custom metadata.
//!
//! Source: `LedgerMetadataUtils` of Pulsar 4.2. Any other key, component or name format makes the owner unknown,
//! because its writer may use the ledger in a way that trimtab does not know.

use trimtab_events::{GuardKind, LedgerOwner, Marks, OwnedKind, TopicClass};

use super::metadata::LedgerMetadata;
use trimtab_target_api::pulsar::names::{SegmentName, TopicName, encode};

const APPLICATION: &str = "application";
const COMPONENT: &str = "component";
const MANAGED_LEDGER: &str = "pulsar/managed-ledger";
const CURSOR: &str = "pulsar/cursor";
const SCHEMA: &str = "pulsar/schemaId";
const COMPACTED_TOPIC: &str = "pulsar/compactedTopic";
const COMPACTED_TO: &str = "pulsar/compactedTo";
const BUCKET_KEY: &str = "pulsar/delayedIndexBucketKey";
const BUCKET_TOPIC: &str = "pulsar/delayedIndexTopic";
const BUCKET_CURSOR: &str = "pulsar/delayedIndexCursor";
/// Controls replica placement and says nothing about the owner.
const PLACEMENT: &str = "EnsemblePlacementPolicyConfig";

/// The owner of a ledger and the nodes that would reference it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ownership {
    /// The owning topic, cursor or schema.
    pub owner: LedgerOwner,
    /// Full paths in the metadata store, outermost first. Never empty.
    pub nodes: Vec<(GuardKind, String)>,
    /// The topic's path below `/managed-ledgers/`.
    pub managed_ledger: String,
}

impl Ownership {
    /// The nodes that show that the topic exists. A schema belongs to all partitions of a topic.
    pub(super) fn topic_paths(&self) -> Vec<String> {
        let path = format!("/managed-ledgers/{}", self.managed_ledger);
        let partition = (self.owner.kind == OwnedKind::Schema).then(|| format!("{path}-partition-0"));
        [path].into_iter().chain(partition).collect()
    }
}

/// Identifies the Pulsar resource that owns a ledger.
///
/// # Errors
/// If the custom metadata is empty, belongs to another application or is not recognised.
pub fn identify_owner(ledger: &LedgerMetadata) -> Result<Ownership, Marks> {
    let unknown = |why: String| Err(Marks::Unknown { why });
    let mut keys: Vec<&str> =
        ledger.custom.iter().map(|(key, _)| key.as_str()).filter(|key| *key != PLACEMENT).collect();
    keys.sort_unstable();
    if keys.is_empty() {
        return Err(Marks::None);
    }
    if let Some(pair) = keys.windows(2).find(|pair| pair[0] == pair[1]) {
        return unknown(format!("duplicate custom metadata key {:?}", pair[0]));
    }
    let Some(application) = custom_text(ledger, APPLICATION)? else {
        return unknown(format!("the custom metadata has the keys {keys:?} but no application"));
    };
    if application != "pulsar" {
        return Err(Marks::Other { application: application.to_owned() });
    }
    let component = custom_text(ledger, COMPONENT)?.unwrap_or_default();
    let (kind, known): (_, &[&str]) = match component {
        "managed-ledger" if keys.contains(&CURSOR) => (OwnedKind::Cursor, &[MANAGED_LEDGER, CURSOR]),
        "managed-ledger" => (OwnedKind::Data, &[MANAGED_LEDGER]),
        "schema" => (OwnedKind::Schema, &[SCHEMA]),
        "compacted-ledger" => (OwnedKind::Compacted, &[COMPACTED_TOPIC, COMPACTED_TO]),
        "delayed-index-bucket" => (OwnedKind::DelayedBucket, &[BUCKET_KEY, BUCKET_TOPIC, BUCKET_CURSOR]),
        other => return unknown(format!("unknown Pulsar component {other:?}")),
    };
    if let Some(key) = keys.iter().find(|key| ![APPLICATION, COMPONENT].contains(*key) && !known.contains(*key)) {
        return unknown(format!("unknown custom metadata key {key:?} for component {component}"));
    }
    let required = |key| {
        custom_text(ledger, key)?.ok_or_else(|| Marks::Unknown {
            why: format!("component {component} lacks the custom metadata key {key:?}"),
        })
    };
    match kind {
        OwnedKind::Data => topic_ownership(kind, required(MANAGED_LEDGER)?.to_owned(), None),
        OwnedKind::Cursor => topic_ownership(kind, required(MANAGED_LEDGER)?.to_owned(), Some(required(CURSOR)?)),
        OwnedKind::Schema => schema_ownership(required(SCHEMA)?),
        OwnedKind::Compacted => {
            topic_ownership(kind, managed_ledger_of(required(COMPACTED_TOPIC)?)?, Some("__compaction"))
        }
        OwnedKind::DelayedBucket => {
            required(BUCKET_KEY)?;
            topic_ownership(kind, managed_ledger_of(required(BUCKET_TOPIC)?)?, Some(required(BUCKET_CURSOR)?))
        }
    }
}

fn custom_text<'l>(ledger: &'l LedgerMetadata, key: &str) -> Result<Option<&'l str>, Marks> {
    let Some((_, value)) = ledger.custom.iter().find(|(known, _)| known == key) else { return Ok(None) };
    std::str::from_utf8(value)
        .map(Some)
        .map_err(|_| Marks::Unknown { why: format!("the value of custom metadata key {key:?} is not UTF-8") })
}

/// Converts a full topic name to its path below `/managed-ledgers/`. A name with a further `/` is rejected as
/// ambiguous: it is either a name from before Pulsar 2.0 or an old local name that contains a slash.
fn managed_ledger_of(topic: &str) -> Result<String, Marks> {
    let unknown = || Marks::Unknown { why: format!("unrecognised topic name {topic:?}") };
    let rest = topic.strip_prefix("persistent://").ok_or_else(unknown)?;
    match rest.split('/').collect::<Vec<_>>().as_slice() {
        [tenant, namespace, local] => Ok(format!("{tenant}/{namespace}/persistent/{}", encode(local))),
        _ => Err(unknown()),
    }
}

fn parse_owner(kind: OwnedKind, managed_ledger: &str, cursor: Option<&str>) -> Result<LedgerOwner, Marks> {
    let unknown = || Marks::Unknown { why: format!("unrecognised managed ledger name {managed_ledger:?}") };
    let name = SegmentName::of_managed_ledger(managed_ledger)
        .map(|segment| segment.topic)
        .or_else(|| TopicName::of_managed_ledger(managed_ledger))
        .filter(|name| name.class != TopicClass::UnknownName)
        .ok_or_else(unknown)?;
    let cursor = cursor.map(str::to_owned);
    Ok(LedgerOwner { kind, topic: name.subject(), namespace: name.namespace, class: name.class, cursor })
}

fn topic_ownership(kind: OwnedKind, managed_ledger: String, cursor: Option<&str>) -> Result<Ownership, Marks> {
    let owner = parse_owner(kind, &managed_ledger, cursor)?;
    let topic = format!("/managed-ledgers/{managed_ledger}");
    let mut nodes = vec![(GuardKind::Topic, topic.clone())];
    match cursor {
        Some("") => return Err(Marks::Unknown { why: "the cursor name in the custom metadata is empty".to_owned() }),
        // A cursor ledger carries the name of the cursor's node, which is already encoded.
        Some(node) if kind == OwnedKind::Cursor => {
            if node.contains('/') {
                return Err(Marks::Unknown { why: format!("invalid cursor node name {node:?}") });
            }
            nodes.push((GuardKind::Cursor, format!("{topic}/{node}")));
        }
        Some(cursor) => nodes.push((GuardKind::Cursor, format!("{topic}/{}", encode(cursor)))),
        None => {}
    }
    Ok(Ownership { owner, nodes, managed_ledger })
}

/// `id` is `tenant/namespace/encoded-name`. Before Pulsar 2.0, a cluster name follows the tenant.
fn schema_ownership(id: &str) -> Result<Ownership, Marks> {
    let unknown = || Marks::Unknown { why: format!("unrecognised schema ID {id:?}") };
    let (namespace, encoded) = id.rsplit_once('/').ok_or_else(unknown)?;
    let managed_ledger = format!("{namespace}/persistent/{encoded}");
    let owner = parse_owner(OwnedKind::Schema, &managed_ledger, None)?;
    let nodes = vec![(GuardKind::Schema, format!("/schemas/{id}"))];
    Ok(Ownership { owner, nodes, managed_ledger })
}

#[cfg(test)]
mod tests {
    use trimtab_events::{LedgerContent, LedgerStage};

    use super::*;

    fn ledger(custom: &[(&str, &str)]) -> LedgerMetadata {
        let content = LedgerContent { state: LedgerStage::Open, entries: None, bytes: None, created_ms: None };
        let custom = custom.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec())).collect();
        LedgerMetadata { content, custom }
    }

    fn pulsar(component: &str, more: &[(&str, &str)]) -> Result<Ownership, Marks> {
        let mut all = vec![("component", component), ("application", "pulsar")];
        all.extend(more);
        identify_owner(&ledger(&all))
    }

    fn nodes(owned: &Ownership) -> Vec<&str> {
        owned.nodes.iter().map(|(_, path)| path.as_str()).collect()
    }

    #[test]
    fn all_five_ledger_kinds_are_identified() {
        let data = pulsar("managed-ledger", &[(MANAGED_LEDGER, "t/n/persistent/a%2Fb")]).unwrap();
        assert_eq!((data.owner.kind, data.owner.topic.as_str()), (OwnedKind::Data, "persistent://t/n/a/b"));
        assert_eq!(nodes(&data), ["/managed-ledgers/t/n/persistent/a%2Fb"]);
        let name = "t/n/persistent/x-partition-1-partition-2";
        let cursor =
            pulsar("managed-ledger", &[(MANAGED_LEDGER, name), (CURSOR, "a+b%2F%C3%BC"), (PLACEMENT, "{}")]).unwrap();
        assert_eq!(nodes(&cursor)[1], format!("/managed-ledgers/{name}/a+b%2F%C3%BC"));
        let schema = pulsar("schema", &[(SCHEMA, "t/n/x+y")]).unwrap();
        assert_eq!((nodes(&schema), schema.owner.topic.as_str()), (vec!["/schemas/t/n/x+y"], "persistent://t/n/x y"));
        let compacted = [(COMPACTED_TOPIC, "persistent://t/n/x y"), (COMPACTED_TO, "\u{1}")];
        let compacted = pulsar("compacted-ledger", &compacted).unwrap();
        let path = "/managed-ledgers/t/n/persistent/x+y";
        assert_eq!(nodes(&compacted), [path, &format!("{path}/__compaction")]);
        let bucket = [(BUCKET_KEY, "k"), (BUCKET_TOPIC, "persistent://t/n/x y"), (BUCKET_CURSOR, "s")];
        let bucket = pulsar("delayed-index-bucket", &bucket).unwrap();
        assert_eq!(nodes(&bucket), [path, &format!("{path}/s")]);
    }

    #[test]
    fn legacy_names_are_classified_and_malformed_names_rejected() {
        let class = |ml: &str| pulsar("managed-ledger", &[(MANAGED_LEDGER, ml)]).map(|owned| owned.owner.class);
        assert_eq!(class("p/c/n/persistent/x"), Ok(TopicClass::LegacyName));
        assert_eq!(class("pulsar/system/persistent/__transaction_log_0"), Ok(TopicClass::System));
        for odd in
            ["t/n/persistent/a%2fb", "t/n/persistent/a/b", "t/n/x", "", "t/n/non-persistent/x", "t/n/persistent/"]
        {
            assert!(class(odd).is_err(), "{odd}");
        }
    }

    #[test]
    fn unrecognised_metadata_has_no_pulsar_owner() {
        assert_eq!(identify_owner(&ledger(&[])), Err(Marks::None));
        assert_eq!(identify_owner(&ledger(&[(PLACEMENT, "{}")])), Err(Marks::None));
        let other = Marks::Other { application: "backup".into() };
        assert_eq!(identify_owner(&ledger(&[("application", "backup"), ("component", "schema")])), Err(other));
        let unknown = |result: Result<Ownership, Marks>| matches!(result, Err(Marks::Unknown { .. }));
        let ml = (MANAGED_LEDGER, "t/n/persistent/x");
        assert!(unknown(identify_owner(&ledger(&[("component", "managed-ledger"), ml]))));
        assert!(unknown(pulsar("managed-ledger", &[])));
        assert!(unknown(pulsar("managed-ledger", &[ml, ("mine", "1")])));
        assert!(unknown(pulsar("managed-ledger", &[ml, ml])));
        assert!(unknown(pulsar("functions", &[ml])));
        assert!(unknown(pulsar("schema", &[ml])));
        assert!(unknown(pulsar("managed-ledger", &[ml, (CURSOR, "")])));
        assert!(unknown(pulsar("compacted-ledger", &[(COMPACTED_TOPIC, "persistent://p/c/n/x")])));
        assert!(unknown(pulsar("delayed-index-bucket", &[(BUCKET_TOPIC, "persistent://t/n/x"), (BUCKET_CURSOR, "s")])));
        let binary = LedgerMetadata { custom: vec![("application".into(), vec![0xff])], ..ledger(&[]) };
        assert!(unknown(identify_owner(&binary)));
    }
}
