//! Defines, creates and verifies the streams and consumers.
//!
//! Only `split` changes existing ones: the operator may manage them, and lowering a limit can drop messages.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::Duration;

use async_nats::jetstream::consumer::{self, AckPolicy, DeliverPolicy, IntoConsumerConfig as _, pull};
use async_nats::jetstream::stream::{Compression, Config, DiscardPolicy, Info, RetentionPolicy, StorageType};
use trimtab_events::MAX_EVENT_BYTES;

use super::link::{ApiError, Empty, Link};
use super::queues::{self, WORK_ROLES};
use super::{NatsOptions, NatsSettings, capacity, kv, max_bytes, registry, split};
use crate::{BusError, BusOptions, Result, Role};

/// Deliveries that the server allows beyond `max_deliver`. A worker that receives one of them dead-letters the event.
/// After the last one, only the janitor can.
pub(super) const SPARE_DELIVERIES: u64 = 3;
/// The dead-letter stream.
pub(super) const DEAD_LETTERS: &str = "TT_DLQ";
/// The stream of the server's max-deliveries advisories.
pub(super) const ADVISORIES: &str = "TT_ADV";
/// The janitor's consumer of [`ADVISORIES`].
pub(super) const JANITOR: &str = "janitor";

/// The limit for an event with its headers.
const MAX_MESSAGE_BYTES: i32 = (MAX_EVENT_BYTES + 64 * 1024) as i32;
const MIB: i64 = 1024 * 1024;
/// JetStream API error codes.
const STREAM_NOT_FOUND: u64 = 10_059;
pub(super) const CONSUMER_NOT_FOUND: u64 = 10_014;

/// The stream that holds a role's events.
pub(super) fn stream_of(role: Role) -> &'static str {
    match role {
        Role::Scanner => "TT_REQ",
        Role::Decider => "TT_CAND",
        Role::Executor => "TT_DEC",
        Role::Audit => "TT_RES",
        Role::Recovery => "TT_JOB",
        Role::Finisher => "TT_REP",
    }
}

/// The maximum age of segment jobs and reports. The recovery that requested them has ended by then.
const LANE_MAX_AGE: Duration = Duration::from_secs(3600);
/// A lane's consumer is deleted after this much inactivity, because log dirs come and go.
const LANE_IDLE: Duration = Duration::from_secs(3600);

/// The name of the consumer of a lane or a target.
pub(super) fn lane_consumer(role: Role, lane: &str) -> String {
    format!("{}-{lane}", role.name())
}

