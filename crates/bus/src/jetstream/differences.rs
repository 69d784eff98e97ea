//! Compares a stream or a consumer with its required configuration.

use std::fmt::Debug;
use std::time::Duration;

use async_nats::jetstream::consumer::{self, pull};
use async_nats::jetstream::stream::Config;

use super::streams::{is_lower, sorted};
use crate::Result;
use crate::error::refused;

/// Differences from the required configuration. `breaking` ones affect the delivery guarantees; `limits` only affect
/// when a stream is full or drops old messages.
#[derive(Default)]
struct Differences {
    breaking: Vec<String>,
    limits: Vec<String>,
}

impl Differences {
    fn of_stream(actual: &Config, wanted: &Config) -> Differences {
        let mut found = Differences::default();
        let breaking = &mut found.breaking;
        add(breaking, "subjects", sorted(&actual.subjects), sorted(&wanted.subjects));
        add(breaking, "retention", actual.retention, wanted.retention);
        add(breaking, "discard", actual.discard, wanted.discard);
        add_limit(breaking, "max_msgs_per_subject", actual.max_messages_per_subject, wanted.max_messages_per_subject);
        add(breaking, "discard_new_per_subject", actual.discard_new_per_subject, wanted.discard_new_per_subject);
        add(breaking, "storage", actual.storage, wanted.storage);
        add(breaking, "no_ack", actual.no_ack, wanted.no_ack);
        add(breaking, "sealed", actual.sealed, wanted.sealed);
        add(breaking, "allow_rollup_hdrs", actual.allow_rollup, wanted.allow_rollup);
        add(breaking, "allow_msg_ttl", actual.allow_message_ttl, wanted.allow_message_ttl);
        add(
            breaking,
            "subject_delete_marker_ttl",
            actual.subject_delete_marker_ttl.unwrap_or_default(),
            Duration::ZERO,
        );
        add(breaking, "mirror", actual.mirror.is_some(), false);
        add(breaking, "sources", actual.sources.as_ref().is_some_and(|sources| !sources.is_empty()), false);
        add(breaking, "subject_transform", actual.subject_transform.is_some(), false);
        if is_lower(actual.max_message_size.into(), wanted.max_message_size.into()) {
            add(breaking, "max_msg_size", actual.max_message_size, wanted.max_message_size);
        }
        let limits = &mut found.limits;
        add_limit(limits, "max_msgs", actual.max_messages, wanted.max_messages);
        add_limit(limits, "max_bytes", actual.max_bytes, wanted.max_bytes);
        add(limits, "max_age", actual.max_age, wanted.max_age);
        add(limits, "duplicate_window", actual.duplicate_window, wanted.duplicate_window);
        add(limits, "num_replicas", actual.num_replicas, wanted.num_replicas);
        found
    }

    fn of_consumer(actual: &consumer::Config, wanted: &pull::Config) -> Differences {
        let mut found = Differences::default();
        let breaking = &mut found.breaking;
        add(breaking, "deliver_subject", actual.deliver_subject.as_deref(), None);
        add(breaking, "deliver_policy", actual.deliver_policy, wanted.deliver_policy);
        add(breaking, "ack_policy", actual.ack_policy, wanted.ack_policy);
        add(breaking, "ack_wait", actual.ack_wait, wanted.ack_wait);
        add(breaking, "backoff", &actual.backoff, &wanted.backoff);
        add(breaking, "filter_subject", &actual.filter_subject, &wanted.filter_subject);
        add(breaking, "filter_subjects", &actual.filter_subjects, &wanted.filter_subjects);
        add(breaking, "headers_only", actual.headers_only, wanted.headers_only);
        add(breaking, "inactive_threshold", actual.inactive_threshold, wanted.inactive_threshold);
        if is_lower(actual.max_deliver, wanted.max_deliver) {
            // With fewer, the server stops delivering before a worker can dead-letter the event.
            add(breaking, "max_deliver", actual.max_deliver, wanted.max_deliver);
        } else {
            add_limit(&mut found.limits, "max_deliver", actual.max_deliver, wanted.max_deliver);
        }
        add_limit(&mut found.limits, "max_ack_pending", actual.max_ack_pending, wanted.max_ack_pending);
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
        Err(refused(format!("use {what}"), format!("{}; {remedy}", breaking.join("; "))))
    }
}

fn add<T: PartialEq + Debug>(list: &mut Vec<String>, field: &str, actual: T, wanted: T) {
    if actual != wanted {
        list.push(format!("{field} is {actual:?}, wanted {wanted:?}"));
    }
}

/// The server reports "unlimited" as 0 or -1.
fn add_limit(list: &mut Vec<String>, field: &str, actual: i64, wanted: i64) {
    let normalize = |limit| if limit <= 0 { -1 } else { limit };
    add(list, field, normalize(actual), normalize(wanted));
}

pub(super) fn compare_stream(actual: &Config, wanted: &Config, strict: bool) -> Result<()> {
    let name = &wanted.name;
    let remedy = format!("nothing was changed; adjust trimtab's configuration, or run `nats stream edit {name}`");
    Differences::of_stream(actual, wanted).enforce(&format!("stream {name}"), strict, &remedy)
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

#[cfg(test)]
mod tests {
    use async_nats::jetstream::stream::DiscardPolicy;

    use super::*;
    use crate::NatsSettings;
    use crate::jetstream::streams::streams;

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
