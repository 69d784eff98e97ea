//! The two reads of a trim's topic: one before the action, which all its checks share, and one after the unload.

use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use trimtab_events::internal::v1::Gap;
use trimtab_events::{
    Candidate, Cursor, Decision, Evidence, LastLedger, LedgerCandidate, LedgerInfo, Loaded, Seen, Verdict,
};
use trimtab_target_api::Result;

use super::broker_inventory::stored::StoredTopic;
use super::broker_inventory::topic::OwnLevel;
use super::loading::{Metadata, Reader};
use super::names::{TopicName, encode};
use super::source::Source;
use super::{PulsarInventory, assemble};
use crate::managed_ledger::managed_ledger_info;

impl<'a> Reader<'a> {
    pub(super) fn observe_for(self, decision: &'a Decision) -> Option<BoxFuture<'a, Result<Option<Candidate>>>> {
        match (self.metadata, decision.verdict) {
            (Metadata::Brokers(brokers), Verdict::Trim | Verdict::StartClock | Verdict::ExpireThenTrim) => {
                Some(brokers.observe_subject(&decision.subject, OwnLevel::LeftToConfirmation).boxed())
            }
            (Metadata::Store(store), Verdict::Trim | Verdict::StartClock) => {
                // Policies from before the decision could reject it.
                let age_ms = jiff::Timestamp::now().as_millisecond().saturating_sub(decision.decided_ms);
                let age = Duration::from_millis(age_ms.try_into().unwrap_or(0));
                Some(store.observe_for_trim(&decision.subject, age).boxed())
            }
            _ => None,
        }
    }
}

/// A topic's ledger list and cursors.
type Nodes = (Seen, Vec<LedgerInfo>, Vec<Cursor>);

impl Source {
    /// The state of a topic that an action has unloaded, and that no client has used. `trimmed` is the version of its
    /// list before the unload, and `stored` is a broker's answer from after it. `None` if it needs a full read.
    pub(super) async fn observe_unloaded(
        &self,
        before: &LedgerCandidate,
        trimmed: Seen,
        stored: Option<StoredTopic>,
    ) -> Option<LedgerCandidate> {
        let name = TopicName::of_subject(&before.subject).filter(|_| !before.terminated)?;
        let (seen, ledgers, cursors) = match self {
            Source::Store(store) => read_nodes(store, &name, before).await?,
            Source::Brokers(brokers) => {
                let StoredTopic { seen, list, cursors } = stored?;
                let cursor = |(name, node)| assemble::cursor_of_node(name, &node, &brokers.configured);
                (seen, list.ledgers, cursors.into_iter().map(cursor).collect())
            }
        };
        let has_same_end = ledgers.last()?.id == before.ledgers.present()?.last()?.id;
        // Loading rewrites the list of a topic that is not terminated.
        (seen == trimmed).then(|| LedgerCandidate {
            seen,
            ledgers: Evidence::Present(ledgers),
            last: if has_same_end {
                before.last.clone()
            } else {
                LastLedger::Unknown { why: Gap::NotRead.to_string() }
            },
            loaded: Loaded::No,
            cursors: if cursors.is_empty() { Evidence::Absent } else { Evidence::Present(cursors) },
            ..before.clone()
        })
    }
}

/// `None` unless the topic has exactly the cursors of `before`, which saves their listing.
async fn read_nodes(store: &PulsarInventory, name: &TopicName, before: &LedgerCandidate) -> Option<Nodes> {
    let (value, stat) = store.stores().get(&name.path()).await.ok()??;
    let read = |encoded: String| async move {
        let node = store.stores().get(&format!("{}/{encoded}", name.path())).await;
        node.map(|node| node.map(|(value, stat)| assemble::cursor(&encoded, stat, &value, store.settings())))
    };
    let names: Vec<String> =
        before.cursors.present().into_iter().flatten().map(|cursor| encode(&cursor.name)).collect();
    if names.len() as u64 != stat.children || names.len() > store.stores().window() {
        return None;
    }
    let cursors = try_join_all(names.into_iter().map(read)).await.ok()?.into_iter().collect::<Option<_>>()?;
    Some((stat.seen(), managed_ledger_info(&value).ok()?.ledgers, cursors))
}
