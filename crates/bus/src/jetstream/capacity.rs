//! What the bus needs from an account, and whether the account's limits allow it.

use std::collections::HashMap;
use std::fmt;

use async_nats::jetstream::stream::Config;
use serde::Deserialize;

use super::link::{Empty, Link};
use super::options::NatsSettings;
use super::{ensure, streams};
use crate::Result;
use crate::error::refused;

/// What to do when the bus does not fit.
pub(super) const ADVICE: &str =
    "raise the limits, or shrink the bus with nats.profile = \"small\", [nats.sizes] or nats.max_ack_pending";

/// What a set of streams and the bus's consumers need from an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Requirements {
    /// Streams, including buckets.
    pub streams: u64,
    /// Reserved bytes of one replica of all streams.
    pub bytes: u64,
    /// Reserved bytes of the largest stream.
    pub largest_stream: u64,
    /// Replicas of each stream.
    pub replicas: u64,
    /// The highest `max_ack_pending` of a consumer.
    pub max_ack_pending: u64,
    /// Consumers of each work queue: one for each target.
    pub consumers: u64,
}

impl Requirements {
    pub(super) fn of(settings: &NatsSettings, wanted: &[Config]) -> Requirements {
        let sizes = || wanted.iter().map(|stream| stream.max_bytes.unsigned_abs());
        let pending = streams::consumers(settings).into_iter().map(|(_, consumer)| consumer.max_ack_pending);
        Requirements {
            streams: wanted.len() as u64,
            bytes: sizes().fold(0, u64::saturating_add),
            largest_stream: sizes().max().unwrap_or(0),
            replicas: settings.options.replicas as u64,
            max_ack_pending: pending.max().unwrap_or(0).unsigned_abs(),
            consumers: settings.targets.len().max(1) as u64,
        }
    }
}

impl fmt::Display for Requirements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Requirements { streams, replicas, max_ack_pending, .. } = self;
        write!(
            f,
            "{streams} streams with {replicas} replica{}, {} of file storage per replica (at most {} per stream) and a \
             max_ack_pending of {max_ack_pending}",
            if *replicas == 1 { "" } else { "s" },
            format_mib(self.bytes),
            format_mib(self.largest_stream),
        )?;
        if self.consumers > 1 {
            write!(f, ", with {} consumers per stream", self.consumers)?;
        }
        Ok(())
    }
}

fn format_mib(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1024 * 1024))
}

/// The reply to `$JS.API.INFO`. An account has either one set of limits, or a tier for each number of replicas.
#[derive(Deserialize)]
struct Account {
    #[serde(flatten)]
    all: Tier,
    #[serde(default)]
    tiers: HashMap<String, Tier>,
}

