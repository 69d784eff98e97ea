//! What trimtab needs from one metadata store.

use futures::future::{BoxFuture, FutureExt};

use super::tree::{Tree, Valued};
use crate::zk::{Stat, Zk};
use trimtab_target_api::Result;

/// A metadata store. Reading is required; a capability that is missing makes its results unknown.
pub trait MetadataStore: Tree {
    /// The servers and chroot.
    fn address(&self) -> &str;
    /// A node's latest committed value.
    fn get_synced<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>>;
    /// A node's children, from a listing that is not older than `seen`.
    fn children_since<'a>(&'a self, path: &'a str, seen: &'a Stat) -> BoxFuture<'a, Result<Option<Vec<String>>>>;
    /// Fails while there is no connection.
    fn reachable(&self) -> BoxFuture<'_, Result<()>>;

    /// Capability: the revisions of different nodes can be compared.
    fn orders_revisions(&self) -> bool {
        false
    }

    /// Capability: watches, multi-key transactions and the node fields of a snapshot, which all use ZooKeeper's
    /// protocol.
    fn zookeeper(&self) -> Option<&Zk> {
        None
    }
}

impl MetadataStore for Zk {
    fn address(&self) -> &str {
        self.servers()
    }

    fn get_synced<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>> {
        Zk::get_synced(self, path).boxed()
    }

    fn children_since<'a>(&'a self, path: &'a str, seen: &'a Stat) -> BoxFuture<'a, Result<Option<Vec<String>>>> {
        Zk::children_since(self, path, seen).boxed()
    }

    fn reachable(&self) -> BoxFuture<'_, Result<()>> {
        Zk::reachable(self).boxed()
    }

    fn orders_revisions(&self) -> bool {
        true
    }

    fn zookeeper(&self) -> Option<&Zk> {
        Some(self)
    }
}
