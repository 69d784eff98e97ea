//! The state that all processes of a run share: the clock, the random generator, the targets and the data for the
//! invariant checks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use trimtab_bus::{InProcess, MemoryStore};
use trimtab_events::{LedgerCandidate, SubscriberCandidate};

use crate::cluster::{Cluster, MINUTE};
use crate::hubs::Hubs;
use crate::invariant::{Invariant, Violation};
use crate::protections::StoredProtection;
use crate::scenario::Scenario;

/// The start time, in milliseconds since 1970.
pub(crate) const EPOCH: i64 = 1_800_000_000_000;
/// How long faults are injected.
pub(crate) const FAULT_DURATION: Duration = Duration::from_secs(3 * 3600);
/// The length of a run. Due work must finish well within the 24 hours that it is allowed to take.
pub(crate) const RUN_DURATION: Duration = Duration::from_secs(9 * 3600 + 1800);
/// The maximum lag of a stale read.
pub(crate) const LAG: Duration = Duration::from_secs(60);

/// A fault in a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The call fails without an effect.
    Fail,
    /// The call takes effect, and the response is lost.
    TimeOut,
    /// The request is delayed.
    Slow,
    /// The response is delayed.
    Late,
    /// The process crashes just before the call.
    CrashBefore,
    /// The process crashes just after the call.
    CrashAfter,
}

impl Fault {
    /// Every fault.
    pub const ALL: [Fault; 6] =
        [Fault::Fail, Fault::TimeOut, Fault::Slow, Fault::Late, Fault::CrashBefore, Fault::CrashAfter];
}

/// The fault rates of a run. Each run makes some faults frequent and disables others, because faults would otherwise
/// mask rare combinations.
#[derive(Debug, Clone)]
pub(crate) struct FaultProfile {
    /// One call in this many suffers a fault.
    pub(crate) one_in: u32,
    /// The relative frequency of each [`Fault`]; 0 is never.
    pub(crate) weights: [u32; 6],
    /// One event in this many is lost; 0 is never.
    pub(crate) lost: u32,
    /// One event in this many is duplicated; 0 is never.
    pub(crate) twice: u32,
    /// One event in this many is delayed; 0 is never.
    pub(crate) delayed: u32,
    /// One read of the target in this many is stale; 0 is never.
    pub(crate) stale: u32,
    /// The target's maximum response time. Only slow responses let other things happen in the middle of a scan.
    pub(crate) response_ms: u64,
    /// The mean time between incidents; 0 is never.
    pub(crate) incident_minutes: u32,
    /// A store call that often takes longer than a lease, so that its caller continues after being replaced.
    pub(crate) stalled_call: Option<&'static str>,
}

/// The state of a simulated process.
#[derive(Debug, Clone)]
pub(crate) struct ProcessState {
    /// The instance name.
    pub(crate) name: String,
    /// How many times the process has started.
    pub(crate) incarnation: u32,
    /// Whether the process is down.
    pub(crate) dead: bool,
    /// The end of the current pause.
    pub(crate) paused: Option<Instant>,
    /// The offset of the process's clock.
    pub(crate) ahead_ms: i64,
    /// Whether the clock may be days off.
    pub(crate) far_off: bool,
    /// Notified to crash the process.
    pub(crate) crash: Arc<Notify>,
}

/// The recent versions of a value, oldest first, each with the time at which it took effect.
#[derive(Debug, Clone)]
pub(crate) struct Versions<T>(VecDeque<(i64, Option<T>)>);

impl<T> Default for Versions<T> {
    fn default() -> Self {
        Versions(VecDeque::new())
    }
}

impl<T: Clone> Versions<T> {
    fn note(&mut self, now_ms: i64, value: Option<T>) {
        self.0.push_back((now_ms, value));
        while self.0.len() > 64 {
            self.0.pop_front();
        }
    }

    /// Returns the value at that time.
    pub(crate) fn at(&self, ms: i64) -> Option<&T> {
        let found = self.0.iter().rev().find(|(since, _)| *since <= ms).or(self.0.front());
        found.and_then(|(_, value)| value.as_ref())
    }

    /// Whether the value is known to have existed without interruption since `ms`.
    pub(crate) fn is_present_since(&self, ms: i64) -> bool {
        self.0.front().is_some_and(|(first, _)| *first <= ms) && self.since(ms).all(|value| value.is_some())
    }

    /// Returns every version that was current at some time since `ms`.
    pub(crate) fn since(&self, ms: i64) -> impl Iterator<Item = Option<&T>> {
        let begun = self.0.iter().rposition(|(since, _)| *since <= ms).unwrap_or(0);
        self.0.iter().skip(begun).map(|(_, value)| value.as_ref())
    }
}

