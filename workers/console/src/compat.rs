//! Names from release 0.1.0 that have been renamed.

use crate::config::ConsoleConfig;
use crate::{Console, PlanDispatcher};

/// The former name of [`PlanDispatcher`].
#[deprecated(note = "renamed to `PlanDispatcher`")]
pub type Hands = PlanDispatcher;

impl ConsoleConfig {
    /// The former name of [`ConsoleConfig::requires_authentication`].
    #[deprecated(note = "renamed to `requires_authentication`")]
    pub fn asks_who(&self) -> bool {
        self.requires_authentication()
    }
}

impl Console {
    /// The former name of [`Console::set_feed_error`].
    #[deprecated(note = "renamed to `set_feed_error`")]
    pub fn is_deaf(&self, why: &str) {
        self.set_feed_error(why);
    }

    /// The former name of [`Console::follow_outcomes`].
    #[cfg(feature = "nats")]
    #[deprecated(note = "renamed to `follow_outcomes`")]
    pub async fn hear(
        self: std::sync::Arc<Self>,
        nats: std::sync::Arc<trimtab_bus::JetStream>,
        trusted: trimtab_runtime::sign::Trusted,
    ) {
        self.follow_outcomes(nats, trusted).await;
    }
}
