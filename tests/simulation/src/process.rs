//! Simulated processes, which start the real workers and restart them after a crash.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use trimtab_audit::Audit;
use trimtab_bus::{Bus, Store};
use trimtab_decider::Decider;
use trimtab_events::Scope;
use trimtab_executor::Executor;
use trimtab_executor::ExecutorParts;
use trimtab_policy::{Policy, PolicyConfig, Rule};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{Disk, Journal};
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::retry::Delays;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{self, Failure, LoopOptions, Publisher, Worker};
use trimtab_scanner::Scanner;
use trimtab_scanner::ScannerParts;
use trimtab_scanner::internal::{Rescans, ScanSettings, delete_old_scans, with_settings};
use trimtab_scanner::triggers::Triggers;
use trimtab_state::activity::Activity;
use trimtab_state::caps::Caps;
use trimtab_state::scans::Scans;
use trimtab_target_api::Mode;

use crate::backends::{SimBus, SimDisk, SimStore, Synced};
use crate::environment;
use crate::target::Client;
use crate::world::{ProcessHandle, ProcessState, World};

/// The name of the target.
pub(crate) const TARGET: &str = "model";
/// The idle time after which a subscriber is stale.
pub(crate) const STALE_S: i64 = 3600;
/// The grace period between marking a subscriber and moving it.
pub(crate) const GRACE_S: i64 = 1800;
/// The interval between full scans.
const SCAN_EVERY: Duration = Duration::from_secs(5400);

/// The role of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessRole {
    Trigger,
    Scanner,
    Decider,
    Executor,
    Audit,
    /// All roles, as in `trimtab run`.
    Everything,
}

impl ProcessRole {
    fn includes(self, role: ProcessRole) -> bool {
        self == role || self == ProcessRole::Everything
    }
}

/// The policy is compiled once, because compiling its globs takes longer than a run.
fn policy() -> Policy {
    static POLICY: LazyLock<Policy> = LazyLock::new(|| {
        let rule = Rule {
            name: "stale".to_owned(),
            subscriptions: vec!["*".to_owned()],
            stale_after_s: Some(STALE_S),
            sightings: Some(2),
            grace_s: Some(GRACE_S),
            ..Rule::default()
        };
        let config = PolicyConfig { rules: vec![rule], ..PolicyConfig::default() };
        Policy::new(config, "simulation").expect("the policy of the simulation is valid")
    });
    POLICY.clone()
}

/// A role's signing key. Keys are random, so they must not appear in the log or affect the run.
struct Key {
    seed: String,
    public: String,
}

static DECIDERS: LazyLock<Key> = LazyLock::new(Key::new);
static EXECUTORS: LazyLock<Key> = LazyLock::new(Key::new);

impl Key {
    fn new() -> Key {
        let signer = Signer::ephemeral();
        Key { seed: signer.seed().expect("a new key has a seed"), public: signer.public_key() }
    }

    fn signer(&self) -> Signer {
        Signer::from_seed(&self.seed).expect("the seed is valid")
    }

    fn trusted(&self) -> Trusted {
        Trusted::new([self.public.clone()]).expect("the public key is valid")
    }
}

/// A process across all its restarts.
pub(crate) struct Process {
    world: World,
    index: usize,
    role: ProcessRole,
    name: Arc<str>,
    journal: PathBuf,
    synced: Arc<Mutex<Synced>>,
}

impl Process {
    /// Adds a process to the world, with its audit log in `directory`.
    pub(crate) fn add(world: &World, role: ProcessRole, name: &str, directory: &Path) -> Process {
        let mut state = world.lock();
        let ahead_ms = environment::draw_clock_offset(&mut state.rng, false);
        state.procs.push(ProcessState {
            name: name.to_owned(),
            incarnation: 0,
            dead: true,
            paused: None,
            ahead_ms,
            far_off: false,
            crash: Arc::default(),
        });
        Process {
            world: world.clone(),
            index: state.procs.len() - 1,
            role,
            name: name.into(),
            journal: directory.join(format!("{name}.jsonl")),
            synced: Arc::default(),
        }
    }

