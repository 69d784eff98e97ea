//! `--follow` on a model cluster with a paused clock: unavailable watches, floods of changes and repeated changes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use trimtab::config::Caps;
use trimtab_bus::{Expect, Store};
use trimtab_events::{Candidate, Scope, key_of};
use trimtab_runtime::clock::Clock;
use trimtab_simulation::cluster::{Cluster, DAY, End, subject};
use trimtab_targets::{Change, Changes, Class, Inventory, Item, ReadsOf, TargetError};
use trimtab_tests::time::let_pass_async;

use super::follow::WorkerSet;

pub(super) const NOW: i64 = 1_800_000_000_000;
pub(super) const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);
pub(super) const WEEK: i64 = 7 * 24 * 60;

type Result<T> = std::result::Result<T, TargetError>;

/// A model cluster whose change notifications the test controls.
#[derive(Default)]
struct NotifyingCluster {
    cluster: Mutex<Cluster>,
    listener: Mutex<Option<UnboundedSender<Change>>>,
    refuses_watches: AtomicBool,
    unreadable: AtomicBool,
}

struct Listener(UnboundedReceiver<Change>);

impl Changes for Listener {
    fn next(&mut self) -> BoxFuture<'_, Change> {
        async {
            match self.0.recv().await {
                Some(change) => change,
                None => futures::future::pending().await,
            }
        }
        .boxed()
    }
}

impl NotifyingCluster {
    fn notify(&self, change: Change) {
        if let Some(listener) = &*self.listener.lock().unwrap() {
            let _ = listener.send(change);
        }
    }

    fn notify_changed(&self, name: &str) {
        let shard = format!("acme/{}", name.split('/').next().unwrap());
        self.notify(Change::Topic { shard, subject: subject(name) });
    }

    fn add(&self, name: &str, closed_ms: i64) {
        self.cluster.lock().unwrap().add(name, &[closed_ms], WEEK, 0, End::Caught);
    }
}

impl Inventory for NotifyingCluster {
    fn identity(&self) -> BoxFuture<'_, Result<String>> {
        futures::future::ready(Ok("told".to_owned())).boxed()
    }

    fn shards<'a>(&'a self, scope: &'a Scope) -> BoxFuture<'a, Result<Vec<String>>> {
        let shard = |name: &String| name.trim_start_matches("persistent://").rsplit_once('/').unwrap().0.to_owned();
        let all: BTreeSet<String> = match (&scope.namespace, scope.topics.as_slice()) {
            (Some(one), _) => [one.clone()].into(),
            (None, []) => self.cluster.lock().unwrap().topics.keys().map(shard).collect(),
            (None, topics) => topics.iter().map(shard).collect(),
        };
        futures::future::ready(Ok(all.into_iter().collect())).boxed()
    }

    fn scan<'a>(&'a self, shard: &'a str, scope: &'a Scope, _reads: ReadsOf<'a>) -> BoxStream<'a, Result<Item>> {
        if self.unreadable.load(Ordering::Relaxed) && shard == "acme/a" {
            let e = TargetError::new(Class::Refused, "reading acme/a", "the test says so");
            return stream::iter([Err(e)]).boxed();
        }
        let cluster = self.cluster.lock().unwrap();
        let wanted = |name: &String| {
            name.starts_with(&format!("persistent://{shard}/"))
                && (scope.topics.is_empty() || scope.topics.contains(name))
        };
        let topics: Vec<_> =
            cluster.topics.iter().filter(|(name, _)| wanted(name)).map(|(_, topic)| topic.clone()).collect();
        let item = |topic| Ok(Item::Candidate(Candidate::Ledger(Box::new(topic))));
        stream::iter(topics.into_iter().map(item)).boxed()
    }

    fn observe<'a>(&'a self, subject: &'a str) -> BoxFuture<'a, Result<Option<Candidate>>> {
        let topic = self.cluster.lock().unwrap().topics.get(subject).cloned();
        futures::future::ready(Ok(topic.map(|topic| Candidate::Ledger(Box::new(topic))))).boxed()
    }

    fn follow(&self) -> BoxFuture<'_, Result<Box<dyn Changes>>> {
        let followed = if self.refuses_watches.load(Ordering::Relaxed) {
            Err(TargetError::new(Class::Refused, "setting a watch", "the server is too old"))
        } else {
            let (sender, receiver) = unbounded_channel();
            *self.listener.lock().unwrap() = Some(sender);
            Ok(Box::new(Listener(receiver)) as Box<dyn Changes>)
        };
        futures::future::ready(followed).boxed()
    }

    fn operations(&self) -> u64 {
        0
    }
}

