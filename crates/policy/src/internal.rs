//! Items that trimtab's crates share. They are unsupported and can change in any release.

use std::collections::BTreeSet;

use crate::Policy;
pub use crate::accounting::{account_last_ledger, is_unmeasured};
pub use crate::consent::{Consent, LoadSettings};
pub use crate::diagnose::{describe_open_ledger, describe_skipped_entries};
pub use crate::unplanned::{Change, Circumstances, Comparison, compare_topic};

/// Makes a full scan warn of each topic in a topic policies file that it did not see. The hash does not change.
pub fn expect_topics(mut policy: Policy, topics: BTreeSet<String>) -> Policy {
    policy.listed_topics = topics.into_iter().collect();
    policy
}

/// Adds the consents and harmless settings. The hash changes if there are any.
pub fn with_load_settings(mut policy: Policy, settings: LoadSettings) -> Policy {
    if let Some(fingerprint) = settings.fingerprint() {
        policy.hash = trimtab_events::key_of("policy", &format!("{} {fingerprint}", policy.hash));
    }
    policy.load = settings.into();
    policy
}

/// Whether a Pulsar topic may be loaded.
pub mod load {
    pub use crate::load::*;
}
