//! Builds candidates from the nodes of a snapshot in scan order. A topic's dependencies precede it, and its cursors
//! follow it.
//!
//! Only one namespace's metadata, one topic and the ledgers since the previous topic are held, besides the policies,
//! so memory use does not grow with the topics.

use std::collections::BTreeMap;
use std::sync::Arc;

use trimtab_events::{Candidate, Cursor, Evidence, LastLedger, LedgerCandidate, Loaded, Partition, TopicClass};

use super::loading::SharedPolicies;
use super::sort::{Place, place};
use crate::Item;
use crate::decode::{or_unknown, undecodable};
use crate::pulsar::allow_list;
use crate::pulsar::assemble::{self, Namespace, Settings};
use crate::pulsar::change_events::{COMPACTION_CURSOR, Contents, is_change_events};
use crate::pulsar::last_ledgers::LastLedgers;
use crate::pulsar::loading::{add_stored, add_unclassified};
use crate::pulsar::names::{self, SegmentName, TopicName};
use crate::pulsar::policies::{self, NamespacePolicies, TopicLevel, TopicPolicies};
use crate::pulsar::scope::ScopeFilter;
use crate::snapshot::{Emit, Node, NodeError, NodeResult};
use crate::stores::check_migration_flag;

pub(super) struct Assembler {
    settings: Arc<Settings>,
    filter: ScopeFilter,
    last_ledgers: LastLedgers,
    shared: SharedPolicies,
    /// Which subtrees the file contains. A node that is missing from an omitted subtree is unknown, not absent.
    has_policies: bool,
    has_ledgers: bool,
    has_partitioned: bool,
    has_locks: bool,
    has_extensible_load_manager: bool,
    shard: String,
    facts: Namespace,
    current: NamespaceNodes,
    topic: Option<PendingTopic>,
    wanted: bool,
}

/// What has been read of the current namespace.
#[derive(Default)]
struct NamespaceNodes {
    /// The expected number of bundle locks (from the parent's stat), and the number read.
    locks_seen: (Option<u64>, u64),
    /// The creation zxid of each bundle's lock.
    locks: BTreeMap<String, i64>,
    split_zxid: Option<i64>,
    stored: BTreeMap<String, TopicPolicies>,
    /// Why a stored policy could not be decoded.
    stored_error: Option<String>,
    change_events: Contents,
    /// Whether `facts.topic_level` is up to date.
    level_known: bool,
    /// The expected number of topics in the namespace, and the number read.
    topics: (Option<u64>, u64),
    /// The latest partitioned topic: name, partition count, and whether it is a shadow.
    partitioned: Option<(String, Evidence<u32>, bool)>,
    ledgers: BTreeMap<i64, LastLedger>,
}

/// A topic whose cursors are still being read.
struct PendingTopic {
    path: String,
    name: TopicName,
    candidate: LedgerCandidate,
    children: u64,
    cursors: Vec<Cursor>,
}

impl Assembler {
    pub(super) fn new(
        settings: Arc<Settings>,
        filter: ScopeFilter,
        last_ledgers: LastLedgers,
        shared: SharedPolicies,
    ) -> Assembler {
        Assembler {
            settings,
            filter,
            last_ledgers,
            shared,
            has_policies: false,
            has_ledgers: false,
            has_partitioned: false,
            has_locks: false,
            has_extensible_load_manager: false,
            shard: String::new(),
            facts: Namespace::unread(),
            current: NamespaceNodes::default(),
            topic: None,
            wanted: true,
        }
    }

