//! Builds the real workers on recording backends, with a fixed clock.

use std::sync::{Arc, Mutex};

use tempfile::TempDir;
use tokio_util::sync::CancellationToken;
use trimtab::config::Caps;
use trimtab_bus::{Bus, BusOptions, InProcess, MemoryStore, Role};
use trimtab_decider::Decider;
use trimtab_events::{Body, Candidate, Decision, Event, Proposed, ScanRef, ScanRequest, Scope, Trace, Trigger};
use trimtab_executor::Executor;
use trimtab_executor::ExecutorParts;
use trimtab_policy::{Context, Policy, PolicyConfig, Rule, Trust, decide_any};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::journal::Journal;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{self, Failure, LoopOptions, Publisher, Worker};
use trimtab_scanner::Scanner;
use trimtab_scanner::ScannerParts;
use trimtab_simulation::cluster::{Cluster, End, subject};
use trimtab_state::activity::Activity;
use trimtab_state::scans::{Gate, Scans};
use trimtab_targets::{Mode, Permit};
use trimtab_tests::eventually;
use uuid::Uuid;

use super::backends::Recording;
use super::candidates::{self, DAY, NOW};
use super::mock_target::MockTarget;
use super::recorder::Recorder;

pub(super) const SCAN: ScanRef = ScanRef { id: Uuid::from_u128(1), fence: 5 };

/// A topic with `due` ledgers past their retention, before and after a trim.
pub(super) fn topic(due: usize) -> (Candidate, Candidate) {
    let (mut cluster, name) = (Cluster::default(), subject("a/t"));
    cluster.add("a/t", &vec![NOW - 30 * DAY; due], 60, 0, End::Caught);
    let before = Candidate::Ledger(Box::new(cluster.topics[&name].clone()));
    cluster.trim(&name, NOW);
    (before, Candidate::Ledger(Box::new(cluster.topics[&name].clone())))
}

/// A policy that moves idle subscribers without a grace period.
pub(super) fn subscriber_policy(trust: Trust) -> PolicyConfig {
    PolicyConfig { rules: vec![Rule { trust, allow_unguarded: true, ..candidates::rule() }], ..PolicyConfig::default() }
}

pub(super) fn decide(candidate: &Candidate, policy: PolicyConfig, now_ms: i64) -> Decision {
    let context = Context { scan: SCAN, target: "mock", now_ms };
    decide_any(candidate, &Policy::new(policy, "test").unwrap(), &context).remove(0)
}

pub(super) fn permit() -> Permit {
    Permit::for_mode(Mode::Apply).unwrap()
}

pub(super) fn open_gate(fence: u64) -> Gate {
    let scan = ScanRef { fence, ..SCAN };
    Gate { scan, proposed: Proposed::default(), stopped: None, confirmed_by: None, incomplete: false }
}

pub(super) struct Fixture {
    pub(super) name: &'static str,
    pub(super) policy: PolicyConfig,
    pub(super) caps: Caps,
    pub(super) mode: Mode,
    pub(super) calls: Recorder,
    pub(super) target: Arc<MockTarget>,
    pub(super) store: Arc<Recording<MemoryStore>>,
    pub(super) bus: Arc<Recording<InProcess>>,
    pub(super) scans: Scans,
    pub(super) out: Publisher,
    journal: Arc<Journal>,
    directory: TempDir,
}

impl Fixture {
    pub(super) fn new() -> Fixture {
        let (before, after) = topic(3);
        Fixture::with_candidate(before, after)
    }

    pub(super) fn with_candidate(before: Candidate, after_action: Candidate) -> Fixture {
        let (calls, directory) = (Recorder::default(), tempfile::tempdir().unwrap());
        std::fs::write(directory.path().join("key"), Signer::ephemeral().seed().unwrap()).unwrap();
        let journal = Journal::open_inline(&directory.path().join("audit.jsonl"), Clock::fixed(NOW), |inner| {
            Box::new(Recording { inner, calls: calls.clone() })
        });
        let store = Arc::new(Recording { inner: MemoryStore::default(), calls: calls.clone() });
        let bus = Arc::new(Recording { inner: InProcess::new(BusOptions::default()), calls: calls.clone() });
        calls.take();
        Fixture {
            name: "mock",
            policy: PolicyConfig::default(),
            caps: Caps { max_share: 1.0, ..Caps::default() },
            mode: Mode::Apply,
            target: Arc::new(MockTarget {
                calls: calls.clone(),
                current: Mutex::new(Some(before)),
                after_action,
                before_failure: Mutex::default(),
            }),
            scans: Scans::new(store.clone()),
            out: Publisher::new(bus.clone()),
            journal: Arc::new(journal.unwrap()),
            calls,
            store,
            bus,
            directory,
        }
    }

