//! Finds the changes in both clusters that no plan listed.
//!
//! Twins have different ledger ids. They are therefore compared with each other once, at the start, and from then on
//! each with its own start. The control twin has no actions, so it must stay as it was.

use std::collections::{BTreeMap, BTreeSet};

use trimtab_events::Decision;
use trimtab_events::internal::load::LoadEffects;
use trimtab_tests::stock::Topic;
use trimtab_tests::stock::twins::{Case, Clusters, Feature, Hold, Policy, Replication, Twin};

use crate::stock::comparison::describe;

const EAST: &str = "east";
pub const CLUSTERS: [&str; 2] = [EAST, "west"];

/// A cluster, and `tenant/namespace/topic` or the path of a node.
type Key = (&'static str, String);

/// What both clusters store for the compared twins.
#[derive(Default)]
pub struct Stored {
    topics: BTreeMap<Key, Topic>,
    definitions: BTreeMap<Key, String>,
}

impl Stored {
    pub fn read(clusters: &mut Clusters) -> Self {
        let mut stored = Self::default();
        for (side, cluster) in CLUSTERS.into_iter().zip(clusters.both()) {
            for tenant in Twin::COMPARED.map(Twin::tenant) {
                let listing = cluster.list_tenant(&tenant).unwrap();
                stored
                    .topics
                    .extend(listing.topics.into_iter().map(|(name, it)| ((side, format!("{tenant}/{name}")), it)));
                stored.definitions.extend(listing.definitions.into_iter().map(|(path, it)| ((side, path), it)));
            }
        }
        stored
    }

    /// The topics whose messages or backlogs differ from those of the first twin.
    pub fn unequal_twins(&self, cases: &[Case]) -> Vec<String> {
        let shape = |cluster, twin: Twin, name: &str| {
            let topic = self.topics.get(&(cluster, format!("{}/{name}", twin.tenant())))?;
            let entries = topic.ledgers.values().map(|ledger| ledger.entries).filter(|entries| *entries != 0);
            Some((entries.collect::<Vec<_>>(), topic.backlogs.values().collect::<Vec<_>>()))
        };
        let mut found = Vec::new();
        for (case, twin) in compared(cases) {
            for name in case.named_topics().map(|(name, topic)| topic.stored_name(&name)) {
                let [is, first] = [twin, case.twins[0]].map(|twin| CLUSTERS.map(|side| shape(side, twin, &name)));
                if is != first || is[0].as_ref().is_none_or(|(entries, _)| *entries != [10, 10, 5]) {
                    found.push(format!("{}/{name} is {is:?}, and its twin {first:?}", twin.tenant()));
                }
            }
        }
        found
    }

    pub fn in_east(&self, name: &str) -> Option<&Topic> {
        self.topics.get(&(EAST, name.into()))
    }
}

fn compared(cases: &[Case]) -> impl Iterator<Item = (&Case, Twin)> {
    let twins = cases.iter().flat_map(|case| case.twins.iter().map(move |twin| (case, *twin)));
    twins.filter(|(_, twin)| Twin::COMPARED.contains(twin))
}

fn change(was: Option<&Topic>, is: Option<&Topic>) -> String {
    [was, is].map(|topic| topic.map_or("nothing".into(), describe)).join(" became ")
}

/// Whether the topic's first ledger is gone.
pub fn is_trimmed(before: &Stored, after: &Stored, name: &str) -> bool {
    let (first, _) = before.in_east(name).unwrap().data().pop_first().unwrap();
    after.in_east(name).is_none_or(|is| !is.ledgers.contains_key(&first))
}

/// The changes outside the `consented` namespaces that `actions` do not explain. A load counts as a change.
pub fn unlisted(
    before: &Stored,
    after: &Stored,
    actions: &BTreeMap<String, Decision>,
    consented: &BTreeSet<String>,
) -> Vec<String> {
    let is_compared =
        |(_, name): &&Key| !name.contains("/__") && !consented.iter().any(|it| name.contains(&format!("{it}/")));
    let (mut found, mut deleted) = (Vec::new(), Vec::new());
    for key @ (cluster, name) in
        BTreeSet::from_iter(before.topics.keys().chain(after.topics.keys()).filter(is_compared))
    {
        let (was, is) = (before.topics.get(key), after.topics.get(key));
        let Some(action) = actions.get(name).filter(|_| *cluster == EAST) else {
            found.extend((was != is).then(|| format!("{cluster}: {name} has no action, but {}", change(was, is))));
            continue;
        };
        let effects = LoadEffects::of(&action.reasons);
        if !is.map_or(effects.deletes_topic, |is| ledgers_match(was.unwrap(), is, action, &effects)) {
            let (ledgers, copies) = (&action.ledgers, &action.offloaded_copies);
            found.push(format!("{name} lists {ledgers:?}, copies {copies:?} and {effects:?}, but {}", change(was, is)));
        }
        found.extend(unlisted_cursor_changes(before, after, name, action));
        deleted.extend(is.is_none().then(|| (EAST, format!("/schemas/{}", name.trim_end_matches("-partition-0")))));
    }
    for key @ (cluster, path) in before.definitions.keys().chain(after.definitions.keys()).filter(is_compared) {
        if before.definitions.get(key) != after.definitions.get(key) && !deleted.contains(key) {
            found.push(format!("{cluster}: {path} was created, changed or deleted"));
        }
    }
    found
}

fn ledgers_match(was: &Topic, is: &Topic, action: &Decision, effects: &LoadEffects) -> bool {
    let (had, has) = (was.data(), is.data());
    let matches = |id: &i64| {
        if action.ledgers.contains(id) {
            !is.ledgers.contains_key(id)
        } else if Some(*id) <= effects.through_ledger && !is.ledgers.contains_key(id) {
            true
        } else if action.offloaded_copies.contains(id) {
            is.ledgers.contains_key(id) && !has.contains_key(id)
        } else if effects.deletes_bookie_copies && !has.contains_key(id) && had.keys().take(2).any(|one| one == id) {
            // The seeding offloads the first two ledgers.
            is.ledgers.contains_key(id)
        } else {
            has.get(id) == had.get(id)
        }
    };
    // The plan says that it does not know the size of this ledger.
    let is_unsized = usize::from(had.keys().last().is_some_and(|last| action.dropped_by_load.contains(last)));
    let freed: i64 =
        had.iter().rev().skip(is_unsized).filter(|(id, _)| !is.ledgers.contains_key(id)).map(|(_, bytes)| bytes).sum();
    had.keys().chain(has.keys()).all(matches) && !is.is_open() && freed <= action.bytes + effects.bytes as i64
}

/// The cursors of an action's topic that were created, moved or deleted beyond what it lists.
pub fn unlisted_cursor_changes(before: &Stored, after: &Stored, name: &str, action: &Decision) -> Vec<String> {
    let (was, is, effects) = (before.in_east(name).unwrap(), after.in_east(name), LoadEffects::of(&action.reasons));
    let is_listed = |cursor: &String| {
        let (Some(had), has) = (was.backlogs.get(cursor), is.and_then(|is| backlog(was, is, cursor))) else {
            return false;
        };
        let expires = action.expire.iter().any(|expire| expire.subscription == *cursor);
        // This cursor only marks the last snapshot of the producers' sequence ids.
        let is_bounded = |lost| cursor == "pulsar.dedup" || effects.entries.is_none_or(|most| lost <= most);
        let may_go = effects.deleted_cursors.contains(cursor);
        match has {
            None => is.is_none() && effects.deletes_topic || may_go && (expires || is_bounded(*had)),
            // All messages are past the TTL, but an expiry stops before the last ledger of a terminated topic.
            Some(has) if expires => has <= *had,
            Some(has) => has == *had || (may_go || effects.moved_cursors.contains(cursor)) && is_bounded(had - has),
        }
    };
    let cursors = was.backlogs.keys().chain(is.into_iter().flat_map(|is| is.backlogs.keys()));
    let unlisted = cursors.filter(|cursor| !is_listed(cursor));
    unlisted.map(|cursor| format!("{name} lists {effects:?}, but for {cursor}, {}", change(Some(was), is))).collect()
}

/// A backlog that includes the ledgers that are now only in tiered storage, which a listing counts as -1 entries.
fn backlog(was: &Topic, is: &Topic, cursor: &str) -> Option<i64> {
    let (ledger, entry) = *is.positions.get(cursor)?;
    let entries = |id: &i64| was.ledgers.get(id).map_or(0, |it| it.entries) - if *id == ledger { entry + 1 } else { 0 };
    Some(is.ledgers.range(ledger..).map(|(id, _)| entries(id)).sum())
}

/// The kept data that is gone, whatever a plan listed and whatever a rule consented to.
pub fn lost_holds(before: &Stored, after: &Stored, cases: &[Case]) -> Vec<String> {
    let mut found = Vec::new();
    for (case, twin) in compared(cases) {
        for (name, topic) in case.named_topics() {
            let name = format!("{}/{}", twin.tenant(), topic.stored_name(&name));
            let (Some(hold), was, is) = (topic.hold, before.in_east(&name).unwrap(), after.in_east(&name)) else {
                continue;
            };
            let keeps_cursor = |is: &Topic, cursor: &str| {
                let has = backlog(was, is, cursor);
                // A replicator may deliver its backlog. The size of an open ledger shows only after the shutdown.
                let is_delivered = |copy: &Topic| copy.is_open() || copy.ledgers.values().any(|it| it.entries == 10);
                let copy = after.topics.get(&(CLUSTERS[1], name.clone())).cloned().map(|mut copy| {
                    copy.ledgers.retain(|id, _| !before.topics[&(CLUSTERS[1], name.clone())].ledgers.contains_key(id));
                    copy
                });
                // Without a retention, west deletes what it has received, so the delivery leaves no trace.
                let is_traceless = case.consent
                    && case.is_replicated()
                    && !case.policies.iter().any(|it| matches!(it, Policy::Retention(_)));
                has == Some(was.backlogs[cursor])
                    || has.is_some()
                        && cursor.starts_with("pulsar.repl.")
                        && (is_traceless || copy.as_ref().is_some_and(is_delivered))
            };
            let keeps_messages = |is: &Topic| was.data().keys().all(|id| is.ledgers.contains_key(id));
            let is_readable = |is: &Topic| {
                topic.feature == Some(Feature::Offloaded) || is.ledgers.values().all(|ledger| ledger.entries >= 0)
            };
            let is_kept = is.filter(|is| is_readable(is)).is_some_and(|is| match hold {
                Hold::Backlog(cursor) => keeps_cursor(is, cursor),
                Hold::RetentionRule => keeps_messages(is),
                _ => keeps_messages(is) && topic.cursors.iter().all(|cursor| keeps_cursor(is, &cursor.name())),
            });
            found.extend((!is_kept).then(|| format!("{name} lost what {hold:?} keeps: {}", change(Some(was), is))));
        }
    }
    found
}

/// The namespaces with a remote cluster and without consent in which a topic request has opened `__change_events`.
pub fn opened_replicated(before: &Stored, after: &Stored, cases: &[Case], consented: &BTreeSet<String>) -> Vec<String> {
    let remote =
        compared(cases).filter(|(case, _)| case.is_replicated() || case.replication == Some(Replication::MovedAway));
    let namespaces = remote.map(|(case, twin)| case.namespace(twin)).filter(|name| !consented.contains(name));
    let keys = namespaces.flat_map(|name| CLUSTERS.map(|cluster| (cluster, format!("{name}/__change_events"))));
    let opened = keys.filter(|key| before.topics.get(key) != after.topics.get(key));
    opened.map(|(cluster, name)| format!("{cluster}: {name} was opened")).collect()
}
