//! The stream and consumer options of nats-server 2.10 to 2.15, and those that make a stream report-only.
//!
//! The lists are the JSON fields of `StreamConfig` and `ConsumerConfig` in the server's source. Add a field only after
//! checking that it gives no stored message a reader that the scan does not see.

use serde_json::value::RawValue;

/// Stream options that the scan evaluates, or that have no effect on which messages are needed.
///
/// `allow_msg_schedules`, `allow_msg_counter` and `allow_msg_ttl` are known and deliberately absent.
#[rustfmt::skip]
pub(super) const STREAM: &[&str] = &[
    // Evaluated.
    "name", "subjects", "retention", "mirror", "sources", "sealed", "deny_purge", "max_msg_size", "metadata",
    // Limits that the server applies itself.
    "max_consumers", "max_msgs", "max_bytes", "max_age", "max_msgs_per_subject", "discard", "discard_new_per_subject",
    "consumer_limits", "subject_delete_marker_ttl", "allow_rollup_hdrs", "deny_delete",
    // Applied when a message is published.
    "no_ack", "duplicate_window", "first_seq", "subject_transform", "republish", "allow_atomic", "allow_batched",
    // Storage and access.
    "description", "storage", "num_replicas", "placement", "compression", "persist_mode", "template_owner",
    "allow_direct", "mirror_direct",
];

/// Consumer options that the scan evaluates, or that have no effect on which messages are needed.
#[rustfmt::skip]
pub(super) const CONSUMER: &[&str] = &[
    // Evaluated.
    "deliver_policy", "ack_policy", "max_deliver", "filter_subject", "filter_subjects", "deliver_subject",
    "inactive_threshold", "direct", "sourcing", "metadata", "pause_until",
    // Reflected in the consumer's position.
    "opt_start_seq", "opt_start_time", "ack_wait", "backoff",
    // Delivery.
    "replay_policy", "rate_limit_bps", "sample_freq", "max_waiting", "max_ack_pending", "flow_control", "headers_only",
    "max_batch", "max_expires", "max_bytes", "deliver_group", "idle_heartbeat", "priority_groups", "priority_policy",
    "priority_timeout",
    // Identity and storage.
    "durable_name", "name", "description", "num_replicas", "mem_storage",
];

/// Whether a value differs from Go's zero value.
fn is_set(value: &RawValue) -> bool {
    !["null", "false", "0", "\"\"", "[]", "{}"].contains(&value.get())
}

/// The options that are set and not `known`. They make a stream report-only.
pub(super) fn restricting(known: &[&str], fields: &[(&str, &RawValue)]) -> Vec<String> {
    let other = fields.iter().filter(|(key, value)| !known.contains(key) && is_set(value));
    other.map(|(key, _)| (*key).to_owned()).collect()
}
