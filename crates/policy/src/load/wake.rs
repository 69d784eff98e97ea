//! Decides whether brokers may be asked about the topics of a namespace. Any such request opens `__change_events`.

use trimtab_events::internal::load::{LoadFacts, Neighbour, ReaderRisk, WakeFacts};

use super::causes::has_shadow;
use super::{refuse, threats};
use crate::context::Context;
use crate::policy::Policy;
use crate::rules::exclude::Ruled;

const CONSENT: &str = "brokers in all its clusters may load all its topics and apply their own retention, TTL, quotas \
                       and deletion of inactive topics, beyond what the plan lists";

pub(super) fn how_to_consent(namespace: &str) -> String {
    format!("to accept that, add a rule with match = [\"{namespace}/*\"] and allow_namespace_load = true")
}

/// What a plan says about a namespace that is woken only because a rule consents.
pub fn consent_warning(wake: &WakeFacts) -> Option<String> {
    (wake.namespace.is_replicated() || wake.preloads.is_some())
        .then(|| format!("a rule sets allow_namespace_load for {}: {CONSENT}", wake.namespace.name))
}

/// Whether a protection covers every topic that a namespace can have.
pub fn is_namespace_held(namespace: &str, policy: &Policy, context: &Context<'_>) -> bool {
    // Only a wildcard or a parent matches this name.
    policy.protection(context.target, &format!("persistent://{namespace}/\0 \0"), None, context.now_ms).is_some()
}

/// Whether a request about one topic can make brokers load the others, at once or at the next failover.
pub fn exposes_all_topics(wake: &WakeFacts, policy: &Policy, context: &Context<'_>) -> bool {
    match wake.namespace.is_replicated() {
        true => policy.consents_to_load(context.target, &wake.namespace.name),
        false => wake.reader_risk.is_some() || (!wake.is_awake && !wake.can_release),
    }
}

/// Whether the decision depends on [`WakeFacts::topics`].
pub fn needs_topics(wake: &WakeFacts, policy: &Policy, context: &Context<'_>) -> bool {
    exposes_all_topics(wake, policy, context) && policy.keeps_anything()
}

pub(super) fn check_namespace(wake: &WakeFacts, policy: &Policy, context: &Context<'_>) -> Result<(), Ruled> {
    let namespace = &wake.namespace;
    let (name, clusters) = (&namespace.name, &namespace.policies.clusters);
    if let Some(local) = namespace.omitted_local_cluster() {
        return refuse(format!(
            "{name} has the replication clusters {clusters:?}, and a broker of any other cluster deletes its topics on \
             loading, so all its data in {local} is left over; to keep it, add {local} to them; to drop it, see \
             docs/pulsar.md#left-over-topics"
        ));
    }
    // A release can make the broker rewrite these policies, which would copy `migrated` to other clusters.
    if !wake.is_awake {
        let names = namespace.policies.unclassified.iter().map(String::as_str);
        super::unmodelled::require_none(&Vec::from_iter(names.filter(|name| !policy.is_harmless(name))))?;
    }
    let exposure = match &wake.preloads {
        _ if namespace.is_replicated() => Some(format!("{name} is replicated ({})", clusters.join(", "))),
        Some(_) => Some(format!("{name} is idle, and opening its partitioned __change_events can preload topics")),
        None => None,
    };
    if let Some(exposure) = exposure.filter(|_| !policy.consents_to_load(context.target, name)) {
        return refuse(format!("{exposure}. After any request about a topic, {CONSENT}; {}", how_to_consent(name)));
    }
    if !needs_topics(wake, policy, context) {
        return Ok(());
    }
    let Some(topics) = &wake.topics else {
        return refuse(format!("a protection was added after {name} was checked; run the action again"));
    };
    let danger = |Neighbour { topic, own }: &Neighbour| {
        let facts = LoadFacts { namespace: namespace.clone(), own: own.as_deref().cloned() };
        let shadow = || has_shadow(topic, &facts).then(|| "a shadow topic can delete kept ledgers".to_owned());
        let found = threats(topic, &facts, policy, context).first().map(ToString::to_string);
        Some(format!("{}, where {}", topic.subject, found.or_else(shadow)?))
    };
    let hides_shadows =
        !policy.load.assumes_no_shadows && topics.iter().any(|one| one.topic.cursors.unknown().is_some());
    match (topics.iter().find_map(danger), &wake.reader_risk) {
        (None, _) if namespace.is_replicated() && hides_shadows => refuse(format!(
            "{name} is replicated, so any request can load a shadow topic, which can delete kept data in another \
             namespace. Only the metadata store shows shadow topics in time; use --from zk://, or set \
             pulsar.assume_no_shadow_topics = true if the cluster has none"
        )),
        (None, _) => Ok(()),
        (Some(danger), _) if namespace.is_replicated() => refuse(format!(
            "{name} is replicated, so any request can load {danger}; secure that data in Pulsar first. If that \
             takes infinite retention for the namespace, nothing in it can be reclaimed until the data may go"
        )),
        (Some(danger), Some(ReaderRisk::OwnerUnknown(error))) => refuse(format!(
            "the broker that serves {name} is unknown ({error}), and after a request to another one the next failover \
             could load {danger}; fix that error and retry"
        )),
        (Some(danger), Some(ReaderRisk::Proxy)) => refuse(format!(
            "requests about {name} may reach a broker that does not serve it, so the next failover could load {danger}; \
             use a superuser, or a broker's advertised URL instead of a proxy"
        )),
        (Some(danger), None) => refuse(format!(
            "{name} is idle and could not be released again, so the next failover could load {danger}; use a superuser, \
             retry while clients use the namespace, or see docs/pulsar.md#releasing-a-namespace"
        )),
    }
}