    /// Processes one node. Returns false if the consumer has stopped.
    pub(super) fn node(&mut self, node: Node<'_>, emit: Emit<'_>) -> NodeResult<bool> {
        match place(node.path, &self.settings.ledgers_root) {
            Place::Elsewhere => {}
            Place::Migration => check_migration_flag(node.value)?,
            Place::Scalable(shard, encoded) => {
                self.enter_namespace(shard, emit);
                self.facts.scalable.insert(encoded.to_owned());
            }
            Place::PoliciesRoot => self.has_policies = true,
            Place::LedgersRoot => self.has_ledgers = true,
            Place::PartitionedRoot => self.has_partitioned = true,
            Place::Namespace(shard) => {
                self.enter_namespace(shard, emit);
                self.current.topics.0 = Some(node.stat.children);
            }
            Place::Policies(shard) => {
                self.enter_namespace(shard, emit);
                if let Ok(raw) = serde_json::from_slice(node.value) {
                    self.shared.lock().namespaces.insert(shard.to_owned(), allow_list::of_namespace(&raw));
                }
                self.facts.policies = or_unknown(NamespacePolicies::parse(node.value));
            }
            Place::LocalPolicies(shard) => {
                self.enter_namespace(shard, emit);
                if let Some(policies) = self.shared.lock().namespaces.get_mut(shard) {
                    add_unclassified(policies, node.value);
                }
                self.current.split_zxid = assemble::split_zxid(&node.stat);
                self.facts.boundaries = or_unknown(policies::boundaries(node.value));
            }
            Place::LocksRoot => self.has_locks = true,
            Place::OtherLocks => self.has_extensible_load_manager = true,
            Place::Locks(shard) => {
                self.enter_namespace(shard, emit);
                self.current.locks_seen.0 = Some(node.stat.children);
            }
            Place::Lock(shard, bundle) => {
                self.enter_namespace(shard, emit);
                self.current.locks_seen.1 += 1;
                if node.stat.ephemeral {
                    self.current.locks.insert(bundle.to_owned(), node.stat.created_zxid);
                }
            }
            Place::StoredPolicies { shard, encoded, local } => {
                self.enter_namespace(shard, emit);
                self.stored_policies(encoded, local, node.value);
            }
            Place::Partitioned(shard, encoded) => {
                self.enter_namespace(shard, emit);
                self.finish_topic(emit);
                self.current.partitioned =
                    Some((encoded.to_owned(), policies::partitions(node.value), policies::is_shadow(node.value)));
            }
            Place::Ledger(id) => {
                // A ledger precedes its topic, so the previous topic is complete.
                self.finish_topic(emit);
                self.last_ledgers.record(id, node.value);
                self.current.ledgers.insert(id, assemble::last_ledger(node.value, node.stat));
            }
            Place::Topic(shard, path) => {
                self.enter_namespace(shard, emit);
                self.finish_topic(emit);
                self.begin_topic(path, &node, emit);
            }
            Place::Cursor { topic, encoded } => {
                let Some(pending) = self.topic.as_mut().filter(|pending| pending.path == topic) else {
                    return Err(NodeError::StrayCursor(node.path.to_owned()));
                };
                pending.cursors.push(assemble::cursor(encoded, node.stat, node.value, &self.settings));
                if encoded == COMPACTION_CURSOR
                    && is_change_events(&pending.name.local)
                    && let Some(list) = pending.candidate.ledgers.present()
                {
                    let contents = Contents::of_compaction_cursor(list, node.value);
                    self.note_change_events(contents);
                }
            }
        }
        Ok(self.wanted)
    }

    fn enter_namespace(&mut self, shard: &str, emit: Emit<'_>) {
        if self.shard == shard {
            return;
        }
        self.finish_namespace(emit);
        shard.clone_into(&mut self.shard);
        self.facts = Namespace {
            policies: match self.has_policies {
                true => Evidence::Absent,
                false => Evidence::Unknown("the snapshot has no /admin/policies".to_owned()),
            },
            boundaries: Evidence::Unknown("the snapshot has no local policies for the namespace".to_owned()),
            ..Namespace::unread()
        };
        self.current = NamespaceNodes::default();
    }

    pub(super) fn finish_namespace(&mut self, emit: Emit<'_>) {
        self.finish_topic(emit);
        if let (Some(children), seen) = self.current.topics
            && children != seen
        {
            let message = format!("incomplete snapshot: namespace {} has {seen} of {children} topics", self.shard);
            self.send(Item::Problem(message), emit);
        }
        self.current.topics = (None, 0);
    }

    fn send(&mut self, item: Item, emit: Emit<'_>) {
        self.wanted = self.wanted && emit(item);
    }

    fn stored_policies(&mut self, encoded: &str, local: bool, value: &[u8]) {
        self.current.level_known = false;
        let own = names::decode(encoded).ok_or_else(|| undecodable(format!("{encoded} is not a valid topic name")));
        match own.and_then(|name| policies::stored_topic_policies(value).map(|own| (name, own))) {
            Ok((name, own)) => {
                let subject = format!("persistent://{}/{name}", self.shard);
                add_stored(&mut self.shared.lock().topics, subject.clone(), local, value);
                let entry = self.current.stored.entry(subject).or_default();
                *entry = if local { own.or(*entry) } else { entry.or(own) };
            }
            Err(why) => self.current.stored_error = Some(format!("stored topic policies: {why}")),
        }
    }

    /// The topic-level policies, which are complete once the namespace's own nodes have been read.
    fn topic_level(&self) -> TopicLevel {
        match &self.current.stored_error {
            Some(why) => TopicLevel::Unknown(why.clone()),
            None => self
                .current
                .change_events
                .topic_level(self.current.stored.clone(), self.settings.topic_policies.as_ref()),
        }
    }

    fn last_ledger(&self, topic: &LedgerCandidate) -> LastLedger {
        match topic.ledgers.present().and_then(|list| self.current.ledgers.get(&list.last()?.id)) {
            Some(last) => last.clone(),
            None if self.has_ledgers => LastLedger::Missing,
            None => LastLedger::Unknown {
                why: "the snapshot does not have all ledgers; if they are in another store, take it with \
                     --bookkeeper-metadata"
                    .to_owned(),
            },
        }
    }

