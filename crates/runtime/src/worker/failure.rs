//! The error type of workers, and how other errors are classified.

use std::time::Duration;

use trimtab_bus::BusError;
use trimtab_events::Invalid;
use trimtab_target_api::{Class, TargetError};

use crate::journal::JournalError;

/// Why an event could not be handled.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Failure {
    /// The event is deferred: nothing failed, but something else must happen first.
    #[error("deferred: {why}")]
    Later {
        /// The delay before redelivery.
        after: Duration,
        /// What the event waits for.
        why: String,
    },
    /// Handling failed.
    #[error("{why}")]
    Failed {
        /// Decides whether the event is retried, dropped or dead-lettered.
        class: Class,
        /// The operation, the resource and the cause.
        why: String,
    },
}

impl Failure {
    /// Creates a failure of the given class.
    pub fn new(class: Class, why: impl std::fmt::Display) -> Failure {
        Failure::Failed { class, why: why.to_string() }
    }
}

impl From<TargetError> for Failure {
    fn from(e: TargetError) -> Failure {
        Failure::new(e.class(), e)
    }
}

impl From<BusError> for Failure {
    fn from(e: BusError) -> Failure {
        let class = match &e {
            BusError::Full { .. } | BusError::Unavailable { .. } | BusError::Conflict { .. } | BusError::Closed => {
                Class::Transient
            }
            BusError::Refused { .. } => Class::Refused,
            BusError::Unfit { .. } => Class::Bug,
        };
        Failure::new(class, e)
    }
}

impl From<JournalError> for Failure {
    fn from(e: JournalError) -> Failure {
        // A full disk can be freed. Until then, the event must not proceed.
        Failure::new(Class::Transient, e)
    }
}

impl From<Invalid> for Failure {
    fn from(e: Invalid) -> Failure {
        Failure::new(Class::Bug, e)
    }
}
