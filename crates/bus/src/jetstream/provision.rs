//! Creates the whole bus, including its buckets, or nothing.

use async_nats::jetstream::stream::Config;
use serde::de::IgnoredAny;

use super::bus::JetStream;
use super::capacity::{self, ADVICE, Requirements};
use super::ensure::{self, SetupError};
use super::link::{Empty, Link, is_absent};
use super::{registry, setup, streams};
use crate::error::refused;
use crate::{BusError, Result};

impl JetStream {
    /// What the streams, the consumers, these buckets and the lease bucket need from the account.
    pub fn requirements(&self, buckets: &[&str]) -> Requirements {
        Requirements::of(&self.settings, &setup::with_buckets(&self.settings, buckets))
    }

    /// Creates the missing streams, consumers and buckets after checking the account's limits. If several
    /// targets are configured or registered, each gets its own work queues.
    ///
    /// The servers' own limits are not visible to an account. If they refuse, the new streams are deleted again.
    ///
    /// # Errors
    /// [`BusError::Refused`] if the bus does not fit, or if an existing stream differs from the settings.
    pub async fn provision(&self, buckets: &[&str]) -> Result<()> {
        let (link, mut settings) = (&self.link, self.settings.clone());
        streams::check(&settings.options)?;
        settings.targets.extend(registry::read(link, &self.settings).await?);
        settings.targets.sort();
        settings.targets.dedup();
        let settings = &settings;
        let missing = capacity::check(link, settings, &setup::with_buckets(settings, buckets)).await?;
        let created = async {
            setup::create(link, settings, true).await?;
            self.store().ensure(buckets, true).await
        };
        match created.await {
            Err(SetupError::Creation(BusError::Refused { what, mut why })) if !missing.is_empty() => {
                why += &format!(". The bus needs {}; if that does not fit, {ADVICE}", self.requirements(buckets));
                why += &match delete_empty(link, &missing).await.as_slice() {
                    [] => ". No new stream was left behind".to_owned(),
                    left => format!(". These new streams could not be deleted again: {}", left.join(", ")),
                };
                Err(refused(what, why))
            }
            other => Ok(other?),
        }
    }
}

/// Deletes the streams that hold no message, and returns the names of those that may remain.
async fn delete_empty<'a>(link: &Link, created: &'a [Config]) -> Vec<&'a str> {
    let mut left = Vec::new();
    for Config { name, max_bytes, .. } in created {
        let gone = match ensure::stream_info(link, name).await {
            // Another process created this one meanwhile.
            Ok(Ok(info)) if info.config.max_bytes != *max_bytes => true,
            Ok(Ok(info)) if info.state.messages == 0 => {
                let (what, subject) = (format!("delete stream {name}"), format!("STREAM.DELETE.{name}"));
                matches!(link.api::<IgnoredAny>(&what, &subject, &Empty {}).await, Ok(Ok(_)))
            }
            Ok(Err(error)) => is_absent(&error),
            _ => false,
        };
        if !gone {
            left.push(name.as_str());
        }
    }
    left
}