    /// The path of the audit log.
    pub(crate) fn journal(&self) -> &Path {
        &self.journal
    }

    /// Whether the process executes actions and logs their intents.
    pub(crate) fn is_executor(&self) -> bool {
        self.role.includes(ProcessRole::Executor)
    }

    /// Runs the process, and restarts it whenever it exits or crashes.
    pub(crate) async fn supervise(&self) {
        loop {
            let (handle, crash) = self.start_incarnation();
            let ended = tokio::select! {
                biased;
                () = crash.notified() => None,
                ended = self.run_workers(&handle) => Some(ended),
            };
            handle.crash();
            self.lose_unsynced_bytes();
            let wait = {
                let mut state = self.world.lock();
                match ended {
                    None => state.log_line(&self.name, format_args!("crashed")),
                    Some(Err(e)) => {
                        // The path of the audit log differs between runs.
                        let why = e.to_string().replace(&self.journal.display().to_string(), "(audit log)");
                        state.log_line(&self.name, format_args!("exited: {why}"));
                    }
                    Some(Ok(())) => state.log_line(&self.name, format_args!("exited")),
                }
                // A supervisor usually restarts the process soon. Sometimes it stays down longer than any lease lasts.
                let max_wait_ms = if state.quiet || state.rng.u8(0..4) > 0 { 20_000 } else { 900_000 };
                Duration::from_millis(state.rng.u64(1_000..max_wait_ms))
            };
            sleep(wait).await;
        }
    }

    fn start_incarnation(&self) -> (ProcessHandle, Arc<Notify>) {
        let mut state = self.world.lock();
        let proc = &mut state.procs[self.index];
        proc.incarnation += 1;
        (proc.dead, proc.paused, proc.crash) = (false, None, Arc::default());
        let (incarnation, crash) = (proc.incarnation, proc.crash.clone());
        state.log_line(&self.name, format_args!("started, incarnation {incarnation}"));
        (ProcessHandle { world: self.world.clone(), process: self.index, incarnation, name: self.name.clone() }, crash)
    }

    /// Discards a random suffix of the audit log's unsynced bytes.
    fn lose_unsynced_bytes(&self) {
        let mut synced = self.synced.lock().unwrap_or_else(PoisonError::into_inner);
        if synced.written > synced.synced {
            let left = self.world.lock().rng.u64(synced.synced..=synced.written);
            let file = std::fs::OpenOptions::new().write(true).open(&self.journal);
            file.and_then(|file| file.set_len(left)).expect("the simulated audit log can be truncated");
        }
        let length = std::fs::metadata(&self.journal).map_or(0, |metadata| metadata.len());
        *synced = Synced { synced: length, written: length };
    }

    fn clock(&self) -> Clock {
        let (world, index) = (self.world.clone(), self.index);
        Clock::from_fn(move || {
            let state = world.lock();
            state.now_ms() + state.procs[index].ahead_ms
        })
    }

