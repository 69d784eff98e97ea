//! A Merkle tree as in RFC 6962, section 2.1. Leaves and inner nodes are hashed with different prefixes, so one cannot
//! pass for the other. A node without a sibling moves up unchanged.

use sha2::{Digest, Sha256};

pub(super) type Hash = [u8; 32];

/// The prefix of a signed root. The signed bytes of a single event start with the length of its id, which never
/// equals this text.
const ROOT: &[u8] = b"trimtab events v1 ";
/// The maximum length of a proof, enough for 2^16 events.
const LEVELS: usize = 16;

/// The leaf hash of the bytes that `feed` supplies.
pub(super) fn leaf(feed: impl FnOnce(&mut dyn FnMut(&[u8]))) -> Hash {
    let mut hash = Sha256::new_with_prefix([0]);
    feed(&mut |part| hash.update(part));
    hash.finalize().into()
}

fn node(left: &Hash, right: &Hash) -> Hash {
    Sha256::new_with_prefix([1]).chain_update(left).chain_update(right).finalize().into()
}

pub(super) fn signed_root(root: &Hash) -> Vec<u8> {
    [ROOT, root].concat()
}

/// Returns the root and the proof of each leaf. For each level with a sibling, a proof holds the sibling's side (0
/// left, 1 right) and hash. Returns `None` for no leaves or more than 2^16.
pub(super) fn build(leaves: Vec<Hash>) -> Option<(Hash, Vec<Vec<u8>>)> {
    if leaves.is_empty() || leaves.len() > 1 << LEVELS {
        return None;
    }
    let levels = leaves.len().next_power_of_two().ilog2() as usize;
    let mut proofs: Vec<Vec<u8>> =
        leaves.iter().map(|_| Vec::with_capacity(levels * (1 + size_of::<Hash>()))).collect();
    let mut level = leaves;
    let mut width = 1;
    while level.len() > 1 {
        for (leaf, proof) in proofs.iter_mut().enumerate() {
            let at = leaf / width;
            if let Some(sibling) = level.get(at ^ 1) {
                proof.push(u8::from(at.is_multiple_of(2)));
                proof.extend_from_slice(sibling);
            }
        }
        level = level.chunks(2).map(|pair| pair.get(1).map_or(pair[0], |right| node(&pair[0], right))).collect();
        width *= 2;
    }
    Some((level[0], proofs))
}

/// Computes the root from a leaf and its proof. Returns `None` if the proof is malformed.
pub(super) fn root_from_proof(leaf: Hash, proof: &[u8]) -> Option<Hash> {
    let steps = proof.chunks_exact(1 + size_of::<Hash>());
    if !steps.remainder().is_empty() || steps.len() > LEVELS {
        return None;
    }
    let mut at = leaf;
    for step in steps {
        let sibling: &Hash = step[1..].try_into().ok()?;
        at = match step[0] {
            0 => node(sibling, &at),
            1 => node(&at, sibling),
            _ => return None,
        };
    }
    Some(at)
}
