//! Creates and verifies all streams and consumers.
//!
//! Only `split` changes existing ones: the operator may manage them, and lowering a limit can drop messages.

use std::collections::BTreeSet;

use async_nats::jetstream::consumer::IntoConsumerConfig as _;
use async_nats::jetstream::stream::{Config, RetentionPolicy};

use super::bus::JetStream;
use super::differences::compare_stream;
use super::ensure::{SetupError, SetupResult, ensure_consumer, ensure_stream, find_stream};
use super::link::Link;
use super::options::{NatsOptions, NatsSettings};
use super::streams::{
    ADVISORIES, WORK_ROLES, advisory_subjects, check, consumer_of, consumers, is_lower, sorted, stream_of, streams,
};
use super::{capacity, kv, queues, registry, split};
use crate::error::refused;
use crate::{BusError, Result, Role};

/// A stream or a consumer, as `nats stream add --config` and `nats consumer add --config` read it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// The stream.
    pub stream: String,
    /// The consumer's name, or `None` if this defines the stream.
    pub consumer: Option<String>,
    /// The configuration in the JSON format of the JetStream API.
    pub config: serde_json::Value,
}

impl JetStream {
    /// Creates the missing streams and consumers. Existing ones are changed only for several targets: their queues are
    /// split, and a capacity that is too low is raised.
    ///
    /// # Errors
    /// [`BusError::Refused`], with a list of differences, if an existing one does not match the options.
    pub async fn setup(&self) -> Result<()> {
        let (link, settings) = (&self.link, &self.settings);
        check(&settings.options)?;
        capacity::check(link, settings, &streams(settings)).await?;
        Ok(create(link, settings, false).await?)
    }

    /// The definitions of everything that [`JetStream::setup`] and [`crate::KvStore::setup`] create, for creating it
    /// with other tools. Streams come first.
    ///
    /// # Errors
    /// [`BusError::Refused`] if the options are invalid.
    pub fn definitions(options: &NatsOptions, buckets: &[&str]) -> Result<Vec<Definition>> {
        JetStream::definitions_with(&options.clone().into(), buckets)
    }

    /// [`JetStream::definitions`] with the sizes of these settings.
    ///
    /// # Errors
    /// As [`JetStream::definitions`].
    pub fn definitions_with(settings: &NatsSettings, buckets: &[&str]) -> Result<Vec<Definition>> {
        check(&settings.options)?;
        let json = |what: &str, config: serde_json::Result<serde_json::Value>| {
            config.map_err(|e| refused(format!("describe {what}"), e))
        };
        let mut all = Vec::new();
        for stream in with_buckets(settings, buckets) {
            let config = json(&stream.name, serde_json::to_value(&stream))?;
            all.push(Definition { stream: stream.name, consumer: None, config });
        }
        for (stream, consumer) in consumers(settings) {
            let config = json(stream, serde_json::to_value(consumer.clone().into_consumer_config()))?;
            all.push(Definition { stream: stream.to_owned(), consumer: consumer.durable_name, config });
        }
        Ok(all)
    }

    /// Checks that all streams and consumers exist and provide the delivery guarantees of the bus. Differences in
    /// limits (size, age, replicas) are the operator's choice and are only logged.
    ///
    /// # Errors
    /// [`BusError::Refused`], naming each difference.
    pub async fn verify(&self) -> Result<()> {
        let (link, settings) = (&self.link, &self.settings);
        check(&settings.options)?;
        let mut targets: BTreeSet<String> = settings.targets.iter().cloned().collect();
        // A user that may only inspect streams can still check everything else.
        match registry::read(link, settings).await {
            Ok(registered) => targets.extend(registered),
            Err(error) => tracing::warn!(%error, "the registered targets are unknown, so their queues are not checked"),
        }
        if targets.len() <= 1 && !split::has_begun(link).await? {
            return Ok(ensure_unsplit(link, settings, false).await?);
        }
        ensure_common(link, settings, false).await?;
        split::verify(link, settings, targets).await
    }

