//! Records in a saved plan how it is applied.

use std::path::Path;

use serde::{Deserialize, Serialize};
use trimtab_console::internal::PlanOrigin;
use trimtab_events::PlanNotes;
use trimtab_state::caps::Caps;

use super::command::{Flag, NextCommand};
use crate::api::planning::record_origin;
use crate::config::ProcessConfig;

const ANNOTATION: &str = "apply";

/// The flags and limits of the command that saved a plan. Only `show` reads them, to print the next command.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ApplyHint {
    flags: Vec<Flag>,
    /// False for a snapshot, which does not record the address of its cluster.
    pub(crate) has_address: bool,
    max_acts: u64,
    max_bytes: u64,
    max_share: f64,
}

impl ApplyHint {
    /// The hint for a plan of this process.
    pub(crate) fn new(config: &ProcessConfig) -> ApplyHint {
        let mut flags = NextCommand::with_absolute_paths(&["apply"]).flags;
        flags.retain(|(flag, _)| flag != "--output");
        let Caps { max_acts, max_bytes, max_share, .. } = config.caps;
        ApplyHint { flags, has_address: config.address_of(config.system).is_some(), max_acts, max_bytes, max_share }
    }

    /// A Kafka plan names its directories itself.
    pub(crate) fn for_kafka(config: &ProcessConfig) -> ApplyHint {
        ApplyHint { has_address: true, ..ApplyHint::new(config) }
    }

    pub(crate) fn of(notes: &PlanNotes) -> Option<ApplyHint> {
        ApplyHint::deserialize(notes.annotations.get(ANNOTATION)?).ok()
    }

    pub(crate) fn record(&self, notes: &mut PlanNotes) {
        notes.annotations.insert(ANNOTATION.to_owned(), serde_json::json!(self));
    }

    pub(crate) fn caps(&self) -> Caps {
        Caps { max_acts: self.max_acts, max_bytes: self.max_bytes, max_share: self.max_share, ..Caps::default() }
    }

    pub(crate) fn command(&self, file: &Path) -> NextCommand {
        let mut command = NextCommand::new(&["apply"]).with_file(file);
        command.flags.clone_from(&self.flags);
        command
    }
}

/// The origin of the plans that a console saves.
pub(crate) struct ConsoleOrigin {
    config: ProcessConfig,
    hint: ApplyHint,
    has_executor: bool,
}

impl ConsoleOrigin {
    pub(crate) fn new(config: &ProcessConfig, has_executor: bool) -> ConsoleOrigin {
        ConsoleOrigin { config: config.clone(), hint: ApplyHint::new(config), has_executor }
    }
}

impl PlanOrigin for ConsoleOrigin {
    fn record(&self, notes: &mut PlanNotes, fingerprint: &[String]) -> std::io::Result<()> {
        self.hint.record(notes);
        record_origin(notes, &self.config, fingerprint, true)
    }

    fn apply_command(&self, file: &Path) -> Option<String> {
        let (command, example) = (self.hint.command(file), self.config.system.example_address.to_owned());
        if self.hint.has_address { command } else { command.with("--from", Some(example)) }.line().ok()
    }

    fn section_name(&self) -> Option<&str> {
        self.config.section_name()
    }

    fn blocks_apply(&self) -> bool {
        // An executor locks the audit log that `apply` writes to.
        self.has_executor || !self.config.has_shared_store()
    }
}
