//! Ties a saved plan to its cluster and to the store of its protections.

use std::path::Path;

use trimtab_console::internal::PlanOrigin;
use trimtab_events::PlanNotes;

use super::command::ApplyCommand;
use crate::config::ProcessConfig;
use crate::wiring;

/// Adds what `apply` verifies before its first action. Only a plan that `is_saved` names a local directory.
pub(super) fn record_origin(
    notes: &mut PlanNotes,
    config: &ProcessConfig,
    fingerprint: &[String],
    is_saved: bool,
) -> std::io::Result<()> {
    notes.nats_store = config.nats.url.is_some();
    if let Some(directory) = config.state_dir().ok().filter(|_| is_saved && !notes.nats_store) {
        notes.state_dir = Some(std::path::absolute(directory)?.display().to_string());
    }
    if fingerprint.len() > 1 || wiring::unique_identity(config, fingerprint).is_none() {
        notes.fingerprint = fingerprint.to_vec();
    }
    Ok(())
}

/// The origin of the plans that a console saves.
pub(crate) struct ConsoleOrigin {
    config: ProcessConfig,
    command: ApplyCommand,
    has_executor: bool,
}

impl ConsoleOrigin {
    pub(crate) fn new(config: &ProcessConfig, has_executor: bool) -> anyhow::Result<ConsoleOrigin> {
        Ok(ConsoleOrigin { config: config.clone(), command: ApplyCommand::with_absolute_paths(config)?, has_executor })
    }
}

impl PlanOrigin for ConsoleOrigin {
    fn record(&self, notes: &mut PlanNotes, fingerprint: &[String]) -> std::io::Result<()> {
        record_origin(notes, &self.config, fingerprint, true)
    }

    fn apply_command(&self, file: &Path) -> Option<String> {
        self.command.line(file).ok()
    }

    fn blocks_apply(&self) -> bool {
        // An executor locks the audit log that `apply` writes to.
        self.has_executor || !self.config.has_shared_store()
    }
}
