//! Runs one seed and checks the final state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use trimtab_bus::{Bus, Role};
use trimtab_events::{Loaded, subscriber_subject};
use trimtab_runtime::journal::{self, RecordKind};
use trimtab_state::activity::Activity;

use crate::approvals;
use crate::cluster::{due, filled};
use crate::environment;
use crate::hubs::{CONSUME_INTERVAL, Member};
use crate::invariant::{Invariant, Violation};
use crate::process::{GRACE_S, Process, ProcessRole, TARGET};
use crate::scenario::Scenario;
use crate::world::{FAULT_DURATION, Fault, FaultProfile, RUN_DURATION, State, World};

/// An action limit below this value holds work back.
const LOW_LIMIT: u64 = 8;
/// An action limit that holds nothing back.
const HIGH_LIMIT: u64 = 30;

/// The result of a run.
#[derive(Debug, Clone, Default)]
pub struct RunResult {
    /// The log of everything that happened.
    pub log: String,
    /// The invariants that broke, in order.
    pub violations: Vec<Violation>,
    /// The scenarios that occurred.
    pub scenarios: BTreeSet<Scenario>,
    /// How many times each call suffered each fault.
    pub fault_counts: BTreeMap<(String, Fault), u64>,
    /// How many times each call was made.
    pub call_counts: BTreeMap<String, u64>,
    /// The number of actions started.
    pub acts: u64,
    /// The number of subscribers moved.
    pub moved: u64,
    /// The number of process starts.
    pub starts: u64,
}

/// Draws the fault rates of a run.
fn draw_fault_profile(rng: &mut fastrand::Rng) -> FaultProfile {
    let mut draw_rate = |most: u32| if rng.bool() { 0 } else { rng.u32(2..most) };
    let (lost, twice, delayed, stale) = (draw_rate(60), draw_rate(20), draw_rate(20), draw_rate(20));
    let weights = std::array::from_fn(|_| if rng.u8(0..3) == 0 { 0 } else { rng.u32(1..10) });
    let incident_minutes = if rng.u8(0..4) == 0 { 0 } else { rng.u32(1..60) };
    let response_ms = if rng.u8(0..3) == 0 { rng.u64(100..6_000) } else { 0 };
    // Uniform faults rarely hit the few calls that fencing protects.
    let stalled_call = if rng.u8(0..6) == 0 { rng.choice(["get leader", "get gate", "put progress"]) } else { None };
    FaultProfile {
        response_ms,
        one_in: rng.u32(20..1_000),
        weights,
        lost,
        twice,
        delayed,
        stale,
        incident_minutes,
        stalled_call,
    }
}

/// Draws the set of processes.
fn draw_processes(world: &World, directory: &Path) -> Vec<Process> {
    let (separate_roles, count, scanners) = {
        let mut state = world.lock();
        (state.rng.u8(0..3) > 0, state.rng.usize(1..=2), state.rng.usize(1..=3))
    };
    let mut all = Vec::new();
    let mut add = |role, name: String| all.push(Process::add(world, role, &name, directory));
    if !separate_roles {
        // Several `run --every` processes that share one bus.
        (0..count).for_each(|n| add(ProcessRole::Everything, format!("all-{n}")));
        return all;
    }
    add(ProcessRole::Trigger, "trigger-0".to_owned());
    (0..scanners).for_each(|n| add(ProcessRole::Scanner, format!("scanner-{n}")));
    for n in 0..count {
        add(ProcessRole::Decider, format!("decider-{n}"));
        add(ProcessRole::Executor, format!("executor-{n}"));
    }
    add(ProcessRole::Audit, "audit-0".to_owned());
    // At most one clock is far off, because the workers could not detect it if all were.
    let mut state = world.lock();
    if state.rng.bool() {
        let one = state.rng.usize(0..all.len());
        let ahead_ms = environment::draw_clock_offset(&mut state.rng, true);
        let proc = &mut state.procs[one];
        (proc.far_off, proc.ahead_ms) = (true, ahead_ms);
        let name = proc.name.clone();
        state.log_line("seed", format_args!("the clock of {name} may be far off; it is {ahead_ms} ms ahead"));
    }
    drop(state);
    all
}