/// Workers that check for changes every minute and run a full scan every hour, on the runtime's clock.
pub(super) fn start_workers(target: &Arc<impl Inventory + 'static>, caps: Caps) -> WorkerSet {
    let begun = Instant::now();
    let clock = Clock::from_fn(move || NOW + i64::try_from(begun.elapsed().as_millis()).unwrap());
    WorkerSet::new(target.clone(), clock, caps, MINUTE, HOUR)
}

pub(super) fn any_share() -> Caps {
    Caps { max_share: 1.0, ..Caps::default() }
}

#[tokio::test(start_paused = true)]
async fn without_watches_due_times_and_full_scans_find_all_topics() {
    let target = Arc::new(NotifyingCluster::default());
    target.refuses_watches.store(true, Ordering::Relaxed);
    // This topic becomes due in 30 minutes without any change.
    target.add("a/later", NOW - 7 * DAY + 30 * 60_000);
    let workers = start_workers(&target, any_share());
    let (_, state) = workers.follow("one");
    let_pass_async(20 * MINUTE).await;
    assert!(state.check().unwrap_err().contains("too old"));
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/later"))), (1, 0));
    let_pass_async(15 * MINUTE).await;
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/later"))), (1, 1));
    target.add("a/new", NOW - 30 * DAY);
    target.notify_changed("a/new");
    let_pass_async(15 * MINUTE).await;
    assert_eq!(workers.proposal_count(&subject("a/new")), 0);
    let_pass_async(15 * MINUTE).await;
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/new"))), (2, 1));
    // A full scan follows as soon as watches are available.
    target.refuses_watches.store(false, Ordering::Relaxed);
    let_pass_async(15 * MINUTE).await;
    assert_eq!((state.check(), workers.full_scans()), (Ok(()), 3));
    target.add("a/heard", NOW - 30 * DAY);
    target.notify_changed("a/heard");
    let_pass_async(3 * MINUTE).await;
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/heard"))), (3, 1));
    workers.end().await;
}

#[tokio::test(start_paused = true)]
async fn busy_topic_is_proposed_once_between_full_scans() {
    let target = Arc::new(NotifyingCluster::default());
    target.add("a/x", NOW - 30 * DAY);
    let workers = start_workers(&target, any_share());
    workers.follow("one");
    for _ in 0..50 {
        let_pass_async(MINUTE).await;
        target.notify_changed("a/x");
    }
    // Once by the full scan and once by an incremental scan.
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/x"))), (1, 2));
    assert!(workers.reports().len() > 40, "the topic was rescanned after its changes");
    // Only the gates of these two scans and of the last 20 remain.
    let_pass_async(3 * MINUTE).await;
    let gates = workers.store.list("scans", "gate/", None, 1000).await.unwrap();
    assert_eq!(gates.len(), 22);
    let_pass_async(15 * MINUTE).await;
    target.notify_changed("a/x");
    let_pass_async(3 * MINUTE).await;
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/x"))), (2, 4));
    workers.end().await;
}

#[tokio::test(start_paused = true)]
async fn repeated_session_loss_triggers_a_limited_number_of_full_scans() {
    let target = Arc::new(NotifyingCluster::default());
    target.add("a/x", NOW - DAY);
    let workers = start_workers(&target, any_share());
    let (follower, _) = workers.follow("one");
    for _ in 0..50 {
        let_pass_async(MINUTE).await;
        target.notify(Change::Missed("the test says so".to_owned()));
    }
    let scans = workers.full_scans();
    assert!((4..=6).contains(&scans), "{scans} in 50 minutes");
    // A second follower stays idle until the first one crashes.
    let (second, _) = workers.follow("two");
    let_pass_async(15 * MINUTE).await;
    let scans = workers.full_scans();
    let_pass_async(15 * MINUTE).await;
    assert_eq!(workers.full_scans(), scans);
    follower.abort();
    let_pass_async(3 * MINUTE).await;
    assert_eq!((workers.full_scans(), second.is_finished()), (scans + 1, false));
    workers.end().await;
}

