//! The bus, store and disk of a process, with fault injection on every call. They wrap the real in-process bus and an
//! in-memory store, and check the invariants on the data that passes through.

use std::fs::File;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::time::sleep;
use trimtab_bus::{
    Bus, BusError, DeadLetter, Delivery, Document, Expect, InProcess, Lease, MemoryStore, Published, Role, Settle,
    Store,
};
use trimtab_events::{Announced, Body, Event, Mark, ScanReport, Status, split_subscriber};
use trimtab_runtime::journal::Disk;

use crate::invariant::Invariant;
use crate::target::SHARDS;
use crate::world::{EPOCH, ProcessHandle, State, World};

type Result<T> = std::result::Result<T, BusError>;

fn unavailable(label: &str) -> impl Fn(&str) -> BusError {
    move |why| BusError::Unavailable { what: label.to_owned(), why: why.to_owned() }
}

/// The bus as one process accesses it.
pub(crate) struct SimBus(pub ProcessHandle);

impl SimBus {
    fn bus(&self) -> Arc<InProcess> {
        self.0.world.lock().bus.clone()
    }

    /// Publishes an event, or loses, duplicates or delays it.
    async fn send(&self, event: &Event) -> Result<Published> {
        enum Fate {
            Lost,
            Twice(Duration),
            Later(Duration),
            Delivered,
        }
        let fate = {
            let mut state = self.0.world.lock();
            let fault_profile = state.fault_profile.clone();
            state.seen_events.push_back(event.clone());
            if state.seen_events.len() > 32 {
                state.seen_events.pop_front();
            }
            let wait = Duration::from_millis(state.rng.u64(0..600_000));
            let quiet = state.quiet;
            let fate = match quiet {
                true => Fate::Delivered,
                false if state.one_in(fault_profile.lost) => Fate::Lost,
                false if state.one_in(fault_profile.twice) => Fate::Twice(wait),
                false if state.one_in(fault_profile.delayed) => Fate::Later(wait),
                false => Fate::Delivered,
            };
            let how = match fate {
                Fate::Lost => " lost",
                Fate::Twice(_) => " twice",
                Fate::Later(_) => " late",
                Fate::Delivered => "",
            };
            let kind = trimtab_runtime::worker::short_event_type(&event.kind);
            state.log_line(&self.0.name, format_args!("publishes {kind} {} {}{how}", event.id, event.subject));
            if Role::of(event) == Some(Role::Audit) {
                check_audit_event(&mut state, &self.0.name, event);
            }
            fate
        };
        match fate {
            Fate::Lost => Ok(Published::Stored),
            Fate::Delivered => self.bus().publish(event).await,
            Fate::Later(wait) => {
                let (world, event) = (self.0.world.clone(), event.clone());
                tokio::spawn(async move {
                    sleep(wait).await;
                    let bus = world.lock().bus.clone();
                    let _ = bus.publish(&event).await;
                });
                Ok(Published::Stored)
            }
            Fate::Twice(wait) => {
                let (world, event) = (self.0.world.clone(), event.clone());
                let published = self.bus().publish(&event).await?;
                tokio::spawn(async move {
                    sleep(wait).await;
                    force_publish(&world, &event).await;
                });
                Ok(published)
            }
        }
    }
}

/// Checks an event for the audit worker against the true state.
fn check_audit_event(state: &mut State, process: &str, event: &Event) {
    match event.body() {
        Ok(Body::Outcome(outcome)) => {
            let why = outcome.reasons.first().map_or("", |reason| reason.says.as_str());
            let (status, freed) = (outcome.status.name(), &outcome.freed);
            let gone = outcome.reasons.first().is_some_and(|reason| reason.rule == "gone");
            if gone && outcome.status == Status::Skipped {
                check_absence(state, &outcome.subject, "skipped");
            }
            state.log_line(process, format_args!("  {} {status}, freed {freed:?}: {why}", outcome.verdict));
        }
        Ok(Body::ScanReport(report)) => check_scan_report(state, &report),
        Ok(Body::Notice(notice))
            if notice.announced == Announced::Cleared && notice.says.contains("does not exist") =>
        {
            check_absence(state, &notice.subject, "cleared");
        }
        _ => {}
    }
}

