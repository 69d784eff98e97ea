//! Streams the topics of one namespace.

use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use trimtab_events::Scope;

use super::{PulsarInventory, topic_item, with_subscribers};
use crate::pulsar::names::{SegmentName, TopicName};
use crate::pulsar::policies::TopicLevel;
use crate::pulsar::scope::ScopeFilter;
use crate::{Item, ReadsOf};
use trimtab_target_api::{Result, TargetError};

impl PulsarInventory {
    /// Brokers are asked only with `may_ask`.
    pub(in crate::pulsar) fn scan_shard<'a>(
        &'a self,
        shard: &'a str,
        scope: &'a Scope,
        reads: ReadsOf<'a>,
        may_ask: bool,
    ) -> BoxStream<'a, Result<Item>> {
        let whole = ScopeFilter::new(scope).is_ok_and(|filter| filter.whole_topics());
        let opened = async move {
            let filter = ScopeFilter::new(scope)?.recording(&self.matches);
            let (mut names, mut extra_items) = (Vec::new(), Vec::new());
            let mut scan = if let Some(topics) = filter.only_topics() {
                names.extend(topics.iter().filter(|name| name.namespace == shard && filter.topic(name)).cloned());
                self.begin_topic_scan(shard, &names).await?
            } else {
                let mut scan = self.begin_scan(shard).await?;
                names.reserve(scan.paths.len());
                for path in std::mem::take(&mut scan.paths) {
                    if let Some(segment) = SegmentName::of_managed_ledger(&path) {
                        if filter.topic(&segment.topic) {
                            extra_items.extend(self.read_segment(&scan, segment, &path).await?.map(topic_item).map(Ok));
                        }
                        continue;
                    }
                    match TopicName::of_managed_ledger(&path) {
                        Some(name) if filter.topic(&name) => names.push(name),
                        Some(_) => {}
                        None => {
                            extra_items.push(Ok(Item::Problem(format!(
                                "skipped /managed-ledgers/{path}: not a valid topic name"
                            ))));
                        }
                    }
                }
                scan
            };
            scan.may_ask = may_ask;
            // Keep the partitions of a topic together and in index order.
            names.sort_by(|a, b| (a.base(), a.partition).cmp(&(b.base(), b.partition)));
            if self.ask_in(&scan).is_some() && matches!(scan.facts.topic_level, TopicLevel::Unknown(_)) {
                extra_items.extend(self.scan_with_broker_policies(&scan, &names, reads).await?.into_iter().map(Ok));
                return Ok(stream::iter(extra_items).boxed());
            }
            let scan = Arc::new(scan);
            let problem =
                stream::iter([scan.clone()]).filter_map(|scan| futures::future::ready(scan.problem().map(Ok)));
            let read = move |name: TopicName| {
                let scan = scan.clone();
                async move { Ok(self.scan_topic(&scan, &name, reads).await?.map(topic_item)) }
            };
            let topics = stream::iter(names).map(read).buffered(self.stores.window());
            let topics = topics.filter_map(|got| futures::future::ready(got.transpose()));
            Ok::<_, TargetError>(stream::iter(extra_items).chain(topics).chain(problem).boxed())
        };
        with_subscribers(stream::once(opened).try_flatten().boxed(), whole, reads)
    }
}
