//! The bus as the workers of one target see it.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use trimtab_events::Event;

use super::JetStream;
use super::pull::Puller;
use super::queues::{self, WORK_ROLES};
use crate::{Bus, BusError, DeadLetter, Delivery, Published, Result, Role, validate};

/// The delay before a consumer that was not found is looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

/// The pullers of all [`TargetBus`]es by role and target, so that a process has one for each consumer.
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

struct TargetBus {
    bus: Arc<JetStream>,
    target: String,
    routes: Mutex<HashMap<Role, Route>>,
    /// Held during a lookup, so that concurrent receivers share its result.
    lookups: [tokio::sync::Mutex<()>; 4],
    closed: watch::Sender<bool>,
}

impl JetStream {
    /// This bus for the workers of one target.
    ///
    /// On a split bus, scanners, deciders and executors receive and count only the events of `target`, and wait if it
    /// has no queue. They follow a split that happens while they run. Closing the result does not affect other targets.
    pub fn for_target(self: &Arc<Self>, target: &str) -> Arc<dyn Bus> {
        Arc::new(TargetBus {
            bus: Arc::clone(self),
            target: target.to_owned(),
            routes: Mutex::default(),
            lookups: Default::default(),
            closed: watch::Sender::new(false),
        })
    }
}

impl TargetBus {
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

    async fn depth(&self, role: Role) -> Result<u64> {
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
}

impl Bus for TargetBus {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        Bus::publish(&*self.bus, event)
    }

    fn publish_all<'a>(&'a self, events: &'a [Event]) -> BoxFuture<'a, Vec<Result<Published>>> {
        Bus::publish_all(&*self.bus, events)
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        Box::pin(self.until_closed(self.next(role)))
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        Box::pin(self.until_closed(self.bus.take_lane(role, lane)))
    }

    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64>> {
        Box::pin(self.depth(role))
    }

    fn dead(&self, limit: usize) -> BoxFuture<'_, Result<Vec<DeadLetter>>> {
        self.bus.dead(limit)
    }

    fn letter<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<DeadLetter>>> {
        self.bus.letter(id)
    }

    fn retry<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Published>>> {
        self.bus.retry(id)
    }

    fn forget<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool>> {
        self.bus.forget(id)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.closed.send_replace(true);
            let routes = std::mem::take(&mut *lock(&self.routes));
            let last_user = |route| match route {
                Route::Found { pooled, .. } => Arc::into_inner(pooled).map(|pooled| pooled.0),
                Route::Missing { .. } => None,
            };
            let unused: Vec<_> = routes.into_values().filter_map(last_user).collect();
            join_all(unused.iter().map(|puller| puller.close())).await;
        })
    }
}
