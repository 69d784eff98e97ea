//! The reason codes that mean "not evaluated", and the next step for each.

use trimtab_events::names::Naming;
use trimtab_events::{Reason, ledger_of_subject};

use crate::rules::exclude::{TOPIC_POLICIES_UNKNOWN, UNKNOWN};

pub(crate) const OWNER_UNKNOWN: &str = "owner-unknown";
pub(crate) const CONSUMERS_UNKNOWN: &str = "consumers-unknown";
pub(crate) const NEEDS_METADATA: &str = "needs-metadata";
/// The reason code of a topic that was not read, because its namespace must not be woken.
pub const NOT_WOKEN: &str = "not-woken";
pub(crate) const SEGMENT: &str = "segment";

/// If the reasons of a decision mean that its resource was not evaluated: the cause, and a next step that suits any
/// target. [`next_step`] is more specific.
pub fn not_evaluated(reasons: &[Reason]) -> Option<(&Reason, &'static str)> {
    reasons.iter().find_map(|reason| Some((reason, step_for_code(&reason.rule)?)))
}

/// The operator's next step for a resource that was not evaluated, worded for the system that `subject` belongs to.
pub fn next_step(subject: &str, reasons: &[Reason]) -> Option<&'static str> {
    let (reason, step) = not_evaluated(reasons)?;
    if reason.rule != UNKNOWN {
        return Some(step);
    }
    Some(match Naming::split(subject).0 {
        Some(Naming::JetStream) => {
            "see each cause with `trimtab plan --explain`; check the account's permissions with `trimtab doctor`"
        }
        Some(Naming::Hedwig) => CHECK_ZOOKEEPER,
        None if ledger_of_subject(subject).is_some() => CHECK_ZOOKEEPER,
        // Segments of scalable topics have a scheme of their own.
        Some(Naming::Pulsar) | None => {
            "see each cause with `trimtab plan --explain`; check access with `trimtab doctor`, and add --ask-brokers \
             for subscriptions of loaded Pulsar topics"
        }
        Some(_) => step,
    })
}

const CHECK_ZOOKEEPER: &str =
    "see each cause with `trimtab plan --explain`; check ZooKeeper access with `trimtab doctor`";

fn step_for_code(code: &str) -> Option<&'static str> {
    Some(match code {
        UNKNOWN => "see each cause with `trimtab plan --explain`; check access with `trimtab doctor`",
        TOPIC_POLICIES_UNKNOWN => "scan with --ask-brokers, or give a current --topic-policies FILE",
        CONSUMERS_UNKNOWN => "scan with --ask-brokers; if that does not help, run `trimtab doctor`",
        OWNER_UNKNOWN => "a broker trims its loaded topics; if the data stays, scan with --from http://BROKER",
        NEEDS_METADATA => "the admin API omits this; scan with --from zk://… and --ask-brokers",
        SEGMENT => "Pulsar has no trim call for a scalable topic; its broker trims it when it is next in use",
        NOT_WOKEN => "see the cause and its remedy with `trimtab plan --explain`; --from zk://… shows the sizes",
        "namespace-missing" => "check the configuration store's address, recreate the namespace, or --exclude it",
        "legacy-name" => "migrate the topic to a current name, or --exclude it",
        "check" => "report this as a bug",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::exclude::reason;

    #[test]
    fn next_step_suggests_ask_brokers_only_for_pulsar() {
        let reasons = [reason(UNKNOWN, "timeout")];
        let suggests = |subject| next_step(subject, &reasons).unwrap().contains("--ask-brokers");
        assert!(suggests("persistent://t/n/a?subscription=s") && suggests("segment://t/n/a/0000-ffff-0"));
        for subject in ["jetstream://$G/S?subscription=c", "hedwig://east/t?subscription=s", "ledger/42"] {
            assert!(!suggests(subject), "{subject}");
        }
        assert_eq!(next_step("ledger/42", &[reason("retention", "")]), None);
    }
}
