//! Pulsar metadata in a snapshot file; see [`crate::snapshot`] for the format.
//!
//! In *scan order* everything that a topic needs precedes the topic, so one pass with constant memory suffices. A file
//! in another order is first sorted on disk.

mod assembler;
mod loading;
mod sort;
mod write;

use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use trimtab_events::{Candidate, LedgerCandidate, Replication, Scope, split_subscriber};

use self::assembler::Assembler;
use self::loading::SharedPolicies;
pub use self::write::write;
use super::assemble::Settings;
use super::last_ledgers::LastLedgers;
use super::names::TopicName;
use super::scope::ScopeFilter;
use crate::snapshot::{Header, Node, SnapshotFile, items};
use crate::{Inventory, Item, ReadsOf};
use trimtab_target_api::Result;
use trimtab_target_api::internal::loading::Loading;

/// Items per batch from the reading thread to the consumer.
const BATCH: usize = 256;

/// A snapshot file as an inventory. It has one shard, the whole file.
pub struct Snapshot {
    file: SnapshotFile,
    settings: Arc<Settings>,
    last_ledgers: LastLedgers,
    policies: SharedPolicies,
    /// The read that [`Snapshot::start_full_scan`] has started.
    started: Mutex<Option<BoxStream<'static, Result<Item>>>>,
}

impl Snapshot {
    /// Opens a file and reads its first line.
    ///
    /// # Errors
    /// If the file cannot be read, or its first line is not a node.
    pub fn open(path: &Path, settings: Settings) -> Result<Snapshot> {
        let (started, last_ledgers, policies) = Default::default();
        Ok(Snapshot { file: SnapshotFile::open(path)?, settings: Arc::new(settings), started, last_ledgers, policies })
    }

    /// The snapshot's header.
    pub fn header(&self) -> &Header {
        &self.file.header
    }

    /// Starts the next scan of all topics now, so that a file is sorted while the caller does other work.
    ///
    /// # Errors
    /// As a scan of all topics.
    pub fn start_full_scan(&self) -> Result<()> {
        let items = self.start_read(ScopeFilter::new(&Scope::default())?);
        *self.started.lock().unwrap_or_else(PoisonError::into_inner) = Some(items);
        Ok(())
    }

    /// Streams the items in scope, in file order (scan order) or name order. If the file is damaged, the error names
    /// the line, and the earlier items must be discarded.
    fn start_read(&self, filter: ScopeFilter) -> BoxStream<'static, Result<Item>> {
        let (file, settings) = (self.file.clone(), self.settings.clone());
        let mut assembler = Assembler::new(settings.clone(), filter, self.last_ledgers.clone(), self.policies.clone());
        items(BATCH, move |emit| {
            let mut take = |node: Node<'_>| assembler.node(node, emit);
            if file.header.scan_order {
                file.read_in_order(&mut take)?;
            } else {
                for problem in sort::read_sorted(&file, &settings, &mut take)? {
                    emit(Item::Problem(problem));
                }
            }
            assembler.finish_namespace(emit);
            Ok(())
        })
    }
}

impl Inventory for Snapshot {
    fn loading(&self) -> Option<&dyn Loading> {
        Some(self)
    }

    fn replication(&self, candidate: &Candidate) -> Option<Replication> {
        self.last_ledgers.replication(candidate)
    }

    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        self.file.matches.of(scope)
    }

    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        futures::future::ready(Ok(self.file.identity())).boxed()
    }

    fn shards<'a>(&'a self, _scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        futures::future::ready(Ok(vec![String::new()])).boxed()
    }

    fn scan<'a>(&'a self, _shard: &'a str, scope: &'a Scope, reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        let filter = match ScopeFilter::new(scope) {
            Ok(filter) => filter.recording(&self.file.matches),
            Err(e) => return stream::once(futures::future::ready(Err(e))).boxed(),
        };
        let whole = filter.whole_topics();
        let started = self.started.lock().unwrap_or_else(PoisonError::into_inner).take_if(|_| scope.is_all());
        let items = started.unwrap_or_else(|| self.start_read(filter));
        super::inventory::with_subscribers(items, whole, reads)
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        async move {
            let subscriber = split_subscriber(subject);
            let log = subscriber.as_ref().map_or(subject, |(log, _)| *log);
            let name = TopicName::of_subject(log);
            // The subscribers of a partition are evaluated over all partitions.
            let topic = name.as_ref().filter(|_| subscriber.is_some()).map_or(log.to_owned(), TopicName::base_subject);
            let scope = Scope { topic: Some(topic), ..Scope::default() };
            let all = |_: &LedgerCandidate| crate::Reads { subscribers: subscriber.is_some(), ..crate::Reads::ALL };
            let mut items = self.scan("", &scope, &all);
            while let Some(item) = items.next().await {
                let Item::Candidate(candidate) = item? else { continue };
                let wanted = matches!(candidate, Candidate::Subscriber(_)) == subscriber.is_some();
                if wanted && name.as_ref().is_some_and(|name| name.subject() == candidate.subject()) {
                    return Ok(Some(candidate));
                }
            }
            Ok(None)
        }
        .boxed()
    }

    fn operations(&self) -> u64 {
        self.file.lines.load(Ordering::Relaxed)
    }
}