/// The required configuration of every stream.
pub(super) fn streams(settings: &NatsSettings) -> Vec<Config> {
    let NatsSettings { options, sizes, .. } = settings;
    let bus = &options.bus;
    let queue = |role: Role, subjects: &str, bytes: i64| Config {
        name: stream_of(role).to_owned(),
        subjects: vec![subjects.to_owned()],
        retention: RetentionPolicy::WorkQueue,
        discard: DiscardPolicy::New,
        max_messages: i64::try_from(bus.queue_events.max(1)).unwrap_or(i64::MAX),
        max_bytes: bytes,
        max_messages_per_subject: -1,
        max_age: options.waiting_age,
        // The server refuses a window longer than the age.
        duplicate_window: bus.duplicate_window.min(options.waiting_age),
        max_message_size: MAX_MESSAGE_BYTES,
        storage: StorageType::File,
        num_replicas: options.replicas,
        // Pages are already compressed, and other events are consumed before the server would compress their block.
        compression: None,
        ..Config::default()
    };
    let laned = |role: Role, subjects: &str, bytes: i64| Config {
        max_age: options.waiting_age.min(LANE_MAX_AGE),
        duplicate_window: bus.duplicate_window.min(options.waiting_age).min(LANE_MAX_AGE),
        ..queue(role, subjects, bytes)
    };
    let queue_bytes = i64::try_from(bus.queue_bytes.max(MAX_MESSAGE_BYTES as u64 * 2)).unwrap_or(i64::MAX);
    let kept = |name: &str, subjects: Vec<String>, bytes: i64, age: Duration| Config {
        name: name.to_owned(),
        subjects,
        retention: RetentionPolicy::Limits,
        discard: DiscardPolicy::Old,
        max_messages: -1,
        max_bytes: bytes,
        max_messages_per_subject: -1,
        max_age: age,
        duplicate_window: bus.duplicate_window.min(age),
        storage: StorageType::File,
        num_replicas: options.replicas,
        compression: Some(Compression::S2),
        ..Config::default()
    };
    let advisories = advisory_subjects(settings.targets.len() > 1);
    vec![
        Config {
            // Every queued request must be deliverable: those that wait for a scan must not block its shards.
            max_messages: limit_scan_requests(settings, i64::try_from(bus.queue_events.max(1)).unwrap_or(i64::MAX)),
            ..queue(Role::Scanner, "trimtab.req.*", queue_bytes.min(64 * MIB))
        },
        queue(Role::Decider, "trimtab.cand.*.*.*", queue_bytes),
        Config {
            // At most one outstanding action per resource, with no time window; see also `publish::headers_of`.
            max_messages_per_subject: 1,
            discard_new_per_subject: true,
            ..queue(Role::Executor, "trimtab.dec.*.*.*.*", queue_bytes)
        },
        Config {
            max_message_size: MAX_MESSAGE_BYTES,
            ..kept(
                stream_of(Role::Audit),
                vec!["trimtab.res.*.*".to_owned()],
                max_bytes(sizes.results),
                options.results_age,
            )
        },
        kept(DEAD_LETTERS, vec!["trimtab.dlq.*.*".to_owned()], max_bytes(sizes.dead_letters), options.dead_age),
        kept(ADVISORIES, advisories, max_bytes(sizes.dead_letters / 16), options.dead_age),
        Config {
            // A segment is queued at most once.
            max_messages_per_subject: 1,
            discard_new_per_subject: true,
            ..laned(Role::Recovery, "trimtab.job.*.*.*", queue_bytes.min(64 * MIB))
        },
        laned(Role::Finisher, "trimtab.rep.*.*", queue_bytes.min(64 * MIB)),
    ]
}

/// The subjects of the max-deliveries advisories, sorted.
pub(super) fn advisory_subjects(is_split: bool) -> Vec<String> {
    sorted(&Role::ALL.map(|role| {
        let consumer = if is_split && WORK_ROLES.contains(&role) { "*" } else { role.name() };
        format!("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.{}.{consumer}", stream_of(role))
    }))
}

fn limit_scan_requests(settings: &NatsSettings, requests: i64) -> i64 {
    let most = settings.sizes.max_scan_requests.and_then(|most| i64::try_from(most.max(1)).ok());
    most.map_or(requests, |most| most.min(requests))
}

/// Every stream, followed by those of these buckets and of the lease bucket.
pub(super) fn with_buckets(settings: &NatsSettings, buckets: &[&str]) -> Vec<Config> {
    let buckets = buckets.iter().chain([&kv::LEASES]);
    let buckets = buckets.map(|bucket| kv::config(bucket, settings.options.replicas, settings.sizes.bucket));
    streams(settings).into_iter().chain(buckets).collect()
}

/// The required configuration of every consumer, with the name of its stream.
pub(super) fn consumers(settings: &NatsSettings) -> Vec<(&'static str, pull::Config)> {
    let mut all = Vec::new();
    for role in Role::ALL {
        let is_split = settings.targets.len() > 1 && WORK_ROLES.contains(&role);
        let targets =
            if is_split { settings.targets.iter().map(|name| Some(name.as_str())).collect() } else { vec![None] };
        all.extend(targets.into_iter().map(|target| (stream_of(role), consumer_of(settings, role, target))));
    }
    all.push((ADVISORIES, durable(JANITOR.to_owned(), Duration::from_secs(60), -1, 100)));
    all
}

/// The required configuration of a role's consumer for one target, or of its shared consumer.
pub(super) fn consumer_of(settings: &NatsSettings, role: Role, target: Option<&str>) -> pull::Config {
    let name = target.map_or_else(|| role.name().to_owned(), |target| lane_consumer(role, target));
    let mut consumer = durable_of_role(role, name, &settings.options.bus);
    consumer.filter_subject = target.map(|target| queues::filter_of(role, target)).unwrap_or_default();
    if role == Role::Scanner {
        consumer.max_ack_pending = limit_scan_requests(settings, consumer.max_ack_pending);
    }
    consumer
}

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

