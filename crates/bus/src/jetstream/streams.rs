//! Defines the streams and consumers.

use std::time::Duration;

use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use async_nats::jetstream::stream::{Compression, Config, DiscardPolicy, RetentionPolicy, StorageType};
use trimtab_events::MAX_EVENT_BYTES;

use super::options::{NatsOptions, NatsSettings, max_bytes};
use crate::error::refused;
use crate::internal::signed;
use crate::{BusOptions, Result, Role};

/// The roles that have a consumer per target on a split bus. Later stages come first, so that a split never lets an
/// event advance into a queue that is still shared.
pub(super) const WORK_ROLES: [Role; 3] = [Role::Executor, Role::Decider, Role::Scanner];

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

/// The subjects of one target in the queue of a role of [`WORK_ROLES`].
pub(super) fn filter_of(role: Role, target: &str) -> String {
    match role {
        Role::Scanner => format!("trimtab.req.{target}"),
        Role::Decider => format!("trimtab.cand.{target}.*.*"),
        _ => format!("trimtab.dec.{target}.*.*.*"),
    }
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
        max_messages: signed(bus.queue_events.max(1)),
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
    let queue_bytes = signed(bus.queue_bytes.max(MAX_MESSAGE_BYTES as u64 * 2));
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
            max_messages: limit_scan_requests(settings, signed(bus.queue_events.max(1))),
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
    consumer.filter_subject = target.map(|target| filter_of(role, target)).unwrap_or_default();
    if role == Role::Scanner {
        consumer.max_ack_pending = limit_scan_requests(settings, consumer.max_ack_pending);
    }
    consumer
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
    let tries = signed(bus.max_deliver.max(1).saturating_add(SPARE_DELIVERIES));
    durable(name, bus.ack_wait, tries, signed(bus.outstanding(role)))
}

/// The required configuration of a lane's consumer.
pub(super) fn consumer_of_lane(bus: &BusOptions, role: Role, lane: &str) -> pull::Config {
    let subject = match role {
        Role::Finisher => format!("trimtab.rep.{lane}.*"),
        _ => format!("trimtab.job.{lane}.*.*"),
    };
    pull::Config {
        filter_subject: subject,
        inactive_threshold: LANE_IDLE,
        ..durable_of_role(role, lane_consumer(role, lane), bus)
    }
}

/// Whether the limit `actual` allows less than `wanted`.
pub(super) fn is_lower(actual: i64, wanted: i64) -> bool {
    (1..wanted).contains(&actual)
}

pub(super) fn sorted(subjects: &[String]) -> Vec<String> {
    let mut subjects = subjects.to_vec();
    subjects.sort();
    subjects
}

/// Rejects options that the server would refuse or read as unlimited.
pub(super) fn check(options: &NatsOptions) -> Result<()> {
    let refuse = |why: &str| Err(refused("set up the streams", why));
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
}
