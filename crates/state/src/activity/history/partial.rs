//! Records a scan whose scope has only some topics of a shard, and keeps the entries of the others.
//!
//! An entry does not name its topic, so one that was not observed must stay in the range of its page. Whether it was
//! observed is certain only at the end, so such a scan holds its observations in memory.

use std::collections::{BTreeMap, HashSet};

use trimtab_events::{Scope, split_subscriber};
use trimtab_runtime::worker::Failure;
use trimtab_target_api::filter::NameFilter;

use super::ShardHistory;
use crate::activity::pages::{KEEP_UNOBSERVED_S, Observation};

#[derive(Default)]
pub(super) struct PartialScan {
    /// Which topics the scope has, if their names alone show that.
    filter: Option<NameFilter>,
    /// The new entries, by topic.
    pub(super) entries: BTreeMap<String, Vec<(u64, Observation)>>,
    /// The subscribers whose old entries are obsolete.
    pub(super) observed: HashSet<u64>,
    /// The time of the scan, in seconds since 1970.
    pub(super) now: u32,
}

/// Makes a history keep what lies outside `scope`.
pub fn with_scope(mut history: ShardHistory, scope: &Scope) -> ShardHistory {
    if history.record && !scope.whole_namespaces() {
        let filter = NameFilter::new(scope).ok().filter(|_| scope.topic.is_none() && scope.topics.is_empty());
        history.partial = Some(PartialScan { filter, ..PartialScan::default() });
    }
    history
}

impl PartialScan {
    /// Whether the scan would have found this subscriber. Its name does not show whether its topic is partitioned.
    fn covers(&self, subscriber: &str) -> bool {
        let (Some(filter), Some((log, _))) = (&self.filter, split_subscriber(subscriber)) else { return false };
        filter.admits(log) && (!log.starts_with("persistent://") || filter.admits(&format!("{log}-partition-0")))
    }
}

impl ShardHistory {
    /// Writes the new entries together with the old ones that the scan did not observe.
    pub(super) async fn merge(&mut self, mut scan: PartialScan) -> Result<(), Failure> {
        let (firsts, mut start) = (self.old.firsts.clone(), 0);
        for run in firsts.chunk_by(|one, next| one == next) {
            let mut kept = Vec::new();
            for number in start..start + run.len() {
                let page = self.read_page(number).await?;
                kept.extend(page.into_iter().filter(|(key, entry)| self.keep_unobserved(&scan, *key, entry)));
            }
            start += run.len();
            let later = firsts.get(start).map(|next| scan.entries.split_off(next)).unwrap_or_default();
            let new = std::mem::replace(&mut scan.entries, later);
            if kept.is_empty() {
                self.append_topics(new).await?;
                continue;
            }
            let first = new.keys().next().map_or(&run[0], |topic| topic.min(&run[0])).clone();
            kept.extend(new.into_values().flatten());
            // All pages of the range get the same first topic, so that they are read together.
            if !self.page.is_empty() {
                self.write_page().await?;
            }
            self.append(&first, kept).await?;
        }
        self.append_topics(scan.entries).await
    }

    async fn append_topics(&mut self, topics: BTreeMap<String, Vec<(u64, Observation)>>) -> Result<(), Failure> {
        for (topic, entries) in topics {
            self.append(&topic, entries).await?;
        }
        Ok(())
    }

    /// Whether an old entry stays. If so, its mark and its action note stay too.
    fn keep_unobserved(&mut self, scan: &PartialScan, key: u64, entry: &Observation) -> bool {
        if scan.observed.contains(&key) {
            return false;
        }
        let Some(subject) = self.marks.get(&key).or(self.own.get(&key).map(|note| &note.subject)) else {
            return scan.now.saturating_sub(entry.last) <= KEEP_UNOBSERVED_S;
        };
        // An inherited entry may belong to another shard, whose mark a later scan of this one would remove.
        if self.inherited.is_none() && !scan.covers(subject) {
            self.found.insert(key);
        }
        self.found.contains(&key)
    }
}
