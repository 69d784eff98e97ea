//! Recording wrappers for the store, the bus and the audit log.

use std::fs::File;
use std::io;
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::Value;
use trimtab_bus::{
    Bus, BusError, DeadLetter, Delivery, Document, Expect, InProcess, Lease, MemoryStore, Published, Role, Settle,
    Store,
};
use trimtab_events::Event;
use trimtab_runtime::journal::Disk;
use trimtab_targets::{Class, Record, TargetError};

use super::recorder::Recorder;

type Reply<'a, T> = BoxFuture<'a, Result<T, BusError>>;

pub(super) struct Recording<T> {
    pub(super) inner: T,
    pub(super) calls: Recorder,
}

/// Records a call. `start` is a closure because the memory store takes effect before its future is polled.
fn record<'a, T: 'a>(
    calls: &Recorder,
    label: String,
    start: impl FnOnce() -> Reply<'a, T> + Send + 'a,
) -> Reply<'a, T> {
    let calls = calls.clone();
    Box::pin(async move {
        if !calls.enter(&label).await {
            return Err(BusError::Unavailable { what: label, why: "injected failure".to_owned() });
        }
        start().await
    })
}

/// Labels a store call with the first segment of its key, for example `put gate`.
fn label(verb: &str, key: &str) -> String {
    format!("{verb} {}", key.split(['.', '/']).next().unwrap())
}

impl Store for Recording<MemoryStore> {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> Reply<'a, Option<Document>> {
        record(&self.calls, label("read", key), move || self.inner.get(bucket, key))
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> Reply<'a, u64> {
        record(&self.calls, label("put", key), move || self.inner.put(bucket, key, value, expect))
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> Reply<'a, ()> {
        record(&self.calls, label("delete", key), move || self.inner.delete(bucket, key, expect))
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> Reply<'a, Vec<Document>> {
        record(&self.calls, label("read", prefix), move || self.inner.list(bucket, prefix, after, limit))
    }

    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> Reply<'a, Option<Lease>> {
        record(&self.calls, label("acquire", name), move || self.inner.acquire(name, holder, ttl))
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> Reply<'a, ()> {
        record(&self.calls, label("renew", &lease.name), move || self.inner.renew(lease, holder))
    }

    fn release(&self, lease: Lease) -> Reply<'_, ()> {
        record(&self.calls, label("release", &lease.name), move || self.inner.release(lease))
    }
}

impl Bus for Recording<InProcess> {
    fn publish<'a>(&'a self, event: &'a Event) -> Reply<'a, Published> {
        let label = format!("publish {}", trimtab_runtime::worker::short_event_type(&event.kind));
        record(&self.calls, label, move || self.inner.publish(event))
    }

    fn take(&self, role: Role) -> Reply<'_, Delivery> {
        Box::pin(async move {
            let delivery = self.inner.take(role).await?;
            let settle = Box::new(Recording { inner: delivery.settle, calls: self.calls.clone() });
            Ok(Delivery { settle, ..delivery })
        })
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> Reply<'a, Delivery> {
        self.inner.take_lane(role, lane)
    }

    fn depth(&self, role: Role) -> Reply<'_, u64> {
        self.inner.depth(role)
    }

    fn dead(&self, limit: usize) -> Reply<'_, Vec<DeadLetter>> {
        self.inner.dead(limit)
    }

    fn letter<'a>(&'a self, id: &'a str) -> Reply<'a, Option<DeadLetter>> {
        self.inner.letter(id)
    }

    fn retry<'a>(&'a self, id: &'a str) -> Reply<'a, Option<Published>> {
        self.inner.retry(id)
    }

    fn forget<'a>(&'a self, id: &'a str) -> Reply<'a, bool> {
        self.inner.forget(id)
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        self.inner.close()
    }
}

impl Settle for Recording<Box<dyn Settle>> {
    fn done(self: Box<Self>) -> Reply<'static, ()> {
        record(&self.calls.clone(), "ack".to_owned(), move || self.inner.done())
    }

    fn again(self: Box<Self>, after: Duration) -> Reply<'static, ()> {
        record(&self.calls.clone(), "nak".to_owned(), move || self.inner.again(after))
    }

    fn dead(self: Box<Self>, why: String) -> Reply<'static, ()> {
        record(&self.calls.clone(), "dead-letter".to_owned(), move || self.inner.dead(why))
    }

    fn working(&self) -> Reply<'_, ()> {
        self.inner.working()
    }
}

impl Disk for Recording<File> {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let entry: Value = serde_json::from_slice(bytes).unwrap();
        let label = format!("append {}", entry["kind"].as_str().unwrap());
        if self.calls.log(&label) { self.inner.append(bytes) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.calls.log("sync") { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        self.inner.cut(length)
    }
}

/// Records a call whose injected failure is a [`TargetError`].
pub(super) async fn target_call(calls: &Recorder, label: &str) -> Result<(), TargetError> {
    if calls.enter(label).await { Ok(()) } else { Err(TargetError::new(Class::Transient, label, "injected failure")) }
}

impl Record for Recorder {
    fn record(&self, _evidence: Value) -> BoxFuture<'_, Result<(), TargetError>> {
        Box::pin(target_call(self, "record evidence"))
    }
}
