//! Settings for OpenTelemetry.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::{Address, Endpoint};

/// The `[telemetry]` section.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct TelemetrySettings {
    /// Base URL of an OTLP/HTTP receiver, such as `http://host:4318`. `OTEL_EXPORTER_OTLP_ENDPOINT` also works.
    pub(crate) otlp_endpoint: Option<Endpoint>,
    /// URL template for the console's links to traces. `{trace_id}` is replaced with the trace's id.
    pub(crate) trace_link: Option<Address>,
}
