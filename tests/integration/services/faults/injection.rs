//! Fault injection: the nth call of a kind fails before or after taking effect, or crashes the process. This module
//! wraps the bus, the store and the audit log's disk. The cluster model adds its own points.

use std::collections::BTreeMap;
use std::fs::File;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use trimtab_bus::{Bus, BusError, DeadLetter, Delivery, Document, Expect, Lease, Published, Role, Settle, Store};
use trimtab_events::Event;
use trimtab_runtime::journal::Disk;

/// The fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    /// A transient error. The call has no effect.
    Fail,
    /// The call is refused.
    Refuse,
    /// The call takes effect, but its response is lost.
    TimeOut,
    /// The process crashes before the call.
    CrashBefore,
    /// The process crashes after the call.
    CrashAfter,
    /// The call succeeds, and the process's clock then jumps forward by this many milliseconds.
    Step(i64),
}

impl Mode {
    pub(crate) const ALL: [Mode; 5] = [Mode::Fail, Mode::Refuse, Mode::TimeOut, Mode::CrashBefore, Mode::CrashAfter];

    pub(crate) fn crashes(self) -> bool {
        matches!(self, Mode::CrashBefore | Mode::CrashAfter)
    }
}

/// The nth call with a label, counted from 0.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct InjectionPoint {
    pub(crate) label: String,
    pub(crate) number: u32,
}

/// Counts the calls of one process, and injects a fault into one of them.
#[derive(Clone, Default, Debug)]
pub(crate) struct Injector(Arc<Inner>);

