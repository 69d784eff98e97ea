//! Runs the bus and store conformance suites on every implementation.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::future::BoxFuture;
use trimtab_bus::conformance::{BUS_CHECKS, BusRig, BusUnderTest, STORE_CHECKS, StoreRig};
use trimtab_bus::{BusOptions, InProcess, KvStore, MemoryStore, SqliteStore, Store, conformance};

use super::fixture::{Nats, raw_subject, start_nats};

/// The conformance checks whose result a stall can change, because they race an ack timeout or a lease.
const TIMED_CHECKS: [&str; 11] = [
    "unacknowledged_event_is_redelivered",
    "progress_extends_ack_deadline",
    "late_ack_is_accepted",
    "nak_delays_redelivery",
    "worker_can_dead_letter_an_event",
    "max_deliver_dead_letters_an_event",
    "concurrent_receivers_get_each_event_once",
    "cancelled_takes_lose_nothing",
    "cancelled_takes_wake_other_receivers",
    "lanes_redeliver_and_deduplicate",
    "renewal_extends_a_lease",
];

/// The conformance checks that are not in [`TIMED_CHECKS`]. Each name is printed, to show which one failed.
fn untimed<F>(checks: &'static [(&str, F)]) -> impl Iterator<Item = &'static F> {
    let untimed = checks.iter().filter(|(name, _)| !TIMED_CHECKS.contains(name));
    untimed.inspect(|(name, _)| eprintln!("check: {name}")).map(|(_, check)| check)
}

pub(super) struct InProcessRig;

impl BusRig for InProcessRig {
    fn fresh(&self, options: BusOptions) -> BoxFuture<'_, BusUnderTest> {
        Box::pin(async move {
            let bus = Arc::new(InProcess::new(options));
            let queue = Arc::clone(&bus);
            let inject = move |role, bytes| -> BoxFuture<'static, ()> {
                let queue = Arc::clone(&queue);
                Box::pin(async move { queue.publish_bytes(role, bytes).await.expect("queue has capacity") })
            };
            BusUnderTest { bus, inject: Box::new(inject) }
        })
    }
}

pub(super) struct SqliteRig(tempfile::TempDir, AtomicU32);

impl SqliteRig {
    pub(super) fn new() -> SqliteRig {
        SqliteRig(tempfile::tempdir().expect("directory created"), AtomicU32::new(0))
    }
}

impl StoreRig for SqliteRig {
    fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        let path = self.0.path().join(format!("{}.db", self.1.fetch_add(1, Ordering::Relaxed)));
        Box::pin(async move { Arc::new(SqliteStore::open(path).expect("new")) as Arc<dyn Store> })
    }
}

/// Starts a new server for each check. The last one stops when the rig is dropped.
#[derive(Default)]
pub(super) struct NatsRig(tokio::sync::Mutex<Vec<Nats>>);

impl BusRig for NatsRig {
    fn fresh(&self, options: BusOptions) -> BoxFuture<'_, BusUnderTest> {
        Box::pin(async move {
            let nats = start_nats("");
            let (bus, client) = (nats.bus(options).await, nats.client().await);
            let mut servers = self.0.lock().await;
            servers.clear();
            servers.push(nats);
            let number = AtomicU32::new(0);
            let inject = move |role, bytes: Vec<u8>| -> BoxFuture<'static, ()> {
                let subject = raw_subject(role, number.fetch_add(1, Ordering::Relaxed));
                let client = client.clone();
                Box::pin(async move {
                    client.publish(subject, bytes.into()).await.expect("sent").await.expect("stored");
                })
            };
            BusUnderTest { bus, inject: Box::new(inject) }
        })
    }
}

impl StoreRig for NatsRig {
    fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>> {
        Box::pin(async move {
            let nats = start_nats("");
            let store = KvStore::connect(&nats.options(BusOptions::default())).await.expect("connected");
            let mut servers = self.0.lock().await;
            servers.clear();
            servers.push(nats);
            Arc::new(store) as Arc<dyn Store>
        })
    }
}

#[tokio::test(start_paused = true)]
async fn in_process_bus_conforms() {
    conformance::bus(&InProcessRig).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sqlite_store_conforms() {
    let rig = SqliteRig::new();
    for check in untimed(STORE_CHECKS) {
        check(&rig).await;
    }
}

#[tokio::test(start_paused = true)]
async fn memory_store_conforms() {
    struct MemoryRig;
    impl StoreRig for MemoryRig {
        fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>> {
            Box::pin(async { Arc::new(MemoryStore::default()) as Arc<dyn Store> })
        }
    }
    conformance::store(&MemoryRig).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_bus_conforms() {
    let rig = NatsRig::default();
    for check in untimed(BUS_CHECKS) {
        check(&rig).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_store_conforms() {
    let rig = NatsRig::default();
    for check in untimed(STORE_CHECKS) {
        check(&rig).await;
    }
}
