//! Configuration types that several crates share.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trimtab_events::internal::input::Input;
use trimtab_events::names::Naming;

pub use crate::compat::redact;

/// The configuration is invalid.
#[derive(Debug, thiserror::Error)]
#[error("invalid configuration: {0}")]
pub struct ConfigError(pub String);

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
        System::of_subject(name).is_none_or(|own| own == self || (own, self) == (System::Pulsar, System::Bookkeeper))
    }

    /// How the system names its resources.
    pub fn naming(self) -> Naming {
        match self {
            System::Pulsar | System::Bookkeeper => Naming::Pulsar,
            System::Hedwig => Naming::Hedwig,
            System::JetStream => Naming::JetStream,
        }
    }

    /// The system that a canonical resource name belongs to.
    pub fn of_subject(subject: &str) -> Option<System> {
        match Naming::split(subject.trim()).0? {
            Naming::Pulsar => Some(System::Pulsar),
            Naming::Hedwig => Some(System::Hedwig),
            Naming::JetStream => Some(System::JetStream),
            _ => None,
        }
    }
}

/// The telemetry settings.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TelemetryConfig {
    /// The base URL of an OTLP/HTTP receiver, such as `http://host:4318`. Defaults to `OTEL_EXPORTER_OTLP_ENDPOINT`.
    pub otlp_endpoint: Option<String>,
    /// The URL of a trace in a trace viewer. `{trace_id}` is replaced with the trace id.
    pub trace_link: Option<String>,
}

impl fmt::Debug for TelemetryConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut value = serde_json::to_value(self).unwrap_or_default();
        redact(&mut value);
        write!(f, "TelemetryConfig {value}")
    }
}

/// Reads a secret from a file and removes trailing whitespace.
///
/// # Errors
/// If the file cannot be read.
pub fn secret(path: &Path) -> Result<String, ConfigError> {
    let text = Input::Secret.read_text(path);
    text.map(|text| text.trim_end().to_owned()).map_err(|e| ConfigError(e.to_string()))
}
