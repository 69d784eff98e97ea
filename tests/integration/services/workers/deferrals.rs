//! Deferrals do not use up the retries of an event.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, ready};
use tokio_util::sync::CancellationToken;
use trimtab_bus::{Bus, BusOptions, InProcess, Role};
use trimtab_events::{Body, Event, Scope, Trigger};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::worker::{self, Failure, LoopOptions, Publisher, Worker};
use trimtab_scanner::triggers::Triggers;
use trimtab_targets::Class;

const DEFERRALS: u64 = 20;

#[derive(Default)]
struct DefersThenFails(AtomicU64);

impl Worker for DefersThenFails {
    fn role(&self) -> Role {
        Role::Scanner
    }

    fn handle<'a>(&'a self, _: &'a Event, _: Body, _: &'a Publisher) -> BoxFuture<'a, Result<(), Failure>> {
        let failure = match self.0.fetch_add(1, Ordering::Relaxed) {
            0..DEFERRALS => Failure::Later { after: Duration::from_secs(1), why: "waiting".into() },
            _ => Failure::new(Class::Transient, "unavailable"),
        };
        ready(Err(failure)).boxed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_deferred_event_keeps_all_its_retries() {
    let bus = Arc::new(InProcess::new(BusOptions { max_deliver: 1_000, ..BusOptions::default() }));
    Triggers::new(bus.clone(), "t", Clock::system(), "test").scan(Scope::default(), Trigger::Cli).await.unwrap();
    let worker = Arc::new(DefersThenFails::default());
    let options = LoopOptions { exit_when_idle: Some(Duration::from_secs(5)), ..LoopOptions::default() };
    worker::run(worker.clone(), bus.clone(), options.clone(), Arc::new(Metrics::new()), CancellationToken::new()).await;
    assert_eq!(worker.0.load(Ordering::Relaxed), DEFERRALS + options.tries);
    assert_eq!(bus.dead(10).await.unwrap().len(), 1);
}