/// Checks that a scan's report covers every shard and topic once.
fn check_scan_report(state: &mut State, report: &ScanReport) {
    let id = report.scan.id;
    let shards = if report.scope.topic.is_some() { 1 } else { SHARDS.len() as u64 };
    if report.shards != shards {
        state.record_violation(
            Invariant::ScanIsComplete,
            format!("scan {id} ends with {} of {shards} shards", report.shards),
        );
    }
    let permanent = state.topics.values().filter(|versions| versions.is_present_since(EPOCH)).count();
    let least = (permanent + state.logs.len()) as u64;
    if report.complete && report.scope.is_all() && report.topics < least {
        let detail = format!("scan {id} is reported as complete with {} of at least {least} topics", report.topics);
        state.record_violation(Invariant::ScanIsComplete, detail);
    }
    // Topics can be created or deleted during the scan, but each is counted at most once.
    let most = state.topics.len() as u64 + state.logs.len() as u64;
    if report.topics > most {
        state.record_violation(
            Invariant::ShardCountsOnce,
            format!("scan {id} has counted {} topics, and there were never more than {most}", report.topics),
        );
    }
}

/// Checks that a resource that was reported as deleted really was.
fn check_absence(state: &mut State, subject: &str, how: &str) {
    let parent = split_subscriber(subject).map_or(subject, |(log, _)| log);
    let hour_ago_ms = state.now_ms() - 3_600_000;
    let topic =
        state.topics.get(parent).is_some_and(|versions| versions.since(hour_ago_ms).all(|topic| topic.is_some()));
    let log = state.logs.get(parent).is_some_and(|versions| versions.since(hour_ago_ms).all(|log| log.is_some()));
    if topic || log {
        state.record_violation(Invariant::AbsenceIsReal, format!("{how} {subject}: reported as deleted, but exists"));
    }
}

/// Puts an event into its queue, bypassing deduplication and keys.
pub(crate) async fn force_publish(world: &World, event: &Event) {
    let bus = world.lock().bus.clone();
    if let (Some(role), Ok(bytes)) = (Role::of(event), event.to_bytes()) {
        let _ = bus.publish_bytes(role, bytes).await;
    }
}

impl Bus for SimBus {
    fn publish<'a>(&'a self, event: &'a Event) -> BoxFuture<'a, Result<Published>> {
        async move {
            let label = format!("publish {}", trimtab_runtime::worker::short_event_type(&event.kind));
            self.0.call(&label, self.send(event), unavailable(&label)).await
        }
        .boxed()
    }

    fn take(&self, role: Role) -> BoxFuture<'_, Result<Delivery>> {
        async move {
            let label = format!("take {}", role.name());
            let taken = self.0.call(&label, async { self.bus().take(role).await }, unavailable(&label)).await;
            // The server lost the queue, and clients will find its replacement.
            let taken = taken.map_err(|e| match e {
                BusError::Closed => unavailable(&label)("the queue is gone"),
                other => other,
            })?;
            if let (Role::Executor, Ok(event)) = (role, &taken.event)
                && let Ok(Body::Decision(decision)) = event.body()
            {
                let mut state = self.0.world.lock();
                let now = state.now_ms();
                let key = format!("{}/{}", decision.id, decision.scan.id);
                // Keep the first delivery: during the action, another task of the process may receive the same event
                // and wait.
                state.taken.entry((self.0.name.to_string(), key)).or_insert(now);
            }
            let settle = SimSettle { settle: taken.settle, role, handle: self.0.clone() };
            Ok(Delivery { settle: Box::new(settle), ..taken })
        }
        .boxed()
    }

    fn take_lane<'a>(&'a self, role: Role, lane: &'a str) -> BoxFuture<'a, Result<Delivery>> {
        async move { self.bus().take_lane(role, lane).await }.boxed()
    }

    fn depth(&self, role: Role) -> BoxFuture<'_, Result<u64>> {
        async move { self.0.call("depth", async { self.bus().depth(role).await }, unavailable("depth")).await }.boxed()
    }

    fn dead(&self, limit: usize) -> BoxFuture<'_, Result<Vec<DeadLetter>>> {
        async move { self.bus().dead(limit).await }.boxed()
    }

    fn letter<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<DeadLetter>>> {
        async move { self.bus().letter(id).await }.boxed()
    }

    fn retry<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Published>>> {
        async move { self.bus().retry(id).await }.boxed()
    }

    fn forget<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool>> {
        async move { self.bus().forget(id).await }.boxed()
    }

    fn close(&self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }
}

struct SimSettle {
    settle: Box<dyn Settle>,
    role: Role,
    handle: ProcessHandle,
}

impl SimSettle {
    fn settle_with_faults(
        self: Box<Self>,
        how: &'static str,
        settle: impl FnOnce(Box<dyn Settle>) -> BoxFuture<'static, Result<()>> + Send + 'static,
    ) -> BoxFuture<'static, Result<()>> {
        async move {
            let SimSettle { settle: inner, role, handle } = *self;
            let label = format!("{how} {}", role.name());
            handle.call(&label, settle(inner), unavailable(&label)).await
        }
        .boxed()
    }
}

