//! Shares pullers between the buses of several targets.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::pull::Puller;
use crate::Role;

/// The pullers by role and target, so that a process has one for each consumer.
#[derive(Default)]
pub(super) struct PullerPool(Mutex<HashMap<PullerKey, Weak<PooledPuller>>>);

type PullerKey = (Role, Option<String>);

/// Only routes hold this, so its reference count is the number of buses that use the puller.
pub(super) struct PooledPuller(pub(super) Arc<Puller>);

impl PullerPool {
    pub(super) fn get(&self, role: Role, target: Option<&str>, create: impl FnOnce() -> Puller) -> Arc<PooledPuller> {
        let mut pool = self.0.lock();
        let entry = pool.entry((role, target.map(str::to_owned))).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let pooled = Arc::new(PooledPuller(Arc::new(create())));
            *entry = Arc::downgrade(&pooled);
            pooled
        })
    }

    pub(super) fn pullers(&self) -> Vec<Arc<Puller>> {
        self.0.lock().values().filter_map(Weak::upgrade).map(|pooled| Arc::clone(&pooled.0)).collect()
    }
}
