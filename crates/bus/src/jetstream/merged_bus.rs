//! The queues of several targets as one, for a worker that treats all of them alike.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all, select_all};
use trimtab_events::Event;

use super::{JetStream, queues};
use crate::{Bus, DeadLetter, Delivery, Published, Result, Role};

struct MergedBus {
    bus: Arc<JetStream>,
    /// Not empty.
    targets: Vec<(String, Arc<dyn Bus>)>,
}

impl JetStream {
    /// [`JetStream::for_target`] for a worker that takes the events of `first` and of any of `more`.
    pub fn for_any_target(self: &Arc<Self>, first: &str, more: &[String]) -> Arc<dyn Bus> {
        let names = [first].into_iter().chain(more.iter().map(String::as_str).filter(|name| *name != first));
        let targets = names.map(|name| (name.to_owned(), self.for_target(name))).collect();
        Arc::new(MergedBus { bus: Arc::clone(self), targets })
    }
}

impl MergedBus {
    async fn next(&self, role: Role) -> Result<Delivery> {
        // Taking is cancel-safe, so the receivers that lose the race lose no event.
        select_all(self.targets.iter().map(|(_, bus)| bus.take(role))).await.0
    }

    async fn depth(&self, role: Role) -> Result<u64> {
        let all = self.bus.queues(role).await?;
        if all.is_empty() {
            return Err(queues::missing(role, &self.targets[0].0));
        }
        let is_own = |target: &String| self.targets.iter().any(|(name, _)| name == target);
        Ok(all.iter().filter(|queue| queue.target.as_ref().is_none_or(is_own)).map(|queue| queue.depth).sum())
    }
}

impl Bus for MergedBus {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        Bus::publish(&*self.bus, event)
    }

    fn publish_all<'a>(&'a self, events: &'a [Event]) -> BoxFuture<'a, Vec<Result<Published>>> {
        Bus::publish_all(&*self.bus, events)
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        Box::pin(self.next(role))
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        self.targets[0].1.take_lane(role, lane)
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
            join_all(self.targets.iter().map(|(_, bus)| bus.close())).await;
        })
    }
}