#[derive(Deserialize)]
struct Tier {
    #[serde(default)]
    reserved_storage: u64,
    streams: u64,
    limits: Limits,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Limits {
    max_storage: Option<i64>,
    max_streams: i64,
    max_consumers: i64,
    max_ack_pending: i64,
    storage_max_stream_bytes: i64,
}

impl Account {
    fn shortfalls(&self, needed: &Requirements) -> Vec<String> {
        // A tier counts each stream once, and an account without tiers counts every replica.
        let (tier, copies) = match self.tiers.get(&format!("R{}", needed.replicas)) {
            Some(tier) => (tier, 1),
            None if self.tiers.is_empty() => (&self.all, needed.replicas),
            None => return vec![format!("the account has no tier R{}; change nats.replicas", needed.replicas)],
        };
        let (limits, mut found) = (&tier.limits, Vec::new());
        let below = |limit: i64, needed: u64| u64::try_from(limit).ok().filter(|limit| (1..needed).contains(limit));
        // Some servers add -1 for each stream without a size limit, which wraps around.
        let reserved = i64::try_from(tier.reserved_storage).map_or(0, i64::unsigned_abs);
        let bytes = needed.bytes.saturating_mul(copies);
        if let Some(limit) = limits.max_storage.and_then(|limit| u64::try_from(limit).ok())
            && bytes > limit.saturating_sub(reserved)
        {
            let (limit, reserved, bytes) = (format_mib(limit), format_mib(reserved), format_mib(bytes));
            found.push(format!("max_storage is {limit} with {reserved} reserved, and {bytes} more are needed"));
        }
        if let Some(limit) = below(limits.max_streams, tier.streams + needed.streams).filter(|_| needed.streams > 0) {
            let (used, more) = (tier.streams, needed.streams);
            found.push(format!("max_streams is {limit} with {used} in use, and {more} more are needed at any size"));
        }
        if let Some(limit) = below(limits.storage_max_stream_bytes, needed.largest_stream) {
            let (limit, largest) = (format_mib(limit), format_mib(needed.largest_stream));
            found.push(format!("storage_max_stream_bytes is {limit}, and {largest} are needed"));
        }
        if let Some(limit) = below(limits.max_ack_pending, needed.max_ack_pending) {
            found.push(format!("max_ack_pending is {limit}, and {} is needed", needed.max_ack_pending));
        }
        if let Some(limit) = below(limits.max_consumers, needed.consumers) {
            found.push(format!("max_consumers is {limit}, and {} are needed per stream", needed.consumers));
        }
        found
    }
}

/// Returns the streams of `wanted` that do not exist. Fails if the account's limits do not allow creating them.
pub(super) async fn check(link: &Link, settings: &NatsSettings, wanted: &[Config]) -> Result<Vec<Config>> {
    let missing = ensure::missing(link, wanted).await?;
    if missing.is_empty() {
        return Ok(missing);
    }
    let account = link.call::<Account>("read the account's limits", "INFO", &Empty {}).await;
    // Checked again, so that a stream that another worker has just created is not counted as both used and needed.
    let missing = ensure::missing(link, &missing).await?;
    let shortfalls = match account {
        Ok(account) if !missing.is_empty() => account.shortfalls(&Requirements::of(settings, &missing)),
        Ok(_) => Vec::new(),
        Err(error) => {
            tracing::warn!(%error, "the account's limits are unknown; creating the streams without checking them");
            Vec::new()
        }
    };
    if shortfalls.is_empty() {
        return Ok(missing);
    }
    let why = format!("the account is too small: {}. Nothing was created; {ADVICE}", shortfalls.join("; "));
    Err(refused("set up the bus", why))
}

/// Fails if the account's limits do not allow this many consumers of a work queue.
pub(super) async fn check_consumers(link: &Link, settings: &NatsSettings, consumers: u64) -> Result<()> {
    let what = "give each target its own queue";
    let account: Account = link.call(what, "INFO", &Empty {}).await?;
    let shortfalls = account.shortfalls(&Requirements { consumers, ..Requirements::of(settings, &[]) });
    if shortfalls.is_empty() {
        return Ok(());
    }
    let why = format!("the account is too small: {}. Nothing was changed; raise the limits", shortfalls.join("; "));
    Err(refused(what, why))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn replicas_multiply_storage_only_without_tiers() {
        let needed =
            Requirements { streams: 1, bytes: 100, largest_stream: 100, replicas: 3, max_ack_pending: 1, consumers: 1 };
        let shortfalls = |account| serde_json::from_value::<Account>(account).unwrap().shortfalls(&needed);
        let tier = |bytes: i64| json!({ "streams": 0, "reserved_storage": 10, "limits": { "max_storage": bytes } });
        let tiered = |name: &str, bytes| json!({ "streams": 0, "limits": {}, "tiers": { name: tier(bytes) } });
        for fits in [tier(310), tier(-1), tiered("R3", 110)] {
            assert_eq!(shortfalls(fits), [""; 0]);
        }
        for too_small in [tier(309), tier(0), tiered("R3", 109)] {
            assert!(shortfalls(too_small)[0].contains("max_storage"));
        }
        assert!(shortfalls(tiered("R1", -1))[0].contains("no tier R3"));
    }
}
