//! Prepares the bus for the two sides of a Kafka recovery, whose users may see only their own streams.

use tokio::time::Instant;

use super::bus::JetStream;
use super::link::{Link, is_absent};
use super::streams::stream_of;
use super::usage::denial;
use super::{ensure, kv};
use crate::{Result, Role};

/// Checks the stream that `role` consumes, and `bucket`. The rest of the pipeline is neither checked nor changed, unless
/// that stream is missing and `create` is set: a server that was never set up then gets all streams.
pub async fn prepare_recovery(bus: &JetStream, role: Role, bucket: Option<&str>, create: bool) -> Result<()> {
    if is_missing(&bus.link, stream_of(role)).await? && create {
        bus.link.creating(bus.setup()).await?;
    }
    let Some(bucket) = bucket.filter(|_| create) else { return Ok(()) };
    let wanted = kv::config(bucket, bus.settings.options.replicas, bus.settings.sizes.bucket);
    if is_missing(&bus.link, &wanted.name).await?
        && let Err(error) = ensure::ensure_stream(&bus.link, &wanted, true, false).await
    {
        tracing::warn!(%error, bucket, "cannot create the bucket; the console will not show this recovery's progress");
    }
    Ok(())
}

/// False if the user may not ask, because such a user relies on `trimtab nats setup`.
async fn is_missing(link: &Link, stream: &str) -> Result<bool> {
    tokio::select! {
        reply = ensure::stream_info(link, stream) => Ok(reply?.is_err_and(|error| is_absent(&error))),
        _ = denial(link, format!("STREAM.INFO.{stream}"), Instant::now()) => Ok(false),
    }
}
