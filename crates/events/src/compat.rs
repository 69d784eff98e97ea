//! Names from release 0.1.0 that have since been renamed.

use crate::{ObservedPosition, SubscriberCandidate, SubscriptionStats};

/// The former name of [`SubscriptionStats`].
#[deprecated(note = "renamed to `SubscriptionStats`")]
pub type Told = SubscriptionStats;

/// The former name of [`ObservedPosition`].
#[deprecated(note = "renamed to `ObservedPosition`")]
pub type Stood = ObservedPosition;

impl SubscriberCandidate {
    /// The former name of [`SubscriberCandidate::parent_subject`].
    #[deprecated(note = "renamed to `parent_subject`")]
    pub fn whole(&self) -> &str {
        self.parent_subject()
    }

    /// The former name of [`SubscriberCandidate::standalone_bytes`].
    #[deprecated(note = "renamed to `standalone_bytes`")]
    pub fn alone(&self) -> Option<u64> {
        self.standalone_bytes()
    }
}
