//! The `pulsar-admin` commands that turn off a policy.

use trimtab_events::internal::load::{Inactivity, LoadPolicies, Quota};

use crate::load::Cause;

/// A policy that removes data. Retention is set first, because it also keeps what the others release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setting {
    Retention,
    Inactivity,
    Ttl,
    SizeQuota,
    AgeQuota,
    SubscriptionExpiration,
}

impl Setting {
    pub(super) fn against(cause: Cause) -> Option<Setting> {
        Some(match cause {
            Cause::Retention(_) => Setting::Retention,
            Cause::Inactivity(_) => Setting::Inactivity,
            Cause::Ttl(_) => Setting::Ttl,
            Cause::SizeQuota(_) => Setting::SizeQuota,
            Cause::AgeQuota(_) => Setting::AgeQuota,
            Cause::SubscriptionExpiration => Setting::SubscriptionExpiration,
            _ => return None,
        })
    }

    /// Whether a level's value removes data. `None` if the level has none.
    pub(super) fn removes(self, level: &LoadPolicies) -> Option<bool> {
        match self {
            Setting::Retention => level.retention.map(|limits| limits.minutes >= 0 || limits.mib >= 0),
            Setting::Inactivity => level.inactivity.map(|policy| policy != Inactivity::Keeps),
            Setting::Ttl => level.ttl_s.map(|seconds| seconds > 0),
            Setting::SizeQuota => level.size_quota.map(|quota| quota != Quota::Keeps),
            Setting::AgeQuota => level.age_quota.map(|quota| quota != Quota::Keeps),
            Setting::SubscriptionExpiration => level.subscription_expiration_minutes.map(|minutes| minutes > 0),
        }
    }

    pub(super) fn has_topic_level(self, release: Option<(u32, u32)>) -> bool {
        self != Setting::SubscriptionExpiration || release >= Some((4, 2))
    }

    pub(super) fn for_namespace(self, namespace: &str) -> String {
        format!("pulsar-admin namespaces {} {}", self.arguments(false), quote(namespace))
    }

    /// Only the local and the global policy together reliably override the namespace.
    pub(super) fn for_topic(self, topic: &str) -> [String; 2] {
        ["", " --global"]
            .map(|scope| format!("pulsar-admin topicPolicies {}{scope} {}", self.arguments(true), quote(topic)))
    }

    /// Removing a policy would expose the next level. The quotas have no limit, so that producers are not stopped.
    fn arguments(self, is_topic: bool) -> &'static str {
        match self {
            Setting::Retention => "set-retention --time -1 --size -1",
            Setting::Inactivity => {
                "set-inactive-topic-policies --disable-delete-while-inactive --max-inactive-duration 60s \
                 --delete-mode delete_when_no_subscriptions"
            }
            Setting::Ttl if is_topic => "set-message-ttl --ttl 0",
            Setting::Ttl => "set-message-ttl --messageTTL 0",
            Setting::SizeQuota => "set-backlog-quota --limit -1 --policy producer_request_hold",
            Setting::AgeQuota => "set-backlog-quota --type message_age --limitTime -1 --policy producer_request_hold",
            Setting::SubscriptionExpiration => "set-subscription-expiration-time --time 0",
        }
    }
}

/// An HTTP lookup assigns the bundle of `__change_events` without preloading it, as a broker's own reader would.
pub(super) fn assign_system_bundle(namespace: &str) -> String {
    format!("pulsar-admin topics lookup {}", quote(&format!("persistent://{namespace}/__change_events")))
}

/// One shell word on one line. Control characters are escaped, because a terminal would interpret them.
fn quote(word: &str) -> String {
    if word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c)) {
        return word.to_owned();
    }
    let escape = |c: char| match c {
        '\'' => r"'\''".to_owned(),
        _ if c.is_control() => format!("'$'{}''", c.to_string().as_bytes().escape_ascii()),
        _ => c.to_string(),
    };
    format!("'{}'", word.chars().map(escape).collect::<String>())
}
