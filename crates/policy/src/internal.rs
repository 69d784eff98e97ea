//! Items that trimtab's crates share. They are unsupported and can change in any release.

use std::collections::BTreeSet;

use trimtab_events::LedgerCandidate;

pub use crate::accounting::{account_last_ledger, is_unmeasured};
pub use crate::consent::{Consent, LoadSettings};
pub use crate::diagnose::{describe_open_ledger, describe_skipped_entries};
pub use crate::keepers::{Keeper, list_covering_rules, list_keepers};
pub use crate::subscribers::{
    Backlog, DISCARDS, Idle, Terms, decide_subscribers_up_to, describe_discards, list_backlogs, stream_protection,
    terms_of,
};
pub use crate::unplanned::{Change, Circumstances, Comparison, compare_topic};
use crate::{Policy, Trust};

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
    policy.consent_globs = settings.index_consents().into();
    policy.load = settings.into();
    policy
}

/// Whether the rule of a subscription sets `trust = "field"`.
pub fn trusts_stored_times(policy: &Policy, target: &str, topic: &LedgerCandidate, subscription: &str) -> bool {
    policy.topic_rule(target, topic, Some(subscription)).is_some_and(|rule| rule.trust == Trust::Field)
}

/// Whether a Pulsar topic may be loaded.
pub mod load {
    pub use crate::load::*;
}
