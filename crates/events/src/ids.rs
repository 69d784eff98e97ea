//! Deterministic identifiers.

use sha2::{Digest, Sha256};
use uuid::Uuid;

/// The number of shards that keys are spread over. It is part of NATS subjects and stored state, so it never changes
/// and does not depend on the number of workers.
pub const SHARDS: u32 = 64;

/// The namespace of all version 5 UUIDs that trimtab creates.
const NAMESPACE: Uuid = Uuid::from_u128(0x7472_696d_7461_6200_8000_6c65_6467_6572);

fn v5(parts: &[&str]) -> Uuid {
    // 0x1f cannot occur in any part, so no two lists of parts give the same text.
    Uuid::new_v5(&NAMESPACE, parts.join("\u{1f}").as_bytes())
}

/// The id of a decision. It depends only on the resource, its metadata version, the policy and the verdict, so a
/// redelivery or a second scanner creates no new decision.
pub fn decision_id(target: &str, subject: &str, seen: &crate::Seen, policy: &str, verdict: crate::Verdict) -> Uuid {
    let version = format!("{}.{}.{}", seen.created_zxid, seen.modified_zxid, seen.version);
    v5(&["decision", target, subject, &version, policy, verdict.name()])
}

/// The id of any other event, derived from its kind and the parts that make it unique.
pub fn event_id(kind: &str, parts: &[&str]) -> Uuid {
    let mut all = vec![kind];
    all.extend_from_slice(parts);
    v5(&all)
}

/// A fixed-length name for a resource that is valid as a NATS subject token: the first 32 hexadecimal digits of the
/// SHA-256 of the target and the resource's canonical name.
pub fn key_of(target: &str, subject: &str) -> String {
    key_digits(target, subject).map(char::from).iter().collect()
}

/// [`key_of`] without an allocation.
pub(crate) fn key_digits(target: &str, subject: &str) -> [u8; 32] {
    let hash = Sha256::new().chain_update(target).chain_update([0]).chain_update(subject).finalize();
    let mut digits = [0; 32];
    hex::encode_to_slice(&hash[..16], &mut digits).expect("16 bytes have 32 hexadecimal digits");
    digits
}

/// The shard of a key made by [`key_of`], or of any other text.
pub fn shard_of(key: &str) -> u32 {
    let hash = Sha256::digest(key);
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]) % SHARDS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_fixed_in_length_and_differ_by_target() {
        let a = key_of("a", "persistent://t/n/x");
        assert_eq!(a.len(), 32);
        let hash = Sha256::digest(b"a\0persistent://t/n/x");
        assert_eq!(a, hash[..16].iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        assert_ne!(a, key_of("b", "persistent://t/n/x"));
        assert!(shard_of(&a) < SHARDS);
    }

    #[test]
    fn id_depends_on_part_boundaries() {
        assert_ne!(event_id("k", &["ab", "c"]), event_id("k", &["a", "bc"]));
    }
}
