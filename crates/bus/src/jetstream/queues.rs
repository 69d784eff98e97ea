//! Finds the consumers of the work queues.
//!
//! Every lookup starts with the shared consumer, because the users of a bus with one target may be permitted to see no
//! other.

use async_nats::jetstream::consumer;
use serde::Deserialize;
use serde_json::Value;

use super::ensure::CONSUMER_NOT_FOUND;
use super::link::{Empty, Link, is_absent};
use super::streams::{WORK_ROLES, filter_of, lane_consumer, stream_of};
use crate::error::refused;
use crate::{BusError, Result, Role};

/// The state of one consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStatus {
    /// The stream.
    pub stream: &'static str,
    /// The consumer.
    pub consumer: String,
    /// The target, or `None` if the consumer receives the events of all targets.
    pub target: Option<String>,
    /// Queued and unacknowledged events.
    pub depth: u64,
    /// The end of the consumer's pause, if it is paused.
    pub paused_until: Option<jiff::Timestamp>,
    /// The consumer is the shared one of an unfinished split, and receives no new events.
    pub retired: bool,
}

/// A consumer as the server reports it. The configuration stays JSON, so that an update keeps unknown fields.
#[derive(Deserialize)]
pub(super) struct Consumer {
    pub(super) name: String,
    pub(super) config: Value,
    num_pending: u64,
    num_ack_pending: u64,
    #[serde(default)]
    paused: bool,
}

impl Consumer {
    pub(super) fn depth(&self) -> u64 {
        self.num_pending + self.num_ack_pending
    }

    pub(super) fn paused_until(&self) -> Option<jiff::Timestamp> {
        self.config["pause_until"].as_str().filter(|_| self.paused)?.parse().ok()
    }

    /// The target in the consumer's name.
    pub(super) fn target(&self, role: Role) -> Option<&str> {
        self.name.strip_prefix(role.name())?.strip_prefix('-')
    }

    pub(super) fn is_retired(&self, role: Role) -> bool {
        self.config["filter_subject"] == retired_filter(role)
    }

    pub(super) fn parsed_config(&self) -> Result<consumer::Config> {
        let what = format!("read the configuration of consumer {}", self.name);
        serde_json::from_value(self.config.clone()).map_err(|e| refused(what, e))
    }
}

/// A filter that matches no event, because `~` is not a valid target name.
pub(super) fn retired_filter(role: Role) -> String {
    filter_of(role, "~")
}

/// Reads a consumer of a role's stream. `None` if it or the stream does not exist.
pub(super) async fn find(link: &Link, role: Role, name: &str) -> Result<Option<Consumer>> {
    let stream = stream_of(role);
    let what = format!("read consumer {name} of stream {stream}");
    match link.api(&what, &format!("CONSUMER.INFO.{stream}.{name}"), &Empty {}).await? {
        Ok(consumer) => Ok(Some(consumer)),
        Err(error) if error.error_code().0 == CONSUMER_NOT_FOUND || is_absent(&error) => Ok(None),
        Err(error) => Err(refused(what, &error)),
    }
}

/// The consumer that receives the events of all targets, unless the queue is split.
pub(super) async fn shared(link: &Link, role: Role) -> Result<Option<Consumer>> {
    Ok(find(link, role, role.name()).await?.filter(|consumer| !consumer.is_retired(role)))
}

/// The consumer that receives the events of `target`.
pub(super) async fn of_target(link: &Link, role: Role, target: &str) -> Result<Option<Consumer>> {
    match shared(link, role).await? {
        None if WORK_ROLES.contains(&role) => find(link, role, &lane_consumer(role, target)).await,
        shared => Ok(shared),
    }
}

/// All consumers of a role, in order of name.
pub(super) async fn all(link: &Link, role: Role) -> Result<Vec<Consumer>> {
    #[derive(Deserialize)]
    struct Names {
        consumers: Option<Vec<String>>,
    }
    let shared = shared(link, role).await?;
    if shared.is_some() || !WORK_ROLES.contains(&role) {
        return Ok(Vec::from_iter(shared));
    }
    let stream = stream_of(role);
    let what = format!("list the consumers of stream {stream}");
    let mut names = match link.api::<Names>(&what, &format!("CONSUMER.NAMES.{stream}"), &Empty {}).await? {
        Ok(names) => names.consumers.unwrap_or_default(),
        Err(error) if is_absent(&error) => Vec::new(),
        Err(error) => return Err(refused(what, &error)),
    };
    names.retain(|name| name == role.name() || name.starts_with(&lane_consumer(role, "")));
    names.sort();
    let mut consumers = Vec::new();
    for name in names {
        consumers.extend(find(link, role, &name).await?);
    }
    Ok(consumers)
}

/// The error for a target whose events no consumer receives.
pub(super) fn missing(role: Role, target: &str) -> BusError {
    refused(
        format!("use the {} queue of target {target}", role.name()),
        format!(
            "stream {} has no consumer for this target; check the target's name, or run `trimtab nats setup` as an \
             administrator",
            stream_of(role)
        ),
    )
}
