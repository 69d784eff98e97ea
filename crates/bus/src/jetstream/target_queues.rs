//! Receives the events of one target, from the shared consumers or from its own.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::JetStream;
use super::pull::Puller;
use super::queues::{self, WORK_ROLES};
use crate::{BusError, Delivery, Result, Role, validate};

/// The delay before a consumer that was not found is looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// The pullers of all [`TargetQueues`] by role and target, so that a process has one for each consumer.
#[derive(Default)]
pub(super) struct PullerPool(Mutex<HashMap<PullerKey, Weak<PooledPuller>>>);

type PullerKey = (Role, Option<String>);

/// Only routes hold this, so its reference count is the number of buses that use the puller.
struct PooledPuller(Arc<Puller>);

impl PullerPool {
    fn get(&self, bus: &JetStream, role: Role, target: Option<&str>) -> Arc<PooledPuller> {
        let mut pool = lock(&self.0);
        let entry = pool.entry((role, target.map(str::to_owned))).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let puller = Puller::new(&bus.link, role, target, &bus.settings.options.bus, &bus.dead_letters);
            let pooled = Arc::new(PooledPuller(Arc::new(puller)));
            *entry = Arc::downgrade(&pooled);
            pooled
        })
    }

    pub(super) fn pullers(&self) -> Vec<Arc<Puller>> {
        lock(&self.0).values().filter_map(Weak::upgrade).map(|pooled| Arc::clone(&pooled.0)).collect()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Where the events of one role come from.
enum Route {
    /// The route is valid until the puller has more `failures`.
    Found {
        pooled: Arc<PooledPuller>,
        failures: u64,
    },
    Missing {
        retry_at: Instant,
    },
}

pub(super) struct TargetQueues {
    bus: Arc<JetStream>,
    pub(super) target: String,
    routes: Mutex<HashMap<Role, Route>>,
    /// Held during a lookup, so that concurrent receivers share its result.
    lookups: [tokio::sync::Mutex<()>; 4],
    closed: watch::Sender<bool>,
}

impl TargetQueues {
    pub(super) fn new(bus: &Arc<JetStream>, target: &str) -> TargetQueues {
        TargetQueues {
            bus: Arc::clone(bus),
            target: target.to_owned(),
            routes: Mutex::default(),
            lookups: Default::default(),
            closed: watch::Sender::new(false),
        }
    }

    pub(super) async fn take(&self, role: Role) -> Result<Delivery> {
        self.until_closed(self.next(role)).await
    }

    pub(super) async fn take_lane(&self, role: Role, lane: &str) -> Result<Delivery> {
        self.until_closed(self.bus.take_lane(role, lane)).await
    }

    async fn until_closed<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut closed = self.closed.subscribe();
        tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => Err(BusError::Closed),
            result = work => result,
        }
    }

    async fn next(&self, role: Role) -> Result<Delivery> {
        validate::single_queue_role(role)?;
        validate::target(&self.target)?;
        loop {
            self.bus.check_open()?;
            let Some((puller, failures)) = self.valid_route(role) else {
                self.look_up(role).await;
                continue;
            };
            tokio::select! {
                biased;
                pulled = puller.next() => return Ok(self.bus.delivery(role, pulled?)),
                () = puller.failed_after(failures) => {}
            }
        }
    }

    fn valid_route(&self, role: Role) -> Option<(Arc<Puller>, u64)> {
        match lock(&self.routes).get(&role)? {
            Route::Found { pooled, failures } if pooled.0.failures() == *failures => {
                Some((Arc::clone(&pooled.0), *failures))
            }
            _ => None,
        }
    }

    async fn look_up(&self, role: Role) {
        let _lookup = self.lookups[super::index(role)].lock().await;
        if self.valid_route(role).is_some() {
            return;
        }
        let retry_at = match lock(&self.routes).get(&role) {
            Some(Route::Missing { retry_at }) => Some(*retry_at),
            _ => None,
        };
        if let Some(retry_at) = retry_at {
            sleep_until(retry_at).await;
        }
        let (bus, target) = (&*self.bus, self.target.as_str());
        let pooled = if WORK_ROLES.contains(&role) {
            let consumer = queues::of_target(&bus.link, role, target).await.unwrap_or_else(|error| {
                tracing::warn!(role = role.name(), target, %error, "cannot find the target's queue; retrying");
                None
            });
            consumer.map(|consumer| bus.pool.get(bus, role, consumer.target(role)))
        } else {
            Some(bus.pool.get(bus, role, None))
        };
        let route = match pooled {
            Some(pooled) => Route::Found { failures: pooled.0.failures(), pooled },
            None => Route::Missing { retry_at: Instant::now() + LOOKUP_INTERVAL },
        };
        lock(&self.routes).insert(role, route);
    }

    pub(super) async fn depth(&self, role: Role) -> Result<u64> {
        if !WORK_ROLES.contains(&role) {
            return self.bus.depth(role).await;
        }
        validate::target(&self.target)?;
        let (link, target) = (&self.bus.link, &self.target);
        match queues::of_target(link, role, target).await? {
            Some(consumer) => Ok(consumer.depth()),
            None if self.bus.is_optional(role, target) && !queues::all(link, role).await?.is_empty() => Ok(0),
            None => Err(queues::missing(role, target)),
        }
    }

    pub(super) async fn close(&self) {
        self.closed.send_replace(true);
        let routes = std::mem::take(&mut *lock(&self.routes));
        let last_user = |route| match route {
            Route::Found { pooled, .. } => Arc::into_inner(pooled).map(|pooled| pooled.0),
            Route::Missing { .. } => None,
        };
        let unused: Vec<_> = routes.into_values().filter_map(last_user).collect();
        join_all(unused.iter().map(|puller| puller.close())).await;
    }
}
