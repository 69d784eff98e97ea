//! The resources that wait for a scan, and their division into requests.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use trimtab_events::Scope;

/// Above this many topics, their whole namespaces are scanned instead.
const MAX_TOPICS: usize = 50_000;
/// Above this many namespaces and partitioned topics, a full scan is requested instead.
const MAX_SHARDS: usize = 1_000;

/// The resources that wait for a scan, without duplicates. To bound memory, too many topics collapse into their shards,
/// and too many shards into a full scan.
#[derive(Debug, Default)]
pub(super) struct PendingScans {
    topics: BTreeMap<String, BTreeSet<String>>,
    topic_count: usize,
    /// Partitioned topics, as shard and topic.
    groups: BTreeSet<(String, String)>,
    shards: BTreeSet<String>,
    /// A full scan is needed.
    pub(super) all: bool,
    /// When the oldest entry was added.
    pub(super) since: Option<Instant>,
}

/// The resources of one scan request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ScanBatch {
    Shard(String),
    /// A shard and a topic in it, with all partitions.
    Group(String, String),
    /// Pairs of shard and topic.
    Topics(Vec<(String, String)>),
}

impl ScanBatch {
    pub(super) fn scope(&self) -> Scope {
        match self {
            ScanBatch::Shard(shard) => Scope { namespace: Some(shard.clone()), ..Scope::default() },
            ScanBatch::Group(_, topic) => Scope { topic: Some(topic.clone()), ..Scope::default() },
            ScanBatch::Topics(topics) => {
                Scope { topics: topics.iter().map(|(_, topic)| topic.clone()).collect(), ..Scope::default() }
            }
        }
    }

    pub(super) fn shards(&self) -> BTreeSet<String> {
        match self {
            ScanBatch::Shard(shard) | ScanBatch::Group(shard, _) => [shard.clone()].into(),
            ScanBatch::Topics(topics) => topics.iter().map(|(shard, _)| shard.clone()).collect(),
        }
    }
}

impl PendingScans {
    pub(super) fn add_topic(&mut self, shard: String, topic: String) {
        self.since.get_or_insert_with(Instant::now);
        if self.all || self.shards.contains(&shard) {
            return;
        }
        self.topic_count += usize::from(self.topics.entry(shard).or_default().insert(topic));
        if self.topic_count > MAX_TOPICS {
            for shard in std::mem::take(&mut self.topics).into_keys() {
                self.add_shard(shard);
            }
            self.topic_count = 0;
        }
    }

    pub(super) fn add_shard(&mut self, shard: String) {
        self.since.get_or_insert_with(Instant::now);
        if self.all {
            return;
        }
        self.topic_count -= self.topics.remove(&shard).map_or(0, |topics| topics.len().min(self.topic_count));
        self.shards.insert(shard);
        self.collapse_if_full();
    }

    pub(super) fn add_group(&mut self, shard: String, topic: String) {
        self.since.get_or_insert_with(Instant::now);
        if !self.all && !self.shards.contains(&shard) {
            self.groups.insert((shard, topic));
            self.collapse_if_full();
        }
    }

    fn collapse_if_full(&mut self) {
        if self.shards.len() + self.groups.len() > MAX_SHARDS {
            *self = PendingScans { all: true, since: self.since, ..PendingScans::default() };
        }
    }

    pub(super) fn put_back(&mut self, batch: ScanBatch) {
        match batch {
            ScanBatch::Shard(shard) => self.add_shard(shard),
            ScanBatch::Group(shard, topic) => self.add_group(shard, topic),
            ScanBatch::Topics(topics) => topics.into_iter().for_each(|(shard, topic)| self.add_topic(shard, topic)),
        }
    }

    /// Removes and returns the next batch to scan. A pending full scan is not returned.
    pub(super) fn take_batch(&mut self) -> Option<ScanBatch> {
        let group = |(shard, topic)| ScanBatch::Group(shard, topic);
        let batch = self.shards.pop_first().map(ScanBatch::Shard).or_else(|| self.groups.pop_first().map(group));
        let batch = batch.or_else(|| {
            let mut topics = Vec::new();
            while topics.len() < Scope::MOST_TOPICS
                && let Some(mut shard) = self.topics.first_entry()
            {
                while topics.len() < Scope::MOST_TOPICS
                    && let Some(topic) = shard.get_mut().pop_first()
                {
                    topics.push((shard.key().clone(), topic));
                }
                if shard.get().is_empty() {
                    shard.remove();
                }
            }
            self.topic_count -= topics.len().min(self.topic_count);
            (!topics.is_empty()).then_some(ScanBatch::Topics(topics))
        });
        if batch.is_none() && !self.all {
            self.since = None;
        }
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(count: usize) -> impl Iterator<Item = String> {
        (0..count).map(|n| format!("persistent://t/n/{n:06}"))
    }

    #[test]
    fn topics_are_deduplicated_and_split_into_bounded_batches() {
        let mut pending = PendingScans::default();
        for topic in names(Scope::MOST_TOPICS + 1).chain(names(3)) {
            pending.add_topic("t/n".to_owned(), topic);
        }
        pending.add_topic("t/a".to_owned(), "persistent://t/a/x".to_owned());
        pending.add_shard("t/z".to_owned());
        pending.add_topic("t/z".to_owned(), "persistent://t/z/x".to_owned());
        let batches: Vec<ScanBatch> = std::iter::from_fn(|| pending.take_batch()).collect();
        let sizes: Vec<usize> = batches.iter().map(|batch| batch.scope().topics.len()).collect();
        assert_eq!((batches[0].clone(), sizes), (ScanBatch::Shard("t/z".to_owned()), vec![0, 500, 2]));
        assert_eq!(batches[1].shards().into_iter().collect::<Vec<_>>(), ["t/a", "t/n"]);
        assert!(pending.since.is_none() && pending.topic_count == 0);
    }

    #[test]
    fn overflow_collapses_into_shards_and_then_into_a_full_scan() {
        let mut pending = PendingScans::default();
        for topic in names(MAX_TOPICS) {
            pending.add_topic("t/n".to_owned(), topic);
        }
        assert!(pending.shards.is_empty());
        pending.add_topic("t/m".to_owned(), "persistent://t/m/x".to_owned());
        assert!(pending.topics.is_empty() && pending.topic_count == 0);
        assert_eq!(pending.shards.iter().collect::<Vec<_>>(), ["t/m", "t/n"]);
        for shard in 0..MAX_SHARDS {
            pending.add_shard(format!("x/{shard}"));
        }
        assert!(pending.all && pending.shards.is_empty() && pending.take_batch().is_none());
        // The entry keeps waiting until a full scan is requested.
        assert!(pending.since.is_some());
    }
}