/// The states of a scan's gate in order, each as a start time and whether the gate was closed.
pub(crate) type GateHistory = Vec<(i64, bool)>;

/// The shared state of a run.
pub(crate) struct State {
    /// The source of all randomness.
    pub(crate) rng: fastrand::Rng,
    began: Instant,
    pub(crate) fault_profile: FaultProfile,
    /// Whether the faults have stopped.
    pub(crate) quiet: bool,
    pub(crate) procs: Vec<ProcessState>,
    /// One line for everything that happened.
    pub(crate) log: String,
    /// The invariants that broke, in order.
    pub(crate) violations: Vec<Violation>,
    /// The scenarios that occurred.
    pub(crate) scenarios: BTreeSet<Scenario>,
    /// How many times each call suffered each fault.
    pub(crate) fault_counts: BTreeMap<(String, Fault), u64>,
    /// How many times each call was made.
    pub(crate) call_counts: BTreeMap<String, u64>,
    /// The Pulsar topics.
    pub(crate) cluster: Cluster,
    /// The Hedwig topics.
    pub(crate) hubs: Hubs,
    /// The history of each Pulsar topic.
    pub(crate) topics: BTreeMap<String, Versions<LedgerCandidate>>,
    /// The history of each Hedwig topic.
    pub(crate) logs: BTreeMap<String, Versions<SubscriberCandidate>>,
    /// The topics that clients are using.
    pub(crate) used: BTreeSet<String>,
    pub(crate) bus: Arc<InProcess>,
    pub(crate) reviews: crate::approvals::Reviews,
    /// Gates, by scan.
    pub(crate) gates: BTreeMap<String, GateHistory>,
    /// The latest fencing token of the leader and of each gate, by key, and whether the gate is closed.
    pub(crate) fences: BTreeMap<String, (u64, bool)>,
    /// The merged shards and their count, by scan.
    pub(crate) progress: BTreeMap<String, (String, u64)>,
    /// Stored protections, by subject.
    pub(crate) protections: BTreeMap<String, StoredProtection>,
    /// When an executor received a decision, by process, decision and scan.
    pub(crate) taken: BTreeMap<(String, String), i64>,
    /// When an executor last read a resource, by process and subject.
    pub(crate) last_read: BTreeMap<(String, String), i64>,
    /// How many times an action was started, by process, decision and scan.
    pub(crate) begun: BTreeMap<(String, String), u32>,
    /// The number of actions started and their bytes, by scan.
    pub(crate) usage_by_scan: BTreeMap<String, (u64, u64)>,
    /// The keys of forged decisions.
    pub(crate) forged: BTreeSet<String>,
    /// The time and progress digest of each mark, by subscriber.
    pub(crate) marked: BTreeMap<String, (i64, String)>,
    /// The ID of the latest connection, and the IDs of the closed ones.
    pub(crate) connections: (u64, BTreeSet<u64>),
    /// The most recently published events, from which decisions are forged.
    pub(crate) seen_events: VecDeque<trimtab_events::Event>,
    /// Intents that are on disk, by process, decision and scan.
    pub(crate) intents: BTreeSet<(String, String)>,
    /// Topics that may stay loaded because of a known race: the unload failed, a late call loaded the topic, or the
    /// cleanup after a crash got a stale read.
    pub(crate) excused: BTreeSet<String>,
    /// The executors' `max_acts`.
    pub(crate) max_acts: u64,
    /// The scanners' `max_acts`. It exceeds the executors' if only they have received a lower limit so far.
    pub(crate) scanner_max_acts: u64,
    /// A `max_bytes` that only the executors have, so that no gate enforces it.
    pub(crate) max_bytes: Option<u64>,
    /// The number of actions started on the targets.
    pub(crate) acts: u64,
    /// The number of subscribers moved.
    pub(crate) moved: u64,
}

/// The world of one run.
#[derive(Clone)]
pub(crate) struct World {
    state: Arc<Mutex<State>>,
    /// Documents and leases.
    pub(crate) store: Arc<MemoryStore>,
}

