//! The tasks that fetch events from the bus, and their shutdown.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use trimtab_bus::{Bus, BusError, Delivery};

use super::delivery::DeliveryHandler;
use super::failure_counts::FailureCounts;
use super::idle::IdleTracker;
use super::{LoopOptions, Publisher, READY_POLL_INTERVAL, Worker};
use crate::metrics::Metrics;

/// Runs a worker until `stop` is cancelled, then lets the running handlers finish.
///
/// There is one consumer task per concurrent event, so the bus knows how many events are wanted. Dropping the future
/// aborts these tasks.
pub async fn run(
    worker: Arc<dyn Worker>,
    bus: Arc<dyn Bus>,
    options: LoopOptions,
    metrics: Arc<Metrics>,
    stop: CancellationToken,
) {
    metrics.init_role(worker.role());
    let mut tasks = JoinSet::new();
    let (publisher, failures) = (Publisher::new(bus.clone()), FailureCounts::default());
    let handler = DeliveryHandler { failures, worker, publisher, options, metrics };
    let (abort, ready_poll) = Default::default();
    let consumer = Arc::new(Consumer { handler, bus, stop, abort, idle: IdleTracker::new(), ready_poll });
    let Consumer { handler: DeliveryHandler { worker, options, .. }, bus, stop, abort, idle, .. } = &*consumer;
    for number in 0..options.at_once.max(1) {
        tasks.spawn(consumer.clone().run_task(number));
    }
    let idle_timeout = async {
        match options.exit_when_idle {
            Some(limit) => idle.wait(limit, worker.as_ref(), bus.as_ref()).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        () = stop.cancelled() => {}
        () = join_all(&mut tasks) => return,
        () = idle_timeout => {
            info!(role = worker.role().name(), "the queue is idle; shutting down");
            stop.cancel();
        }
    }
    if tokio::time::timeout(worker.grace(), join_all(&mut tasks)).await.is_err() {
        abort.cancel();
        join_all(&mut tasks).await;
    }
}

async fn join_all(tasks: &mut JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}

/// What the tasks of one worker share.
struct Consumer {
    handler: DeliveryHandler,
    bus: Arc<dyn Bus>,
    stop: CancellationToken,
    abort: CancellationToken,
    idle: IdleTracker,
    /// Held by the one task that polls a worker that is not ready, because each poll may read the store.
    ready_poll: tokio::sync::Mutex<()>,
}

impl Consumer {
    /// Fetches and handles events, one at a time.
    async fn run_task(self: Arc<Self>, number: usize) {
        let DeliveryHandler { worker, publisher, options, .. } = &self.handler;
        let mut failures = 0;
        loop {
            let fetched = tokio::select! {
                biased;
                () = self.stop.cancelled() => return,
                fetched = self.next() => fetched,
            };
            match fetched {
                Ok((delivery, waited)) => {
                    let _busy = self.idle.busy_guard();
                    failures = 0;
                    // The worker may have stopped being ready during a long fetch.
                    if waited > READY_POLL_INTERVAL && !worker.ready(publisher).await {
                        if let Err(e) = delivery.settle.again(READY_POLL_INTERVAL).await {
                            warn!(error = %e, "cannot requeue an event; the bus will redeliver it after a timeout");
                        }
                        continue;
                    }
                    // A panic ends only this handler. Its state is discarded, and its event is redelivered.
                    let handled = AssertUnwindSafe(self.handler.handle(delivery)).catch_unwind();
                    let _ = self.abort.run_until_cancelled(handled).await;
                }
                Err(BusError::Closed) => return,
                Err(e) => {
                    failures += 1;
                    let delay = options.delays.after(failures);
                    // All tasks get the same error, so only the first logs it.
                    if number == 0 {
                        let role = worker.role().name();
                        warn!(role, error = %e, delay_ms = delay.as_millis(), "cannot fetch from the queue; retrying");
                    }
                    tokio::select! {
                        biased;
                        () = self.stop.cancelled() => return,
                        () = tokio::time::sleep(delay) => {}
                    }
                }
            }
        }
    }

    /// Returns the next event and the duration of the fetch. Safe to cancel.
    async fn next(&self) -> Result<(Delivery, Duration), BusError> {
        let DeliveryHandler { worker, publisher, .. } = &self.handler;
        if !worker.ready(publisher).await {
            let _polling = self.ready_poll.lock().await;
            while !worker.ready(publisher).await {
                // A worker that waits for other processes is not idle: it may have unfinished work.
                self.idle.touch();
                tokio::time::sleep(READY_POLL_INTERVAL).await;
            }
        }
        let started = tokio::time::Instant::now();
        let role = worker.role();
        let delivery = match worker.lane() {
            Some(lane) => self.bus.take_lane(role, lane).await?,
            None => self.bus.take(role).await?,
        };
        Ok((delivery, started.elapsed()))
    }
}
