//! Released items that the product no longer uses.

#![allow(clippy::disallowed_types, reason = "released signatures")]

use std::sync::Arc;

use trimtab_runtime::config::System;
use trimtab_runtime::worker::Failure;

use crate::config::ConsoleConfig;
use crate::group::MemberTarget;
use crate::{Console, ConsoleParts, PlanDispatcher};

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
    /// Starts a console whose pages use Pulsar's terms. See [`Console::start_for`].
    ///
    /// # Errors
    /// When the console's directory cannot be used.
    pub fn start(parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        Console::start_for(System::Pulsar, parts)
    }

    /// Starts the background tasks that index the audit log and create plans. Pages use the terms of `system`.
    ///
    /// # Errors
    /// When the console's directory cannot be used.
    pub fn start_for(system: System, parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        Console::start_alone(system.into(), parts, None, None)
    }

    /// [`Console::start_for`] on a store that has other targets too. Their scans, actions and dead letters are not
    /// shown and cannot be changed. `cluster` is the name under which the target's protections are stored.
    ///
    /// # Errors
    /// When the console's directory cannot be used.
    pub fn start_filtered(system: System, cluster: &str, parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        Console::start_alone(system.into(), parts, Some(cluster), None)
    }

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

/// A target of a [`crate::ConsoleGroup`].
#[derive(Debug, Clone)]
pub struct GroupTarget {
    /// The target's name: letters, digits and `-`.
    pub name: String,
    /// The target's system.
    pub system: System,
    /// The name under which the target's protections are stored.
    pub cluster: String,
}

impl From<GroupTarget> for MemberTarget {
    fn from(GroupTarget { name, system, cluster }: GroupTarget) -> MemberTarget {
        MemberTarget { name, system: system.into(), cluster }
    }
}