impl World {
    /// Creates a world without topics or processes.
    pub(crate) fn new(rng: fastrand::Rng, fault_profile: FaultProfile, bus: Arc<InProcess>) -> World {
        let state = State {
            rng,
            began: Instant::now(),
            fault_profile,
            quiet: false,
            procs: Vec::new(),
            log: String::new(),
            violations: Vec::new(),
            scenarios: BTreeSet::new(),
            fault_counts: BTreeMap::new(),
            call_counts: BTreeMap::new(),
            cluster: Cluster::default(),
            hubs: Hubs::default(),
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            used: BTreeSet::new(),
            bus,
            reviews: Default::default(),
            gates: BTreeMap::new(),
            fences: BTreeMap::new(),
            progress: BTreeMap::new(),
            protections: BTreeMap::new(),
            taken: BTreeMap::new(),
            last_read: BTreeMap::new(),
            begun: BTreeMap::new(),
            usage_by_scan: BTreeMap::new(),
            forged: BTreeSet::new(),
            marked: BTreeMap::new(),
            connections: (0, BTreeSet::new()),
            seen_events: VecDeque::new(),
            intents: BTreeSet::new(),
            excused: BTreeSet::new(),
            max_acts: 0,
            scanner_max_acts: 0,
            max_bytes: None,
            acts: 0,
            moved: 0,
        };
        World { state: Arc::new(Mutex::new(state)), store: Arc::default() }
    }

    /// Generates scan ids that the seed determines.
    pub(crate) fn scan_ids(&self) -> impl Fn() -> uuid::Uuid + use<> {
        let world = self.clone();
        move || {
            let mut state = world.lock();
            let random = std::array::from_fn(|_| state.rng.u8(..));
            uuid::Builder::from_unix_timestamp_millis(state.now_ms().unsigned_abs(), &random).into_uuid()
        }
    }

    /// Locks the shared state. Never hold the guard across an await point.
    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// The targets' time, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> i64 {
        EPOCH + i64::try_from(self.began.elapsed().as_millis()).unwrap_or(0)
    }

    /// Adds a line to the log.
    pub(crate) fn log_line(&mut self, actor: &str, what: std::fmt::Arguments<'_>) {
        let ms = self.now_ms() - EPOCH;
        let _ = writeln!(self.log, "{ms:>9} {actor}: {what}");
    }

    /// Records a violation.
    pub(crate) fn record_violation(&mut self, invariant: Invariant, detail: String) {
        let violation = Violation { invariant, detail };
        self.log_line("BROKEN", format_args!("{violation}"));
        self.violations.push(violation);
    }

    /// Returns true with probability 1 in `odds`, and never for 0.
    pub(crate) fn one_in(&mut self, odds: u32) -> bool {
        odds > 0 && self.rng.u32(0..odds) == 0
    }

    /// Counts a call and draws its fault, if any.
    fn draw_fault(&mut self, actor: &str, label: &str) -> Option<(Fault, Duration)> {
        match self.call_counts.get_mut(label) {
            Some(count) => *count += 1,
            None => drop(self.call_counts.insert(label.to_owned(), 1)),
        }
        if !self.quiet && self.fault_profile.stalled_call == Some(label) && self.one_in(3) {
            self.record_fault(actor, label, Fault::Slow);
            return Some((Fault::Slow, Duration::from_secs(self.rng.u64(30..300))));
        }
        // Few runs have enough scans to delete any.
        let is_rare = matches!(label, "delete gate" | "delete last" | "delete budget" | "delete tally");
        if self.quiet || self.rng.u32(0..if is_rare { 4 } else { self.fault_profile.one_in }) != 0 {
            return None;
        }
        let all: u32 = self.fault_profile.weights.iter().sum();
        let mut drawn = self.rng.u32(0..all.max(1));
        let kinds = Fault::ALL.iter().zip(self.fault_profile.weights);
        let fault = kinds.into_iter().find_map(|(fault, weight)| {
            let hit = drawn < weight;
            drawn = drawn.saturating_sub(weight);
            hit.then_some(*fault)
        })?;
        // Delays are usually short. Some outlast a lease or the acknowledgement timeout.
        let longest = if self.rng.u8(0..4) == 0 { 180_000 } else { 2_000 };
        let wait = Duration::from_millis(self.rng.u64(0..longest));
        self.record_fault(actor, label, fault);
        Some((fault, wait))
    }

    fn record_fault(&mut self, actor: &str, label: &str, fault: Fault) {
        *self.fault_counts.entry((label.to_owned(), fault)).or_default() += 1;
        self.log_line(actor, format_args!("{label} {fault:?}"));
    }

    /// Adds a Pulsar topic's current state to its history.
    pub(crate) fn record_topic(&mut self, name: &str) {
        let now = self.now_ms();
        let topic = self.cluster.topics.get(name).cloned();
        self.topics.entry(name.to_owned()).or_default().note(now, topic);
    }

    /// Adds a Hedwig topic's current state to its history.
    pub(crate) fn record_log(&mut self, name: &str) {
        let now = self.now_ms();
        let log = self.hubs.topics.get(name).map(|topic| topic.candidate(name));
        self.logs.entry(name.to_owned()).or_default().note(now, log);
    }

    /// Handles a call that may have loaded a topic. If its action has already ended, no executor will unload the topic.
    pub(crate) fn excuse(&mut self, topic: &str, connection: u64) {
        if self.connections.1.contains(&connection) {
            self.excused.insert(topic.to_owned());
        }
    }

    /// Draws the time that a read reflects: now, or earlier for a stale read.
    pub(crate) fn read_at(&mut self) -> i64 {
        let now = self.now_ms();
        if self.quiet || !self.one_in(self.fault_profile.stale) {
            return now;
        }
        let lag = i64::try_from(LAG.as_millis()).unwrap_or(MINUTE);
        now - self.rng.i64(0..lag)
    }
}

