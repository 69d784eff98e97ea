//! Settings for the notification webhook.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::{InputPath, Webhook};

/// The `[notify]` section.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct NotifySettings {
    /// URL to which each notice is posted as JSON.
    pub(crate) webhook: Option<Webhook>,
    /// File with a bearer token to send to the webhook.
    pub(crate) token_file: Option<InputPath>,
}
