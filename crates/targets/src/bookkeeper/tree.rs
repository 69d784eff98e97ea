//! Reading a tree of nodes, whoever holds it.

use futures::future::{BoxFuture, FutureExt};

use crate::stores::{MIGRATION, Stores, check_migration_flag};
use crate::zk::{Stat, Zk};
use trimtab_target_api::{Class, Result};

/// A node's value with its stat.
pub type Valued = (Vec<u8>, Stat);
/// The names of a node's children, sorted, with its stat.
pub type Named = (Vec<String>, Stat);

/// A tree of nodes as ZooKeeper has it. `None` is said only when a server answered that there is no such node.
pub trait Tree: Send + Sync {
    /// A node's value.
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>>;
    /// The names of a node's children. Fails when the listing does not agree with its own count.
    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Named>>>;
    /// A node's stat.
    fn stat<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Stat>>>;
    /// Brings every server that is read from up to the present.
    fn sync(&self) -> BoxFuture<'_, Result<()>>;
    /// Changes when a session is lost: what is read through another one may be older than what was read before.
    fn generation(&self) -> u64;
    /// Requests that may usefully be in flight at once.
    fn window(&self) -> usize;
    /// Requests made so far.
    fn operations(&self) -> u64;
}

/// Makes a request once more when it failed.
pub(super) async fn again<'a, T>(request: impl Fn() -> BoxFuture<'a, Result<T>>) -> Result<T> {
    match request().await {
        Err(e) if e.class() == Class::Transient => request().await,
        done => done,
    }
}

impl Tree for Zk {
    fn get<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Valued>>> {
        Zk::get(self, path).boxed()
    }

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Named>>> {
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
        self.pace().made()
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

    fn children<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Option<Named>>> {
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
