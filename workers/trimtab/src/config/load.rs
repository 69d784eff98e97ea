//! Loads the settings from the file and the environment.

use std::collections::BTreeSet;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use trimtab_events::internal::input::{Input, expand_home};
use trimtab_recovery::Properties;

use super::document::{self, Node, Shape, Table, quotable};
use super::key::Key;
use super::validate::Invalid;
use super::{ConfigError, ProcessConfig, environment, shapes, targets};

impl ProcessConfig {
    /// Loads the file, if one is given, and applies the environment variables over it.
    pub(crate) fn load(file: Option<&Path>) -> Result<ProcessConfig, ConfigError> {
        let mut root = file.map(read_document).transpose()?.unwrap_or_default();
        environment::apply(&mut root)?;
        let targets = root.remove("targets");
        let shared = Node::from(Shape::Table(root.clone()));
        let mut config = ProcessConfig::from_document(&shared).map_err(|invalid| invalid.locate(&shared))?;
        if let Some(targets) = targets {
            config.targets = targets::expand(&root, &targets)?;
        }
        Ok(config)
    }

    /// Parses and checks the keys of one configuration.
    pub(super) fn from_document(root: &Node) -> Result<ProcessConfig, Invalid> {
        let value = shapes::check(root, &Key::root())?;
        let mut config: ProcessConfig = serde_path_to_error::deserialize(value).map_err(|error| explain(&error))?;
        config.explicit = explicit_keys(root);
        config.written_state_dir = root.get("state_dir").and_then(Node::text).map(Into::into);
        // A template with an unset variable leaves an empty entry.
        config.keys.trusted_deciders.retain(|entry| !entry.is_empty());
        config.keys.trusted_executors.retain(|entry| !entry.is_empty());
        config.pulsar.admin.retain(|entry| !entry.is_empty());
        config.pulsar.service.retain(|entry| !entry.is_empty());
        let limits = config.bus_limits();
        (config.nats.sizes, config.nats.max_ack_pending) = (limits.sizes, limits.max_ack_pending);
        config.validate()?;
        Ok(config)
    }
}

fn read_document(file: &Path) -> Result<Table, ConfigError> {
    let file = expand_home(file).filter(|_| !file.exists()).unwrap_or_else(|| file.to_owned());
    let mut file = std::path::absolute(&file).unwrap_or(file);
    // `--config prod` finds `prod.toml`.
    if (file.is_dir() || !file.exists()) && file.with_added_extension("toml").is_file() {
        file.add_extension("toml");
    }
    let text = Input::Configuration.read_text(&file).map_err(|error| ConfigError(error.to_string()))?;
    // The shell hides the failure of the command in `<(…)`, and the defaults have none of the user's protections.
    if text.trim().is_empty() && file.metadata().is_ok_and(|found| found.file_type().is_fifo()) {
        return Err(ConfigError(format!("the pipe {} is empty; check the command that writes it", file.display())));
    }
    document::parse(&file, &text)
}

fn explicit_keys(root: &Node) -> BTreeSet<String> {
    let keys_of = |(name, node): (&String, &Node)| match node.table() {
        Some(section) => section.keys().map(|key| format!("{name}.{key}")).collect(),
        None => vec![name.clone()],
    };
    root.table().into_iter().flatten().flat_map(keys_of).collect()
}

fn explain(error: &serde_path_to_error::Error<serde_json::Error>) -> Invalid {
    let key = error.path().iter().try_fold(Key::root(), |key, segment| match segment {
        serde_path_to_error::Segment::Seq { index } => Some(key.entry(*index)),
        name => key.child(&name.to_string()),
    });
    let example = key.map(|key| format!(" (example: {})", key.example())).unwrap_or_default();
    Invalid::at(error.path().to_string(), format!("{}: {}{example}", error.path(), error.inner()))
}

impl Invalid {
    /// Adds the file and line, or the variable. Hides a quoted value that could be a secret.
    pub(super) fn locate(self, root: &Node) -> ConfigError {
        let node = root.nearest(&self.key);
        let text = node.text().unwrap_or_default();
        let hide = |message: String, text| message.replace(&format!("{text:?}"), &format!("{:?}", quotable(text)));
        node.origin.error([text, text.trim()].into_iter().fold(self.message, hide))
    }
}

/// Reads a `broker.conf` or `client.conf`.
pub(crate) fn read_properties(path: &Path) -> Result<Properties, ConfigError> {
    let plain = Input::Properties.plain_file(path).map_err(|error| ConfigError(error.to_string()))?;
    Properties::read(&plain).map_err(|error| ConfigError(error.to_string()))
}
