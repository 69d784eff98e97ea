//! `--follow` on a real ZooKeeper: topics that change or become due are rescanned with few other reads, and missed
//! changes are found later.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::{JoinHandle, JoinSet};
use tokio_util::sync::CancellationToken;
use trimtab::config::Caps;
use trimtab_bus::{Bus, BusOptions, InProcess, MemoryStore, Role, Store};
use trimtab_events::{Body, ScanReport, Scope, Trigger};
use trimtab_policy::{Context, Policy, PolicyConfig, decide};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::worker::{self, LoopOptions};
use trimtab_scanner::Scanner;
use trimtab_scanner::ScannerParts;
use trimtab_scanner::follow::{FollowState, Follower, FollowerParts};
use trimtab_scanner::triggers::Triggers;
use trimtab_targets::pulsar::{PulsarInventory, Settings};
use trimtab_targets::{Connection, Inventory, RateLimiter, Zk, ZkOptions};
use trimtab_tests::eventually;
use trimtab_tests::formats::Proto;
use trimtab_tests::java::Shift;
use trimtab_tests::now_ms;
use trimtab_tests::proxy::zk::{Op, ZkProxy};

use super::fixture::Fixture;

const TARGET: &str = "pulsar";
/// Retention of the seeded topics.
const WEEK_MS: i64 = 7 * 24 * 3_600_000;
const HOUR_MS: i64 = 3_600_000;
const INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn policy() -> Policy {
    Policy::new(PolicyConfig::default(), "test").unwrap()
}

/// The ledgers proposed for deletion, by topic.
pub(crate) type Proposals = BTreeMap<String, Vec<i64>>;

#[derive(Default)]
struct Seen {
    proposals: Proposals,
    /// One entry for each time that a topic was proposed.
    all: Vec<String>,
    reports: Vec<ScanReport>,
}

/// A scanner and its followers. Recording tasks replace the decider and the audit worker.
pub(crate) struct WorkerSet {
    pub(crate) bus: Arc<dyn Bus>,
    pub(crate) store: Arc<MemoryStore>,
    inventory: Arc<dyn Inventory>,
    clock: Clock,
    interval: Duration,
    every: Duration,
    seen: Arc<Mutex<Seen>>,
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

/// Keeps the default session timeout. With a short one, a stall would end the watches and cause a full scan.
async fn connect_inventory(address: &str) -> Arc<dyn Inventory> {
    let connection = Connection::parse(&format!("zk://{address}")).unwrap();
    let zk = Zk::connect(connection, ZkOptions::default(), Arc::new(RateLimiter::new(0.0).unwrap())).await.unwrap();
    Arc::new(PulsarInventory::new(zk, Settings::default(), None))
}

impl WorkerSet {
    pub(crate) fn new(
        inventory: Arc<dyn Inventory>,
        clock: Clock,
        caps: Caps,
        interval: Duration,
        every: Duration,
    ) -> WorkerSet {
        let bus: Arc<dyn Bus> = Arc::new(InProcess::new(BusOptions::default()));
        let store = Arc::new(MemoryStore::default());
        let (seen, stop) = (Arc::<Mutex<Seen>>::default(), CancellationToken::new());
        let mut tasks = JoinSet::new();
        let scanner = Scanner::new(ScannerParts {
            target: TARGET.to_owned(),
            cluster: TARGET.to_owned(),
            inventory: inventory.clone(),
            policy: policy(),
            caps,
            follow: Some(every),
            store: store.clone(),
            clock: clock.clone(),
            instance: "scanner".to_owned(),
            metrics: Arc::new(Metrics::new()),
        });
        let options = LoopOptions { at_once: 1, ..LoopOptions::default() };
        tasks.spawn(worker::run(Arc::new(scanner), bus.clone(), options, Arc::new(Metrics::new()), stop.clone()));
        for role in [Role::Decider, Role::Audit] {
            tasks.spawn(record_events(bus.clone(), role, seen.clone(), clock.clone()));
        }
        WorkerSet { bus, store, inventory, clock, interval, every, seen, stop, tasks }
    }

    /// Starts a follower. Aborting the task simulates a crash.
    pub(crate) fn follow(&self, instance: &str) -> (JoinHandle<()>, FollowState) {
        let follower = Follower::new(FollowerParts {
            target: TARGET.to_owned(),
            inventory: self.inventory.clone(),
            triggers: self.triggers(),
            store: self.store.clone(),
            clock: self.clock.clone(),
            instance: instance.to_owned(),
            interval: self.interval,
            every: self.every,
        });
        let state = follower.state();
        (tokio::spawn(follower.run(self.stop.clone())), state)
    }

    pub(crate) async fn end(mut self) {
        self.stop.cancel();
        self.tasks.abort_all();
        while self.tasks.join_next().await.is_some() {}
    }

    pub(crate) fn triggers(&self) -> Triggers {
        Triggers::new(self.bus.clone(), TARGET, self.clock.clone(), "test")
    }

