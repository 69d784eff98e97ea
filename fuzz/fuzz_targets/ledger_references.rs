//! Decodes arbitrary bytes as metadata that references a ledger or identifies its owner. Decoding never panics, and
//! rejects unknown fields instead of skipping them, because they could reference a ledger.
#![no_main]

use libfuzzer_sys::fuzz_target;
use trimtab_events::{GuardKind, LedgerContent, LedgerStage, Marks};
use trimtab_targets::Undecodable;
use trimtab_targets::bookkeeper::{
    LedgerMetadata, full_metadata, hedwig_ranges, identify_owner, ledger_metadata, log_allocation, log_segment,
    schema_locator,
};
use trimtab_targets::pulsar::{TopicName, cursor_info, cursor_references, managed_ledger_info, topic_references};

/// A protobuf field that no format has, with a one-byte value.
const UNKNOWN_FIELD: [u8; 2] = [15 << 3, 1];

/// Asserts that `decode` rejects the value with a field that a later version might add. Compressed values are skipped,
/// because an appended field would not be part of their message.
fn assert_rejects_unknown_field<T>(data: &[u8], decode: fn(&[u8]) -> Result<T, Undecodable>) {
    if !data.starts_with(b"\x47\x78") {
        assert!(decode(&[data, &UNKNOWN_FIELD].concat()).is_err());
    }
}

fn check_owner(ledger: &LedgerMetadata) {
    let Ok(ownership) = identify_owner(ledger) else { return };
    let name = TopicName::of_managed_ledger(&ownership.managed_ledger).expect("an owner has a valid topic name");
    assert_eq!((name.subject(), &name.namespace), (ownership.owner.topic, &ownership.owner.namespace));
    let (kind, first) = &ownership.nodes[0];
    match kind {
        GuardKind::Schema => assert!(first.starts_with("/schemas/") && ownership.nodes.len() == 1),
        GuardKind::Topic => assert_eq!(*first, format!("/managed-ledgers/{}", ownership.managed_ledger)),
        GuardKind::Cursor => panic!("a cursor without its topic"),
    }
    for (kind, path) in &ownership.nodes[1..] {
        let cursor =
            path.strip_prefix(first).and_then(|rest| rest.strip_prefix('/')).expect("a cursor is below its topic");
        assert!(*kind == GuardKind::Cursor && !cursor.is_empty() && !cursor.contains('/'));
    }
    // An additional, unknown property makes the owner unknown.
    let mut marked = ledger.clone();
    marked.custom.push(("plans".to_owned(), Vec::new()));
    assert!(matches!(identify_owner(&marked), Err(Marks::Unknown { .. })));
}

fuzz_target!(|data: &[u8]| {
    if let Ok(ledger) = full_metadata(data) {
        assert_eq!(ledger_metadata(data), Ok(ledger.content.into()));
        check_owner(&ledger);
    }
    // Also read the input as `key=value` lines of custom properties, so that it does not need to be valid ledger
    // metadata.
    let pair = |line: &[u8]| {
        let at = line.iter().position(|byte| *byte == b'=')?;
        Some((String::from_utf8(line[..at].to_vec()).ok()?, line[at + 1..].to_vec()))
    };
    let content = LedgerContent { state: LedgerStage::Open, entries: None, bytes: None, created_ms: None };
    check_owner(&LedgerMetadata { content, custom: data.split(|byte| *byte == b'\n').filter_map(pair).collect() });
    if let Ok(references) = topic_references(data) {
        let list = managed_ledger_info(data).expect("a topic with readable references can be decoded");
        assert!(list.ledgers.iter().map(|ledger| ledger.id).eq(references.iter().map(|(id, _)| *id)));
        assert_rejects_unknown_field(data, topic_references);
    }
    if let Ok(references) = cursor_references(data) {
        let cursor = cursor_info(data).expect("a cursor with readable references can be decoded");
        assert_eq!(references.positions, cursor.cursor_ledger);
        assert!(references.compacted.iter().chain(&references.buckets).all(|id| *id >= 0));
        assert_rejects_unknown_field(data, cursor_references);
    }
    if let Ok(references) = schema_locator(data) {
        assert!(!references.is_empty() && references[0] >= 0 && references.is_sorted_by(|a, b| a < b));
        assert_rejects_unknown_field(data, schema_locator);
    }
    if let Ok(references) = hedwig_ranges(data) {
        assert!(references.iter().all(|id| *id >= 0));
        assert_rejects_unknown_field(data, hedwig_ranges);
    }
    if let Ok(references) = log_segment(data) {
        assert!(references >= 0);
    }
    let _ = log_allocation(data);
});