#[derive(Default, Debug)]
struct Inner {
    seen: Mutex<BTreeMap<String, u32>>,
    fault: Option<(InjectionPoint, Mode)>,
    /// The sum of the clock jumps.
    stepped_ms: AtomicI64,
    /// Cancelled when the faulty call is made.
    reached: CancellationToken,
    /// Cancelled when the process crashes.
    crashed: CancellationToken,
    /// Set once the process's runtime is dropped.
    exited: (Mutex<bool>, Condvar),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Injector {
    pub(crate) fn with(point: InjectionPoint, mode: Mode) -> Injector {
        Injector(Arc::new(Inner { fault: Some((point, mode)), ..Inner::default() }))
    }

    /// How often each kind of call was made.
    pub(crate) fn seen(&self) -> BTreeMap<String, u32> {
        lock(&self.0.seen).clone()
    }

    pub(crate) fn reached(&self) -> bool {
        self.0.reached.is_cancelled()
    }

    /// Completes when the process crashes.
    pub(crate) async fn crashed(&self) {
        self.0.crashed.cancelled().await;
    }

    /// Whether the process has crashed.
    pub(crate) fn crashes(&self) -> bool {
        self.0.crashed.is_cancelled()
    }

    /// Releases the threads that a crash has blocked. Call this after dropping the process's runtime.
    pub(crate) fn release_threads(&self) {
        *lock(&self.0.exited.0) = true;
        self.0.exited.1.notify_all();
    }

    /// How far the process's clock has jumped forward.
    pub(crate) fn stepped_ms(&self) -> i64 {
        self.0.stepped_ms.load(Ordering::Relaxed)
    }

    fn step(&self, ms: i64) {
        self.0.stepped_ms.fetch_add(ms, Ordering::Relaxed);
    }

    fn hit(&self, label: &str) -> Option<Mode> {
        let mut seen = lock(&self.0.seen);
        let number = match seen.get_mut(label) {
            Some(count) => {
                *count += 1;
                *count - 1
            }
            None => {
                seen.insert(label.to_owned(), 1);
                0
            }
        };
        let (point, mode) = self.0.fault.as_ref()?;
        if point.label != label || point.number != number {
            return None;
        }
        self.0.reached.cancel();
        Some(*mode)
    }

    /// Runs `work`, injecting the fault if this is the chosen call.
    pub(crate) async fn call<T, E>(
        &self,
        label: &str,
        work: impl Future<Output = Result<T, E>>,
        error: impl Fn(Mode) -> E,
    ) -> Result<T, E> {
        if self.0.crashed.is_cancelled() {
            // The process has crashed, but its other tasks have not been dropped yet.
            return std::future::pending().await;
        }
        match self.hit(label) {
            None => work.await,
            Some(mode @ (Mode::Fail | Mode::Refuse)) => Err(error(mode)),
            Some(mode @ Mode::TimeOut) => {
                work.await?;
                Err(error(mode))
            }
            Some(Mode::Step(ms)) => {
                let result = work.await;
                self.step(ms);
                result
            }
            Some(Mode::CrashBefore) => self.crash().await,
            Some(Mode::CrashAfter) => {
                let _ = work.await;
                self.crash().await
            }
        }
    }

    async fn crash<T>(&self) -> T {
        self.0.crashed.cancel();
        std::future::pending().await
    }

    fn crash_blocking(&self) -> std::io::Error {
        self.0.crashed.cancel();
        let mut exited = lock(&self.0.exited.0);
        while !*exited {
            exited = self.0.exited.1.wait(exited).unwrap_or_else(PoisonError::into_inner);
        }
        std::io::Error::other("the process has ended")
    }
}

fn failed(label: &str, mode: Mode) -> BusError {
    let (what, why) = (label.to_owned(), "the test says so".to_owned());
    match mode {
        Mode::Refuse => BusError::Refused { what, why },
        _ => BusError::Unavailable { what, why },
    }
}

/// A bus with fault injection.
pub(crate) struct FaultyBus {
    pub(crate) bus: Arc<dyn Bus>,
    pub(crate) points: Injector,
}

impl FaultyBus {
    async fn call<T>(&self, label: String, work: impl Future<Output = Result<T, BusError>>) -> Result<T, BusError> {
        self.points.call(&label, work, |mode| failed(&label, mode)).await
    }
}

impl Bus for FaultyBus {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published, BusError>> {
        let label = format!("bus.publish.{}", trimtab_runtime::worker::short_event_type(&event.kind));
        Box::pin(self.call(label, self.bus.publish(event)))
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery, BusError>> {
        Box::pin(async move {
            let taken = self.call(format!("bus.take.{}", role.name()), self.bus.take(role)).await?;
            let settle = FaultySettle { settle: taken.settle, role, points: self.points.clone() };
            Ok(Delivery { settle: Box::new(settle), ..taken })
        })
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery, BusError>> {
        Box::pin(async move {
            let label = format!("bus.take_lane.{}", role.name());
            let taken = self.call(label, self.bus.take_lane(role, lane)).await?;
            let settle = FaultySettle { settle: taken.settle, role, points: self.points.clone() };
            Ok(Delivery { settle: Box::new(settle), ..taken })
        })
    }

    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64, BusError>> {
        Box::pin(self.call("bus.depth".to_owned(), self.bus.depth(role)))
    }

    fn dead(&self, limit: usize) -> BoxFuture<'_, Result<Vec<DeadLetter>, BusError>> {
        Box::pin(self.call("bus.dead".to_owned(), self.bus.dead(limit)))
    }

    fn letter<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<DeadLetter>, BusError>> {
        Box::pin(self.call("bus.letter".to_owned(), self.bus.letter(id)))
    }

    fn retry<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Published>, BusError>> {
        Box::pin(self.call("bus.retry".to_owned(), self.bus.retry(id)))
    }

    fn forget<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool, BusError>> {
        Box::pin(self.call("bus.forget".to_owned(), self.bus.forget(id)))
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.bus.close()
    }
}

struct FaultySettle {
    settle: Box<dyn Settle>,
    role: Role,
    points: Injector,
}

impl FaultySettle {
    fn settled(
        self: Box<Self>,
        how: &'static str,
        settle: impl FnOnce(Box<dyn Settle>) -> BoxFuture<'static, Result<(), BusError>> + Send + 'static,
    ) -> BoxFuture<'static, Result<(), BusError>> {
        Box::pin(async move {
            let FaultySettle { settle: inner, role, points } = *self;
            let label = format!("bus.{how}.{}", role.name());
            points.call(&label, settle(inner), |mode| failed(&label, mode)).await
        })
    }
}

impl Settle for FaultySettle {
    fn done(self: Box<Self>) -> BoxFuture<'static, Result<(), BusError>> {
        self.settled("done", |settle| settle.done())
    }