    pub(crate) fn full_scans(&self) -> usize {
        self.seen.lock().unwrap().reports.iter().filter(|report| report.scope.is_all()).count()
    }

    pub(crate) fn proposals(&self) -> Proposals {
        self.seen.lock().unwrap().proposals.clone()
    }

    /// The reports of all scans so far.
    pub(crate) fn reports(&self) -> Vec<ScanReport> {
        self.seen.lock().unwrap().reports.clone()
    }

    /// How often a topic was proposed.
    pub(crate) fn proposal_count(&self, topic: &str) -> usize {
        self.seen.lock().unwrap().all.iter().filter(|name| *name == topic).count()
    }

    /// Whether a topic is stored as becoming due later.
    async fn listed(&self, local: &str) -> bool {
        let all = self.store.list("scans", "due/", None, 100).await.unwrap();
        let all = all.iter().map(|document| String::from_utf8_lossy(&document.value).into_owned());
        all.into_iter()
            .any(|text| serde_json::from_str::<serde_json::Value>(&text).unwrap()["due"].to_string().contains(local))
    }
}

async fn record_events(bus: Arc<dyn Bus>, role: Role, seen: Arc<Mutex<Seen>>, clock: Clock) {
    while let Ok(delivery) = bus.take(role).await {
        let event = delivery.event.unwrap();
        if let trimtab_events::internal::Message::V1(body) = event.message().unwrap() {
            let mut seen = seen.lock().unwrap();
            match body {
                Body::LedgerPage(page) => {
                    for topic in page.candidates {
                        let context = Context { scan: page.scan, target: TARGET, now_ms: clock.now_ms() };
                        let ledgers = decide(&topic, &policy(), &context).ledgers;
                        seen.all.push(topic.subject.clone());
                        seen.proposals.insert(topic.subject, ledgers);
                    }
                }
                Body::ScanReport(report) => seen.reports.push(report),
                other => panic!("{other:?}"),
            }
        }
        delivery.settle.done().await.unwrap();
    }
}

/// Encodes a ledger list in which all ledgers but the last were closed at `closed_ms`.
fn list(ids: &[i64], closed_ms: i64) -> Vec<u8> {
    let mut all = Proto::default();
    for (index, id) in ids.iter().enumerate() {
        let info = Proto::default().int(1, *id);
        let last = index + 1 == ids.len();
        let info = if last { info.int(4, 0) } else { info.int(2, 10).int(3, 1000).int(4, closed_ms) };
        all = all.bytes(1, &info.0);
    }
    all.0
}

/// Follows a multiple of 8 topics, in namespaces of 1,000. It needs at least two namespaces.
async fn check_following(topics: usize) {
    let mut fixture = Fixture::new("follow", topics);
    let proxy = ZkProxy::start(&fixture.rig.zk()).unwrap();
    let caps = Caps { max_share: 1.0, max_acts: 1_000_000, ..Caps::default() };
    let ahead_ms = Arc::new(AtomicI64::new(0));
    let clock = Clock::from_fn({
        let ahead_ms = ahead_ms.clone();
        move || now_ms() + ahead_ms.load(Ordering::Relaxed)
    });
    let workers = WorkerSet::new(
        connect_inventory(proxy.address()).await,
        clock.clone(),
        caps,
        INTERVAL,
        Duration::from_secs(86_400),
    );
    let (follower, _) = workers.follow("first");
    eventually!(async "the first full scan ends", workers.full_scans(), |scans| *scans == 1);
    let full_scan_operations = proxy.record().operations();
    assert_eq!(proxy.record().counts()[&Op::AddWatch], 5, "{:?}", proxy.record().counts());
    eventually!(
        async "the candidate queue is empty",
        workers.bus.depth(Role::Decider).await.unwrap(),
        |depth| *depth == 0
    );
    assert_eq!(workers.proposals().len(), topics / 8 * 6, "6 of every 8 topics are due");
    // The 7th of every 8 topics is within its retention.
    let young = |number: usize| number * 8 + 6;
    let write = |fixture: &Fixture, number: usize, closed_ms: i64| {
        fixture.put(&fixture.node(number), &list(&fixture.ledger_ids(number), closed_ms));
    };

    // 1 topic in 1,000 changes, as in a ledger rollover. Each becomes due, so all its nodes are read.
    proxy.record().clear();
    let changed: Vec<usize> = (0..topics / 1000).map(|namespace| young(namespace * 125)).collect();
    for number in &changed {
        write(&fixture, *number, now_ms() - 2 * WEEK_MS);
    }
    eventually!(
        async "the changed topics are proposed",
        workers.proposals(),
        |all| changed.iter().all(|number| all.contains_key(&fixture.topic(*number)))
    );
    assert_eq!(workers.full_scans(), 1);
    let followed = proxy.record().operations();
    println!(
        "BENCH follow: {followed} metadata operations after {} of {topics} topics changed, a full scan takes {full_scan_operations}: {:.2} %",
        changed.len(),
        followed as f64 * 100.0 / full_scan_operations as f64
    );
    assert!(followed > 0 && followed * 100 <= full_scan_operations, "{followed} of {full_scan_operations}");

    // A topic becomes due through time alone. The rescan after its change proposes nothing yet.
    let later = young(1);
    write(&fixture, later, now_ms() + HOUR_MS - WEEK_MS);
    let name = format!("t{later:05}");
    eventually!(async format!("{name} is listed"), workers.listed(&name).await, |listed| *listed);
    assert!(!workers.proposals().contains_key(&fixture.topic(later)));
    ahead_ms.store(HOUR_MS + 1, Ordering::Relaxed);
    eventually!(async "the topic becomes due", workers.proposals(), |all| all.contains_key(&fixture.topic(later)));

    // A deleted topic is removed from the due list.
    let gone = young(2);
    write(&fixture, gone, clock.now_ms() + HOUR_MS - WEEK_MS);
    let name = format!("t{gone:05}");
    eventually!(async format!("{name} is listed"), workers.listed(&name).await, |listed| *listed);
    for path in [format!("{}/s", fixture.node(gone)), fixture.node(gone)] {
        fixture.rig.delete(&path).unwrap();
    }
    eventually!(async format!("{name} is no longer listed"), workers.listed(&name).await, |listed| !listed);

    // A change of namespace policies affects all topics of the namespace.
    let minute = br#"{"bundles":{"boundaries":["0x00000000","0xffffffff"],"numBundles":1},
        "retention_policies":{"retentionTimeInMinutes":1,"retentionSizeInMB":-1}}"#;
    fixture.put("/admin/policies/follow/n0001", minute);
    let in_namespace = (125..topics.min(2000) / 8).map(young);
    eventually!(
        async "the young topics are proposed",
        workers.proposals(),
        |all| in_namespace.clone().all(|number| all.contains_key(&fixture.topic(number)))
    );
    assert_eq!(workers.full_scans(), 1, "none of these changes needs a full scan");

