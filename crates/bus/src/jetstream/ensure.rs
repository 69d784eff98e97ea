//! Finds or creates one stream or consumer, and checks its configuration.

use async_nats::jetstream::consumer::{self, pull};
use async_nats::jetstream::stream::{Config, Info};

use super::differences::{compare_consumer, compare_stream};
use super::link::{ApiError, Empty, Link, is_absent};
use super::streams::{consumer_of_lane, stream_of};
use crate::error::refused;
use crate::{BusError, BusOptions, Result, Role};

/// A JetStream API error code.
pub(super) const CONSUMER_NOT_FOUND: u64 = 10_014;

#[derive(Debug, thiserror::Error)]
pub(super) enum SetupError {
    /// A stream or consumer could not be created, which may mean that the bus does not fit.
    #[error(transparent)]
    Creation(BusError),
    #[error(transparent)]
    Other(#[from] BusError),
}

pub(super) type SetupResult<T> = std::result::Result<T, SetupError>;

impl From<SetupError> for BusError {
    fn from((SetupError::Creation(error) | SetupError::Other(error)): SetupError) -> BusError {
        error
    }
}

pub(super) async fn stream_info(link: &Link, name: &str) -> Result<std::result::Result<Info, ApiError>> {
    link.api::<Info>(&format!("read the configuration of stream {name}"), &format!("STREAM.INFO.{name}"), &Empty {})
        .await
}

/// The streams of `wanted` that do not exist.
pub(super) async fn missing(link: &Link, wanted: &[Config]) -> Result<Vec<Config>> {
    let mut missing = Vec::new();
    for stream in wanted {
        if stream_info(link, &stream.name).await?.is_err_and(|error| is_absent(&error)) {
            missing.push(stream.clone());
        }
    }
    Ok(missing)
}

/// Checks a stream's configuration, after creating the stream if it is missing and `create` is set.
pub(super) async fn ensure_stream(link: &Link, wanted: &Config, create: bool, strict: bool) -> SetupResult<()> {
    Ok(compare_stream(&find_stream(link, wanted, create).await?, wanted, strict)?)
}

pub(super) async fn find_stream(link: &Link, wanted: &Config, create: bool) -> SetupResult<Config> {
    let name = &wanted.name;
    let info = match stream_info(link, name).await? {
        Ok(info) => info,
        Err(error) if is_absent(&error) && create => {
            let what = format!("create stream {name}");
            match link
                .api::<Info>(&what, &format!("STREAM.CREATE.{name}"), wanted)
                .await
                .map_err(SetupError::Creation)?
            {
                Ok(info) => info,
                // Another worker may have just created it. Report the error only if it is still missing.
                Err(error) => stream_info(link, name).await?.map_err(|_| SetupError::Creation(refused(what, error)))?,
            }
        }
        Err(error) if is_absent(&error) => {
            let why = "the stream does not exist; run `trimtab nats setup`, start a worker with create = true, or \
                     create it yourself";
            return Err(refused(format!("use stream {name}"), why).into());
        }
        Err(error) => return Err(refused(format!("read the configuration of stream {name}"), &error).into()),
    };
    Ok(info.config)
}

pub(super) async fn ensure_consumer(
    link: &Link,
    stream: &str,
    wanted: &pull::Config,
    create: bool,
    strict: bool,
) -> SetupResult<()> {
    let name = wanted.durable_name.as_deref().unwrap_or_default();
    let description = format!("consumer {name} of stream {stream}");
    let operation = format!("read the configuration of {description}");
    let subject = format!("CONSUMER.INFO.{stream}.{name}");
    let read = || link.api::<consumer::Info>(&operation, &subject, &Empty {});
    let info = match read().await? {
        Ok(info) => info,
        Err(error) if error.error_code().0 == CONSUMER_NOT_FOUND && create => {
            let created = link.context.create_consumer_strict_on_stream(wanted.clone(), stream).await;
            match created {
                Ok(consumer) => consumer.cached_info().clone(),
                // Another worker may have just created it. Report the error only if it is still missing.
                Err(e) => {
                    read().await?.map_err(|_| SetupError::Creation(refused(format!("create {description}"), e)))?
                }
            }
        }
        Err(error) => {
            let why = format!(
                "{error}; run once with permission to create the consumer (create = true), or create it yourself"
            );
            return Err(refused(format!("use {description}"), why).into());
        }
    };
    Ok(compare_consumer(stream, &info.config, wanted, strict)?)
}

/// Creates a lane's consumer if it is missing. Receivers do this, because the log dirs are not known at setup.
pub(super) async fn ensure_lane(link: &Link, bus: &BusOptions, role: Role, lane: &str) -> Result<()> {
    Ok(ensure_consumer(link, stream_of(role), &consumer_of_lane(bus, role, lane), true, false).await?)
}