/// Runs one seed to completion.
pub fn run(seed: u64) -> RunResult {
    watch_panics();
    let directory = tempfile::tempdir_in(if Path::new("/dev/shm").is_dir() { "/dev/shm" } else { "." });
    let directory = directory.expect("cannot create a directory for the audit logs");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let runtime = runtime.expect("cannot build the runtime");
    let (world, processes) = runtime.block_on(simulate(seed, directory.path()));
    drop(runtime);
    let mut state = world.lock();
    for panic in PANICS.with_borrow_mut(std::mem::take) {
        state.record_violation(Invariant::NoPanic, format!("a panic: {panic}"));
    }
    for process in &processes {
        check_audit_log(&mut state, process);
    }
    RunResult {
        log: std::mem::take(&mut state.log),
        violations: std::mem::take(&mut state.violations),
        scenarios: std::mem::take(&mut state.scenarios),
        fault_counts: std::mem::take(&mut state.fault_counts),
        call_counts: std::mem::take(&mut state.call_counts),
        acts: state.acts,
        moved: state.moved,
        starts: state.procs.iter().map(|proc| u64::from(proc.incarnation)).sum(),
    }
}

/// Runs seeds on all cores and passes each result to `on_result`, in no particular order.
pub fn run_seeds(seeds: Range<u64>, on_result: impl Fn(u64, RunResult) + Sync) {
    let next = AtomicU64::new(seeds.start);
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end {
                        return;
                    }
                    on_result(seed, run(seed));
                }
            });
        }
    });
}

async fn simulate(seed: u64, directory: &Path) -> (World, Vec<Process>) {
    let started = Instant::now();
    let mut rng = fastrand::Rng::with_seed(seed);
    let fault_profile = draw_fault_profile(&mut rng);
    let world = World::new(rng, fault_profile.clone(), environment::new_bus());
    environment::create_topics(&mut world.lock());
    {
        let mut state = world.lock();
        state.max_acts = if state.one_in(3) { state.rng.u64(2..LOW_LIMIT) } else { HIGH_LIMIT };
        state.scanner_max_acts = if state.one_in(4) { HIGH_LIMIT } else { state.max_acts };
        let absences = [0, 0, approvals::SETTLED_MS, i64::MAX];
        state.reviews.absent_until_ms = state.rng.choice(absences).filter(|_| state.max_acts < LOW_LIMIT).unwrap_or(0);
        state.max_bytes = state.one_in(16).then(|| state.rng.u64(3_000..12_000));
    }
    world.lock().log_line("seed", format_args!("{seed}: {fault_profile:?}"));
    let processes = draw_processes(&world, directory);
    let supervisors = futures::future::join_all(processes.iter().map(Process::supervise));
    let others = async {
        let others = [
            tokio::spawn(environment::run_clients(world.clone())),
            tokio::spawn(approvals::send_alerts(world.clone())),
            tokio::spawn(environment::inject_incidents(world.clone())),
        ];
        let hubs = tokio::spawn(environment::collect_garbage(world.clone()));
        let operator = tokio::spawn(approvals::review_stopped_scans(world.clone()));
        sleep_until(started + FAULT_DURATION).await;
        {
            let mut state = world.lock();
            state.quiet = true;
            state.procs.iter_mut().filter(|proc| proc.far_off).for_each(|proc| proc.ahead_ms = 0);
        }
        world.lock().log_line("seed", format_args!("faults have stopped, and none follow"));
        sleep_until(started + RUN_DURATION).await;
        // Give a scan that was just requested time to finish.
        let bus = world.lock().bus.clone();
        for second in 1..=60 {
            if bus.depth(Role::Scanner).await.is_ok_and(|depth| depth == 0) {
                break;
            }
            sleep_until(started + RUN_DURATION + Duration::from_secs(second)).await;
        }
        others.iter().for_each(tokio::task::JoinHandle::abort);
        hubs.abort();
        operator.abort();
    };
    tokio::select! { biased; () = others => {}, _ = supervisors => {} }
    check_final_state(&world).await;
    (world, processes)
}