#[tokio::test(start_paused = true)]
async fn change_overflow_widens_to_namespaces_then_to_a_full_scan() {
    let target = Arc::new(NotifyingCluster::default());
    target.add("a/x", NOW - DAY);
    target.add("b/x", NOW - DAY);
    let workers = start_workers(&target, any_share());
    workers.follow("one");
    let_pass_async(3 * MINUTE).await;
    for number in 0..50_001 {
        target.notify_changed(&format!("a/{number}"));
    }
    target.notify_changed("b/x");
    let_pass_async(3 * MINUTE).await;
    let scopes: Vec<Scope> = workers.reports().into_iter().map(|report| report.scope).collect();
    let namespaces: Vec<_> = scopes.iter().filter_map(|scope| scope.namespace.as_deref()).collect();
    // A change after the overflow is still scanned as a single topic.
    assert_eq!((namespaces, scopes.len(), scopes[2].topics.len()), (vec!["acme/a"], 3, 1));
    for number in 0..1_001 {
        target.notify(Change::Shard(format!("acme/{number}")));
    }
    // Full scans are at least 10 minutes apart.
    let_pass_async(9 * MINUTE).await;
    assert_eq!((workers.full_scans(), workers.reports().len()), (2, 4));
    workers.end().await;
}

#[tokio::test(start_paused = true)]
async fn incremental_scans_share_one_safety_limit() {
    let target = Arc::new(NotifyingCluster::default());
    for number in 0..40 {
        target.add(&format!("a/{number:02}"), NOW - DAY);
    }
    let workers = start_workers(&target, Caps { max_share: 0.25, ..Caps::default() });
    workers.follow("one");
    let_pass_async(3 * MINUTE).await;
    for number in 0..12 {
        let name = format!("a/{number:02}");
        target.add(&name, NOW - 30 * DAY);
        target.notify_changed(&name);
        let_pass_async(3 * MINUTE).await;
    }
    let stopped: Vec<bool> = workers.reports().iter().map(|report| report.stopped.is_some()).collect();
    assert_eq!(stopped, [vec![false; 11], vec![true; 2]].concat(), "the limit allows 10 of 40 topics");
    assert!(workers.reports()[11].stopped.as_deref().unwrap().contains("max_share"));
    // A full scan applies the limit to all topics together.
    let_pass_async(HOUR).await;
    let full = workers.reports().into_iter().rfind(|report| report.scope.is_all()).unwrap();
    assert!(full.stopped.is_some_and(|why| why.contains("max_share")) && full.proposed.acts == 12);
    workers.end().await;
}

#[tokio::test(start_paused = true)]
async fn failed_read_is_retried() {
    let target = Arc::new(NotifyingCluster::default());
    target.add("a/x", NOW - DAY);
    let workers = start_workers(&target, any_share());
    workers.follow("one");
    let_pass_async(3 * MINUTE).await;
    target.unreadable.store(true, Ordering::Relaxed);
    target.add("a/x", NOW - 30 * DAY);
    target.notify_changed("a/x");
    let_pass_async(3 * MINUTE).await;
    assert!(!workers.reports()[1].complete && workers.reports().len() == 2);
    target.unreadable.store(false, Ordering::Relaxed);
    let_pass_async(12 * MINUTE).await;
    assert_eq!((workers.full_scans(), workers.proposal_count(&subject("a/x"))), (1, 1));
    workers.end().await;
}

/// A scan that does not read subscribers must keep their history.
#[tokio::test(start_paused = true)]
async fn namespace_rescan_keeps_subscriber_history() {
    let target = Arc::new(NotifyingCluster::default());
    target.add("a/x", NOW - DAY);
    let workers = start_workers(&target, any_share());
    workers.follow("one");
    let_pass_async(3 * MINUTE).await;
    let history = format!("pulsar/{}/directory", key_of("pulsar", "acme/a"));
    let stored = br#"{"generation":7,"firsts":["x"],"last":""}"#;
    workers.store.put("history", &history, stored, Expect::Anything).await.unwrap();
    target.notify(Change::Shard("acme/a".to_owned()));
    let_pass_async(3 * MINUTE).await;
    assert_eq!(workers.reports().last().unwrap().scope.namespace.as_deref(), Some("acme/a"));
    assert_eq!(workers.store.get("history", &history).await.unwrap().unwrap().value, stored);
    // A full scan finds no subscribers and updates the history.
    let_pass_async(HOUR).await;
    assert_ne!(workers.store.get("history", &history).await.unwrap().unwrap().value, stored);
    workers.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_lease_of_a_crashed_process_expires_after_30_seconds() {
    let workers = start_workers(&Arc::new(NotifyingCluster::default()), any_share());
    let started = Instant::now();
    let (follower, _) = workers.follow("crashes");
    let_pass_async(Duration::from_secs(1)).await;
    follower.abort();
    let acquire = async || trimtab_bus::Store::acquire(&*workers.store, "follow.pulsar", "next", MINUTE).await.unwrap();
    trimtab_tests::eventually!(async "the lease expires", acquire().await, |lease| lease.is_some());
    assert_eq!(started.elapsed().as_secs(), 30);
}
