//! The bus for a worker that takes only the events of some targets.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all, select_all};
use trimtab_events::Event;

use super::bus::JetStream;
use super::queues;
use super::target_queues::TargetQueues;
use crate::{Bus, DeadLetter, Delivery, Published, Result, Role};

struct TargetBus {
    bus: Arc<JetStream>,
    /// Not empty.
    targets: Vec<TargetQueues>,
    /// Any of the targets may lack a queue.
    serves_any: bool,
}

impl JetStream {
    /// This bus for the workers of one target.
    ///
    /// On a split bus, scanners, deciders and executors receive and count only the events of `target`, and wait if it
    /// has no queue. They follow a split that happens while they run. Closing the result does not affect other targets.
    pub fn for_target(self: &Arc<Self>, target: &str) -> Arc<dyn Bus> {
        Arc::new(TargetBus { bus: Arc::clone(self), targets: vec![TargetQueues::new(self, target)], serves_any: false })
    }

    /// [`JetStream::for_target`] for a worker that takes the events of `first` and of any of `more`.
    pub fn for_any_target(self: &Arc<Self>, first: &str, more: &[String]) -> Arc<dyn Bus> {
        let names = [first].into_iter().chain(more.iter().map(String::as_str).filter(|name| *name != first));
        let targets = names.map(|name| TargetQueues::new(self, name)).collect();
        Arc::new(TargetBus { bus: Arc::clone(self), targets, serves_any: true })
    }
}

impl TargetBus {
    async fn depth(&self, role: Role) -> Result<u64> {
        if !self.serves_any {
            return self.targets[0].depth(role).await;
        }
        let all = self.bus.queues(role).await?;
        if all.is_empty() {
            return Err(queues::missing(role, &self.targets[0].target));
        }
        let is_own = |target: &String| self.targets.iter().any(|own| own.target == *target);
        Ok(all.iter().filter(|queue| queue.target.as_ref().is_none_or(is_own)).map(|queue| queue.depth).sum())
    }
}

impl Bus for TargetBus {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        Bus::publish(&*self.bus, event)
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        // Taking is cancel-safe, so the receivers that lose the race lose no event.
        Box::pin(async move { select_all(self.targets.iter().map(|queues| Box::pin(queues.take(role)))).await.0 })
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        Box::pin(self.targets[0].take_lane(role, lane))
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
            join_all(self.targets.iter().map(TargetQueues::close)).await;
        })
    }
}
