//! Workers that keep their loop waiting: with something that does not come to its end, or by not being ready.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use trimtab_bus::{Bus, BusOptions, InProcess, Role};
use trimtab_events::{Body, Event, Scope, Trigger};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::worker::{Failure, LoopOptions, Out, Worker, run};
use trimtab_scanner::triggers::Triggers;

/// Begins, says so, and never ends.
struct Hangs(Arc<Notify>);

impl Worker for Hangs {
    fn role(&self) -> Role {
        Role::Scanner
    }

    fn handle<'a>(&'a self, _: &'a Event, _: Body, _: &'a Out) -> BoxFuture<'a, Result<(), Failure>> {
        self.0.notify_one();
        Box::pin(std::future::pending())
    }
}

/// docs/operations.md says 25 s for what was begun, and 30 s in all.
#[tokio::test(start_paused = true)]
async fn what_does_not_end_is_cut_off_in_time_and_comes_again() {
    let bus: Arc<dyn Bus> = Arc::new(InProcess::new(BusOptions::default()));
    let triggers = Triggers::new(bus.clone(), "pulsar", Clock::system(), "test");
    let id = triggers.scan(Scope::default(), Trigger::Cli).await.unwrap();
    let (begun, stop) = (Arc::new(Notify::new()), CancellationToken::new());
    let hangs = Arc::new(Hangs(begun.clone()));
    let options = LoopOptions { at_once: 1, ..LoopOptions::default() };
    let running = tokio::spawn(run(hangs, bus.clone(), options, Arc::new(Metrics::new()), stop.clone()));
    begun.notified().await;
    let told = Instant::now();
    stop.cancel();
    running.await.unwrap();
    let took = told.elapsed();
    assert!(took >= Duration::from_secs(25) && took < Duration::from_secs(26), "{took:?}");
    let again = bus.take(Role::Scanner).await.unwrap();
    assert_eq!(again.event.unwrap().id, id.to_string());
}

/// Is ready once it is told so; what it begins never ends.
#[derive(Default)]
struct Waits {
    ready: AtomicBool,
    asked: AtomicUsize,
    begun: AtomicUsize,
}

impl Worker for Waits {
    fn role(&self) -> Role {
        Role::Scanner
    }

    fn ready<'a>(&'a self, _: &'a Out) -> BoxFuture<'a, bool> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::ready(self.ready.load(Ordering::Relaxed)))
    }

    fn handle<'a>(&'a self, _: &'a Event, _: Body, _: &'a Out) -> BoxFuture<'a, Result<(), Failure>> {
        self.begun.fetch_add(1, Ordering::Relaxed);
        Box::pin(std::future::pending())
    }
}

#[tokio::test(start_paused = true)]
async fn one_task_asks_whether_a_worker_is_ready_and_all_begin_once_it_is() {
    let bus: Arc<dyn Bus> = Arc::new(InProcess::new(BusOptions::default()));
    let triggers = Triggers::new(bus.clone(), "pulsar", Clock::system(), "test");
    for _ in 0..8 {
        triggers.scan(Scope::default(), Trigger::Cli).await.unwrap();
    }
    let (waits, options) = (Arc::new(Waits::default()), LoopOptions { at_once: 8, ..LoopOptions::default() });
    tokio::spawn(run(waits.clone(), bus, options, Arc::new(Metrics::new()), CancellationToken::new()));
    tokio::time::sleep(Duration::from_secs(60)).await;
    let asked = waits.asked.load(Ordering::Relaxed);
    assert!((120..=130).contains(&asked), "twice a second, and once by each task: {asked}");
    assert_eq!(waits.begun.load(Ordering::Relaxed), 0);
    waits.ready.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_millis(600)).await;
    assert_eq!(waits.begun.load(Ordering::Relaxed), 8);
}

#[tokio::test(start_paused = true)]
async fn an_unacknowledged_event_is_redelivered_after_60_seconds() {
    let bus: Arc<dyn Bus> = Arc::new(InProcess::new(BusOptions::default()));
    Triggers::new(bus.clone(), "pulsar", Clock::system(), "test").scan(Scope::default(), Trigger::Cli).await.unwrap();
    let _first = bus.take(Role::Scanner).await.unwrap();
    let taken = Instant::now();
    let second = bus.take(Role::Scanner).await.unwrap();
    assert_eq!((second.tries, taken.elapsed().as_secs()), (2, 60));
}
