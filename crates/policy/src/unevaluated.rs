//! The reason codes that mean "not evaluated", and the next step for each.

use trimtab_events::Reason;

use crate::rules::exclude::UNKNOWN;

pub(crate) const TOPIC_POLICIES_UNKNOWN: &str = "topic-policies-unknown";
pub(crate) const OWNER_UNKNOWN: &str = "owner-unknown";
pub(crate) const CONSUMERS_UNKNOWN: &str = "consumers-unknown";
pub(crate) const SEGMENT: &str = "segment";

/// If the reasons of a decision mean that its resource was not evaluated: the cause and the operator's next step.
pub fn not_evaluated(reasons: &[Reason]) -> Option<(&Reason, &'static str)> {
    reasons.iter().find_map(|reason| Some((reason, next_step(&reason.rule)?)))
}

fn next_step(code: &str) -> Option<&'static str> {
    Some(match code {
        UNKNOWN => {
            "see each cause with `trimtab plan --explain`; check access with `trimtab doctor`, and add --ask-brokers for subscriptions of loaded Pulsar topics"
        }
        TOPIC_POLICIES_UNKNOWN => "scan with --ask-brokers, or give a current --topic-policies FILE",
        CONSUMERS_UNKNOWN => "scan with --ask-brokers; if that does not help, check `pulsar-admin topics stats`",
        OWNER_UNKNOWN => "a broker trims its loaded topics; if the data stays, run `pulsar-admin topics trim-topic`",
        SEGMENT => "a broker trims a scalable topic while it is loaded; if the data stays, connect a client to it",
        "namespace-missing" => "check the configuration store's address, recreate the namespace, or --exclude it",
        "legacy-name" => "migrate the topic to a current name, or --exclude it",
        "check" => "report this as a bug",
        _ => return None,
    })
}
