//! Pauses a worker while it has no quota or its guard blocks.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use trimtab_bus::Role;
use trimtab_events::internal::Message;
use trimtab_events::{Body, Event};
use trimtab_runtime::worker::{Failure, Publisher, Worker};
use trimtab_target_api::Class;

/// Something that a worker needs before it fetches an event.
pub trait Precondition: Send + Sync + 'static {
    /// Whether an event that fails while this is not met is deferred.
    const DEFERS_FAILURES: bool;

    /// Sends no request.
    fn is_met(&self) -> bool;
}

/// A worker whose events stay in their queue while a precondition is not met. Its fields are released, as those of
/// [`QuotaWorker`](crate::quota::QuotaWorker).
pub struct PausedWorker<P> {
    /// The wrapped worker.
    pub worker: Arc<dyn Worker>,
    /// What the worker needs.
    pub shares: Vec<Arc<P>>,
}

impl<P: Precondition> PausedWorker<P> {
    fn is_paused(&self) -> bool {
        !self.shares.iter().all(|needed| needed.is_met())
    }
}

impl<P: Precondition> Worker for PausedWorker<P> {
    fn role(&self) -> Role {
        self.worker.role()
    }

    fn lane(&self) -> Option<&str> {
        self.worker.lane()
    }

    fn ready<'a>(&'a self, publisher: &'a Publisher) -> BoxFuture<'a, bool> {
        async move { !self.is_paused() && self.worker.ready(publisher).await }.boxed()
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
        self.handle_message(event, Message::V1(body), publisher)
    }

    fn handle_message<'a>(
        &'a self,
        event: &'a Event,
        message: Message,
        publisher: &'a Publisher,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        async move {
            match self.worker.handle_message(event, message, publisher).await {
                // A deferral does not count towards dead-lettering.
                Err(Failure::Failed { class, why })
                    if class != Class::Gone && P::DEFERS_FAILURES && self.is_paused() =>
                {
                    Err(Failure::Later { after: Duration::from_secs(1), why })
                }
                handled => handled,
            }
        }
        .boxed()
    }
}
