//! Settings for signing and verification.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::types::InputPath;

/// The `[keys]` section.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct KeySettings {
    /// File with this process's signing key, created by `trimtab keys new`. Required for deciders and executors that
    /// run as separate processes.
    pub(crate) seed_file: Option<InputPath>,
    /// Public keys of the deciders whose decisions executors accept.
    pub(crate) trusted_deciders: Vec<String>,
    /// Public keys of the executors whose outcomes the audit worker accepts.
    pub(crate) trusted_executors: Vec<String>,
}
