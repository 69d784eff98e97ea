//! Compares the identities of clusters.

use crate::{Inventory, Result};

/// The start of the identity of a Pulsar cluster that is known only by its web addresses.
const BY_URL: &str = "pulsar at ";

/// The identity of the Pulsar cluster at these web addresses.
pub fn identity_of_urls(mut urls: Vec<String>) -> String {
    urls.sort();
    format!("{BY_URL}{}", urls.join(","))
}

/// Whether two results of [`Inventory::identity`](crate::Inventory::identity) name one cluster. Lists of web addresses
/// do if they have an address in common.
pub fn is_same_cluster(one: &str, other: &str) -> bool {
    one == other || urls(one).any(|url| urls(other).any(|known| known == url))
}

/// Whether an identity or a token of a fingerprint is only a list of web addresses, which another cluster can take over.
pub fn is_address(token: &str) -> bool {
    token.starts_with(BY_URL)
}

/// Whether a plan or audit record with this identity and fingerprint is from the cluster behind `inventory`, whose
/// identity is `current`.
pub async fn is_recorded_cluster(
    inventory: &dyn Inventory,
    current: &str,
    recorded: &str,
    fingerprint: &[String],
) -> Result<bool> {
    if is_address(recorded) && !fingerprint.is_empty() {
        return inventory.has_fingerprint(fingerprint).await;
    }
    Ok(is_same_cluster(recorded, current))
}

fn urls(identity: &str) -> impl Iterator<Item = &str> {
    identity.strip_prefix(BY_URL).into_iter().flat_map(|list| list.split(',')).map(|url| url.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_lists_name_one_cluster_only_if_they_overlap() {
        for (one, other, same) in [
            ("pulsar at http://b:80", "pulsar at http://a:80,http://b:80/", true),
            ("pulsar at http://b:80", "pulsar at http://b:8080", false),
            ("jetstream east, A", "jetstream west, A", false),
            ("pulsar 1@2", "pulsar 1@2", true),
        ] {
            assert_eq!([is_same_cluster(one, other), is_same_cluster(other, one)], [same; 2], "{one} and {other}");
        }
    }
}
