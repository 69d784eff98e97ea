//! The subscriber history of the shard that is being evaluated.

use tokio::task::JoinHandle;
use trimtab_events::names::group_of;
use trimtab_events::{Decision, Scope, SubscriberCandidate, Verdict};
use trimtab_target_api::Class;

use trimtab_runtime::worker::Failure;
use trimtab_state::activity::{ClearedMark, ScanHistory, ShardHistory};
use trimtab_state::internal::with_scope;

/// A live shard has one history. A snapshot is a single unnamed shard, with one history per namespace or region.
pub(crate) struct History<'a> {
    stored: &'a ScanHistory,
    shard: &'a str,
    scope: &'a Scope,
    record: bool,
    /// The group that is open and its history.
    open: Option<(String, ShardHistory)>,
    /// Whether everything in that group could be read so far.
    pub(super) complete: bool,
    /// The previous group is written in the background: a disk sync takes longer than reading a group from a snapshot.
    writing: Option<JoinHandle<Result<Vec<ClearedMark>, Failure>>>,
}

impl<'a> History<'a> {
    /// Opens the history at the first subscriber. With `record`, saves what the scan sees.
    pub(crate) fn on_demand(stored: &'a ScanHistory, shard: &'a str, scope: &'a Scope, record: bool) -> History<'a> {
        History { stored, shard, scope, record, open: None, complete: true, writing: None }
    }

    /// Opens the history now, under a lease, so that the marks of a shard without subscribers are cleared too.
    pub(crate) async fn leased(
        stored: &'a ScanHistory,
        shard: &'a str,
        scope: &'a Scope,
        record: bool,
        fence: u64,
    ) -> Result<History<'a>, Failure> {
        let open = Some((shard.to_owned(), with_scope(stored.shard(shard, record).await?, scope).with_fence(fence)));
        Ok(History { open, ..History::on_demand(stored, shard, scope, record) })
    }

    pub(crate) fn current(&mut self) -> Option<&mut ShardHistory> {
        self.open.as_mut().map(|(_, stored)| stored)
    }

    pub(super) async fn observe_log(&mut self, log: &mut SubscriberCandidate, now_ms: i64) -> Result<(), Failure> {
        let group = if self.shard.is_empty() { group_of(&log.subject) } else { self.shard };
        if self.open.as_ref().is_none_or(|(open, _)| open != group) {
            self.wait_for_write().await?;
            let next = (group.to_owned(), with_scope(self.stored.shard(group, self.record).await?, self.scope));
            if let Some((_, previous)) = self.open.replace(next) {
                self.writing = Some(tokio::spawn(previous.finish(std::mem::replace(&mut self.complete, true))));
            }
        }
        let Some(stored) = self.current() else { return Ok(()) };
        stored.inherit(group_of(&log.subject)).await?;
        stored.observe(log, now_ms).await
    }

    /// Records which subscribers of the log that was observed last are being marked.
    pub(crate) fn record_marks(&mut self, log: &SubscriberCandidate, decisions: &[Decision]) {
        let Some(history) = self.current() else { return };
        let marked = log.subscribers.iter().zip(decisions).filter(|(_, decision)| decision.verdict == Verdict::Mark);
        marked.for_each(|(subscriber, _)| history.set_marked(log, &subscriber.name));
    }

    /// Saves the history. Returns the marks that were cleared in the last group.
    pub(super) async fn finish(mut self) -> Result<Vec<ClearedMark>, Failure> {
        self.wait_for_write().await?;
        match self.open {
            Some((_, stored)) => stored.finish(self.complete).await,
            None => Ok(Vec::new()),
        }
    }

    async fn wait_for_write(&mut self) -> Result<(), Failure> {
        let Some(writing) = self.writing.take() else { return Ok(()) };
        writing.await.map_err(|e| Failure::new(Class::Bug, e))?.map(drop)
    }
}
