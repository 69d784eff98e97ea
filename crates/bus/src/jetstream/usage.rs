//! Reads how full the streams are that refuse writes at their limit.

use std::num::NonZeroU64;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::bus::JetStream;
use super::link::{Link, is_absent};
use super::streams::{WORK_ROLES, stream_of};
use super::{ensure, kv};
use crate::error::{refused, unavailable};
use crate::{Result, Role};

/// How much of a limit is used.
pub struct Usage {
    /// In the unit of the limit.
    pub used: u64,
    /// `None` if there is none.
    pub limit: Option<NonZeroU64>,
}

/// How full a bucket or a work queue is.
pub struct StreamUsage {
    /// The stream's name.
    pub stream: String,
    /// The role that consumes it, or `None` for a bucket.
    pub role: Option<Role>,
    /// Of `max_bytes`.
    pub bytes: Usage,
    /// Of `max_msgs`.
    pub messages: Usage,
}

/// Reads the work queues, `buckets` and the leases, as far as they exist. A missing permission is a refusal.
pub async fn read_usage(bus: &JetStream, buckets: &[&str]) -> Vec<Result<StreamUsage>> {
    let queues = WORK_ROLES.map(|role| (stream_of(role).to_owned(), Some(role)));
    let buckets = buckets.iter().chain([&kv::LEASES]).map(|bucket| (kv::config(bucket, 1, 0).name, None));
    let reads = queues.into_iter().chain(buckets).map(|(stream, role)| read_stream(&bus.link, stream, role));
    join_all(reads).await.into_iter().filter_map(Result::transpose).collect()
}

async fn read_stream(link: &Link, stream: String, role: Option<Role>) -> Result<Option<StreamUsage>> {
    let what = format!("read the size of stream {stream}");
    let reply = tokio::select! {
        reply = ensure::stream_info(link, &stream) => reply?,
        why = denial(link, format!("STREAM.INFO.{stream}"), Instant::now()) => return Err(refused(what, why)),
    };
    let info = match reply {
        Ok(info) => info,
        Err(error) if is_absent(&error) => return Ok(None),
        Err(error) => return Err(unavailable(what, error)),
    };
    let usage = |used, limit: i64| Usage { used, limit: u64::try_from(limit).ok().and_then(NonZeroU64::new) };
    let bytes = usage(info.state.bytes, info.config.max_bytes);
    Ok(Some(StreamUsage { stream, role, bytes, messages: usage(info.state.messages, info.config.max_messages) }))
}

/// Returns as soon as the server has denied `call`. The request itself would wait for its timeout.
pub(super) async fn denial(link: &Link, call: String, since: Instant) -> String {
    loop {
        if let Some(why) = link.denial(&call, since) {
            return why;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