    async fn open_journal(&self, handle: &ProcessHandle, clock: &Clock) -> Arc<Journal> {
        loop {
            let (handle, state) = (handle.clone(), self.synced.clone());
            let disk = |file| Box::new(SimDisk { file, handle, state, intents: Vec::new() }) as Box<dyn Disk>;
            match Journal::open_inline(&self.journal, clock.clone(), disk) {
                Ok(journal) => {
                    let length = std::fs::metadata(&self.journal).map_or(0, |metadata| metadata.len());
                    *self.synced.lock().unwrap_or_else(PoisonError::into_inner) =
                        Synced { synced: length, written: length };
                    return Arc::new(journal);
                }
                // A task of the previous incarnation still has the file open, and is about to end.
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    async fn run_workers(&self, handle: &ProcessHandle) -> Result<(), Failure> {
        let clock = self.clock();
        let bus: Arc<dyn Bus> = Arc::new(SimBus(handle.clone()));
        let store: Arc<dyn Store> = Arc::new(SimStore(handle.clone()));
        let (scans, activity) = (Scans::new(store.clone()), Activity::new(store.clone(), TARGET));
        let metrics = Arc::new(Metrics::new());
        let client = Arc::new(Client(handle.clone()));
        let max_acts = self.world.lock().max_acts;
        let caps = Caps { max_acts, max_share: 1.0, max_shrink: 1.0, ..Caps::default() };
        let stop = CancellationToken::new();
        let triggers = Triggers::new(bus.clone(), TARGET, clock.clone(), &self.name).with_ids(self.world.scan_ids());
        let (mut loops, mut chores) = (tokio::task::JoinSet::new(), tokio::task::JoinSet::new());
        let mut start = |worker: Arc<dyn Worker>, at_once| {
            let delays = Delays { vary: 0.0, ..Delays::default() };
            let options = LoopOptions { at_once, delays, ..LoopOptions::default() };
            loops.spawn(worker::run(worker, bus.clone(), options, metrics.clone(), stop.clone()));
        };
        let journal = match self.role.includes(ProcessRole::Executor) || self.role.includes(ProcessRole::Audit) {
            true => Some(self.open_journal(handle, &clock).await),
            false => None,
        };
        if self.role.includes(ProcessRole::Scanner) {
            let parts = ScannerParts {
                target: TARGET.to_owned(),
                cluster: TARGET.to_owned(),
                inventory: client.clone(),
                policy: policy(),
                caps: Caps { max_acts: self.world.lock().scanner_max_acts, ..caps },
                follow: None,
                store: store.clone(),
                clock: clock.clone(),
                instance: self.name.to_string(),
                metrics: metrics.clone(),
            };
            let settings = ScanSettings { cluster: 0, every: Some(SCAN_EVERY), rescans: true };
            let scanner = Arc::new(with_settings(Scanner::new(parts), settings));
            let (scans, triggers, clock) = (scans.clone(), triggers.clone(), clock.clone());
            // Polling every second would take most of a run's time.
            chores.spawn(Rescans { scans, triggers, clock, interval: Duration::from_secs(120) }.run());
            chores.spawn(delete_old_scans(scanner.clone(), Duration::from_secs(24 * 3600)));
            start(scanner, 2);
        }
        if self.role.includes(ProcessRole::Decider) {
            let signer = DECIDERS.signer();
            start(Arc::new(Decider::new(policy(), signer, clock.clone(), &self.name, metrics.clone())), 4);
        }
        if let Some(journal) = journal.clone().filter(|_| self.role.includes(ProcessRole::Executor)) {
            let parts = ExecutorParts {
                target: TARGET.to_owned(),
                inventory: client.clone(),
                act: client.clone(),
                policy: policy(),
                caps: Caps { max_bytes: self.world.lock().max_bytes.unwrap_or(caps.max_bytes), ..caps },
                mode: Mode::Apply,
                scans: scans.clone(),
                activity,
                journal,
                trusted: DECIDERS.trusted(),
                signer: EXECUTORS.signer(),
                clock: clock.clone(),
                instance: self.name.to_string(),
            };
            let executor = Executor::new(parts)?;
            executor.close_open_intents(&Publisher::new(bus.clone())).await?;
            start(Arc::new(executor), 4);
        }
        if let Some(journal) = journal.filter(|_| self.role.includes(ProcessRole::Audit)) {
            let outcomes = self.role == ProcessRole::Audit;
            let audit = Audit::new(journal, outcomes, EXECUTORS.trusted(), scans.clone(), metrics.clone(), None)?;
            start(Arc::new(audit), 4);
        }
        if self.role.includes(ProcessRole::Trigger) {
            triggers.timer(Some(SCAN_EVERY), Scope::default(), scans, stop).await;
        }
        while loops.join_next().await.is_some() {}
        Ok(())
    }
}
