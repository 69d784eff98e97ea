//! Pauses a worker while it has no quota.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::Role;
use trimtab_events::{Body, Event};
use trimtab_runtime::worker::{Failure, Publisher, Worker};

use super::Quota;

/// A worker that fetches no events while one of its quotas is empty, so that the members with a quota get them.
pub struct QuotaWorker {
    /// The wrapped worker.
    pub worker: Arc<dyn Worker>,
    /// The quotas that the worker needs.
    pub shares: Vec<Arc<Quota>>,
}

impl Worker for QuotaWorker {
    fn role(&self) -> Role {
        self.worker.role()
    }

    fn lane(&self) -> Option<&str> {
        self.worker.lane()
    }

    fn ready<'a>(&'a self, publisher: &'a Publisher) -> BoxFuture<'a, bool> {
        match self.shares.iter().all(|share| share.may_start()) {
            true => self.worker.ready(publisher),
            false => futures::future::ready(false).boxed(),
        }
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
        self.worker.handle(event, body, publisher)
    }
}