    fn again(self: Box<Self>, after: Duration) -> BoxFuture<'static, Result<(), BusError>> {
        self.settled("again", move |settle| settle.again(after))
    }

    fn dead(self: Box<Self>, why: String) -> BoxFuture<'static, Result<(), BusError>> {
        self.settled("dead-letter", move |settle| settle.dead(why))
    }

    fn working(&self) -> BoxFuture<'_, Result<(), BusError>> {
        self.settle.working()
    }
}

/// A store with fault injection.
pub(crate) struct FaultyStore {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) points: Injector,
}

impl FaultyStore {
    async fn call<T>(
        &self,
        verb: &str,
        key: &str,
        work: impl Future<Output = Result<T, BusError>>,
    ) -> Result<T, BusError> {
        // The `gate.<scan>` keys of all scans share one label.
        let label = format!("store.{verb}.{}", key.split(['.', '/']).next().unwrap_or_default());
        self.points.call(&label, work, |mode| failed(&label, mode)).await
    }
}

impl Store for FaultyStore {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Option<Document>, BusError>> {
        Box::pin(self.call("get", key, self.store.get(bucket, key)))
    }

    fn put<'a>(
        &'a self,
        bucket: &'a str,
        key: &'a str,
        value: &'a [u8],
        expect: Expect,
    ) -> BoxFuture<'a, Result<u64, BusError>> {
        Box::pin(self.call("put", key, self.store.put(bucket, key, value, expect)))
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> BoxFuture<'a, Result<(), BusError>> {
        Box::pin(self.call("delete", key, self.store.delete(bucket, key, expect)))
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Document>, BusError>> {
        Box::pin(self.call("list", prefix, self.store.list(bucket, prefix, after, limit)))
    }

    fn acquire<'a>(
        &'a self,
        name: &'a str,
        holder: &'a str,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<Option<Lease>, BusError>> {
        Box::pin(self.call("acquire", name, self.store.acquire(name, holder, ttl)))
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> BoxFuture<'a, Result<(), BusError>> {
        Box::pin(async move {
            let (name, mut renewed) = (lease.name.clone(), lease.clone());
            self.call("renew", &name, self.store.renew(&mut renewed, holder)).await?;
            // If the response is lost, the caller keeps the old revision.
            *lease = renewed;
            Ok(())
        })
    }

    fn release(&self, lease: Lease) -> BoxFuture<'_, Result<(), BusError>> {
        Box::pin(async move {
            let name = lease.name.clone();
            self.call("release", &name, self.store.release(lease)).await
        })
    }
}

/// A disk with fault injection. A failed append leaves a partial write, as on a real disk.
pub(crate) struct FaultyDisk {
    pub(crate) file: File,
    pub(crate) points: Injector,
}

impl FaultyDisk {
    fn call(
        &mut self,
        label: &str,
        part: impl Fn(&mut File),
        whole: impl Fn(&mut File) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        if self.points.0.crashed.is_cancelled() {
            return Err(self.points.crash_blocking());
        }
        match self.points.hit(label) {
            None => whole(&mut self.file),
            Some(Mode::Fail | Mode::Refuse) => {
                part(&mut self.file);
                Err(std::io::ErrorKind::StorageFull.into())
            }
            Some(Mode::TimeOut) => {
                whole(&mut self.file)?;
                Err(std::io::ErrorKind::TimedOut.into())
            }
            Some(Mode::Step(ms)) => {
                self.points.step(ms);
                whole(&mut self.file)
            }
            Some(Mode::CrashBefore) => {
                part(&mut self.file);
                Err(self.points.crash_blocking())
            }
            Some(Mode::CrashAfter) => {
                let _ = whole(&mut self.file);
                Err(self.points.crash_blocking())
            }
        }
    }
}

impl Disk for FaultyDisk {
    fn append(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        let half = |file: &mut File| {
            let _ = file.append(&bytes[..bytes.len() / 2]);
        };
        self.call("disk.append", half, |file| file.append(bytes))
    }

    fn sync(&mut self) -> std::io::Result<()> {
        // The tests simulate a process crash, not a power loss, so no real sync is needed.
        self.call("disk.sync", |_| (), |_| Ok(()))
    }

    fn cut(&mut self, length: u64) -> std::io::Result<()> {
        self.call("disk.cut", |_| (), |file| file.cut(length))
    }
}
