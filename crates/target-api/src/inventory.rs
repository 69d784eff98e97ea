//! The read side of a target: scans, single reads and change notifications.

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use trimtab_events::internal::byte_causes::StoredPart;
use trimtab_events::names::Alias;
use trimtab_events::{Candidate, LedgerCandidate, Replication, Scope, SubscriberCandidate, SurveyReport};

use crate::error::{Class, Result, TargetError};
use crate::finding::Finding;
use crate::identity::is_same_cluster;
use crate::internal::loading::Loading;
use crate::replication::replication_of_orphan;

/// A part of a target that is scanned and resumed as a unit. For Pulsar, a namespace (`tenant/namespace`).
pub type Shard = String;

/// The optional parts of a topic to read. Each costs additional metadata operations.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reads {
    /// The BookKeeper metadata of the last ledger.
    pub last: bool,
    /// The cursors.
    pub cursors: bool,
    /// The partition count.
    pub partition: bool,
    /// Whether to also return the topic's subscribers as a candidate.
    pub subscribers: bool,
}

impl Reads {
    /// All parts of the topic itself, without a subscriber candidate.
    pub const ALL: Reads = Reads { last: true, cursors: true, partition: true, subscribers: false };
}

/// Returns what else to read of a topic, given what has been read. Called again after each read.
pub type ReadsOf<'a> = &'a (dyn Fn(&LedgerCandidate) -> Reads + Send + Sync);

/// One result of scanning a shard.
#[derive(Debug)]
pub enum Item {
    /// A resource to evaluate.
    Candidate(Candidate),
    /// A part of the shard could not be read, so the shard is incomplete. The text names the part and the cause.
    Problem(String),
    /// The findings of a survey of all ledgers. This is the last item.
    Surveyed(Box<SurveyReport>),
}

/// Read-only access to the metadata of a target.
pub trait Inventory: Send + Sync {
    /// The cluster's identity, for plans and the audit log.
    fn identity(&self) -> BoxFuture<'_, Result<String>>;
    /// Tokens that no other cluster shares. Empty if the cluster has nothing to be recognised by.
    fn fingerprint(&self) -> BoxFuture<'_, Result<Vec<String>>> {
        Box::pin(async move {
            let identity = self.identity().await?;
            Ok(match identity.strip_prefix("snapshot ") {
                // A snapshot identifies its cluster only if it recorded the `NAME ZXID@TIME` of a live target.
                Some(source) => {
                    source.strip_prefix("of ").filter(|id| id.contains('@')).map(str::to_owned).into_iter().collect()
                }
                None => vec![identity],
            })
        })
    }

    /// Whether an earlier fingerprint was taken from this cluster.
    fn has_fingerprint<'a>(&'a self, fingerprint: &'a [String]) -> BoxFuture<'a, Result<bool>> {
        let is_known = |token: &String| fingerprint.iter().any(|known| is_same_cluster(known, token));
        Box::pin(async move { Ok(self.fingerprint().await?.iter().any(is_known)) })
    }

    /// Other names of the target's top-level resources.
    fn aliases(&self) -> Vec<Alias> {
        Vec::new()
    }

    /// The inclusions and exclusions of a scope that have matched a resource. An inventory that does not track this
    /// returns all of them, so that none is reported as a miss.
    fn matched_filters(&self, scope: &Scope) -> Vec<String> {
        [scope.include.as_slice(), &scope.exclude].concat()
    }

    /// Whether the target stores its data on BookKeeper bookies.
    fn has_bookies(&self) -> bool {
        true
    }

    /// How the bookies store a candidate that was just read: an unreferenced ledger, or the last ledger of a topic.
    /// Sends no request. `None` if that is unknown.
    fn replication(&self, candidate: &Candidate) -> Option<Replication> {
        match candidate {
            Candidate::Orphan(ledger) => replication_of_orphan(ledger),
            Candidate::Ledger(_) | Candidate::Subscriber(_) => None,
        }
    }

    /// The bytes of the referenced ledgers whose size the latest [`Item::Surveyed`] read, for one replica. `None`
    /// without a survey. Unsupported outside trimtab.
    #[doc(hidden)]
    fn referenced_bytes(&self) -> Option<u64> {
        None
    }

    /// Why the messages of a stream that was just read are stored. A shared backlog counts for the consumers that are
    /// not `released`. Unsupported outside trimtab.
    #[doc(hidden)]
    fn stored_parts<'a>(
        &'a self,
        _log: &'a SubscriberCandidate,
        _released: &'a [&'a str],
    ) -> BoxFuture<'a, Vec<StoredPart>> {
        Box::pin(futures::future::ready(Vec::new()))
    }

    /// How to decide and undo the loading of topics. Unsupported outside trimtab.
    #[doc(hidden)]
    fn loading(&self) -> Option<&dyn Loading> {
        None
    }

    /// The shards in a scope, in order.
    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<Shard>>>;
    /// Streams the resources of one shard that are in the scope. After an error, the shard must be scanned again.
    fn scan<'a>(&'a self, shard: &'a str, scope: &'a Scope, reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>>;
    /// Reads the subject of a decision again, with all optional parts. For a subscriber, reads its whole log. Returns
    /// `None` if the resource does not exist.
    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>>;
    /// Subscribes to changes from now on.
    ///
    /// # Errors
    /// If the target has no change notifications, or refuses the subscription.
    fn follow(&self) -> BoxFuture<'_, Result<Box<dyn Changes>>> {
        let why = "only Pulsar's metadata in ZooKeeper provides change notifications; \
            omit --follow and scan periodically with --every";
        Box::pin(futures::future::ready(Err(TargetError::new(Class::Invalid, "following changes", why))))
    }
    /// The number of metadata operations so far.
    fn operations(&self) -> u64;
    /// Checks the state of the connections, without sending a request.
    ///
    /// # Errors
    /// If the target is unreachable.
    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(futures::future::ready(Ok(())))
    }
    /// Checks that the metadata exists and is readable, for `trimtab doctor`. Reads a few nodes.
    fn examine(&self) -> BoxFuture<'_, Vec<Finding>> {
        Box::pin(futures::future::ready(Vec::new()))
    }
}

/// A change in a target that needs a rescan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// One topic has changed or was deleted.
    Topic {
        /// The shard.
        shard: Shard,
        /// The topic's canonical name.
        subject: String,
    },
    /// A partitioned topic has changed, which affects all its partitions.
    Group {
        /// The shard.
        shard: Shard,
        /// The partitioned topic's canonical name.
        subject: String,
    },
    /// Anything in the shard may have changed.
    Shard(Shard),
    /// Changes may have been missed, for the given cause. This is the last item.
    Missed(String),
}

/// The changes in a target since the subscription was created.
pub trait Changes: Send {
    /// Waits for the next change. Cancel safe: dropping the future loses no change.
    fn next(&mut self) -> BoxFuture<'_, Change>;
}
