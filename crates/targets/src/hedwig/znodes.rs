//! Decodes the values of Hedwig's ZooKeeper nodes.
//!
//! Source: Hedwig 4.3.2's `ZkMetadataManagerFactory`, `HubInfo`, `HubLoad`, `FactoryLayout` and
//! `SubscriptionStateUtils`. Values that are ambiguous, or that a hub could not read, are rejected.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use prost::Message;

use super::proto;
use crate::Undecodable;
use crate::decode::undecodable;

/// The largest message ID. Hubs use signed 64-bit integers.
pub const MAX_ID: u64 = i64::MAX as u64;

/// A message ID with its original encoding, which includes the positions of other regions and is sent back unchanged.
#[derive(Clone, PartialEq, Eq)]
pub struct MessageId {
    local: u64,
    raw: Bytes,
}

impl MessageId {
    /// Decodes a `MessageSeqId`. A missing local component counts as 0.
    ///
    /// # Errors
    /// If the value is corrupt, or the ID exceeds [`MAX_ID`].
    pub fn decode(raw: Bytes) -> Result<MessageId, Undecodable> {
        let seq = proto::MessageSeqId::decode(raw.clone()).map_err(|e| undecodable(format!("message id: {e}")))?;
        Ok(MessageId { local: local(&seq)?, raw })
    }

    /// The sequence number in this region. The first message is 1, and 0 is the position before it.
    pub fn local(&self) -> u64 {
        self.local
    }

    /// The original encoding.
    pub fn raw(&self) -> &Bytes {
        &self.raw
    }
}

impl fmt::Debug for MessageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MessageId({})", self.local)
    }
}

/// The validated local component of a message ID.
pub(super) fn local(seq: &proto::MessageSeqId) -> Result<u64, Undecodable> {
    match seq.local.unwrap_or(0) {
        id if id > MAX_ID => Err(undecodable(format!("message ID {id} is out of range"))),
        id => Ok(id),
    }
}

/// The messages that one ledger of a topic holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LedgerRange {
    /// The ledger ID.
    pub ledger: i64,
    /// The first message. Releases before 4.2 do not write it.
    pub start: Option<u64>,
    /// The last message. Absent while the ledger is open.
    pub end: Option<MessageId>,
}

/// Decodes a topic's `ledgers` node. The ranges are in message order, and all but the last have an end.
///
/// # Errors
/// If the value is corrupt, an open range is not the last, the ranges are out of order, or a ledger is listed twice.
pub fn ledger_ranges(value: &[u8]) -> Result<Vec<LedgerRange>, Undecodable> {
    let raw = proto::LedgerRanges::decode(value).map_err(undecodable)?;
    let count = raw.ranges.len();
    let mut ranges = Vec::with_capacity(count);
    let mut previous_end = 0;
    for (index, range) in raw.ranges.into_iter().enumerate() {
        let id = range.ledger_id.ok_or_else(|| undecodable(format!("range {index} has no ledger ID")))?;
        let ledger =
            i64::try_from(id).map_err(|_| undecodable(format!("range {index} has the invalid ledger ID {id}")))?;
        let end = range.end_seq_id_included.map(MessageId::decode).transpose()?;
        if end.is_none() && index + 1 < count {
            return Err(undecodable(format!("ledger {ledger} has no end and is not the last")));
        }
        let start = range.start_seq_id_included;
        if let Some(start) = start.filter(|start| *start <= previous_end || *start > MAX_ID) {
            return Err(undecodable(format!(
                "ledger {ledger} starts at message {start}, but the previous ledger ends at {previous_end}"
            )));
        }
        if let Some(end) = &end {
            if end.local < start.unwrap_or(previous_end + 1) {
                return Err(undecodable(format!("ledger {ledger} ends at {}, before it starts", end.local)));
            }
            previous_end = end.local;
        }
        ranges.push(LedgerRange { ledger, start, end });
    }
    let mut ids: Vec<i64> = ranges.iter().map(|range| range.ledger).collect();
    ids.sort_unstable();
    if let Some(pair) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(undecodable(format!("ledger {} is listed twice", pair[0])));
    }
    Ok(ranges)
}