/// One incarnation's access to the world. After that incarnation has crashed, its calls never return.
#[derive(Clone)]
pub(crate) struct ProcessHandle {
    pub(crate) world: World,
    /// The index into [`State::procs`].
    pub(crate) process: usize,
    pub(crate) incarnation: u32,
    pub(crate) name: Arc<str>,
}

impl ProcessHandle {
    /// Whether this incarnation is still running.
    pub(crate) fn is_alive(&self) -> bool {
        let state = self.world.lock();
        let proc = &state.procs[self.process];
        proc.incarnation == self.incarnation && !proc.dead
    }

    /// Waits while the process is paused. Never returns if it has crashed.
    async fn wait_until_runnable(&self) {
        loop {
            let until = {
                let state = self.world.lock();
                let proc = &state.procs[self.process];
                if proc.incarnation != self.incarnation || proc.dead { None } else { Some(proc.paused) }
            };
            match until {
                None => std::future::pending().await,
                Some(Some(until)) if until > Instant::now() => sleep_until(until).await,
                Some(_) => return,
            }
        }
    }

    /// Crashes the process.
    pub(crate) fn crash(&self) {
        let mut state = self.world.lock();
        let proc = &mut state.procs[self.process];
        if proc.incarnation == self.incarnation && !proc.dead {
            proc.dead = true;
            proc.crash.notify_one();
        }
    }

    /// Makes a call with fault injection.
    ///
    /// # Errors
    /// Returns the error of `work`, or the result of `error` for an injected fault.
    pub(crate) async fn call<T, E>(
        &self,
        label: &str,
        work: impl Future<Output = Result<T, E>>,
        error: impl Fn(&str) -> E,
    ) -> Result<T, E> {
        self.wait_until_runnable().await;
        let fault = self.world.lock().draw_fault(&self.name, label);
        let result = match fault {
            None => work.await,
            Some((Fault::Fail, wait)) => {
                sleep(wait).await;
                Err(error("the simulation says so"))
            }
            Some((Fault::TimeOut, wait)) => {
                let result = work.await;
                sleep(wait).await;
                result.and_then(|_| Err(error("no answer came")))
            }
            Some((Fault::Slow, wait)) => {
                sleep(wait).await;
                work.await
            }
            Some((Fault::Late, wait)) => {
                let result = work.await;
                sleep(wait).await;
                result
            }
            Some((Fault::CrashBefore, _)) => {
                self.crash();
                std::future::pending().await
            }
            Some((Fault::CrashAfter, _)) => {
                let _ = work.await;
                self.crash();
                std::future::pending().await
            }
        };
        self.wait_until_runnable().await;
        result
    }

    /// Sends a request to a target with fault injection. A sent request arrives even if its sender crashes.
    ///
    /// # Errors
    /// Returns the result of `error` for an injected fault.
    pub(crate) async fn send<T, E>(
        &self,
        label: &str,
        work: impl FnOnce(&mut State) -> T + Send + 'static,
        error: impl Fn(&str) -> E,
    ) -> Result<T, E>
    where
        T: Send + 'static,
    {
        let slow = {
            let mut state = self.world.lock();
            let (one_in, answers, quiet) = (state.fault_profile.one_in, state.fault_profile.response_ms, state.quiet);
            match quiet {
                true => None,
                false if state.one_in(one_in) => Some(state.rng.u64(0..120_000)),
                false => (answers > 0).then(|| state.rng.u64(0..answers)),
            }
        };
        let slow = slow.map(Duration::from_millis);
        let world = self.world.clone();
        let arrives = async move {
            if let Some(slow) = slow {
                sleep(slow).await;
            }
            work(&mut world.lock())
        };
        let work = async {
            match slow {
                None => Ok(arrives.await),
                Some(_) => tokio::spawn(arrives).await.map_err(|e| error(&e.to_string())),
            }
        };
        self.call(label, work, &error).await
    }
}
