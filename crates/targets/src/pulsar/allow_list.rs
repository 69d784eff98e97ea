//! Classifies policy fields and broker settings by what they do when a topic is loaded.
//!
//! Sources: `Policies`, `LocalPolicies`, `TopicPolicies` and `ServiceConfiguration` of Pulsar 3.0 to 5.0.

mod broker;
mod names;
mod policies;

pub use broker::of_broker;
pub use names::{BROKER, NAMESPACE, Names, TOPIC};
pub use policies::{of_namespace, of_topic};
use trimtab_events::internal::load::{Inactivity, Quota};

/// The smallest size quota that a broker enforces, in bytes.
const MIN_SIZE_QUOTA: i64 = 0;
/// The smallest age quota that a broker enforces, in seconds.
const MIN_AGE_QUOTA: i64 = 1;

/// `None` if the policy is unknown.
fn decode_quota(policy: &str, limit: i64, min_limit: i64) -> Option<Quota> {
    match policy {
        "consumer_backlog_eviction" if limit >= min_limit => Some(Quota::EvictsAbove(limit)),
        "consumer_backlog_eviction" | "producer_request_hold" | "producer_exception" => Some(Quota::Keeps),
        _ => None,
    }
}

/// `None` if deletion is on and its mode is unknown.
fn decode_inactivity(deletes: bool, mode: &str, after_s: i64) -> Option<Inactivity> {
    match mode {
        _ if !deletes => Some(Inactivity::Keeps),
        "delete_when_no_subscriptions" => Some(Inactivity::WithoutSubscriptions { after_s }),
        "delete_when_subscriptions_caught_up" => Some(Inactivity::CaughtUp { after_s }),
        _ => None,
    }
}
