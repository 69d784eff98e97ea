//! The interface of the shared state store.

use std::time::Duration;

use futures::future::BoxFuture;

#[cfg(doc)]
use crate::BusError;
use crate::Result;

/// A store for the small documents that workers share: scan checkpoints, gates, counters, revisits and leases.
///
/// Bucket names and keys consist of `[A-Za-z0-9_-]`. Keys may also have `.` or `/` between non-empty parts. The bucket
/// name `lease` is reserved. A value has at most 512 KiB.
pub trait Store: Send + Sync {
    /// Returns the document, if it exists.
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Option<Document>>>;
    /// Writes a document and returns its new revision. Fails with [`BusError::Conflict`] if `expect` does not hold.
    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> BoxFuture<'a, Result<u64>>;
    /// Deletes a document. Fails with [`BusError::Conflict`] if `expect` does not hold.
    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> BoxFuture<'a, Result<()>>;
    /// Returns at most `limit` documents in key order, whose keys start with `prefix` and sort after `after`.
    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Document>>>;
    /// Acquires a lease. Returns `None` if it is held.
    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> BoxFuture<'a, Result<Option<Lease>>>;
    /// Renews a lease. Fails with [`BusError::Conflict`] if it was lost.
    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> BoxFuture<'a, Result<()>>;
    /// Releases a lease. Does nothing if it was lost.
    fn release(&self, lease: Lease) -> BoxFuture<'_, Result<()>>;
}

/// A document in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Document {
    /// The key within the bucket.
    pub key: String,
    /// The content.
    pub value: Vec<u8>,
    /// The revision, which increases with every write to the bucket.
    pub revision: u64,
}

/// The precondition of a write or delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expect {
    /// No precondition.
    Anything,
    /// The document must not exist.
    Absent,
    /// The document must have this revision.
    Revision(u64),
}

impl Expect {
    /// `found` is the revision of the stored document.
    pub(crate) fn holds(self, found: Option<u64>) -> bool {
        match self {
            Expect::Anything => true,
            Expect::Absent => found.is_none(),
            Expect::Revision(revision) => found == Some(revision),
        }
    }
}

/// A lease that this process has acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lease {
    /// The name of the leased resource.
    pub name: String,
    /// The fencing token, which is greater than that of every earlier lease with this name.
    pub fence: u64,
    /// The revision of the last renewal.
    pub revision: u64,
    /// How long the lease lasts after each renewal.
    pub ttl: Duration,
}