    /// [`JetStream::verify`] for the consumer of one role. Needs only the permissions of that role.
    ///
    /// # Errors
    /// [`BusError::Refused`], naming each difference.
    pub async fn verify_role(&self, role: Role) -> Result<()> {
        let (link, settings) = (&self.link, &self.settings);
        check(&settings.options)?;
        if Role::LANED.contains(&role) {
            return Ok(());
        }
        let found = queues::all(link, role).await?;
        if found.iter().any(|consumer| consumer.is_retired(role) || consumer.target(role).is_some()) {
            return found.iter().try_for_each(|consumer| split::verify_consumer(settings, role, consumer));
        }
        Ok(ensure_consumer(link, stream_of(role), &consumer_of(settings, role, None), false, false).await?)
    }
}

/// Every stream, followed by those of these buckets and of the lease bucket.
pub(super) fn with_buckets(settings: &NatsSettings, buckets: &[&str]) -> Vec<Config> {
    let buckets = buckets.iter().chain([&kv::LEASES]);
    let buckets = buckets.map(|bucket| kv::config(bucket, settings.options.replicas, settings.sizes.bucket));
    streams(settings).into_iter().chain(buckets).collect()
}

/// [`JetStream::setup`] without its checks of the options and the account. `adopt_queued` is that of [`split::split`].
pub(super) async fn create(link: &Link, settings: &NatsSettings, adopt_queued: bool) -> SetupResult<()> {
    if settings.targets.len() <= 1 && !split::has_begun(link).await? {
        let result = ensure_unsplit(link, settings, true).await;
        let Err(SetupError::Creation(BusError::Refused { .. }) | SetupError::Other(BusError::Refused { .. })) = result
        else {
            return result;
        };
        // Another process may have begun a split meanwhile.
        if !split::has_begun(link).await? {
            // For a further target, the queues are split when the worker joins.
            return if is_further_target(link, settings).await {
                ensure_common(link, settings, true).await
            } else {
                result
            };
        }
    }
    ensure_common(link, settings, true).await?;
    split::split(link, settings, adopt_queued).await
}

/// Whether the bus is known to belong to another target than this process's.
async fn is_further_target(link: &Link, settings: &NatsSettings) -> bool {
    let Some(own) = settings.targets.first().or(settings.default_target.as_ref()) else { return false };
    let registered = registry::read(link, settings).await;
    settings.options.create && registered.is_ok_and(|registered| registered.iter().any(|other| other != own))
}

/// Checks a bus with one target. With `create`, creates what is missing and accepts no difference.
async fn ensure_unsplit(link: &Link, settings: &NatsSettings, create: bool) -> SetupResult<()> {
    for stream in streams(settings) {
        ensure_stream(link, &stream, create, create).await?;
    }
    for (stream, consumer) in consumers(settings) {
        ensure_consumer(link, stream, &consumer, create, create).await?;
    }
    Ok(())
}

/// [`ensure_unsplit`] without what a split changes: the consumers and capacity of the work queues, and the subjects of
/// the advisories.
async fn ensure_common(link: &Link, settings: &NatsSettings, create: bool) -> SetupResult<()> {
    for wanted in streams(settings) {
        let mut actual = find_stream(link, &wanted, create).await?;
        if wanted.retention == RetentionPolicy::WorkQueue
            && (create || !is_lower(actual.max_messages, wanted.max_messages))
        {
            actual.max_messages = wanted.max_messages;
        }
        if wanted.name == ADVISORIES && [true, false].map(advisory_subjects).contains(&sorted(&actual.subjects)) {
            actual.subjects.clone_from(&wanted.subjects);
        }
        compare_stream(&actual, &wanted, create)?;
    }
    for (stream, consumer) in consumers(settings) {
        if !WORK_ROLES.map(stream_of).contains(&stream) {
            ensure_consumer(link, stream, &consumer, create, create).await?;
        }
    }
    Ok(())
}