/// The definitions of all streams, followed by those of the consumers.
pub(super) fn definitions(settings: &NatsSettings, buckets: &[&str]) -> Result<Vec<Definition>> {
    check(&settings.options)?;
    let json = |what: &str, config: serde_json::Result<serde_json::Value>| {
        config.map_err(|e| BusError::Refused { what: format!("describe {what}"), why: e.to_string() })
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

fn durable(name: String, ack_wait: Duration, max_deliver: i64, max_ack_pending: i64) -> pull::Config {
    pull::Config {
        durable_name: Some(name),
        deliver_policy: DeliverPolicy::All,
        ack_policy: AckPolicy::Explicit,
        ack_wait,
        max_deliver,
        max_ack_pending,
        ..pull::Config::default()
    }
}

fn durable_of_role(role: Role, name: String, bus: &BusOptions) -> pull::Config {
    let signed = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
    let tries = signed(bus.max_deliver.max(1).saturating_add(SPARE_DELIVERIES));
    durable(name, bus.ack_wait, tries, signed(bus.outstanding(role)))
}

/// Creates a lane's consumer if it is missing. Receivers do this, because the log dirs are not known at setup.
pub(super) async fn ensure_lane(link: &Link, bus: &BusOptions, role: Role, lane: &str) -> Result<()> {
    let subject = match role {
        Role::Finisher => format!("trimtab.rep.{lane}.*"),
        _ => format!("trimtab.job.{lane}.*.*"),
    };
    let wanted = pull::Config {
        filter_subject: subject,
        inactive_threshold: LANE_IDLE,
        ..durable_of_role(role, lane_consumer(role, lane), bus)
    };
    ensure_consumer(link, stream_of(role), &wanted, true, false).await
}

/// Differences from the required configuration. `breaking` ones affect the delivery guarantees; `limits` only affect
/// when a stream is full or drops old messages.
#[derive(Default)]
struct Differences {
    breaking: Vec<String>,
    limits: Vec<String>,
}

impl Differences {
    fn add<T: PartialEq + Debug>(list: &mut Vec<String>, field: &str, actual: T, wanted: T) {
        if actual != wanted {
            list.push(format!("{field} is {actual:?}, wanted {wanted:?}"));
        }
    }

    fn of_stream(actual: &Config, wanted: &Config) -> Differences {
        let mut found = Differences::default();
        let breaking = &mut found.breaking;
        Self::add(breaking, "subjects", sorted(&actual.subjects), sorted(&wanted.subjects));
        Self::add(breaking, "retention", actual.retention, wanted.retention);
        Self::add(breaking, "discard", actual.discard, wanted.discard);
        Self::add(
            breaking,
            "max_msgs_per_subject",
            normalize_limit(actual.max_messages_per_subject),
            normalize_limit(wanted.max_messages_per_subject),
        );
        Self::add(breaking, "discard_new_per_subject", actual.discard_new_per_subject, wanted.discard_new_per_subject);
        Self::add(breaking, "storage", actual.storage, wanted.storage);
        Self::add(breaking, "no_ack", actual.no_ack, wanted.no_ack);
        Self::add(breaking, "sealed", actual.sealed, wanted.sealed);
        Self::add(breaking, "allow_rollup_hdrs", actual.allow_rollup, wanted.allow_rollup);
        Self::add(breaking, "allow_msg_ttl", actual.allow_message_ttl, wanted.allow_message_ttl);
        Self::add(
            breaking,
            "subject_delete_marker_ttl",
            actual.subject_delete_marker_ttl.unwrap_or_default(),
            Duration::ZERO,
        );
        Self::add(breaking, "mirror", actual.mirror.is_some(), false);
        Self::add(breaking, "sources", actual.sources.as_ref().is_some_and(|sources| !sources.is_empty()), false);
        Self::add(breaking, "subject_transform", actual.subject_transform.is_some(), false);
        if wanted.max_message_size > 0
            && actual.max_message_size > 0
            && actual.max_message_size < wanted.max_message_size
        {
            Self::add(breaking, "max_msg_size", actual.max_message_size, wanted.max_message_size);
        }
        let limits = &mut found.limits;
        Self::add(limits, "max_msgs", normalize_limit(actual.max_messages), normalize_limit(wanted.max_messages));
        Self::add(limits, "max_bytes", normalize_limit(actual.max_bytes), normalize_limit(wanted.max_bytes));
        Self::add(limits, "max_age", actual.max_age, wanted.max_age);
        Self::add(limits, "duplicate_window", actual.duplicate_window, wanted.duplicate_window);
        Self::add(limits, "num_replicas", actual.num_replicas, wanted.num_replicas);
        found
    }

    fn of_consumer(actual: &consumer::Config, wanted: &pull::Config) -> Differences {
        let mut found = Differences::default();
        let breaking = &mut found.breaking;
        Self::add(breaking, "deliver_subject", actual.deliver_subject.as_deref(), None);
        Self::add(breaking, "deliver_policy", actual.deliver_policy, wanted.deliver_policy);
        Self::add(breaking, "ack_policy", actual.ack_policy, wanted.ack_policy);
        Self::add(breaking, "ack_wait", actual.ack_wait, wanted.ack_wait);
        Self::add(breaking, "backoff", &actual.backoff, &wanted.backoff);
        Self::add(breaking, "filter_subject", &actual.filter_subject, &wanted.filter_subject);
        Self::add(breaking, "filter_subjects", &actual.filter_subjects, &wanted.filter_subjects);
        Self::add(breaking, "headers_only", actual.headers_only, wanted.headers_only);
        Self::add(breaking, "inactive_threshold", actual.inactive_threshold, wanted.inactive_threshold);
        if wanted.max_deliver > 0 && actual.max_deliver > 0 && actual.max_deliver < wanted.max_deliver {
            // With fewer, the server stops delivering before a worker can dead-letter the event.
            Self::add(breaking, "max_deliver", actual.max_deliver, wanted.max_deliver);
        } else {
            Self::add(
                &mut found.limits,
                "max_deliver",
                normalize_limit(actual.max_deliver),
                normalize_limit(wanted.max_deliver),
            );
        }
        Self::add(
            &mut found.limits,
            "max_ack_pending",
            normalize_limit(actual.max_ack_pending),
            normalize_limit(wanted.max_ack_pending),
        );
        found
    }

    /// Fails on breaking differences, and on any difference if `strict`. Logs the others.
    fn enforce(self, what: &str, strict: bool, remedy: &str) -> Result<()> {
        let Differences { mut breaking, limits } = self;
        if strict {
            breaking.extend(limits);
        } else if !limits.is_empty() {
            tracing::warn!(differences = limits.join("; "), "{what} differs from trimtab's configuration");
        }
        if breaking.is_empty() {
            return Ok(());
        }
        Err(BusError::Refused { what: format!("use {what}"), why: format!("{}; {remedy}", breaking.join("; ")) })
    }
}

/// Whether the limit `actual` allows less than `wanted`.
pub(super) fn is_lower(actual: i64, wanted: i64) -> bool {
    (1..wanted).contains(&actual)
}

/// The server reports "unlimited" as 0 or -1.
fn normalize_limit(number: i64) -> i64 {
    if number <= 0 { -1 } else { number }
}

pub(super) fn sorted(subjects: &[String]) -> Vec<String> {
    let mut subjects = subjects.to_vec();
    subjects.sort();
    subjects
}

pub(super) fn refused(what: String, error: &ApiError) -> BusError {
    BusError::Refused { what, why: error.to_string() }
}

pub(super) async fn stream_info(link: &Link, name: &str) -> Result<std::result::Result<Info, ApiError>> {
    link.api::<Info>(&format!("read the configuration of stream {name}"), &format!("STREAM.INFO.{name}"), &Empty {})
        .await
}

pub(super) fn is_absent(error: &ApiError) -> bool {
    error.error_code().0 == STREAM_NOT_FOUND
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
pub(crate) async fn ensure_stream(link: &Link, wanted: &Config, create: bool, strict: bool) -> Result<()> {
    compare_stream(&find_stream(link, wanted, create).await?, wanted, strict)
}

async fn find_stream(link: &Link, wanted: &Config, create: bool) -> Result<Config> {
    let name = &wanted.name;
    let info = match stream_info(link, name).await? {
        Ok(info) => info,
        Err(error) if is_absent(&error) && create => {
            let what = format!("create stream {name}");
            match link.api::<Info>(&what, &format!("STREAM.CREATE.{name}"), wanted).await? {
                Ok(info) => info,
                // Another worker may have just created it. Report the error only if it is still missing.
                Err(error) => stream_info(link, name).await?.map_err(|_| refused(what, &error))?,
            }
        }
        Err(error) if is_absent(&error) => {
            let why = "the stream does not exist; run `trimtab nats setup`, start a worker with create = true, or \
                     create it yourself";
            return Err(BusError::Refused { what: format!("use stream {name}"), why: why.to_owned() });
        }
        Err(error) => return Err(refused(format!("read the configuration of stream {name}"), &error)),
    };
    Ok(info.config)
}

fn compare_stream(actual: &Config, wanted: &Config, strict: bool) -> Result<()> {
    let name = &wanted.name;
    let remedy = format!("nothing was changed; adjust trimtab's configuration, or run `nats stream edit {name}`");
    Differences::of_stream(actual, wanted).enforce(&format!("stream {name}"), strict, &remedy)
}

async fn ensure_consumer(link: &Link, stream: &str, wanted: &pull::Config, create: bool, strict: bool) -> Result<()> {
    let name = wanted.durable_name.as_deref().unwrap_or_default();
    let description = format!("consumer {name} of stream {stream}");
    let operation = format!("read the configuration of {description}");
    let answer = link.api::<consumer::Info>(&operation, &format!("CONSUMER.INFO.{stream}.{name}"), &Empty {}).await?;
    let info = match answer {
        Ok(info) => info,
        Err(error) if error.error_code().0 == CONSUMER_NOT_FOUND && create => {
            let created = link.context.create_consumer_strict_on_stream(wanted.clone(), stream).await;
            match created {
                Ok(consumer) => consumer.cached_info().clone(),
                // Another worker may have just created it. Report the error only if it is still missing.
                Err(e) => match link.api(&operation, &format!("CONSUMER.INFO.{stream}.{name}"), &Empty {}).await? {
                    Ok(info) => info,
                    Err(_) => {
                        return Err(BusError::Refused { what: format!("create {description}"), why: e.to_string() });
                    }
                },
            }
        }
        Err(error) => {
            let why = format!(
                "{error}; run once with permission to create the consumer (create = true), or create it yourself"
            );
            return Err(BusError::Refused { what: format!("use {description}"), why });
        }
    };
    compare_consumer(stream, &info.config, wanted, strict)
}

/// Fails on breaking differences of a consumer, and on any difference if `strict`.
pub(super) fn compare_consumer(
    stream: &str,
    actual: &consumer::Config,
    wanted: &pull::Config,
    strict: bool,
) -> Result<()> {
    let name = wanted.durable_name.as_deref().unwrap_or_default();
    let remedy =
        format!("nothing was changed; adjust trimtab's configuration, or run `nats consumer edit {stream} {name}`");
    Differences::of_consumer(actual, wanted).enforce(&format!("consumer {name} of stream {stream}"), strict, &remedy)
}

/// Creates the missing streams and consumers. Any difference in an existing one is an error.
pub(super) async fn setup(link: &Link, settings: &NatsSettings) -> Result<()> {
    check(&settings.options)?;
    capacity::check(link, settings, &streams(settings)).await?;
    create(link, settings, false).await
}

/// [`setup`] without its checks of the options and the account. `adopt_queued` is that of [`split::split`].
pub(super) async fn create(link: &Link, settings: &NatsSettings, adopt_queued: bool) -> Result<()> {
    if settings.targets.len() <= 1 && !split::has_begun(link).await? {
        match ensure_unsplit(link, settings, true).await {
            // Another process began a split meanwhile.
            Err(BusError::Refused { .. }) if split::has_begun(link).await? => {}
            // The queues are split when the worker joins.
            Err(BusError::Refused { .. }) if is_further_target(link, settings).await => {
                return ensure_common(link, settings, true).await;
            }
            result => return result,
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

/// Checks without creating anything. Breaking differences are an error, and others are logged.
pub(super) async fn verify(link: &Link, settings: &NatsSettings) -> Result<()> {
    check(&settings.options)?;
    let mut targets: BTreeSet<String> = settings.targets.iter().cloned().collect();
    // A user that may only inspect streams can still check everything else.
    match registry::read(link, settings).await {
        Ok(registered) => targets.extend(registered),
        Err(error) => tracing::warn!(%error, "the registered targets are unknown, so their queues are not checked"),
    }
    if targets.len() <= 1 && !split::has_begun(link).await? {
        return ensure_unsplit(link, settings, false).await;
    }
    ensure_common(link, settings, false).await?;
    split::verify(link, settings, targets).await
}

/// Checks a bus with one target. With `create`, creates what is missing and accepts no difference.
async fn ensure_unsplit(link: &Link, settings: &NatsSettings, create: bool) -> Result<()> {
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
async fn ensure_common(link: &Link, settings: &NatsSettings, create: bool) -> Result<()> {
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

/// Checks only the consumers of one role, which needs no more than that role's permissions.
pub(super) async fn verify_role(link: &Link, settings: &NatsSettings, role: Role) -> Result<()> {
    check(&settings.options)?;
    if Role::LANED.contains(&role) {
        return Ok(());
    }
    let found = queues::all(link, role).await?;
    if found.iter().any(|consumer| consumer.is_retired(role) || consumer.target(role).is_some()) {
        return found.iter().try_for_each(|consumer| split::verify_consumer(settings, role, consumer));
    }
    ensure_consumer(link, stream_of(role), &consumer_of(settings, role, None), false, false).await
}

/// Rejects options that the server would refuse or read as unlimited.
pub(super) fn check(options: &NatsOptions) -> Result<()> {
    let refuse = |why: &str| Err(BusError::Refused { what: "set up the streams".to_owned(), why: why.to_owned() });
    if ![1, 3, 5].contains(&options.replicas) {
        return refuse("replicas must be 1, 3 or 5");
    }
    let short = Duration::from_millis(100);
    if options.bus.ack_wait < short || options.bus.duplicate_window < short {
        return refuse("ack_wait and duplicate_window must be at least 100 ms");
    }
    if [options.waiting_age, options.results_age, options.dead_age].iter().any(|age| *age < short) {
        return refuse(
            "waiting_age, results_age and dead_age must be at least 100 ms; unlimited retention is not supported",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stream_has_limits() {
        for stream in streams(&NatsSettings::default()) {
            assert!(stream.max_bytes > 0 && stream.max_age > Duration::ZERO, "{}", stream.name);
            assert!(stream.duplicate_window <= stream.max_age, "{}", stream.name);
            assert!(!stream.allow_direct, "{}: reads would be answered to any subject", stream.name);
            assert!(stream.retention != RetentionPolicy::WorkQueue || stream.max_messages > 0, "{}", stream.name);
        }
    }

    #[test]
    fn differences_are_named() {
        let wanted = streams(&NatsSettings::default()).remove(2);
        let same = Differences::of_stream(&wanted, &wanted);
        assert!(same.enforce("stream", true, "").is_ok());
        let actual = Config { discard: DiscardPolicy::Old, max_messages: 7, ..wanted.clone() };
        let text = Differences::of_stream(&actual, &wanted)
            .enforce("stream x", true, "do y")
            .expect_err("differs")
            .to_string();
        assert!(
            text.contains("discard is Old, wanted New") && text.contains("max_msgs is 7") && text.ends_with("do y")
        );
        let actual = Config { max_messages: 7, ..wanted.clone() };
        assert!(
            Differences::of_stream(&actual, &wanted).enforce("stream x", false, "").is_ok(),
            "a limit is the owner's choice"
        );
    }
}
