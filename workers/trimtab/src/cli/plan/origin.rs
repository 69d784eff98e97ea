//! Tells a console how the plans that it saves are applied.

use std::path::Path;

use trimtab_console::internal::PlanOrigin;
use trimtab_events::PlanNotes;

use super::command::ApplyCommand;
use crate::api::planning::record_origin;
use crate::config::ProcessConfig;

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