    // A topic changes while the watches are disconnected. Only the following full scan can find it.
    let opened = || proxy.record().counts().get(&Op::AddWatch).copied().unwrap_or(0);
    let watches = opened();
    proxy.proxy().cut();
    write(&fixture, young(3), now_ms() - 2 * WEEK_MS);
    proxy.proxy().resume();
    eventually!(async "the missed change is found", workers.proposals(), |all| all.contains_key(&fixture.topic(young(3))));
    assert!(opened() >= watches + 3, "new watches on a new session");
    eventually!(async "the catch-up ends", workers.full_scans(), |scans| *scans >= 2);

    // The same after a server restart.
    let before = workers.full_scans();
    fixture.rig.restart(Shift::NONE).unwrap();
    eventually!(async "a full scan follows the restart", workers.full_scans(), |scans| *scans > before);
    write(&fixture, young(4), now_ms() - 2 * WEEK_MS);
    eventually!(async "change notifications resume", workers.proposals(), |all| all.contains_key(&fixture.topic(young(4))));

    // The follower crashes. Its successor finds the changes made in between.
    let before = workers.full_scans();
    follower.abort();
    let _ = follower.await;
    write(&fixture, young(5), now_ms() - 2 * WEEK_MS);
    let (second, state) = workers.follow("second");
    // Avoids waiting for the lease to expire.
    workers.store.lose_lease("follow.pulsar");
    eventually!(async "the second follower takes over", workers.proposals(), |all| all.contains_key(&fixture.topic(young(5))));
    eventually!(async "its full scan ends", workers.full_scans(), |scans| *scans > before);
    write(&fixture, young(6), now_ms() - 2 * WEEK_MS);
    eventually!(async "the second follower receives changes", workers.proposals(), |all| all.contains_key(&fixture.topic(young(6))));

    // A final full scan finds only topics that were already proposed, with the same ledgers.
    let followed = workers.proposals();
    let before = workers.full_scans();
    workers.triggers().scan(Scope::default(), Trigger::Cli).await.unwrap();
    eventually!(async "the last full scan ends", workers.full_scans(), |scans| *scans > before);
    eventually!(
        async "the candidate queue is empty",
        workers.bus.depth(Role::Decider).await.unwrap(),
        |depth| *depth == 0
    );
    let new: Vec<_> = workers.proposals().into_iter().filter(|(name, ids)| followed.get(name) != Some(ids)).collect();
    assert!(new.is_empty(), "{new:?}");
    assert_eq!((state.check(), second.is_finished()), (Ok(()), false));
    workers.end().await;
}

mod soak {
    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    #[ignore = "needs ZooKeeper"]
    async fn follow_rescans_only_changed_or_due_topics() {
        super::check_following(4000).await;
    }
}