/// The decoded value of a subscriber's node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The last consumed message.
    pub pointer: u64,
    /// The most messages that the hub keeps for the subscriber. 0 means unlimited.
    pub bound: u32,
    /// The most delivered but unconsumed messages. 0 means the hub's own limit.
    pub window: u32,
    /// The Java class of the message filter.
    pub filter: Option<String>,
}

/// Decodes a subscriber's node, in the current format or the one from before 4.2.
///
/// # Errors
/// If the value is corrupt or has no position. A subscriber with a slash in its name leaves an empty node, which is
/// also an error.
pub fn subscription(value: &[u8]) -> Result<Subscription, Undecodable> {
    if value.is_empty() {
        return Err(undecodable("the value is empty; a subscriber with a slash in its name leaves such a node behind"));
    }
    let current = proto::SubscriptionData::decode(value);
    let (state, preferences) = match current {
        Ok(proto::SubscriptionData { state: Some(state), preferences }) if state.msg_id.is_some() => {
            (state, preferences.unwrap_or_default())
        }
        current => {
            let state = proto::SubscriptionState::decode(value).map_err(|old| match current {
                Ok(_) => undecodable("the value has no position"),
                Err(e) => undecodable(format!("{e}; in the format from before 4.2: {old}")),
            })?;
            (state, proto::SubscriptionPreferences::default())
        }
    };
    let position = state.msg_id.ok_or_else(|| undecodable("the value has no position"))?;
    Ok(Subscription {
        pointer: local(&position)?,
        bound: preferences.message_bound.or(state.message_bound).unwrap_or(0),
        window: preferences.message_window_size.unwrap_or(0),
        filter: preferences.message_filter.filter(|class| !class.is_empty()),
    })
}

/// A hub's address, written as `host:port:sslport`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct HubAddress {
    /// The host name or IP address. Hubs announce IP addresses.
    pub host: String,
    /// The plaintext port.
    pub port: u16,
    /// The TLS port. Hubs announce it even if TLS is disabled.
    pub tls_port: Option<u16>,
}

impl HubAddress {
    /// `host:port`, which identifies the hub.
    pub fn plain(&self) -> String {
        format!("{}:{}", self.host, self.port)
    }
}

impl FromStr for HubAddress {
    type Err = Undecodable;

    fn from_str(text: &str) -> Result<HubAddress, Undecodable> {
        let invalid = || undecodable(format!("invalid hub address {text:?}; expected host:port:sslport"));
        let mut parts = text.split(':');
        let (host, port, tls, more) = (parts.next(), parts.next(), parts.next(), parts.next());
        let host =
            host.filter(|host| !host.is_empty() && !host.contains(|c: char| c.is_whitespace() || c.is_control()));
        let (Some(host), Some(port), None) = (host, port, more) else { return Err(invalid()) };
        Ok(HubAddress {
            host: host.to_owned(),
            port: port.parse().map_err(|_| invalid())?,
            tls_port: tls.map(|port| port.parse().map_err(|_| invalid())).transpose()?,
        })
    }
}

impl fmt::Display for HubAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)?;
        self.tls_port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}

/// The decoded value of a topic's `hub` node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubInfo {
    /// The owner's address.
    pub address: HubAddress,
    /// The creation zxid of the hub's node below `hosts`. Older releases do not write it.
    pub registered_zxid: Option<i64>,
}

/// Decodes a topic's `hub` node, in protobuf's text format or as a bare address.
///
/// # Errors
/// If the value has neither format.
pub fn hub_info(value: &[u8]) -> Result<HubInfo, Undecodable> {
    let text = utf8(value)?;
    if !text.starts_with("hostname") {
        return Ok(HubInfo { address: text.trim().parse()?, registered_zxid: None });
    }
    let mut info = (None, None);
    for (field, value) in text_fields(text)? {
        match field {
            "hostname" => info.0 = Some(value.parse::<HubAddress>()?),
            "czxid" => info.1 = Some(number(field, &value)?),
            _ => {}
        }
    }
    match info {
        (Some(address), Some(registered)) => Ok(HubInfo { address, registered_zxid: Some(registered) }),
        _ => Err(undecodable("hostname or czxid is missing")),
    }
}

