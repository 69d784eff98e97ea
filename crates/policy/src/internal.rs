//! Items that trimtab's crates share. They are unsupported and can change in any release.

use std::collections::BTreeSet;

use crate::Policy;

/// Makes a full scan warn of each topic in a topic policies file that it did not see. The hash does not change.
pub fn expect_topics(mut policy: Policy, topics: BTreeSet<String>) -> Policy {
    policy.listed_topics = topics.into_iter().collect();
    policy
}
