//! Settings for the notification webhook.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The `[notify]` section.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct NotifyConfig {
    /// URL to which each notice is posted as JSON.
    pub webhook: Option<String>,
    /// File with a bearer token to send to the webhook.
    pub token_file: Option<PathBuf>,
}
