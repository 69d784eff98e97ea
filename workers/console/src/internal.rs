//! Items for the `trimtab` program. They are unsupported and can change in any release.

use std::path::Path;
use std::sync::Arc;

use trimtab_events::PlanNotes;
use trimtab_runtime::config::System;
use trimtab_runtime::worker::Failure;

use crate::{Console, ConsoleGroup, ConsoleParts};

/// What `trimtab apply` needs to know about the process that saved a plan.
pub trait PlanOrigin: Send + Sync {
    /// Records the store of the protections, and the cluster's fingerprint if its identity is not unique.
    fn record(&self, notes: &mut PlanNotes, fingerprint: &[String]) -> std::io::Result<()>;

    /// The shell command that executes a plan file.
    fn apply_command(&self, file: &Path) -> Option<String>;

    /// Whether this process must stop before that command can run.
    fn blocks_apply(&self) -> bool;
}

/// [`Console::start_for`] or, with a `cluster`, [`Console::start_filtered`].
pub fn start(
    system: System,
    cluster: Option<&str>,
    parts: ConsoleParts,
    origin: Arc<dyn PlanOrigin>,
) -> Result<Arc<Console>, Failure> {
    Console::start_alone(system, parts, cluster, Some(origin))
}

/// [`ConsoleGroup::join`].
pub fn join(group: &ConsoleGroup, parts: ConsoleParts, origin: Arc<dyn PlanOrigin>) -> Result<Arc<Console>, Failure> {
    group.join_with(parts, Some(origin))
}
