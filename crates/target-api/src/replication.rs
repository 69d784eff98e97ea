//! Decodes the write quorum and digest type in BookKeeper's ledger metadata.
//!
//! Sources: `DataFormats.proto` and the `DigestManager` classes of BookKeeper 4.17.

use base64::Engine;
use prost::Message;
use trimtab_events::{OrphanCandidate, Replication};

/// An entry's size field (4 bytes), and its ledger id, entry id, last confirmed entry and ledger length (8 bytes each).
const ENTRY_HEADER: u32 = 36;

/// The name and size of each digest type, in the order of their numbers, which start at 1.
const DIGESTS: [(&str, u32); 4] = [("CRC32", 8), ("HMAC", 20), ("CRC32C", 4), ("DUMMY", 0)];

#[derive(Clone, PartialEq, Message)]
struct RawReplication {
    #[prost(uint32, tag = "1")]
    write_quorum: u32,
    #[prost(uint32, optional, tag = "7")]
    digest: Option<u32>,
}

/// Decodes the value of a ledger's node, in format version 1, 2 or 3. `None` if it is corrupt or has an unknown digest
/// type. Metadata without a digest type counts as CRC32, the format's default.
pub fn decode_replication(metadata: &[u8]) -> Option<Replication> {
    let (version, body) = metadata.strip_prefix(b"BookieMetadataFormatVersion\t")?.split_at_checked(2)?;
    let lines = || std::str::from_utf8(body).ok().map(str::lines);
    let (write_quorum, digest) = match version {
        b"3\n" => {
            let raw = RawReplication::decode_length_delimited(body).ok()?;
            (raw.write_quorum, raw.digest.unwrap_or(1).checked_sub(1)? as usize)
        }
        b"2\n" => {
            let field = |name: &str| lines()?.find_map(|line| line.strip_prefix(name)).map(str::trim);
            let digest = field("digestType:").unwrap_or("CRC32");
            (field("quorumSize:")?.parse().ok()?, DIGESTS.iter().position(|(name, _)| *name == digest)?)
        }
        b"1\n" => (lines()?.next()?.trim().parse().ok()?, 0),
        _ => return None,
    };
    let entry_overhead = ENTRY_HEADER + DIGESTS.get(digest)?.1;
    (write_quorum > 0).then_some(Replication { write_quorum, entry_overhead })
}

pub(crate) fn replication_of_orphan(ledger: &OrphanCandidate) -> Option<Replication> {
    decode_replication(&base64::engine::general_purpose::STANDARD.decode(&ledger.metadata).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(version: u8, body: &[u8]) -> Option<(u32, u32)> {
        let value = [format!("BookieMetadataFormatVersion\t{version}\n").as_bytes(), body].concat();
        decode_replication(&value).map(|found| (found.write_quorum, found.entry_overhead))
    }

    fn binary(write_quorum: u32, digest: u32) -> Vec<u8> {
        RawReplication { write_quorum, digest: Some(digest) }.encode_length_delimited_to_vec()
    }

    #[test]
    fn overhead_depends_on_the_digest_type() {
        let found = [1, 2, 3, 4].map(|digest| decode(3, &binary(2, digest)));
        assert_eq!(found, [(2, 44), (2, 56), (2, 40), (2, 36)].map(Some));
    }

    #[test]
    fn text_formats_give_the_write_quorum_and_not_the_other_sizes() {
        let text = b"ackQuorumSize: 1\nquorumSize: 3\nensembleSize: 5\nlength: 7\ndigestType: HMAC\n";
        assert_eq!(decode(2, text), Some((3, 56)));
        assert_eq!(decode(1, b"2\n3\n0\n0\t127.0.0.1:3181\n"), Some((2, 44)));
    }

    #[test]
    fn corrupt_or_newer_metadata_is_unknown() {
        for body in [binary(0, 3), binary(2, 0), binary(2, 5), binary(2, 3)[..3].to_vec(), Vec::new()] {
            assert_eq!(decode(3, &body), None, "{body:?}");
        }
        assert_eq!(decode(4, &binary(2, 3)), None);
        assert_eq!(decode(2, b"quorumSize: 2\ndigestType: OTHER\n"), None);
    }
}
