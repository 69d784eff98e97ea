//! Checks that the types of the keys cannot express.

use std::time::Duration;

use trimtab_state::sightings::KEPT;
use trimtab_targets::pulsar::CANNOT_FOLLOW;

use super::{Config, ConfigError, System};

impl Config {
    /// Validates ranges and combinations of keys.
    ///
    /// # Errors
    /// Describes the first invalid value.
    pub fn check(&self) -> Result<(), ConfigError> {
        let check_fraction = |name: &str, value: f64| {
            let why = || ConfigError(format!("caps.{name} is {value}; set a fraction from 0 to 1"));
            if (0.0..=1.0).contains(&value) { Ok(()) } else { Err(why()) }
        };
        check_fraction("max_share", self.caps.max_share)?;
        check_fraction("max_shrink", self.caps.max_shrink)?;
        let names = [
            ("pulsar", &self.pulsar.name),
            ("hedwig", &self.hedwig.name),
            ("bookkeeper", &self.bookkeeper.name),
            ("jetstream", &self.jetstream.name),
        ];
        for (system, name) in names {
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-') {
                return Err(ConfigError(format!("{system}.name is {name:?}; use lower-case letters, digits and -")));
            }
        }
        // With the same name, the two targets would take each other's leases and scan requests.
        if self.bookkeeper.name == self.pulsar.name {
            return Err(ConfigError(format!(
                "bookkeeper.name and pulsar.name are both {:?}; they must differ",
                self.pulsar.name
            )));
        }
        if !(2..=KEPT as u32).contains(&self.bookkeeper.sightings) {
            let why = format!("bookkeeper.sightings is {}; set a number from 2 to {KEPT}", self.bookkeeper.sightings);
            return Err(ConfigError(why));
        }
        if self.jetstream.probe > Duration::from_secs(8) || self.jetstream.probe < Duration::from_secs(2) {
            let probe = self.jetstream.probe;
            return Err(ConfigError(format!("jetstream.probe is {probe:?}; set a duration from 2 s to 8 s")));
        }
        if self.follow.enabled && self.system != System::Pulsar {
            let why = "follow.enabled is supported only for Pulsar, whose ZooKeeper metadata reports changes; \
                       remove it and set every";
            return Err(ConfigError(why.to_owned()));
        }
        if self.follow.enabled && self.pulsar.reads_admin_api() {
            return Err(ConfigError(format!("follow.enabled (--follow) is set, but {CANNOT_FOLLOW}")));
        }
        if self.follow.interval < Duration::from_millis(100) || self.follow.interval > Duration::from_secs(3600) {
            let interval = self.follow.interval;
            return Err(ConfigError(format!("follow.interval is {interval:?}; set a duration from 100 ms to 1 h")));
        }
        if let Some(listen) = self.http.listen.filter(|listen| !listen.ip().is_loopback())
            && self.http.token_file.is_none()
            && !self.console.requires_authentication()
        {
            let why = format!(
                "http.listen is {listen}, which other hosts can reach; set http.token_file, or listen on 127.0.0.1"
            );
            return Err(ConfigError(why));
        }
        trimtab_console::Access::check(&self.console).map_err(ConfigError)?;
        if let Some(webhook) = &self.notify.webhook {
            trimtab_audit::notify::Notifier::new(webhook, None).map_err(ConfigError)?;
        }
        self.policy().map(|_| ())
    }
}