/// Checks the invariants that must hold after a period without faults.
async fn check_final_state(world: &World) {
    let bus = world.lock().bus.clone();
    let mut failures = Vec::new();
    for role in Role::ALL {
        let depth = bus.depth(role).await.unwrap_or(u64::MAX);
        if depth > 0 {
            failures.push((Invariant::QueuesDrain, format!("{depth} events wait for {}", role.name())));
        }
    }
    // A mark set by a clock that was ahead delays the move by the same amount, and also the moves that depend on it.
    let marks = Activity::new(world.store.clone(), TARGET).marks().await.unwrap_or_default();
    let is_clean = approvals::status(world).await.is_empty();
    let mut state = world.lock();
    let now = state.now_ms();
    let three_hours_ms = i64::try_from(Duration::from_secs(3 * 3600).as_millis()).unwrap_or(0);
    for (name, topic) in state.cluster.topics.clone() {
        let known = topic.policies.present().is_some() && !topic.shadow && topic.loaded == Loaded::No;
        // The ledgers that have been due for three scans.
        let left = due(&topic, now - three_hours_ms);
        if known && !state.is_protected(&name, now, now) && !left.is_empty() {
            failures.push((
                Invariant::DueWorkIsDone,
                format!("{name} still has the ledgers {left:?} of {:?}", filled(&topic)),
            ));
        }
    }
    for (name, log) in state.hubs.topics.clone() {
        let end = log.ranges.iter().rev().find_map(|(_, end)| *end).unwrap_or(0);
        let protected =
            [&name, &subscriber_subject(&name, "gone")].iter().any(|name| state.is_protected(name, now, now));
        // A subscriber that lags by less than the hub's consume interval is not moved, and keeps holding its ranges.
        let behind = |member: &Member| member.consumed + i64::try_from(CONSUME_INTERVAL).unwrap_or(0) <= end;
        let moves = |member: &Member| !member.online && now - member.alive_ms > 2 * three_hours_ms && behind(member);
        let free = log.members.values().all(|member| moves(member) || member.consumed >= end);
        let recently_marked = |member: &String| {
            let subject = subscriber_subject(&name, member);
            marks.iter().any(|mark| mark.subject == subject && mark.marked_ms + GRACE_S * 1000 > now - three_hours_ms)
        };
        let free = free && !protected && !log.members.keys().any(recently_marked);
        let stale = |(_, member): &(&String, &Member)| moves(member);
        if let Some((member, _)) = log.members.iter().find(stale).filter(|_| free) {
            failures.push((
                Invariant::DueWorkIsDone,
                format!("{member} of {name} still holds the range that ends at {end}"),
            ));
        }
    }
    // An absent operator holds work back, as do limits that only the executors have.
    if state.reviews.absent_until_ms > now || state.max_acts < state.scanner_max_acts || state.max_bytes.is_some() {
        failures.retain(|(invariant, _)| is_clean && *invariant == Invariant::DueWorkIsDone);
        failures.iter_mut().for_each(|(invariant, _)| *invariant = Invariant::StatusIsTrue);
    }
    failures.extend(
        environment::leaked_topics(&state)
            .into_iter()
            .map(|name| (Invariant::TopicsAreUnloaded, format!("{name} is still loaded"))),
    );
    for (invariant, what) in failures {
        state.record_violation(invariant, format!("at the end: {what}"));
    }
}

/// Checks the contents of a process's audit log.
fn check_audit_log(state: &mut State, process: &Process) {
    if !process.journal().exists() {
        return;
    }
    let mut open: BTreeMap<String, i64> = BTreeMap::new();
    let mut failures = Vec::new();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let read = journal::read(process.journal(), |record| match record.kind {
        RecordKind::Intent => {
            let decision = &record.body["decision"];
            let key = format!("{}/{}", text(&decision["id"]), text(&decision["scan"]["id"]));
            let times = open.entry(key.clone()).or_default();
            *times += 1;
            if *times > 1 {
                failures.push((Invariant::ActionRunsOnce, format!("{key} has two intents")));
            }
        }
        RecordKind::Outcome => {
            let key = format!("{}/{}", text(&record.body["decision"]), text(&record.body["scan"]["id"]));
            open.remove(&key);
            let subject = &record.subject;
            let reasons = record.body["reasons"].as_array().into_iter().flatten();
            for refusal in reasons.filter(|reason| reason["rule"] == "check") {
                failures.push((Invariant::ExecutorCheckPasses, format!("{subject}: {}", text(&refusal["says"]))));
            }
            let freed = record.body["freed"].as_array().map_or(&[][..], Vec::as_slice);
            let existing = state.cluster.topics.get(subject).map(filled).unwrap_or_default();
            let existing = freed.iter().filter_map(serde_json::Value::as_i64).filter(|id| existing.contains(id));
            failures.extend(existing.map(|id| {
                (Invariant::FreedLedgerIsGone, format!("{subject}: ledger {id} was logged as freed but still exists"))
            }));
        }
        _ => {}
    });
    if let Err(e) = read {
        failures.push((Invariant::AuditLogVerifies, e.to_string()));
    }
    if process.is_executor() {
        failures.extend(
            open.keys().map(|key| (Invariant::IntentHasOutcome, format!("{key} has an intent but no outcome"))),
        );
    }
    for (invariant, what) in failures {
        state.record_violation(
            invariant,
            format!("audit log {}: {what}", process.journal().file_name().unwrap_or_default().display()),
        );
    }
}

thread_local! {
    static PANICS: std::cell::RefCell<Vec<String>> = const { std::cell::RefCell::new(Vec::new()) };
}

/// Records every panic as a violation, because the worker loop would otherwise catch it.
fn watch_panics() {
    static WATCH: Once = Once::new();
    WATCH.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let text = info.to_string();
            let _ = std::panic::catch_unwind(AssertUnwindSafe(|| PANICS.with_borrow_mut(|all| all.push(text))));
            before(info);
        }));
    });
}
