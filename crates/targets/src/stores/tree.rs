//! Read access to a ZooKeeper-like metadata tree.

use futures::future::{BoxFuture, FutureExt};

use super::{MIGRATION, Stores, check_migration_flag};
use crate::zk::{Stat, Zk};
use trimtab_target_api::{Class, Result};

/// A node's value and stat.
pub type Valued = (Vec<u8>, Stat);
/// The sorted names of a node's children, and the node's stat.
pub type Listing = (Vec<String>, Stat);

/// A ZooKeeper-like tree of nodes. Reads return `None` only if a server reported that the node does not exist.
pub trait Tree: Send + Sync {
    /// Reads a node's value.
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>>;
    /// Lists a node's children. Fails if the listing disagrees with the node's child count.
    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Listing>>>;
    /// Reads a node's stat.
    fn stat<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stat>>>;
    /// Brings every server in use up to date with the leader.
    fn sync(&self) -> BoxFuture<'_, Result<()>>;
    /// A counter that changes when a session is lost. A new session may return older data than the previous one.
    fn generation(&self) -> u64;
    /// The useful number of concurrent requests.
    fn window(&self) -> usize;
    /// The number of requests made so far.
    fn operations(&self) -> u64;
}

/// Retries a request once after a transient error.
pub(crate) async fn retry_once<'a, T>(request: impl Fn() -> BoxFuture<'a, Result<T>>) -> Result<T> {
    match request().await {
        Err(e) if e.class() == Class::Transient => request().await,
        done => done,
    }
}

impl Tree for Zk {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>> {
        Zk::get(self, path).boxed()
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Listing>>> {
        self.children_stat(path).boxed()
    }

    fn stat<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stat>>> {
        Zk::stat(self, path).boxed()
    }

    fn sync(&self) -> BoxFuture<'_, Result<()>> {
        self.sync_all().boxed()
    }

    fn generation(&self) -> u64 {
        self.opened()
    }

    fn window(&self) -> usize {
        Zk::window(self)
    }

    fn operations(&self) -> u64 {
        self.pace().started()
    }
}

impl Tree for Stores {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>> {
        if path != MIGRATION {
            return self.of(path).get(path);
        }
        // Each store has its own flag, and one outdated store makes the whole tree outdated.
        async move {
            for store in self.all() {
                let flag = store.get_synced(path).await?;
                if flag.as_ref().is_some_and(|(value, _)| check_migration_flag(value).is_err()) {
                    return Ok(flag);
                }
            }
            Ok(None)
        }
        .boxed()
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Listing>>> {
        self.of(path).children(path)
    }

    fn stat<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stat>>> {
        self.of(path).stat(path)
    }

    fn sync(&self) -> BoxFuture<'_, Result<()>> {
        self.sync_all().boxed()
    }

    fn generation(&self) -> u64 {
        self.all().iter().map(|store| store.generation()).sum()
    }

    fn window(&self) -> usize {
        self.local().window()
    }

    fn operations(&self) -> u64 {
        // The stores share one rate limiter, which does the counting.
        self.local().operations()
    }
}
