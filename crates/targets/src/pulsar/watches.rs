//! Follows metadata changes with ZooKeeper's persistent recursive watches.
//!
//! Any interruption of the session ends the watches. A server does not report changes made while the client was
//! disconnected, even if the client sets its watches again (ZOOKEEPER-4698). The caller must set new watches and then
//! scan everything.

use std::collections::HashMap;

use futures::future::{BoxFuture, FutureExt, select_all};
use zookeeper_client as zk;

use super::names::{self, TopicName};
use crate::stores::{MIGRATION, Stores};
use crate::{Change, Changes};
use trimtab_target_api::{Class, Result, TargetError};

/// Topics, namespace policies, stored topic policies and the migration flag.
const ROOTS: [&str; 5] =
    ["/managed-ledgers", "/admin/policies", "/admin/topic-policies/local", "/admin/topic-policies/global", MIGRATION];

/// Watches on the metadata, with their own sessions.
pub(super) struct Watches {
    /// One session per store, which ends with the watches.
    _clients: HashMap<String, zk::Client>,
    watchers: Vec<zk::PersistentWatcher>,
    ended: bool,
}

impl Watches {
    /// Opens the sessions and sets the watches. From then on every change is reported until [`Change::Missed`].
    pub(super) async fn set(stores: &Stores) -> Result<Watches> {
        let mut clients = HashMap::new();
        let mut watchers = Vec::with_capacity(ROOTS.len());
        for root in ROOTS {
            let zk = stores.zookeeper(root)?;
            if !clients.contains_key(zk.servers()) {
                clients.insert(zk.servers().to_owned(), zk.open().await?);
            }
            let what = || format!("setting a persistent recursive watch on {root} in ZooKeeper");
            let failed = |class, why: String| Err(TargetError::new(class, what(), why));
            zk.pace().acquire().await;
            let set = clients[zk.servers()].watch(root, zk::AddWatchMode::PersistentRecursive);
            match tokio::time::timeout(zk.options.request_timeout, set).await {
                Ok(Ok(watcher)) => watchers.push(watcher),
                Ok(Err(e @ (zk::Error::NoAuth | zk::Error::AuthFailed))) => {
                    return failed(Class::Refused, format!("{e}; grant trimtab's user read permission on the node"));
                }
                Ok(Err(zk::Error::Unimplemented)) => {
                    let why = "the server does not support persistent recursive watches; upgrade to ZooKeeper 3.6 or \
                         later";
                    return failed(Class::Refused, why.to_owned());
                }
                Ok(Err(e)) => return failed(Class::Transient, e.to_string()),
                Err(_) => {
                    let seconds = zk.options.request_timeout.as_secs();
                    return failed(Class::Transient, format!("no answer within {seconds} s"));
                }
            }
        }
        Ok(Watches { _clients: clients, watchers, ended: false })
    }
}

impl Changes for Watches {
    fn next(&mut self) -> BoxFuture<'_, Change> {
        async move {
            while !self.ended {
                let any = self.watchers.iter_mut().map(|watcher| watcher.changed().boxed());
                let (event, _, _) = select_all(any).await;
                if event.event_type == zk::EventType::Session {
                    self.ended = true;
                    return Change::Missed(format!(
                        "the ZooKeeper session that holds the watches is {:?}",
                        event.session_state
                    ));
                }
                if event.path == MIGRATION {
                    self.ended = true;
                    return Change::Missed("the state of a metadata migration has changed".to_owned());
                }
                if let Some(change) = change_of(&event.path) {
                    return change;
                }
            }
            // A watcher must not be polled after its session has ended.
            futures::future::pending().await
        }
        .boxed()
    }
}

/// Maps a changed node to what must be scanned again. `None` if no decision depends on the node.
fn change_of(path: &str) -> Option<Change> {
    let parts: Vec<&str> = path.strip_prefix('/')?.split('/').collect();
    match parts.as_slice() {
        // A cursor counts as part of its topic. Names from before Pulsar 2.0 have one more level and are only reported.
        ["managed-ledgers", tenant, namespace, "persistent", topic]
        | ["managed-ledgers", tenant, namespace, "persistent", topic, _] => {
            let name = TopicName::of_managed_ledger(&format!("{tenant}/{namespace}/persistent/{topic}"))?;
            (name.class == trimtab_events::TopicClass::User)
                .then(|| Change::Topic { shard: name.namespace.clone(), subject: name.subject() })
        }
        ["admin", "policies", tenant, namespace] => Some(Change::Shard(format!("{tenant}/{namespace}"))),
        ["admin", "topic-policies", "local" | "global", tenant, namespace, "persistent", topic] => {
            Some(match names::decode(topic) {
                // Topic policies are stored under the base name and apply to all partitions.
                Some(local) => Change::Group {
                    shard: format!("{tenant}/{namespace}"),
                    subject: format!("persistent://{tenant}/{namespace}/{local}"),
                },
                None => Change::Shard(format!("{tenant}/{namespace}")),
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_node_paths_to_changes() {
        let topic = |subject: &str| Some(Change::Topic { shard: "t/n".to_owned(), subject: subject.to_owned() });
        for (path, change) in [
            ("/managed-ledgers/t/n/persistent/a+b%2Fc", topic("persistent://t/n/a b/c")),
            ("/managed-ledgers/t/n/persistent/p-partition-3/sub%2F1", topic("persistent://t/n/p-partition-3")),
            ("/managed-ledgers/t/n/persistent", None),
            ("/managed-ledgers", None),
            ("/managed-ledgers/t/n/persistent/__change_events", None),
            ("/managed-ledgers/t/c/n/persistent/old", None),
            ("/managed-ledgers/t/n/persistent/a%2bb", None),
            ("/admin/policies/t/n", Some(Change::Shard("t/n".to_owned()))),
            ("/admin/policies/t", None),
            (
                "/admin/topic-policies/local/t/n/persistent/a%2Fb",
                Some(Change::Group { shard: "t/n".to_owned(), subject: "persistent://t/n/a/b".to_owned() }),
            ),
            ("/admin/topic-policies/global/t/n/persistent/%", Some(Change::Shard("t/n".to_owned()))),
            ("", None),
            ("/", None),
        ] {
            assert_eq!(change_of(path), change, "{path}");
        }
    }
}
