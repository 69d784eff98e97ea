//! Refuses the loads whose effects are not predicted.

use trimtab_events::internal::load::{Basis, LoadFacts};
use trimtab_events::{CursorKind, LedgerCandidate};

use super::causes::{self, Cause};
use super::refuse;
use super::wake::how_to_consent;
use crate::context::Context;
use crate::policy::Policy;
use crate::rules::exclude::Ruled;

const LEFT_TO_BROKER: &str = "its broker trims it when a client next uses it";

/// The fields and settings of all levels that are set and not known to be harmless.
pub(super) fn unclassified<'a>(facts: &'a LoadFacts, policy: &Policy) -> Vec<&'a str> {
    let levels = causes::own_levels(facts).chain([&facts.namespace.policies, &facts.namespace.broker]);
    levels.flat_map(|level| &level.unclassified).map(String::as_str).filter(|name| !policy.is_harmless(name)).collect()
}

pub(super) fn require_none(names: &[&str]) -> Result<(), Ruled> {
    if !names.is_empty() {
        return refuse(format!(
            "loading the topic is not known to be harmless with {} set; unset that, or list it in \
             pulsar.harmless_settings if it deletes nothing",
            names.join(", ")
        ));
    }
    Ok(())
}

pub(super) fn check_topic(
    topic: &LedgerCandidate,
    facts: &LoadFacts,
    policy: &Policy,
    context: &Context<'_>,
) -> Result<(), Ruled> {
    require_none(&unclassified(facts, policy))?;
    // A plan that asks no broker may assume that there are no topic policies, because the executor reads them.
    if (facts.own.is_none() && facts.namespace.basis != Basis::Assumed) || topic.cursors.unknown().is_some() {
        return refuse("the topic's policies or cursors are unknown; check access with `trimtab doctor`".to_owned());
    }
    if causes::has_shadow(topic, facts) {
        return refuse(
            "loading the topic loads its shadow topic, which can delete unacknowledged ledgers of the source; leave \
             the topic to its clients"
                .to_owned(),
        );
    }
    check_clusters(facts)?;
    let has_copy = |info: &trimtab_events::LedgerInfo| info.offload.is_some_and(|copy| !copy.bookkeeper_deleted);
    if causes::own_levels(facts).any(|level| level.offload_lag_ms.is_some())
        && topic.ledgers.present().into_iter().flatten().any(has_copy)
    {
        return refuse(format!("the topic's offloadPolicies decide which bookie copies go; {LEFT_TO_BROKER}"));
    }
    check_cursors(topic, facts, policy, context)
}

fn check_clusters(facts: &LoadFacts) -> Result<(), Ruled> {
    let own: Vec<&String> = causes::own_levels(facts).flat_map(|level| &level.clusters).collect();
    let namespace = &facts.namespace;
    if causes::omits_local_cluster(facts) {
        let next_step = match &namespace.cluster {
            Some(local) => format!(
                "all its data in {local} is left over; to keep it, add {local} to them; to drop it, see \
                 docs/pulsar.md#left-over-topics"
            ),
            None => "use a superuser, who can read this cluster's name".to_owned(),
        };
        return refuse(format!(
            "the topic has the replication clusters {own:?}, and a broker of any other cluster deletes it on loading; \
             {next_step}"
        ));
    }
    let is_shared = |one: &String| namespace.policies.clusters.contains(one) || namespace.cluster.as_ref() == Some(one);
    match own.into_iter().find(|cluster| !is_shared(cluster)) {
        Some(cluster) => refuse(format!(
            "the topic's replicationClusters add {cluster}, whose brokers would load its neighbours; {LEFT_TO_BROKER}"
        )),
        None => Ok(()),
    }
}

fn check_cursors(topic: &LedgerCandidate, facts: &LoadFacts, policy: &Policy, at: &Context<'_>) -> Result<(), Ruled> {
    let (cursors, namespace) = (causes::cursors(topic), &facts.namespace.name);
    if causes::possible(facts, |level| level.compaction_threshold).iter().any(|bytes| *bytes > 0)
        && cursors.iter().all(|cursor| cursor.kind != CursorKind::Compaction)
    {
        return refuse(format!(
            "a compaction threshold is set, so loading creates the cursor __compaction, which holds the data; \
             {LEFT_TO_BROKER}"
        ));
    }
    for cursor in cursors {
        let name = &cursor.name;
        if cursor.kind == CursorKind::Transaction {
            return refuse(format!("a user topic is not expected to have the cursor {name:?}; {LEFT_TO_BROKER}"));
        }
        if causes::of_cursor(name, cursor.kind, false, facts).contains(&Cause::RemovedCluster)
            && !policy.consents_to_load(at.target, namespace)
        {
            return refuse(format!(
                "loading the topic deletes the cursor {name:?} and its unsent messages, because that cluster is not \
                 listed; {}",
                how_to_consent(namespace)
            ));
        }
    }
    Ok(())
}