/// Decodes the topic count in a hub's node below `hosts`, in protobuf's text format or as a bare number.
///
/// # Errors
/// If the value has neither format.
pub fn hub_load(value: &[u8]) -> Result<u64, Undecodable> {
    let text = utf8(value)?;
    if !text.starts_with("numTopics") {
        return text.trim().parse().map_err(|e| undecodable(format!("load {:?}: {e}", text.trim())));
    }
    let fields = text_fields(text)?;
    let found =
        fields.iter().find(|(field, _)| *field == "numTopics").ok_or_else(|| undecodable("numTopics is missing"))?;
    found.1.parse().map_err(|e| undecodable(format!("numTopics {:?}: {e}", found.1)))
}

/// The metadata manager of a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layout {
    /// The Java class of the metadata manager's factory.
    pub manager: String,
    /// The manager's version.
    pub version: i64,
}

impl Layout {
    pub(super) fn check_supported(&self) -> Result<(), Undecodable> {
        match (self.manager.as_str(), self.version) {
            (ZK_MANAGER, 1) => Ok(()),
            (manager, version) => Err(undecodable(format!(
                "unsupported metadata manager {manager} version {version}; only {ZK_MANAGER} version 1 is supported"
            ))),
        }
    }
}

/// The supported metadata manager, at version 1. It keeps everything in ZooKeeper.
pub const ZK_MANAGER: &str = "org.apache.hedwig.server.meta.ZkMetadataManagerFactory";

/// Decodes a region's `LAYOUT` node.
///
/// # Errors
/// If the value is corrupt.
pub fn layout(value: &[u8]) -> Result<Layout, Undecodable> {
    let mut layout = (None, None);
    for (field, value) in text_fields(utf8(value)?)? {
        match field {
            "managerImpl" => layout.0 = Some(value),
            "managerVersion" => layout.1 = Some(number(field, &value)?),
            _ => {}
        }
    }
    match layout {
        (Some(manager), Some(version)) => Ok(Layout { manager, version }),
        _ => Err(undecodable("managerImpl or managerVersion is missing")),
    }
}

fn utf8(value: &[u8]) -> Result<&str, Undecodable> {
    std::str::from_utf8(value).map_err(|e| undecodable(format!("the value is not UTF-8: {e}")))
}

fn number(field: &str, value: &str) -> Result<i64, Undecodable> {
    value.parse().ok().filter(|n| *n >= 0).ok_or_else(|| undecodable(format!("{field} {value:?} is not a number")))
}

/// Parses a flat message in protobuf's text format: `name: value` pairs, where a value is a token or a quoted string.
fn text_fields(text: &str) -> Result<Vec<(&str, String)>, Undecodable> {
    let mut fields = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once(':').ok_or_else(|| undecodable("a field without a value"))?;
        let name = name.trim_end();
        if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
            return Err(undecodable(format!("invalid field name {name:?}")));
        }
        let after = after.trim_start();
        let value = if after.starts_with('"') {
            let (value, end) = parse_quoted(after)?;
            rest = &after[end..];
            value
        } else {
            let end = after.find(char::is_whitespace).unwrap_or(after.len());
            rest = &after[end..];
            after[..end].to_owned()
        };
        fields.push((name, value));
        rest = rest.trim_start();
    }
    Ok(fields)
}