impl Settle for SimSettle {
    fn done(self: Box<Self>) -> BoxFuture<'static, Result<()>> {
        self.settle_with_faults("done", |settle| settle.done())
    }

    fn again(self: Box<Self>, after: Duration) -> BoxFuture<'static, Result<()>> {
        self.settle_with_faults("again", move |settle| settle.again(after))
    }

    fn dead(self: Box<Self>, why: String) -> BoxFuture<'static, Result<()>> {
        // Do not log the reason. It names signing keys, which the seed does not determine.
        self.handle
            .world
            .lock()
            .log_line(&self.handle.name, format_args!("dead-letters an event for {}", self.role.name()));
        self.settle_with_faults("dead", move |settle| settle.dead(why))
    }

    fn working(&self) -> BoxFuture<'_, Result<()>> {
        async move { self.handle.call("working", self.settle.working(), unavailable("working")).await }.boxed()
    }
}

/// The store as one process accesses it.
pub(crate) struct SimStore(pub ProcessHandle);

impl SimStore {
    fn store(&self) -> &MemoryStore {
        &self.0.world.store
    }

    async fn call<T>(&self, verb: &str, key: &str, work: impl Future<Output = Result<T>>) -> Result<T> {
        // The keys of all scans, such as `gate.<scan>`, count as one kind of call.
        let label = [verb, key.split(['.', '/']).next().unwrap_or_default()].join(" ");
        self.0.call(&label, work, unavailable(&label)).await
    }
}

/// Checks a write to a scan's gate, progress or leader document.
fn check_scan_write(state: &mut State, key: &str, value: &[u8]) {
    let Ok(value) = serde_json::from_slice::<serde_json::Value>(value) else { return };
    state.reviews.observe(key, &value);
    let fence = value["scan"]["fence"].as_u64().unwrap_or(0);
    let now = state.now_ms();
    if let Some(scan) = key.strip_prefix("gate/") {
        let closed = value["stopped"].is_string() && value["confirmed_by"].is_null();
        state.gates.entry(scan.to_owned()).or_default().push((now, closed));
        let before = state.fences.insert(key.to_owned(), (fence, closed));
        if let Some((known, was_closed)) = before.filter(|(known, _)| *known > fence) {
            state.record_violation(
                Invariant::GateIsFenced,
                format!(
                    "the gate of scan {scan} by lease {known} (closed: {was_closed}) was replaced by lease {fence}'s"
                ),
            );
        }
    } else if let Some(scan) = key.strip_prefix("progress/") {
        // A read failure is listed under its shard, and a refusal by the safety check under its resource.
        let failures = value["report"]["failed_shards"].as_object().into_iter().flatten();
        for (subject, why) in failures.filter(|(part, _)| !SHARDS.contains(&part.as_str())) {
            state.record_violation(Invariant::ScannerCheckPasses, format!("scan {scan}, {subject}: {why}"));
        }
        let done = value["done"].as_str().unwrap_or_default().to_owned();
        let shards = value["report"]["shards"].as_u64().unwrap_or(0);
        let before = state.progress.insert(scan.to_owned(), (done.clone(), shards));
        if let Some((known, count)) = before.filter(|(known, count)| (*known == done) != (*count == shards)) {
            state.record_violation(
                Invariant::ShardCountsOnce,
                format!("scan {scan} has {shards} shards, {done}, after {count}, {known}"),
            );
        }
    } else if key.starts_with("leader/") {
        let before = state.fences.insert(key.to_owned(), (fence, false));
        if let Some((known, _)) = before.filter(|(known, _)| *known > fence) {
            state.record_violation(
                Invariant::LeaderIsFenced,
                format!("lease {fence} leads after lease {known} has led"),
            );
        }
    }
}

/// Records when a subscriber was first marked at its current position.
fn note_mark(state: &mut State, value: &[u8]) {
    let Ok(mark) = serde_json::from_slice::<Mark>(value) else { return };
    let now = state.now_ms();
    let since = state.marked.get(&mark.subject).filter(|(_, progress)| *progress == mark.progress);
    let since = since.map_or(now, |(since, _)| *since);
    state.marked.insert(mark.subject, (since, mark.progress));
}

