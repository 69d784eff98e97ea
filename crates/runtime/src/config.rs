//! Configuration types that several crates share.

use std::fmt;
use std::path::Path;

use serde::{Deserialize, Serialize};
use trimtab_events::internal::input::Input;

pub use crate::compat::redact;

#[allow(clippy::disallowed_types, reason = "released name")]
pub use crate::compat::system::System;

/// The configuration is invalid.
#[derive(Debug, thiserror::Error)]
#[error("invalid configuration: {0}")]
pub struct ConfigError(pub String);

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
