//! Receives the events of one target, from the shared consumers or from its own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::bus::JetStream;
use super::pool::PooledPuller;
use super::pull::Puller;
use super::queues;
use super::streams::WORK_ROLES;
use crate::{Bus, BusError, Delivery, Result, Role, validate};

/// The delay before a consumer that was not found is looked up again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);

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
        match self.routes.lock().get(&role)? {
            Route::Found { pooled, failures } if pooled.0.failures() == *failures => {
                Some((Arc::clone(&pooled.0), *failures))
            }
            _ => None,
        }
    }

    async fn look_up(&self, role: Role) {
        let _lookup = self.lookups[role as usize].lock().await;
        if self.valid_route(role).is_some() {
            return;
        }
        let retry_at = match self.routes.lock().get(&role) {
            Some(Route::Missing { retry_at }) => Some(*retry_at),
            _ => None,
        };
        if let Some(retry_at) = retry_at {
            sleep_until(retry_at).await;
        }
        let (bus, target) = (&*self.bus, self.target.as_str());
        let share = |target: Option<&str>| bus.pool.get(role, target, || bus.new_puller(role, target));
        let pooled = if WORK_ROLES.contains(&role) {
            let consumer = queues::of_target(&bus.link, role, target).await.unwrap_or_else(|error| {
                tracing::warn!(role = role.name(), target, %error, "cannot find the target's queue; retrying");
                None
            });
            consumer.map(|consumer| share(consumer.target(role)))
        } else {
            Some(share(None))
        };
        let route = match pooled {
            Some(pooled) => Route::Found { failures: pooled.0.failures(), pooled },
            None => Route::Missing { retry_at: Instant::now() + LOOKUP_INTERVAL },
        };
        self.routes.lock().insert(role, route);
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
        let routes = std::mem::take(&mut *self.routes.lock());
        let last_user = |route| match route {
            Route::Found { pooled, .. } => Arc::into_inner(pooled).map(|pooled| pooled.0),
            Route::Missing { .. } => None,
        };
        let unused: Vec<_> = routes.into_values().filter_map(last_user).collect();
        join_all(unused.iter().map(|puller| puller.close())).await;
    }
}
