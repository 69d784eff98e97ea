//! The loaded configuration.

use std::path::Path;

use super::{Error, Result};
use crate::config::{ProcessConfig, refuse_unknown_variables};

/// A configuration file, in the format that the commands read.
#[derive(Debug, Clone)]
pub struct Settings(pub(super) ProcessConfig);

impl Settings {
    /// Loads a file, and applies the `TRIMTAB_…` environment variables over it. Also makes `ring` the process's
    /// `rustls` provider, unless it has one.
    ///
    /// # Errors
    /// If the file cannot be read, or a key or variable is unknown or invalid. The commands only warn about some
    /// unknown variables.
    pub fn load(file: impl AsRef<Path>) -> Result<Settings> {
        let _ = rustls::crypto::ring::default_provider().install_default();
        refuse_unknown_variables().map_err(Error::new)?;
        ProcessConfig::load(Some(file.as_ref())).map(Settings).map_err(Error::new)
    }

    /// The names of the `[targets.NAME]` sections. Without any, the name of the file's one target, such as `pulsar`.
    pub fn targets(&self) -> impl Iterator<Item = &str> {
        self.0.targets.iter().chain(self.0.targets.is_empty().then_some(&self.0)).map(ProcessConfig::target)
    }
}
