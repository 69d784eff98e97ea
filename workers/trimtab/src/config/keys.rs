//! Settings for signing and verification.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The `[keys]` section.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct KeysConfig {
    /// File with this process's signing key, created by `trimtab keys new`. Required for deciders and executors that
    /// run as separate processes.
    pub seed_file: Option<PathBuf>,
    /// Public keys of the deciders whose decisions executors accept.
    pub trusted_deciders: Vec<String>,
    /// Public keys of the executors whose outcomes the audit worker accepts.
    pub trusted_executors: Vec<String>,
}
