//! Keeps an action from loading the neighbours of its topic.
//!
//! To load a topic, a broker reads the namespace's system topics as a client. If such a lookup assigns a bundle,
//! the broker preloads every topic in it and applies its retention and TTL to them, protected or not. An admin request
//! assigns the bundle without preloading, so one is sent first.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OnceCell};
use tokio::time::Instant;

use super::admin::Admin;
use super::names::{SYSTEM, TopicName};
use crate::error::{Class, Result};
use crate::zk::Zk;

/// How long the bundles are assumed to keep their owner. A burst of actions in one namespace then costs one check.
const VALID_FOR: Duration = Duration::from_secs(5);

/// The namespaces that were prepared recently.
#[derive(Default)]
pub(super) struct PreloadGuard(Mutex<HashMap<String, Preparation>>);

type Preparation = (Instant, Arc<OnceCell<()>>);

impl PreloadGuard {
    /// Call this before any request that loads `topic`.
    pub(super) async fn prepare(&self, zk: &Zk, admin: &Admin, topic: &TopicName) -> Result<()> {
        let (_, done) = {
            let mut recent = self.0.lock().await;
            recent.retain(|_, (started, _)| started.elapsed() < VALID_FOR);
            recent.entry(topic.namespace.clone()).or_insert_with(|| (Instant::now(), Arc::default())).clone()
        };
        done.get_or_try_init(|| assign_bundles(zk, admin, topic)).await.copied()
    }
}

/// Makes sure that the bundles of the namespace's system topics have an owner.
async fn assign_bundles(zk: &Zk, admin: &Admin, topic: &TopicName) -> Result<()> {
    for name in SYSTEM {
        let Some(system) = TopicName::of_subject(&format!("{}/{name}", topic.namespace)) else { continue };
        if !assign_if_exists(zk, admin, &system).await? {
            let mut partition = 0;
            while assign_if_exists(zk, admin, &system.sibling(partition)).await? {
                partition += 1;
            }
        }
    }
    Ok(())
}

async fn assign_if_exists(zk: &Zk, admin: &Admin, topic: &TopicName) -> Result<bool> {
    if zk.stat(&topic.path()).await?.is_none() {
        return Ok(false);
    }
    match admin.connected(topic).await {
        Err(e) if e.class() != Class::Gone => Err(e),
        _ => Ok(true),
    }
}
