//! Gives each target its own consumer of each work queue.
//!
//! A work-queue stream refuses overlapping consumers, and keeps the messages of a deleted one. A queue is split in
//! three steps:
//!
//! 1. The shared consumer is retired: it gets a filter that matches no event.
//! 2. Each target gets a filtered consumer, with the pause of the shared one.
//! 3. The shared consumer is deleted.
//!
//! The stream has a consumer throughout, so the server refuses to recreate an unfiltered one, and an interruption
//! cannot lose the pause. Every step can be repeated, also concurrently.

use std::collections::BTreeSet;

use async_nats::jetstream::consumer::IntoConsumerConfig as _;
use async_nats::jetstream::stream::RetentionPolicy;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::differences::compare_consumer;
use super::ensure::{self, CONSUMER_NOT_FOUND, SetupError, SetupResult};
use super::link::{Empty, Link};
use super::options::NatsSettings;
use super::queues::{self, Consumer};
use super::streams::{self, ADVISORIES, WORK_ROLES, is_lower, lane_consumer, stream_of};
use super::{capacity, registry};
use crate::error::refused;
use crate::{BusError, Result, Role, validate};

/// Whether a split has begun. Its first change is to the subjects of the advisory stream.
pub(super) async fn has_begun(link: &Link) -> Result<bool> {
    if covers_advisories(link).await? {
        return Ok(true);
    }
    for role in WORK_ROLES {
        if queues::all(link, role).await?.iter().any(|one| one.is_retired(role) || one.target(role).is_some()) {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn covers_advisories(link: &Link) -> Result<bool> {
    let info = ensure::stream_info(link, ADVISORIES).await?;
    Ok(info.is_ok_and(|info| streams::sorted(&info.config.subjects) == streams::advisory_subjects(true)))
}

/// Splits the queues, or completes a split. Every configured or registered target gets its consumers. So does every
/// target with queued events, if a shared consumer is left or `adopt_queued` is set.
pub(super) async fn split(link: &Link, settings: &NatsSettings, adopt_queued: bool) -> SetupResult<()> {
    let mut targets: BTreeSet<String> = settings.targets.iter().cloned().collect();
    targets.extend(registry::read(link, settings).await?);
    let (mut has_shared, mut existing) = (false, usize::MAX);
    for role in WORK_ROLES {
        let consumers = queues::all(link, role).await?;
        for consumer in &consumers {
            verify_consumer(settings, role, consumer)?;
            has_shared |= consumer.target(role).is_none();
            targets.extend(consumer.target(role).map(str::to_owned));
        }
        existing = existing.min(consumers.len());
    }
    if has_shared || adopt_queued {
        targets.extend(queued_targets(link).await?);
    }
    targets.iter().try_for_each(|target| validate::target(target))?;
    if has_shared || existing < targets.len() {
        capacity::check_consumers(link, settings, targets.len() as u64 + u64::from(has_shared)).await?;
    }
    if !covers_advisories(link).await? {
        let subjects = json!(streams::advisory_subjects(true));
        update_stream(link, ADVISORIES, "subjects", subjects, |_| true).await?;
    }
    for role in WORK_ROLES {
        split_queue(link, settings, role, &targets).await?;
    }
    // After the consumers, because every queued scan request must be deliverable.
    for stream in streams::streams(settings).iter().filter(|stream| stream.retention == RetentionPolicy::WorkQueue) {
        let is_too_low = |actual: &Value| is_lower(actual.as_i64().unwrap_or(0), stream.max_messages);
        update_stream(link, &stream.name, "max_msgs", stream.max_messages.into(), is_too_low).await?;
    }
    if has_shared {
        tracing::info!(targets = Vec::from_iter(targets).join(", "), "the bus now has a queue for each target");
    }
    Ok(())
}

async fn split_queue(link: &Link, settings: &NatsSettings, role: Role, targets: &BTreeSet<String>) -> SetupResult<()> {
    if let Some(shared) = queues::shared(link, role).await? {
        update_consumer(link, role, &shared, "filter_subject", queues::retired_filter(role).into()).await?;
    }
    let consumers = queues::all(link, role).await?;
    let shared = consumers.iter().find(|consumer| consumer.target(role).is_none());
    // A target that is added while all others are paused starts paused.
    let pause = match shared {
        Some(shared) => shared.paused_until(),
        None => consumers.iter().map(Consumer::paused_until).min().flatten(),
    };
    let pending_of = |consumer: &Consumer| consumer.config["max_ack_pending"].as_i64().unwrap_or(0);
    for target in targets {
        let mut wanted = streams::consumer_of(settings, role, Some(target));
        match consumers.iter().find(|consumer| consumer.target(role) == Some(target)) {
            Some(own) if is_lower(pending_of(own), wanted.max_ack_pending) => {
                update_consumer(link, role, own, "max_ack_pending", wanted.max_ack_pending.into()).await?;
            }
            Some(_) => {}
            None => {
                wanted.max_ack_pending = consumers.iter().map(pending_of).fold(wanted.max_ack_pending, i64::max);
                let mut config = json!(wanted.into_consumer_config());
                config["pause_until"] = json!(pause.map(|until| until.to_string()));
                create_consumer(link, role, &lane_consumer(role, target), config).await?;
            }
        }
    }
    if shared.is_some() {
        let (stream, name) = (stream_of(role), role.name());
        let what = format!("delete consumer {name} of stream {stream}");
        let reply = link.api::<IgnoredAny>(&what, &format!("CONSUMER.DELETE.{stream}.{name}"), &Empty {}).await?;
        if let Err(error) = reply
            && error.error_code().0 != CONSUMER_NOT_FOUND
        {
            return Err(refused(what, error).into());
        }
    }
    Ok(())
}

async fn create_consumer(link: &Link, role: Role, name: &str, config: Value) -> SetupResult<()> {
    let stream = stream_of(role);
    let what = format!("create consumer {name} of stream {stream}");
    let request = json!({ "stream_name": stream, "action": "create", "config": config });
    match link
        .api::<IgnoredAny>(&what, &format!("CONSUMER.CREATE.{stream}.{name}"), &request)
        .await
        .map_err(SetupError::Creation)?
    {
        // Another process may have just created it.
        Err(error) if queues::find(link, role, name).await?.is_none() => {
            let why = format!("{error}; queued events are kept; correct this, then run `trimtab nats setup`");
            Err(SetupError::Creation(refused(what, why)))
        }
        _ => Ok(()),
    }
}

async fn update_consumer(link: &Link, role: Role, consumer: &Consumer, field: &str, value: Value) -> Result<()> {
    let (stream, name) = (stream_of(role), &consumer.name);
    let what = format!("change {field} of consumer {name} of stream {stream}");
    let mut request = json!({ "stream_name": stream, "action": "update", "config": consumer.config });
    request["config"][field] = value;
    match link.api::<IgnoredAny>(&what, &format!("CONSUMER.CREATE.{stream}.{name}"), &request).await? {
        // Another process may have just finished the split.
        Err(error) if queues::find(link, role, name).await?.is_some() => Err(refused(what, &error)),
        _ => Ok(()),
    }
}

/// Sets one field of a stream's configuration, if `is_needed` accepts its current value.
async fn update_stream(
    link: &Link,
    name: &str,
    field: &str,
    value: Value,
    is_needed: impl Fn(&Value) -> bool,
) -> Result<()> {
    #[derive(Deserialize)]
    struct Stream {
        config: Value,
    }
    let what = format!("change {field} of stream {name}");
    let mut config = link.read_stream::<Stream>(&what, name).await?.config;
    if !is_needed(&config[field]) {
        return Ok(());
    }
    config[field] = value;
    link.call::<IgnoredAny>(&what, &format!("STREAM.UPDATE.{name}"), &config).await.map(drop)
}

/// The targets that have an event in a work queue.
async fn queued_targets(link: &Link) -> Result<BTreeSet<String>> {
    let mut targets = BTreeSet::new();
    for stream in WORK_ROLES.map(stream_of) {
        let add = |subject: &str| {
            targets.extend(subject.split('.').nth(2).filter(|name| validate::is_token(name)).map(str::to_owned))
        };
        link.subjects(&format!("list the subjects of stream {stream}"), stream, ">", add).await?;
    }
    Ok(targets)
}

/// Checks a shared, retired or per-target consumer of a bus with several targets.
pub(super) fn verify_consumer(settings: &NatsSettings, role: Role, consumer: &Consumer) -> Result<()> {
    let (actual, mut wanted) = (consumer.parsed_config()?, streams::consumer_of(settings, role, consumer.target(role)));
    if consumer.is_retired(role) {
        wanted.filter_subject = queues::retired_filter(role);
    }
    // The limit of a shared consumer does not matter, because the split replaces it.
    if consumer.target(role).is_none() || !is_lower(actual.max_ack_pending, wanted.max_ack_pending) {
        wanted.max_ack_pending = actual.max_ack_pending;
    }
    compare_consumer(stream_of(role), &actual, &wanted, false)
}

/// Checks that the split is complete, and that `targets` and all targets that have any consumer have all of them.
pub(super) async fn verify(link: &Link, settings: &NatsSettings, mut targets: BTreeSet<String>) -> Result<()> {
    let mut found = Vec::new();
    for role in WORK_ROLES {
        for consumer in queues::all(link, role).await? {
            verify_consumer(settings, role, &consumer)?;
            let target = consumer.target(role).ok_or_else(|| not_split(&targets))?;
            targets.insert(target.to_owned());
            found.push((role, target.to_owned()));
        }
    }
    for role in WORK_ROLES {
        if let Some(target) = targets.iter().find(|target| !found.contains(&(role, (*target).clone()))) {
            return Err(queues::missing(role, target));
        }
    }
    if found.is_empty() || !covers_advisories(link).await? { Err(not_split(&targets)) } else { Ok(()) }
}

/// The error for several targets on a bus that is not completely split.
pub(super) fn not_split(targets: &BTreeSet<String>) -> BusError {
    let names = Vec::from_iter(targets.iter().map(String::as_str)).join(", ");
    BusError::Refused {
        what: if names.is_empty() { "use the bus".to_owned() } else { format!("use the bus for targets {names}") },
        why:
            "the bus does not have a queue for each target; run `trimtab nats setup` as an administrator, which keeps \
              the queued events"
                .to_owned(),
    }
}
