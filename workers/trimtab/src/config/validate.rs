//! Checks that the types of the keys cannot express.

use std::fmt::Display;
use std::time::Duration;

use trimtab_runtime::internal::systems::PULSAR;
use trimtab_targets::pulsar::CANNOT_FOLLOW;

use super::nats_access::check_domain;
use super::{ConfigError, ProcessConfig};

/// An invalid setting. The loader finds its line by the key.
#[derive(Debug)]
pub(crate) struct Invalid {
    pub(super) key: String,
    pub(super) message: String,
}

impl Invalid {
    pub(super) fn at(key: impl Into<String>, message: impl Into<String>) -> Invalid {
        Invalid { key: key.into(), message: message.into() }
    }

    /// The message is the key, followed by `why`.
    pub(super) fn of(key: impl Display, why: impl Display) -> Invalid {
        Invalid::at(key.to_string(), format!("{key} {why}"))
    }
}

impl ProcessConfig {
    /// Validates ranges and combinations of keys, after flags have changed them.
    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        self.validate().map_err(|invalid| ConfigError(invalid.message))
    }

    /// Zeros that mean "unlimited" or "off" in Pulsar or NATS. They release no data by themselves, so they are accepted.
    pub(crate) fn zero_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.every == Some(Duration::ZERO) {
            warnings.push("every = 0 does not turn repeated scans off; to scan once, remove the key".to_owned());
        }
        for rule in self.rules.iter().enumerate().filter_map(|(index, rule)| rule.compile(index).ok()) {
            for (key, value) in [("retention", rule.retention_s), ("size", rule.retention_bytes)] {
                if value == Some(0) {
                    let advice = "to keep everything, write action = \"keep\"";
                    warnings.push(format!("rule {}: {key} = 0 keeps nothing; {advice}", rule.name));
                }
            }
        }
        warnings
    }

    pub(super) fn validate(&self) -> Result<(), Invalid> {
        let check_fraction = |name: &str, value: f64| {
            let why = || Invalid::of(format!("caps.{name}"), format!("is {value}; set a fraction from 0 to 1"));
            if (0.0..=1.0).contains(&value) { Ok(()) } else { Err(why()) }
        };
        check_fraction("max_share", self.caps.max_share)?;
        check_fraction("max_shrink", self.caps.max_shrink)?;
        for section in self.sections() {
            section.check()?;
            let (system, name) = (section.system().name, section.name());
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-') {
                return Err(Invalid::of(
                    format!("{system}.name"),
                    format!("is {name:?}; use lower-case letters, digits and -"),
                ));
            }
        }
        // With the same name, the two targets would take each other's leases and scan requests.
        if self.bookkeeper.name == self.pulsar.name {
            return Err(Invalid::of(
                "bookkeeper.name",
                format!("and pulsar.name are both {:?}; they must differ", self.pulsar.name),
            ));
        }

        if self.follow.enabled && self.system != PULSAR {
            let why = "follow.enabled is supported only for Pulsar, whose ZooKeeper metadata reports changes; \
                       remove it and set every";
            return Err(Invalid::at("follow.enabled", why));
        }
        if self.follow.enabled && self.pulsar.reads_admin_api() {
            return Err(Invalid::of("follow.enabled", format!("(--follow) is set, but {CANNOT_FOLLOW}")));
        }
        if self.follow.interval < Duration::from_millis(100) || self.follow.interval > Duration::from_secs(3600) {
            let interval = self.follow.interval;
            return Err(Invalid::of("follow.interval", format!("is {interval:?}; set a duration from 100 ms to 1 h")));
        }
        if let Some(listen) = self.http.listen.filter(|listen| !listen.ip().is_loopback())
            && self.http.token_file.is_none()
            && !self.console.requires_authentication()
        {
            let why = format!(
                "http.listen is {listen}, which other hosts can reach; set http.token_file, or listen on 127.0.0.1"
            );
            return Err(Invalid::at("http.listen", why));
        }
        trimtab_console::Access::check(&self.console).map_err(|why| Invalid::at("console", why))?;
        if let Some(webhook) = &self.notify.webhook {
            trimtab_audit::notify::Notifier::new(webhook, None).map_err(|why| Invalid::at("notify.webhook", why))?;
        }
        self.audit.check()?;
        self.bus_limits().check()?;

        self.nats
            .domain
            .as_deref()
            .map(check_domain)
            .transpose()
            .map_err(|error| Invalid::at("nats.domain", error.0))?;
        self.compile_policy().map(drop)
    }
}
