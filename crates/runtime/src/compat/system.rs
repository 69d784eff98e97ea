//! The released list of systems. It cannot grow, so the product uses [`Profile`].

#![allow(clippy::disallowed_types, reason = "the released type and its conversions")]

use serde::{Deserialize, Serialize};
use trimtab_events::names::Naming;

use crate::config::ConfigError;
use crate::internal::systems::{BOOKKEEPER, HEDWIG, JETSTREAM, PULSAR, Profile};

/// A target system.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum System {
    /// Pulsar.
    #[default]
    Pulsar,
    /// Hedwig.
    Hedwig,
    /// The unreferenced BookKeeper ledgers of a Pulsar cluster.
    Bookkeeper,
    /// NATS JetStream.
    #[serde(rename = "jetstream")]
    JetStream,
}

impl System {
    /// Whether a resource name can belong to this system. Pulsar names also select the ledgers of an orphan scan.
    pub fn accepts_name(self, name: &str) -> bool {
        <&Profile>::from(self).accepts_name(name)
    }

    /// How the system names its resources.
    pub fn naming(self) -> Naming {
        <&Profile>::from(self).naming.unwrap_or(Naming::Pulsar)
    }

    /// The system that a canonical resource name belongs to.
    pub fn of_subject(subject: &str) -> Option<System> {
        Profile::of_subject(subject)?.try_into().ok()
    }
}

impl From<System> for &Profile {
    fn from(system: System) -> Self {
        match system {
            System::Pulsar => PULSAR,
            System::Hedwig => HEDWIG,
            System::Bookkeeper => BOOKKEEPER,
            System::JetStream => JETSTREAM,
        }
    }
}

impl TryFrom<&Profile> for System {
    type Error = ConfigError;

    fn try_from(Profile { name, .. }: &Profile) -> Result<System, ConfigError> {
        serde_json::from_value((*name).into()).map_err(|_| ConfigError(format!("system {name:?} needs trimtab::api")))
    }
}
