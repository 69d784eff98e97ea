//! The items of one pass over a shard, each with the measurements that only a plan takes.

use std::collections::VecDeque;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{BoxStream, Fuse, FuturesOrdered, StreamExt};
use trimtab_events::internal::load::LastSize;
use trimtab_events::{Accounting, Candidate, Decision, LedgerCandidate, Reason};
use trimtab_policy::internal::load::is_held;
use trimtab_policy::internal::{account_last_ledger, describe_open_ledger, describe_skipped_entries, is_unmeasured};
use trimtab_policy::{Context, Policy, decide};
use trimtab_target_api::internal::loading::{Loading, Measure};
use trimtab_target_api::{Item, TargetError};

type Read = Result<Item, TargetError>;

/// Facts about a topic that change no decision.
#[derive(Default)]
pub(super) struct Measurements {
    last: Option<LastSize>,
    skipped_entries: Option<Reason>,
    /// The topic's decision, if measuring needed it.
    pub(super) decision: Option<Decision>,
}

impl Measurements {
    /// Call it after the topic has been added to `accounting`.
    pub(super) fn report(self, decision: &mut Decision, accounting: &mut Accounting) {
        decision.reasons.extend(self.skipped_entries);
        if let Some(LastSize::Open(bytes @ 1..)) = self.last {
            decision.reasons.push(describe_open_ledger(bytes));
        }
        if let Some(size) = self.last {
            account_last_ledger(accounting, decision, size);
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Measurer<'a> {
    pub(super) loading: &'a dyn Loading,
    pub(super) how: Measure,
    pub(super) policy: &'a Policy,
    pub(super) context: &'a Context<'a>,
}

impl Measurer<'_> {
    /// After an error, the ledger stays in the count of unmeasured ones.
    async fn measure(self, read: Read) -> (Read, Measurements) {
        let mut found = Measurements::default();
        if let Ok(Item::Candidate(Candidate::Ledger(topic))) = &read
            && let Err(error) = self.measure_topic(topic, &mut found).await
        {
            tracing::debug!(topic = topic.subject, %error, "cannot measure a topic");
        }
        (read, found)
    }

    async fn measure_topic(self, topic: &LedgerCandidate, found: &mut Measurements) -> Result<(), TargetError> {
        let Measurer { loading, how, policy, context } = self;
        if is_unmeasured(topic) && !topic.shadow {
            let must_not_load = how == Measure::AnyTopic && is_held(topic, policy, context);
            found.last = loading.last_size(topic, if must_not_load { Measure::UnloadedTopic } else { how }).await?;
        }
        if let Some(cursors) = topic.cursors.present()
            && let Some(holder) = &found.decision.insert(decide(topic, policy, context)).holder
            && cursors.iter().any(|one| one.name == holder.cursor && one.kind.expires() && !one.lower_bound)
        {
            let entries =
                loading.acknowledgements(topic, &holder.cursor).await?.filter(|entries| entries.acknowledged > 0);
            found.skipped_entries = entries.map(|entries| describe_skipped_entries(&holder.cursor, entries));
        }
        Ok(())
    }
}

pub(crate) struct Items<'a> {
    stream: Fuse<BoxStream<'a, Read>>,
    measurer: Option<Measurer<'a>>,
    measuring: FuturesOrdered<BoxFuture<'a, (Read, Measurements)>>,
    ahead: VecDeque<(Read, Measurements)>,
    /// Those of the item that was returned last.
    pub(super) measurements: Measurements,
    /// False for a snapshot, which must not be read into memory.
    is_live: bool,
}

impl<'a> Items<'a> {
    pub(super) fn new(stream: BoxStream<'a, Read>, is_live: bool) -> Items<'a> {
        let (measurer, measuring, ahead, measurements) = Default::default();
        Items { stream: stream.fuse(), measurer, measuring, ahead, measurements, is_live }
    }

    pub(crate) fn measured_by(self, measurer: Option<Measurer<'a>>) -> Items<'a> {
        Items { measurer: measurer.filter(|_| self.is_live), ..self }
    }

    pub(crate) async fn next(&mut self) -> Option<Read> {
        let read;
        (read, self.measurements) = if self.ahead.is_empty() { self.read().await? } else { self.ahead.pop_front()? };
        Some(read)
    }

    /// Polls both stages, because the requests of each hold the rate limits that the other waits for. Cancel safe.
    async fn read(&mut self) -> Option<(Read, Measurements)> {
        let Some(measurer) = self.measurer else { return Some((self.stream.next().await?, Measurements::default())) };
        loop {
            tokio::select! {
                biased;
                Some(measured) = self.measuring.next() => return Some(measured),
                Some(read) = self.stream.next() => self.measuring.push_back(measurer.measure(read).boxed()),
                else => return None,
            }
        }
    }

    /// Reads on while `requests` runs. The reads in flight hold the rate limits that it waits for.
    pub(crate) async fn during<T>(&mut self, requests: impl Future<Output = T>) -> T {
        let (mut requests, is_live) = (std::pin::pin!(requests), self.is_live);
        loop {
            tokio::select! {
                biased;
                result = &mut requests => return result,
                Some(item) = self.read(), if is_live => self.ahead.push_back(item),
            }
        }
    }
}