    fn begin_topic(&mut self, path: &str, node: &Node<'_>, emit: Emit<'_>) {
        // The namespace's node counts neither segments nor names from before Pulsar 2.0.
        self.current.topics.1 += u64::from(path.split('/').nth(2) == Some("persistent"));
        let segment = SegmentName::of_managed_ledger(path);
        let name = segment.as_ref().map(|segment| segment.topic.clone());
        let Some(name) = name.or_else(|| TopicName::of_managed_ledger(path)) else {
            return self.send(Item::Problem(format!("skipped {}: not a valid topic name", node.path)), emit);
        };
        if !std::mem::replace(&mut self.current.level_known, true) {
            self.facts.topic_level = self.topic_level();
        }
        let mut candidate = assemble::topic(&name, node.stat, node.value, &self.facts, &self.settings);
        let last = self.last_ledger(&candidate);
        let decoded = (name.class == TopicClass::UnknownName).then(|| names::decode(&name.local)).flatten();
        if is_change_events(decoded.as_ref().unwrap_or(&name.local)) {
            self.note_change_events(match &candidate.ledgers {
                Evidence::Present(list) => Contents::of_ledgers(list, &last),
                other => Contents::Unreadable(other.unknown().unwrap_or_default().to_owned()),
            });
        }
        if let Some(segment) = segment {
            candidate = assemble::segment(segment, candidate, last);
        } else if matches!(candidate.class, TopicClass::User | TopicClass::System) {
            candidate.loaded = self.loaded(&name, &last, node.stat.modified_zxid);
            candidate.last = last;
            if let Partition::Of { index, .. } = candidate.partition {
                let (count, shadow) = self.partitioned_topic(&name);
                candidate.partition = Partition::Of { index, count };
                candidate.shadow |= shadow;
            }
        }
        self.current.ledgers.clear();
        let path = node.path.to_owned();
        self.topic = Some(PendingTopic { path, name, candidate, children: node.stat.children, cursors: Vec::new() });
    }

    fn note_change_events(&mut self, contents: Contents) {
        self.current.level_known = false;
        self.current.change_events = contents.max(self.current.change_events.clone());
    }

    fn loaded(&self, name: &TopicName, last: &LastLedger, list_modified_zxid: i64) -> Loaded {
        match last {
            LastLedger::Open => {
                let lock = self.facts.bundle(name).map(|bundle| self.lock(&bundle));
                let lock = lock.unwrap_or_else(|e| Evidence::Unknown(e.to_string()));
                assemble::loaded(list_modified_zxid, &lock, self.current.split_zxid)
            }
            LastLedger::Unknown { why } => Loaded::Unknown { why: why.clone() },
            _ => Loaded::No,
        }
    }

    fn lock(&self, bundle: &str) -> Evidence<i64> {
        let unknown = |why: &str| Evidence::Unknown(why.to_owned());
        match self.current.locks.get(bundle) {
            Some(created_zxid) => Evidence::Present(*created_zxid),
            None if self.has_extensible_load_manager => {
                unknown("the extensible load manager does not store bundle owners in the metadata store")
            }
            None if !self.has_locks => unknown("the snapshot does not have all of /namespace"),
            None if self.current.locks_seen.0.is_some_and(|expected| expected != self.current.locks_seen.1) => {
                unknown("the snapshot does not have all bundle locks of the namespace")
            }
            None => Evidence::Absent,
        }
    }

    fn partitioned_topic(&self, name: &TopicName) -> (Evidence<u32>, bool) {
        match &self.current.partitioned {
            Some((encoded, count, shadow)) if *encoded == names::encode(name.base()) => (count.clone(), *shadow),
            _ if self.has_partitioned => (Evidence::Absent, false),
            _ => (Evidence::Unknown("the snapshot has no /admin/partitioned-topics".to_owned()), false),
        }
    }

    fn finish_topic(&mut self, emit: Emit<'_>) {
        let Some(mut pending) = self.topic.take() else { return };
        let count = pending.cursors.len() as u64;
        pending.candidate.cursors = match (count, pending.children) {
            (count, children) if count != children => {
                Evidence::Unknown(format!("incomplete snapshot: the topic has {count} of {children} cursors"))
            }
            (0, _) => Evidence::Absent,
            _ => Evidence::Present(pending.cursors),
        };
        if let Some(why) = pending.candidate.cursors.unknown().filter(|_| is_change_events(&pending.name.local)) {
            self.note_change_events(Contents::Unreadable(why.to_owned()));
        }
        self.facts.pin_converted(&pending.name, &mut pending.candidate.cursors);
        if self.filter.shard(&self.shard) && self.filter.topic(&pending.name) {
            self.send(Item::Candidate(Candidate::Ledger(Box::new(pending.candidate))), emit);
        }
    }
}
