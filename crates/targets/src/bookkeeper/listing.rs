//! Reads the children of a node and proves that none was missed.
//!
//! A read is complete if all of these hold:
//!
//! - The listing agrees with the node's child count, which [`Tree::children`] checks.
//! - Every listed child was read, or is absent from a newer listing.
//! - After the last read, the node's stat shows the same children as the listing.
//! - No session was lost in between.
//!
//! Otherwise the read is repeated, and finally reported as incomplete.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use trimtab_target_api::{Result, TargetError, Undecodable};

use crate::stores::tree::{Listing, Tree};

pub(super) const READ_ATTEMPTS: u32 = 5;
/// The delay before the second attempt. It doubles for each further attempt.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The reason why a node could not be read completely, as it appears in the survey report.
#[derive(Debug, thiserror::Error)]
pub(super) enum Incomplete {
    #[error(transparent)]
    Read(#[from] TargetError),
    #[error("a session was lost while {0} was read")]
    SessionLost(String),
    #[error("{0} is listed but does not exist")]
    Missing(String),
    #[error("a cursor of {0} is listed but does not exist")]
    MissingCursor(String),
    #[error("{0} no longer exists")]
    Gone(String),
    #[error("{0} appeared while it was being listed")]
    Appeared(String),
    #[error("the children of {0} kept changing while they were read")]
    ChildrenChanged(String),
    #[error("the cursors of {0} kept changing while they were read")]
    CursorsChanged(String),
    #[error("unexpected node {0}")]
    Unexpected(String),
    #[error("cursor node {0} unexpectedly has children")]
    CursorWithChildren(String),
    #[error("{0} is nested more than {1} levels deep")]
    TooDeep(String, u32),
    #[error("cannot decode {0}: {1}")]
    Undecodable(String, #[source] Undecodable),
    #[error("{0} or one of its cursors cannot be decoded: {1}")]
    UndecodableTopic(String, #[source] Undecodable),
}

pub(super) type Complete<T> = std::result::Result<T, Incomplete>;

pub(super) type ReadResult<'a> = BoxFuture<'a, Result<Complete<Vec<String>>>>;

/// Reads the listed children of one node, and returns the names of those that no longer exist.
pub(super) trait ReadChildren: Send {
    fn read<'a>(&'a mut self, names: Vec<String>) -> ReadResult<'a>;
}

/// Reads all children of a node, and repeats until the set of children is stable. Returns false if the node does not
/// exist.
pub(super) async fn read_all_children(
    tree: &dyn Tree,
    path: &str,
    read: &mut dyn ReadChildren,
) -> Result<Complete<bool>> {
    let mut done = BTreeSet::new();
    let mut why = Incomplete::ChildrenChanged(path.to_owned());
    for attempt in 0..READ_ATTEMPTS {
        if attempt > 0 {
            tokio::time::sleep(RETRY_DELAY * 2_u32.pow(attempt - 1)).await;
        }
        let generation = tree.generation();
        let (names, stat) = match list_confirmed(tree, path).await {
            Ok(Some(listed)) => listed,
            Ok(None) => return Ok(Ok(false)),
            Err(e) => {
                why = e;
                continue;
            }
        };
        let todo: Vec<String> = names.into_iter().filter(|name| !done.contains(name)).collect();
        // The reader does its own retries, so its failure is final.
        let gone: BTreeSet<String> = match read.read(todo.clone()).await? {
            Ok(gone) => gone.into_iter().collect(),
            Err(incomplete) => return Ok(Err(incomplete)),
        };
        done.extend(todo.into_iter().filter(|name| !gone.contains(name)));
        let after = match tree.stat(path).await {
            Ok(after) => after,
            Err(e) => {
                why = e.into();
                continue;
            }
        };
        if tree.generation() != generation {
            // A new session may return older data than the previous one.
            done.clear();
            why = match tree.sync().await {
                Ok(()) => Incomplete::SessionLost(path.to_owned()),
                Err(e) => e.into(),
            };
            continue;
        }
        if gone.is_empty() && after.is_some_and(|after| after.same_children(&stat)) {
            return Ok(Ok(true));
        }
        why = match gone.first() {
            Some(name) => Incomplete::Missing(format!("{path}/{name}")),
            None => Incomplete::ChildrenChanged(path.to_owned()),
        };
    }
    Ok(Err(why))
}

/// Lists a node's children. A missing node is confirmed with a second kind of request.
pub(super) async fn list_confirmed(tree: &dyn Tree, path: &str) -> Complete<Option<Listing>> {
    let generation = tree.generation();
    if let Some(listed) = tree.children(path).await? {
        return Ok(Some(listed));
    }
    match tree.stat(path).await? {
        None if tree.generation() == generation => Ok(None),
        _ => Err(Incomplete::Appeared(path.to_owned())),
    }
}
