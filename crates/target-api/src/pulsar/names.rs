//! Canonical Pulsar topic names and the paths of their metadata. A name with an unknown format is classified as such,
//! and its topic is kept.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use trimtab_events::TopicClass;
use trimtab_events::names::Naming;

const PARTITION: &str = "-partition-";
/// The system topics of a namespace. `__change_events` is first, because a broker reads it to load any of the others.
pub const SYSTEM: [&str; 4] = [
    "__change_events",
    "__transaction_buffer_snapshot",
    "__transaction_buffer_snapshot_segments",
    "__transaction_buffer_snapshot_indexes",
];

/// A parsed topic name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicName {
    /// `tenant/namespace` (`property/cluster/namespace` before Pulsar 2.0).
    pub namespace: String,
    /// The decoded local name.
    pub local: String,
    /// The partition's index.
    pub partition: Option<u32>,
    /// The kind of topic.
    pub class: TopicClass,
}

impl TopicName {
    /// Parses a node's path below `/managed-ledgers/`: `tenant/namespace/persistent/encoded-name`.
    pub fn of_managed_ledger(path: &str) -> Option<TopicName> {
        let mut parts = [""; 5];
        let mut count = 0;
        for part in path.split('/') {
            *parts.get_mut(count)? = part;
            count += 1;
        }
        let parts = &parts[..count];
        let domain = count.checked_sub(2)?;
        if !(domain == 2 || domain == 3) || parts[domain] != "persistent" || parts.iter().any(|part| part.is_empty()) {
            return None;
        }
        let encoded = parts[domain + 1];
        let namespace = path[..path.len() - encoded.len() - "/persistent/".len()].to_owned();
        if encoded.bytes().all(is_unescaped) {
            return Some(TopicName::of_parts(namespace, encoded.to_owned()));
        }
        // With a non-canonical spelling, trimtab would see two topics where the broker sees one.
        let Some(local) = decode(encoded).filter(|local| encode(local) == encoded) else {
            return Some(TopicName {
                namespace,
                local: encoded.to_owned(),
                partition: None,
                class: TopicClass::UnknownName,
            });
        };
        Some(TopicName::of_parts(namespace, local))
    }

    /// Parses `persistent://tenant/namespace/topic`, with or without the scheme.
    pub fn of_subject(subject: &str) -> Option<TopicName> {
        let rest = Naming::Pulsar.path(subject)?;
        let mut parts = rest.splitn(3, '/');
        let (tenant, namespace, local) = (parts.next()?, parts.next()?, parts.next()?);
        if tenant.is_empty() || namespace.is_empty() || local.is_empty() {
            return None;
        }
        Some(TopicName::of_parts(format!("{tenant}/{namespace}"), local.to_owned()))
    }

    fn of_parts(namespace: String, local: String) -> TopicName {
        let partition = partition_of(&local);
        let class = class_of(&namespace, &local, partition.is_some());
        TopicName { namespace, local, partition, class }
    }

    /// `persistent://tenant/namespace/topic`.
    pub fn subject(&self) -> String {
        format!("persistent://{}/{}", self.namespace, self.local)
    }

    /// The local name without `-partition-<n>`.
    pub fn base(&self) -> &str {
        match self.partition {
            Some(_) => self.local.rsplit_once(PARTITION).map_or(self.local.as_str(), |(base, _)| base),
            None => &self.local,
        }
    }

    /// The full name without `-partition-<n>`, which is the key of topic policies.
    pub fn base_subject(&self) -> String {
        format!("persistent://{}/{}", self.namespace, self.base())
    }

    /// Another partition of the same topic.
    pub fn sibling(&self, index: u32) -> TopicName {
        TopicName::of_parts(self.namespace.clone(), format!("{}{PARTITION}{index}", self.base()))
    }

    /// The path of the managed ledger's node.
    pub fn path(&self) -> String {
        format!("/managed-ledgers/{}/persistent/{}", self.namespace, encode(&self.local))
    }

    /// The path of the partitioned topic's node.
    pub fn partitioned_path(&self) -> String {
        format!("/admin/partitioned-topics/{}/persistent/{}", self.namespace, encode(self.base()))
    }

    /// The path in the admin API, `persistent/tenant/namespace/topic`, percent-encoded.
    pub fn admin_path(&self) -> String {
        format!("persistent/{}/{}", self.namespace, percent(&self.local))
    }

    /// `tenant/namespace/topic`, the form that globs are matched against.
    pub fn plain(&self) -> String {
        format!("{}/{}", self.namespace, self.local)
    }

    /// The hash that assigns the topic to a bundle: the CRC-32 (IEEE) of its full name.
    pub fn bundle_hash(&self) -> u32 {
        crc32fast::hash(self.subject().as_bytes())
    }
}