impl Store for SimStore {
    fn get<'a>(&'a self, bucket: &'a str, key: &'a str) -> BoxFuture<'a, Result<Option<Document>>> {
        self.call("get", key, self.store().get(bucket, key)).boxed()
    }

    fn put<'a>(&'a self, bucket: &'a str, key: &'a str, value: &'a [u8], expect: Expect) -> BoxFuture<'a, Result<u64>> {
        let put = async move {
            let revision = self.store().put(bucket, key, value, expect).await?;
            let mut state = self.0.world.lock();
            state.log_line(&self.0.name, format_args!("writes {bucket}/{key}, {} bytes", value.len()));
            match bucket {
                "scans" => check_scan_write(&mut state, key, value),
                "marks" => note_mark(&mut state, value),
                _ => {}
            }
            Ok(revision)
        };
        self.call("put", key, put).boxed()
    }

    fn delete<'a>(&'a self, bucket: &'a str, key: &'a str, expect: Expect) -> BoxFuture<'a, Result<()>> {
        self.call("delete", key, self.store().delete(bucket, key, expect)).boxed()
    }

    fn list<'a>(
        &'a self,
        bucket: &'a str,
        prefix: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Vec<Document>>> {
        self.call("list", prefix, self.store().list(bucket, prefix, after, limit)).boxed()
    }

    fn acquire<'a>(&'a self, name: &'a str, holder: &'a str, ttl: Duration) -> BoxFuture<'a, Result<Option<Lease>>> {
        self.call("acquire", name, self.store().acquire(name, holder, ttl)).boxed()
    }

    fn renew<'a>(&'a self, lease: &'a mut Lease, holder: &'a str) -> BoxFuture<'a, Result<()>> {
        async move {
            let (name, mut renewed) = (lease.name.clone(), lease.clone());
            self.call("renew", &name, self.store().renew(&mut renewed, holder)).await?;
            // A caller that gets no response keeps the old revision.
            *lease = renewed;
            Ok(())
        }
        .boxed()
    }

    fn release(&self, lease: Lease) -> BoxFuture<'_, Result<()>> {
        async move {
            let name = lease.name.clone();
            self.call("release", &name, self.store().release(lease)).await
        }
        .boxed()
    }
}

/// How much of an audit log file is durable.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Synced {
    /// The number of bytes that survive a crash.
    pub(crate) synced: u64,
    /// The number of bytes written.
    pub(crate) written: u64,
}

/// The disk of an audit log. A crash may lose unsynced bytes, and a failed append leaves a partial write.
pub(crate) struct SimDisk {
    pub(crate) file: File,
    pub(crate) handle: ProcessHandle,
    pub(crate) state: Arc<std::sync::Mutex<Synced>>,
    /// Intents that are written but not synced yet.
    pub(crate) intents: Vec<String>,
}

impl SimDisk {
    fn inject_fault(&self, what: &str) -> io::Result<bool> {
        if !self.handle.is_alive() {
            return Err(io::Error::other("the process has ended"));
        }
        let (fails, crashes) = {
            let mut state = self.handle.world.lock();
            let one_in = state.fault_profile.one_in;
            let faulty = !state.quiet && state.one_in(one_in);
            (faulty, faulty && state.rng.bool())
        };
        if fails {
            self.handle.world.lock().log_line(&self.handle.name, format_args!("{what} fails, crash: {crashes}"));
        }
        if crashes {
            self.handle.crash();
        }
        Ok(fails)
    }

    fn synced(&self) -> std::sync::MutexGuard<'_, Synced> {
        self.state.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }
}

/// Returns the action's key if the audit log line is an intent.
fn intent_key(line: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(line).ok()?;
    if !text.contains("\"kind\":\"intent\"") {
        return None;
    }
    let record: serde_json::Value = serde_json::from_str(text).ok()?;
    let decision = &record["body"]["decision"];
    Some(format!("{}/{}", decision["id"].as_str()?, decision["scan"]["id"].as_str()?))
}

impl Disk for SimDisk {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.inject_fault("append")? {
            let part = self.handle.world.lock().rng.usize(0..bytes.len());
            self.file.append(&bytes[..part])?;
            self.synced().written += part as u64;
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.file.append(bytes)?;
        self.synced().written += bytes.len() as u64;
        self.intents.extend(bytes.split(|byte| *byte == b'\n').filter_map(intent_key));
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.inject_fault("sync")? {
            return Err(io::ErrorKind::TimedOut.into());
        }
        {
            let mut synced = self.synced();
            synced.synced = synced.written;
        }
        let name = self.handle.name.to_string();
        let durable = self.intents.drain(..).map(|key| (name.clone(), key));
        self.handle.world.lock().intents.extend(durable);
        Ok(())
    }

    fn cut(&mut self, length: u64) -> io::Result<()> {
        if self.inject_fault("cut")? {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.file.cut(length)?;
        self.intents.clear();
        *self.synced() = Synced { synced: length, written: length };
        Ok(())
    }
}