/// Parses the quoted string at the start of `text`, and returns it with its end offset. Java writes octal escapes for
/// everything except printable ASCII.
fn parse_quoted(text: &str) -> Result<(String, usize), Undecodable> {
    let bytes = text.as_bytes();
    let mut out = Vec::new();
    let mut at = 1;
    while let Some(byte) = bytes.get(at) {
        at += 1;
        match byte {
            b'"' => {
                let value = String::from_utf8(out).map_err(|e| undecodable(format!("a string is not UTF-8: {e}")))?;
                return Ok((value, at));
            }
            b'\\' => {
                let digits = bytes[at..].iter().take(3).take_while(|b| matches!(b, b'0'..=b'7')).count();
                if digits > 0 {
                    let code = bytes[at..at + digits].iter().fold(0_u32, |code, b| code * 8 + u32::from(b - b'0'));
                    out.push(
                        u8::try_from(code)
                            .map_err(|_| undecodable(format!("octal escape {code:o} is out of range")))?,
                    );
                    at += digits;
                    continue;
                }
                let escaped = *bytes.get(at).ok_or_else(|| undecodable("a string ends inside an escape sequence"))?;
                out.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'"' | b'\\' | b'\'' => escaped,
                    other => return Err(undecodable(format!("unknown escape sequence \\{}", char::from(other)))),
                });
                at += 1;
            }
            other => out.push(*other),
        }
    }
    Err(undecodable("unterminated string"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::hedwig::hex;

    #[test]
    fn subscriber_values_are_decoded_in_both_formats() {
        let at = |pointer, bound| Subscription { pointer, bound, window: 0, filter: None };
        for (bytes, expected) in [
            ("0a 04 0a 02 08 00 12 00", at(0, 0)),
            ("0a 04 0a 02 08 46 12 00", at(70, 0)),
            // before 4.2
            ("0a 02 08 07 10 00", at(7, 0)),
            ("0a 02 08 07", at(7, 0)),
            ("0a 02 08 07 10 32", at(7, 50)),
            ("0a 00", at(0, 0)),
            // a bound in the preferences, and a window
            ("0a 04 0a 02 08 07 12 02 10 32", at(7, 50)),
            ("0a 04 0a 02 08 07 12 02 20 0a", Subscription { window: 10, ..at(7, 0) }),
            // no local component
            ("0a 02 0a 00", at(0, 0)),
        ] {
            assert_eq!(subscription(&hex(bytes)).as_ref(), Ok(&expected), "{bytes}");
        }
        let value = hex("0a 04 0a 02 08 46 12 00");
        assert_eq!(proto::SubscriptionData::decode(value.as_slice()).unwrap().encode_to_vec(), value);
        let old = hex("0a 02 08 07 10 00");
        assert_eq!(proto::SubscriptionState::decode(old.as_slice()).unwrap().encode_to_vec(), old);
    }

    #[test]
    fn invalid_subscriber_values_are_rejected() {
        for bytes in [
            "",
            "12 00",
            "0a 00 12 00",
            "ff fe 6e 6f",
            "0a 04 0a 02 08",
            // 2^63
            "0a 0d 0a 0b 08 80 80 80 80 80 80 80 80 80 01 12 00",
        ] {
            assert!(subscription(&hex(bytes)).is_err(), "{bytes}");
        }
    }

    #[test]
    fn ledger_ranges_round_trip() {
        let value = hex("0a 04 08 05 18 01");
        let range = LedgerRange { ledger: 5, start: Some(1), end: None };
        assert_eq!(ledger_ranges(&value), Ok(vec![range]));
        assert_eq!(proto::LedgerRanges::decode(value.as_slice()).unwrap().encode_to_vec(), value);
        assert_eq!(ledger_ranges(&[]), Ok(vec![]));
    }

    #[test]
    fn range_end_keeps_its_original_encoding() {
        // local 9, region "r" at 4, and a field that this version does not know
        let end = hex("08 09 12 05 0a 01 72 10 04 78 01");
        let mut value = vec![0x0a, 4 + end.len() as u8, 0x08, 0x05, 0x12, end.len() as u8];
        value.extend_from_slice(&end);
        let ranges = ledger_ranges(&value).unwrap();
        let read = ranges[0].end.as_ref().unwrap();
        assert_eq!((read.local(), read.raw().as_ref()), (9, end.as_slice()));
    }

    fn ranges(of: &[(u64, Option<u64>, Option<u64>)]) -> Vec<u8> {
        let ranges = of.iter().map(|(ledger, start, end)| proto::LedgerRange {
            ledger_id: Some(*ledger),
            start_seq_id_included: *start,
            end_seq_id_included: end
                .map(|end| proto::MessageSeqId { local: Some(end), remote: vec![] }.encode_to_vec().into()),
        });
        proto::LedgerRanges { ranges: ranges.collect() }.encode_to_vec()
    }

    #[test]
    fn inconsistent_ranges_are_rejected() {
        assert!(ledger_ranges(&ranges(&[(1, None, Some(20)), (2, None, Some(40)), (3, None, None)])).is_ok());
        assert!(ledger_ranges(&ranges(&[(1, Some(21), Some(40)), (2, Some(41), None)])).is_ok());
        for invalid in [
            // open, and not the last
            ranges(&[(1, Some(1), None), (2, Some(21), None)]),
            // not in order
            ranges(&[(1, Some(21), Some(40)), (2, Some(1), Some(20))]),
            ranges(&[(1, None, Some(40)), (2, None, Some(20))]),
            ranges(&[(1, None, Some(40)), (2, None, Some(40))]),
            ranges(&[(1, Some(1), Some(40)), (2, Some(40), None)]),
            ranges(&[(1, Some(5), Some(4))]),
            ranges(&[(1, Some(0), None)]),
            ranges(&[(1, None, Some(0))]),
            // twice
            ranges(&[(1, Some(1), Some(20)), (1, Some(21), None)]),
            // out of range
            ranges(&[(1, Some(1), Some(MAX_ID + 1))]),
            ranges(&[(u64::MAX, Some(1), Some(2))]),
            // no ledger
            hex("0a 02 18 01"),
            b"\xff\xfe not a protobuf".to_vec(),
        ] {
            assert!(ledger_ranges(&invalid).is_err(), "{invalid:02x?}");
        }
        assert!(ledger_ranges(&ranges(&[(1, Some(1), Some(MAX_ID)), (2, None, None)])).is_ok());
    }

    #[test]
    fn hub_info_and_load_are_decoded_in_both_formats() {
        let info = hub_info(b"hostname: \"127.0.0.1:17021:17041\"\nczxid: 29\n").unwrap();
        assert_eq!(info.address.to_string(), "127.0.0.1:17021:17041");
        assert_eq!((info.address.plain(), info.registered_zxid), ("127.0.0.1:17021".to_owned(), Some(29)));
        let old = hub_info(b"10.0.0.1:4080:9876").unwrap();
        assert_eq!((old.address.tls_port, old.registered_zxid), (Some(9876), None));
        for invalid in [
            "",
            "hostname: \"a:1:2\"\n",
            "czxid: 1\n",
            "a",
            "a:x:1",
            ":1:2",
            "a:1:2:3",
            "a:70000",
            "hostname: \"a:1:2",
            "a b:1",
        ] {
            assert!(hub_info(invalid.as_bytes()).is_err(), "{invalid}");
        }
        assert_eq!(hub_load(b"numTopics: 3\n"), Ok(3));
        assert_eq!(hub_load(b"17"), Ok(17));
        assert!(hub_load(b"numTopics: x\n").is_err() && hub_load(b"").is_err());
    }

    #[test]
    fn layout_needs_manager_and_version() {
        let value = b"managerImpl: \"org.apache.hedwig.server.meta.ZkMetadataManagerFactory\"\nmanagerVersion: 1\n";
        assert_eq!(layout(value), Ok(Layout { manager: ZK_MANAGER.to_owned(), version: 1 }));
        assert!(layout(b"managerVersion: 1\n").is_err() && layout(b"").is_err() && layout(b"{}").is_err());
    }

    #[test]
    fn text_strings_are_unescaped() {
        let text = r#"a: "q\"\\\303\251\n" b_2:7"#;
        assert_eq!(text_fields(text).unwrap(), [("a", "q\"\\é\n".to_owned()), ("b_2", "7".to_owned())]);
        for invalid in [r#"a: "\"#, r#"a: "\777""#, r#"a: "\q""#, r#"a: "\377""#, "a", ": 1", "a b: 1"] {
            assert!(text_fields(invalid).is_err(), "{invalid}");
        }
    }

    proptest! {
        #[test]
        fn decoders_never_panic_on_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = (ledger_ranges(&bytes), subscription(&bytes), hub_info(&bytes), hub_load(&bytes), layout(&bytes));
        }

        #[test]
        fn decoders_never_panic_on_text(text in "(hostname|czxid|numTopics|managerImpl)?[:\" \\\\0-9a-z\n]{0,40}") {
            let _ = (hub_info(text.as_bytes()), hub_load(text.as_bytes()), layout(text.as_bytes()));
        }
    }
}