/// A segment of a scalable topic (Pulsar 5).
pub struct SegmentName {
    /// The scalable topic, under the name that scopes and policies use.
    pub topic: TopicName,
    /// `segment://tenant/namespace/topic/0000-ffff-0`.
    pub subject: String,
}

impl SegmentName {
    /// Parses a path below `/managed-ledgers/`: `tenant/namespace/segment/encoded-topic/0000-ffff-0`.
    pub fn of_managed_ledger(path: &str) -> Option<SegmentName> {
        let mut parts = path.splitn(5, '/');
        let [Some(tenant), Some(namespace), Some("segment"), Some(topic), Some(id)] = [(); 5].map(|()| parts.next())
        else {
            return None;
        };
        let topic = TopicName::of_parts(format!("{tenant}/{namespace}"), decode(topic)?);
        is_segment_id(id).then(|| SegmentName { subject: format!("segment://{}/{id}", topic.plain()), topic })
    }
}

/// Whether a name is a hash range followed by a number.
pub fn is_segment_id(name: &str) -> bool {
    name.split('-').count() == 3 && name.split('-').all(|part| u64::from_str_radix(part, 16).is_ok())
}

/// The partition number: digits without leading zeros after the last `-partition-`, with something before it.
fn partition_of(local: &str) -> Option<u32> {
    let (base, digits) = local.rsplit_once(PARTITION)?;
    let index: u32 = digits.parse().ok()?;
    (!base.is_empty() && index.to_string() == digits && i32::try_from(index).is_ok()).then_some(index)
}

fn class_of(namespace: &str, local: &str, partition: bool) -> TopicClass {
    let base = if partition { local.rsplit_once(PARTITION).map_or(local, |(base, _)| base) } else { local };
    if namespace == "pulsar" || namespace.starts_with("pulsar/") {
        TopicClass::System
    } else if namespace.matches('/').count() == 2 {
        TopicClass::LegacyName
    } else if SYSTEM.contains(&base) || base.ends_with("__transaction_pending_ack") || local.starts_with("__") {
        TopicClass::System
    } else {
        TopicClass::User
    }
}

/// The bytes that Java's `URLEncoder` escapes. A space is not among them, because it becomes `+`.
const FORM_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'*').remove(b'_').remove(b' ');

/// Every byte except the unreserved characters of RFC 3986.
const PATH_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Whether [`encode`] leaves a byte unchanged.
fn is_unescaped(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b".-*_".contains(&byte)
}

/// Encodes a topic or cursor name for a metadata path, like Java's `URLEncoder` with UTF-8.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, FORM_ESCAPED).to_string().replace(' ', "+")
}

/// Reverses [`encode`]. Returns `None` for a malformed escape or invalid UTF-8.
pub fn decode(text: &str) -> Option<String> {
    if !text.contains(['%', '+']) {
        return Some(text.to_owned());
    }
    // `percent_decode_str` passes a malformed escape through, but Java's `URLDecoder` rejects it.
    let is_escape =
        |rest: &str| rest.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit));
    if !text.split('%').skip(1).all(is_escape) {
        return None;
    }
    percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(String::from)
}

/// Percent-encodes a path segment for the admin API, which would read a literal `+` as a space.
pub fn percent(text: &str) -> String {
    utf8_percent_encode(text, PATH_ESCAPED).to_string()
}

/// The first ledger id that uses the long hierarchical layout.
const LONG_FROM: i64 = i32::MAX as i64;

/// The path of a ledger below BookKeeper's ledger root.
pub fn ledger_path(root: &str, flat: bool, long: bool, id: i64) -> String {
    if flat {
        return format!("{root}/L{id:010}");
    }
    if long || id >= LONG_FROM {
        let digits = format!("{id:019}");
        let (a, b, c, d, e) = (&digits[..3], &digits[3..7], &digits[7..11], &digits[11..15], &digits[15..]);
        return format!("{root}/{a}/{b}/{c}/{d}/L{e}");
    }
    let digits = format!("{id:010}");
    format!("{root}/{}/{}/L{}", &digits[..2], &digits[2..6], &digits[6..])
}

