//! Pauses a worker while its guard blocks.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::Role;
use trimtab_events::{Body, Event};
use trimtab_runtime::worker::{Failure, Publisher, Worker};
use trimtab_target_api::Class;

use super::Guard;

/// A worker whose events stay in their queue while the protections cannot be trusted. [`Guard::watch`] resumes it.
pub struct GuardedWorker {
    /// The wrapped worker.
    pub worker: Arc<dyn Worker>,
    /// The guard through which the worker reads the protections.
    pub guard: Arc<Guard>,
}

impl Worker for GuardedWorker {
    fn role(&self) -> Role {
        self.worker.role()
    }

    fn lane(&self) -> Option<&str> {
        self.worker.lane()
    }

    fn ready<'a>(&'a self, publisher: &'a Publisher) -> BoxFuture<'a, bool> {
        async move { self.guard.last_check().is_ok() && self.worker.ready(publisher).await }.boxed()
    }

    fn grace(&self) -> Duration {
        self.worker.grace()
    }

    fn handle<'a>(
        &'a self,
        event: &'a Event,
        body: Body,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            match self.worker.handle(event, body, publisher).await {
                // A deferral does not count towards dead-lettering.
                Err(Failure::Failed { class, why }) if class != Class::Gone && self.guard.last_check().is_err() => {
                    Err(Failure::Later { after: Duration::from_secs(1), why })
                }
                handled => handled,
            }
        }
        .boxed()
    }
}