    fn signer(&self) -> Signer {
        Signer::from_file(&self.directory.path().join("key")).unwrap()
    }

    fn compiled_policy(&self) -> Policy {
        Policy::new(self.policy.clone(), "test").unwrap()
    }

    pub(super) fn scanner(&self) -> Scanner {
        Scanner::new(ScannerParts {
            target: self.name.to_owned(),
            cluster: self.name.to_owned(),
            inventory: self.target.clone(),
            policy: self.compiled_policy(),
            caps: self.caps,
            follow: None,
            store: self.store.clone(),
            clock: Clock::fixed(NOW),
            instance: "test".to_owned(),
            metrics: Arc::default(),
        })
    }

    pub(super) fn decider(&self) -> Decider {
        Decider::new(self.compiled_policy(), self.signer(), Clock::fixed(NOW), "test", Arc::default())
    }

    /// Each new executor reads the audit log, as after a restart.
    pub(super) fn executor(&self) -> Executor {
        let parts = ExecutorParts {
            target: self.name.to_owned(),
            inventory: self.target.clone(),
            act: self.target.clone(),
            policy: self.compiled_policy(),
            caps: self.caps,
            mode: self.mode,
            scans: self.scans.clone(),
            activity: Activity::new(self.store.clone(), self.name),
            journal: self.journal.clone(),
            trusted: Trusted::new([self.signer().public_key()]).unwrap(),
            signer: self.signer(),
            clock: Clock::fixed(NOW),
            instance: "test".to_owned(),
        };
        Executor::new(parts).unwrap()
    }

    pub(super) fn event(&self, body: impl Into<Body>) -> Event {
        let id = Uuid::now_v7().to_string();
        Event::new(id, "/trimtab/decider/test", self.name, timestamp(NOW), Trace::default(), body.into()).unwrap()
    }

    pub(super) fn signed(&self, decision: Decision) -> Event {
        let mut event = self.event(decision);
        self.signer().sign(&mut event).unwrap();
        event
    }

    /// Passes an event to a worker without the worker loop.
    pub(super) async fn handle(&self, worker: impl Worker, event: &Event) -> Result<(), Failure> {
        worker.handle(event, event.body().unwrap(), &self.out).await
    }

    /// Removes the next event from a queue without recording a call.
    pub(super) async fn pop(&self, role: Role) -> Event {
        assert!(self.bus.depth(role).await.unwrap() > 0, "no event for {role:?} after {:?}", self.calls.take());
        let delivery = self.bus.inner.take(role).await.unwrap();
        delivery.settle.done().await.unwrap();
        delivery.event.unwrap()
    }

    pub(super) async fn request_scan(&self, trigger: Trigger) -> Result<(), Failure> {
        let request = ScanRequest { id: SCAN.id, target: self.name.to_owned(), scope: Scope::default(), trigger };
        self.handle(self.scanner(), &self.event(request)).await
    }

    /// Starts a scan, clears the call log and returns the event for the only shard.
    pub(super) async fn start_scan(&self, trigger: Trigger) -> Event {
        assert_deferred(self.request_scan(trigger).await);
        self.calls.take();
        self.pop(Role::Scanner).await
    }

    /// Runs a whole scan and returns the calls made for its shard.
    pub(super) async fn scan(&self, trigger: Trigger) -> Vec<String> {
        self.handle(self.scanner(), &self.start_scan(trigger).await).await.unwrap();
        self.calls.take()
    }

    /// Runs the worker loop until the worker's queue is empty, and returns the calls.
    pub(super) async fn drain(&self, worker: impl Worker) -> Vec<String> {
        let (role, stop) = (worker.role(), CancellationToken::new());
        let options = LoopOptions { at_once: 1, ..LoopOptions::default() };
        let task = tokio::spawn(worker::run(Arc::new(worker), self.bus.clone(), options, Arc::default(), stop.clone()));
        eventually!(async "an empty queue", self.bus.depth(role).await.unwrap(), |depth| *depth == 0);
        stop.cancel();
        task.await.unwrap();
        self.calls.take()
    }
}

#[track_caller]
pub(super) fn assert_deferred<T: std::fmt::Debug>(result: Result<T, Failure>) {
    assert!(matches!(result, Err(Failure::Later { .. })), "{result:?}");
}
