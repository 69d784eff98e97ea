//! `[audit]`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trimtab_runtime::journal::DEFAULT_SEGMENT_SIZE;
use trimtab_runtime::values::field;

use super::schema;
use super::validate::Invalid;

/// A smaller segment would hold little more than its first record.
const MIN_SEGMENT_SIZE: u64 = 1024;

#[derive(Debug, Clone, Copy, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct AuditConfig {
    /// Size at which the active segment is sealed and a new one starts. Only sealed segments can be archived.
    #[serde(deserialize_with = "field::bytes")]
    #[schemars(with = "schema::Size")]
    pub(crate) segment_size: u64,
}

impl Default for AuditConfig {
    fn default() -> AuditConfig {
        AuditConfig { segment_size: DEFAULT_SEGMENT_SIZE }
    }
}

impl AuditConfig {
    pub(super) fn check(&self) -> Result<(), Invalid> {
        match self.segment_size {
            size @ ..MIN_SEGMENT_SIZE => {
                Err(Invalid::of("audit.segment_size", format!("is {size} bytes; set at least \"1KiB\"")))
            }
            _ => Ok(()),
        }
    }
}