/// The ledger id in a path below the root, in any layout. `None` if the path is not a ledger's.
pub fn ledger_id(relative: &str) -> Option<i64> {
    let mut widths = [0; 5];
    let (mut count, mut id) = (0, 0_i64);
    let mut parts = relative.split('/').peekable();
    while let Some(part) = parts.next() {
        let part = if parts.peek().is_none() { part.strip_prefix('L')? } else { part };
        if part.is_empty() {
            return None;
        }
        for byte in part.bytes() {
            let digit = byte.is_ascii_digit().then(|| i64::from(byte - b'0'))?;
            id = id.checked_mul(10)?.checked_add(digit)?;
        }
        *widths.get_mut(count)? = part.len();
        count += 1;
    }
    matches!(widths[..count], [10] | [2, 4, 4] | [3, 4, 4, 4, 4]).then_some(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(path: &str) -> TopicName {
        TopicName::of_managed_ledger(path).unwrap()
    }

    #[test]
    fn encoded_names_have_one_canonical_form() {
        assert_eq!(of("t/n/persistent/a+b").subject(), "persistent://t/n/a b");
        assert_eq!(of("t/n/persistent/a%2Bb").subject(), "persistent://t/n/a+b");
        assert_eq!(of("t/n/persistent/a%2Fb").subject(), "persistent://t/n/a/b");
        assert_eq!(of("t/n/persistent/per%2525cent").local, "per%25cent");
        for odd in ["a%2fb", "a%41", "a%", "a%zz", "%FF"] {
            assert_eq!(of(&format!("t/n/persistent/{odd}")).class, TopicClass::UnknownName, "{odd}");
        }
        for text in ["a b", "a+b", "ü", "名前", "x&y=z", "a/b", "*._-"] {
            assert_eq!(decode(&encode(text)).as_deref(), Some(text));
            let subject = format!("persistent://t/n/{text}");
            assert_eq!(TopicName::of_subject(&subject).unwrap().subject(), subject);
        }
    }

    #[test]
    fn encoders_escape_the_same_bytes_as_java_and_rfc_3986() {
        let escape = |c: char| c.to_string().bytes().map(|byte| format!("%{byte:02X}")).collect::<String>();
        for c in ('\0'..='\u{17f}').chain(['名', '😀']) {
            let text = c.to_string();
            let expected =
                |plain: &str| if c.is_ascii_alphanumeric() || plain.contains(c) { text.clone() } else { escape(c) };
            assert_eq!(encode(&text), if c == ' ' { "+".to_owned() } else { expected(".-*_") });
            assert_eq!(percent(&text), expected("-._~"));
            assert_eq!(decode(&encode(&text)), Some(text));
        }
    }

    #[test]
    fn decode_refuses_malformed_escapes() {
        for text in ["%", "a%4", "%%41", "%+1", "%4ü", "%zz", "%FF"] {
            assert_eq!(decode(text), None, "{text}");
        }
        assert_eq!(decode("%2f+%2B%2541").as_deref(), Some("/ +%41"));
    }

    #[test]
    fn topics_are_classified_by_name() {
        assert_eq!(of("p/c/n/persistent/t").class, TopicClass::LegacyName);
        assert_eq!(of("pulsar/lab/127.0.0.1:8080/persistent/healthcheck").class, TopicClass::System);
        assert_eq!(of("t/n/persistent/__change_events").class, TopicClass::System);
        assert_eq!(of("t/n/persistent/__change_events-partition-0").class, TopicClass::System);
        assert_eq!(of("t/n/persistent/x-s__transaction_pending_ack").class, TopicClass::System);
        assert_eq!(of("t/n/persistent/x").class, TopicClass::User);
        assert_eq!(TopicName::of_managed_ledger("t/n/persistent/x/cursor"), None);
        assert_eq!(TopicName::of_managed_ledger("t/n/other/x"), None);
    }

    #[test]
    fn only_canonical_suffixes_are_partitions() {
        assert_eq!(of("t/n/persistent/p-partition-3").partition, Some(3));
        assert_eq!(of("t/n/persistent/p-partition-3").base(), "p");
        for plain in
            ["p-partition-03", "p-partition-", "p-partition--1", "-partition-1", "p-partition-1x", "a-partition-1-b"]
        {
            assert_eq!(of(&format!("t/n/persistent/{plain}")).partition, None, "{plain}");
        }
        assert_eq!(of("t/n/persistent/a-partition-1-partition-2").base(), "a-partition-1");
    }

    #[test]
    fn ledger_paths_in_all_layouts() {
        assert_eq!(ledger_path("/ledgers", false, false, 1234), "/ledgers/00/0000/L1234");
        assert_eq!(ledger_path("/ledgers", true, false, 1234), "/ledgers/L0000001234");
        assert_eq!(ledger_path("/ledgers", false, true, 1234), "/ledgers/000/0000/0000/0000/L1234");
        for id in [0, 1234, 2_147_483_646, 2_147_483_647, i64::MAX] {
            assert_eq!(ledger_id(ledger_path("/l", false, false, id).strip_prefix("/l/").unwrap()), Some(id));
        }
        for other in
            ["available", "LAYOUT", "idgen/ID-0000000001", "00/0000", "00/0000/L12", "L", "underreplication/locks"]
        {
            assert_eq!(ledger_id(other), None, "{other}");
        }
    }
}
