//! Selects targets by name, and completes their settings.

use std::path::Path;

use super::{ConfigError, ProcessConfig, broker_conf, client_conf};
use crate::error::Usage;
use crate::terminal::warn_once;

/// The targets that are `wanted`, or all if none is named.
pub(crate) fn select(mut config: ProcessConfig, wanted: &[String]) -> Result<Vec<ProcessConfig>, Usage> {
    let mut all = std::mem::take(&mut config.targets);
    if all.is_empty() && wanted.is_empty() {
        return Ok(vec![config]);
    }
    if all.is_empty() {
        // Without [targets], each system's section has a name.
        let mut systems: Vec<_> = config.sections().map(|section| section.system()).collect();
        systems.sort_by_key(|system| *system != config.system);
        for system in systems {
            config.system = system;
            if !all.iter().any(|other| other.target() == config.target()) {
                all.push(config.clone());
            }
        }
    }
    if let Some(name) = wanted.iter().find(|name| !all.iter().any(|one| one.target() == *name)) {
        return Err(Usage(format!("the configuration has no target {name:?}; its targets are {}", names(&all))));
    }
    all.retain(|one| wanted.is_empty() || wanted.iter().any(|name| name == one.target()));
    all.iter_mut().for_each(|one| one.is_selected = !wanted.is_empty());
    Ok(all)
}

/// The names of the targets, for a message.
pub(crate) fn names(configs: &[ProcessConfig]) -> String {
    configs.iter().map(|config| config.target()).collect::<Vec<_>>().join(", ")
}

impl ProcessConfig {
    /// Reads the files that supply defaults, and chooses the state directory. The arguments override the settings.
    pub(crate) fn complete(
        &mut self,
        broker_conf: Option<&Path>,
        client_conf: Option<&Path>,
        state_dir: Option<&Path>,
    ) -> Result<(), ConfigError> {
        let named = self.named.clone().unwrap_or_default();
        if let Some(file) = broker_conf.or(named.broker_conf.as_deref()) {
            broker_conf::apply(self, file)?;
        }
        if let Some(file) = client_conf.or(named.client_conf.as_deref()) {
            client_conf::apply(self, file)?;
        }
        self.check_credentials()?;
        self.load_nats_contexts()?;
        self.telemetry.trace_link = self.trace_link().map(Into::into);
        warn_once(self.choose_state_dir(state_dir)?);
        warn_once(self.zero_warnings());
        Ok(())
    }
}
