//! Completes a scan with answers from brokers (`--ask-brokers`).

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use trimtab_events::{Cursor, CursorKind, Evidence, LedgerCandidate, Loaded};

use super::{Open, PulsarInventory, found, is_change_events};
use crate::error::{Result, TargetError};
use crate::pulsar::policies::{self, TopicLevel, TopicPolicies};
use crate::pulsar::{ToldCursor, TopicName};
use crate::{Item, Reads, ReadsOf};

/// Asks brokers for what the metadata does not say.
pub trait AskBrokers: Send + Sync {
    /// The policies of one topic, by its name without `-partition-<n>`.
    fn topic_policies<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<TopicPolicies>>;
    /// Where the subscriptions of a topic that is loaded stand, by their plain names.
    fn standing<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<HashMap<String, ToldCursor>>>;
    /// Records evidence that asking may erase. Must be stored before it returns.
    fn record<'a>(&'a self, evidence: &'a [LedgerCandidate]) -> BoxFuture<'a, Result<()>>;
    /// Tells and records what asking has done: brokers took bundles of this namespace, and load these topics of theirs.
    fn loaded<'a>(&'a self, namespace: &'a str, topics: &'a [String]) -> BoxFuture<'a, Result<()>>;
}

impl PulsarInventory {
    /// Where subscriptions stand whose position is in a cursor ledger: asked of the topic's broker, if it has the topic loaded. Asking
    /// loads a topic that is not; should it be closed at this very moment, what is known was recorded before.
    pub(super) async fn ask_standing(&self, name: &TopicName, topic: &mut LedgerCandidate) -> Result<()> {
        let Some(ask) = &self.ask else { return Ok(()) };
        let hidden = |cursor: &Cursor| cursor.lower_bound && cursor.kind == CursorKind::Subscription;
        if !topic.cursors.present().is_some_and(|cursors| cursors.iter().any(hidden)) || topic.loaded != Loaded::Yes {
            return Ok(());
        }
        ask.record(std::slice::from_ref(topic)).await?;
        // Without an answer they stay unknown, and are kept.
        let Ok(told) = ask.standing(name).await else { return Ok(()) };
        let Evidence::Present(cursors) = &mut topic.cursors else { return Ok(()) };
        for cursor in cursors.iter_mut().filter(|cursor| hidden(cursor)) {
            let (Some(told), Some(detail)) = (told.get(&cursor.name), &mut cursor.detail) else { continue };
            detail.progress = format!(
                "{:x}.{}",
                detail.seen.created_zxid,
                crate::pulsar::metadata::digest_of(told.mark_delete, &told.holes)
            );
            detail.told = Some(told.told);
            cursor.mark_delete = Evidence::Present(told.mark_delete);
            cursor.lower_bound = false;
        }
        Ok(())
    }

    /// Bundles of a namespace that a broker owns, as far as the default load manager tells.
    async fn owned(&self, namespace: &str) -> Result<BTreeSet<String>> {
        let bundles = self.stores.children(&format!("/namespace/{namespace}")).await?;
        Ok(bundles.unwrap_or_default().into_iter().collect())
    }

    /// Topics that a question may load besides those asked about: a broker reads the namespace's topic of policies to answer, looks it
    /// up as a client does, and loads the whole bundle if nobody had it.
    async fn at_risk(&self, open: &Open, owned: &BTreeSet<String>, asked: &[TopicName]) -> Result<Vec<TopicName>> {
        let asked: HashSet<String> = asked.iter().map(TopicName::subject).collect();
        let path = format!("/managed-ledgers/{}/persistent", open.name);
        let all = self.stores.children(&path).await?.unwrap_or_default();
        let of = |topic: &String| TopicName::of_managed_ledger(&format!("{}/persistent/{topic}", open.name));
        let mut bundles = BTreeSet::new();
        for name in all.iter().filter(|topic| is_change_events(topic)).filter_map(of) {
            match open.facts.bundle(&name) {
                Ok(bundle) if owned.contains(&bundle) => {}
                Ok(bundle) => drop(bundles.insert(bundle)),
                // Nobody can tell: any of them.
                Err(_) => {
                    return Ok(all.iter().filter_map(of).filter(|name| !asked.contains(&name.subject())).collect());
                }
            }
        }
        let risk = |name: &TopicName| open.facts.bundle(name).is_ok_and(|bundle| bundles.contains(&bundle));
        Ok(all.iter().filter_map(of).filter(|name| risk(name) && !asked.contains(&name.subject())).collect())
    }

    /// A namespace whose topic policies must be asked for: everything that the question may load is read and recorded before the first
    /// call, since loading erases the evidence.
    pub(super) async fn ask_all(&self, open: &Open, names: &[TopicName], reads: ReadsOf<'_>) -> Result<Vec<Item>> {
        let Some(ask) = self.ask.clone() else { return Ok(Vec::new()) };
        let facts: &Open = open;
        let owned = self.owned(&open.name).await?;
        let more = self.at_risk(open, &owned, names).await?;
        let read = |name: TopicName| async move {
            let all = |topic: &LedgerCandidate| Reads { subscribers: reads(topic).subscribers, ..Reads::ALL };
            let topic = self.topic(facts, &name, &all).await?;
            Ok::<_, TargetError>(topic.map(|topic| (name, topic)))
        };
        let read_all = |names: &[TopicName]| {
            let seen = stream::iter(names.to_vec()).map(read).buffered(self.stores.window());
            seen.try_filter_map(|topic| futures::future::ready(Ok(topic))).try_collect::<Vec<_>>()
        };
        let (mut topics, others) = (read_all(names).await?, read_all(&more).await?);
        let evidence: Vec<LedgerCandidate> = topics.iter().chain(&others).map(|(_, topic)| topic.clone()).collect();
        ask.record(&evidence).await?;
        let mut known: BTreeMap<String, TopicPolicies> = BTreeMap::new();
        for (name, topic) in &mut topics {
            if topic.class != trimtab_events::TopicClass::User {
                continue;
            }
            let base = name.base_subject();
            if !known.contains_key(&base) {
                match ask.topic_policies(name).await {
                    Ok(own) => {
                        known.insert(base.clone(), own);
                    }
                    Err(e) => {
                        let level = TopicLevel::Unknown(format!("asking a broker failed: {e}"));
                        topic.policies = policies::effective(&open.facts.policies, &level, name, &self.settings);
                        continue;
                    }
                }
            }
            let own = known.get(&base).copied().map(|own| (base, own));
            let level = TopicLevel::Known(Arc::new(own.into_iter().collect()));
            topic.policies = policies::effective(&open.facts.policies, &level, name, &self.settings);
        }
        // What a broker has taken over to answer, it loads by and by, and looks after from now on.
        let taken: BTreeSet<String> = self.owned(&open.name).await?.difference(&owned).cloned().collect();
        let is_taken = |name: &TopicName| open.facts.bundle(name).is_ok_and(|bundle| taken.contains(&bundle));
        let loaded: Vec<String> = topics
            .iter()
            .chain(&others)
            .filter(|(name, topic)| is_taken(name) && topic.class == trimtab_events::TopicClass::User)
            .map(|(name, _)| name.subject())
            .collect();
        if !loaded.is_empty() {
            ask.loaded(&open.name, &loaded).await?;
        }
        for (_, topic) in topics.iter_mut().filter(|(name, _)| is_taken(name)) {
            topic.loaded = Loaded::Yes;
        }
        Ok(topics.into_iter().map(|(_, topic)| found(topic)).collect())
    }
}
