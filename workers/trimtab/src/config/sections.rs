//! What the section of every system offers, and the lookups across those sections.

use std::collections::BTreeSet;

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use trimtab_events::secret::SecretUrl;
use trimtab_runtime::internal::systems::{PULSAR, Profile};

use super::client_conf::split_hosts;
use super::settings::{ProcessConfig, systems};
use super::types::InputPath;
use super::validate::Invalid;

/// The settings of one system.
pub(crate) trait Section {
    fn system(&self) -> &'static Profile;

    /// The name of the target.
    fn name(&self) -> &str;

    /// `None` if it is not configured, or if the system is a part of another.
    fn address(&self) -> Option<&str>;

    /// Takes the value of `--from` if its scheme belongs to this system. Pulsar gets every value that none takes.
    fn take_address(&mut self, _from: &str) -> bool {
        false
    }

    /// The servers in an address without credentials, and what separates the clusters behind one server.
    fn servers(&self, address: &str) -> (Vec<String>, String) {
        (hosts_of(address), String::new())
    }

    /// The keys that name a file with a secret, for `doctor`.
    fn secret_files(&self) -> Vec<(&'static str, &Option<InputPath>)>;

    /// Checks the ranges of the keys.
    fn check(&self) -> Result<(), Invalid> {
        Ok(())
    }
}

pub(super) fn hosts_of(address: &str) -> Vec<String> {
    split_hosts(address).unwrap_or_else(|| vec![address.to_owned()])
}

impl ProcessConfig {
    pub(crate) fn sections(&self) -> impl Iterator<Item = &dyn Section> {
        let all: [&dyn Section; _] = systems!(&self);
        all.into_iter()
    }

    pub(crate) fn section(&self, system: &Profile) -> &dyn Section {
        self.sections().find(|section| section.system() == system).expect("every profile comes from a section")
    }

    /// The address at which `system` is read.
    pub(crate) fn address_of(&self, system: &Profile) -> Option<&str> {
        self.section(system.cluster()).address()
    }

    /// Whether `system` has an address. One that systems share belongs to the selected system, or else to its owner.
    pub(crate) fn is_configured(&self, system: &Profile) -> bool {
        let owner = if self.system.cluster() == system.cluster() { self.system } else { system.cluster() };
        owner == system && self.address_of(system).is_some()
    }

    /// Applies `--from`, and selects the system that it belongs to.
    pub(crate) fn read_from(&mut self, from: &str) {
        let all: [&mut dyn Section; _] = systems!(&mut self);
        let taken = all.into_iter().find_map(|section| section.take_address(from).then(|| section.system()));
        let system = taken.unwrap_or_else(|| {
            self.pulsar.metadata = Some(from.into());
            PULSAR
        });
        if self.system.cluster() != system {
            self.system = system;
        }
    }

    /// The addresses by which the store recognises the target's cluster under another name.
    pub(crate) fn cluster_addresses(&self) -> BTreeSet<String> {
        let section = self.section(self.system.cluster());
        let Some(address) = section.address() else { return BTreeSet::new() };
        let (servers, part) = section.servers(&SecretUrl::new(address).without_credentials());
        servers.iter().map(|server| format!("{server} {part}").trim().to_owned()).collect()
    }
}

/// The values of the `system` key.
pub(crate) fn system_names() -> Vec<&'static str> {
    ProcessConfig::default().sections().map(|section| section.system().name).collect()
}

pub(crate) fn find_system(name: &str) -> Option<&'static Profile> {
    ProcessConfig::default().sections().map(Section::system).find(|system| system.name == name)
}

/// The values of the `system` key, for a message.
pub(crate) fn system_choices() -> String {
    let mut names = system_names();
    let last = names.pop().unwrap_or_default();
    format!("{} or {last}", names.join(", "))
}

pub(super) fn deserialize_system<'de, D: Deserializer<'de>>(from: D) -> Result<&'static Profile, D::Error> {
    let name = String::deserialize(from)?;
    find_system(&name).ok_or_else(|| D::Error::custom(format!("{name:?} is unknown; set {}", system_choices())))
}

pub(super) fn system_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({ "type": "string", "enum": system_names() })
}
