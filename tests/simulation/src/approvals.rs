//! Alerts, an operator who reviews stopped scans, and the invariants of both.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::sleep;
use trimtab_events::{Decision, Loaded, Position, Scope, Trigger};
use trimtab_runtime::clock::Clock;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::internal::Stops;
use trimtab_state::internal::scans::{Confirmation, TargetScans};
use trimtab_state::internal::status::{Kind, undone_work};
use trimtab_state::scans::Scans;
use uuid::Uuid;

use crate::cluster::{MINUTE, due, subject};
use crate::environment::resume_target;
use crate::invariant::Invariant;
use crate::process::TARGET;
use crate::scenario::Scenario;
use crate::world::{EPOCH, FAULT_DURATION, State, World};

/// By then, no fault has an effect any more.
pub(crate) const SETTLED_MS: i64 = EPOCH + FAULT_DURATION.as_secs().cast_signed() * 1000 + 35 * MINUTE;

/// What the invariants of approvals and of the allowance need to know.
#[derive(Default)]
pub(crate) struct Reviews {
    /// The operator confirms nothing before this time.
    pub(crate) absent_until_ms: i64,
    /// The scans that exceeded a limit.
    stopped: BTreeSet<String>,
    /// The actions that the operator was shown and has confirmed.
    confirmed: Vec<Value>,
    /// The full scans that have read all shards.
    full_scans: BTreeSet<String>,
    /// For each triggered scan, the number of full scans before it.
    periods: BTreeMap<String, usize>,
    /// The actions of triggered scans that had no approval, by period.
    spent: BTreeMap<usize, BTreeSet<(Uuid, String)>>,
}

impl Reviews {
    /// Follows the writes to the scans' documents.
    pub(crate) fn observe(&mut self, key: &str, value: &Value) {
        match key.split_once('/') {
            Some(("gate", scan)) if value["stopped"].is_string() => drop(self.stopped.insert(scan.to_owned())),
            Some(("progress", scan)) if value["report"]["scope"]["topic"].is_string() => {
                self.periods.insert(scan.to_owned(), self.full_scans.len());
            }
            Some(("progress", scan)) if value["shards"].is_u64() && value["report"]["shards"] == value["shards"] => {
                self.full_scans.insert(scan.to_owned());
            }
            _ => {}
        }
    }

    pub(crate) fn was_stopped(&self, scan: Uuid) -> bool {
        self.stopped.contains(&scan.to_string())
    }
}

/// Checks an action that starts against the approvals, or against the allowance.
pub(crate) fn check_action(state: &mut State, decision: &Decision) -> Option<(Invariant, String)> {
    let reviews = &mut state.reviews;
    if reviews.was_stopped(decision.scan.id) {
        let includes = |shown: &Value| {
            let end = serde_json::from_value::<Position>(shown["messages"]["to"].clone()).ok();
            shown["subject"] == *decision.subject
                && shown["verdict"] == decision.verdict.name()
                && match &decision.consume {
                    Some(consume) => Some(consume.to) <= end,
                    None => decision.ledgers.last().copied() <= shown["last_ledger"].as_i64(),
                }
        };
        state.scenarios.insert(Scenario::ApprovedActionRan);
        let why = "its scan was stopped, and no confirmed scan showed it";
        return (!reviews.confirmed.iter().any(includes)).then(|| (Invariant::UnreviewedStaysStopped, why.to_owned()));
    }
    let period = *reviews.periods.get(&decision.scan.id.to_string())?;
    let spent = reviews.spent.entry(period).or_default();
    spent.insert((decision.scan.id, decision.subject.clone()));
    state.scenarios.insert(Scenario::TriggeredActionRan);
    // A scanner whose clock jumps by a day starts a new period.
    let has_true_time = !state.procs.iter().any(|proc| proc.far_off && proc.name.starts_with("scanner"));
    let why = format!("{} triggered actions after full scan {period}", spent.len());
    (has_true_time && spent.len() as u64 > state.scanner_max_acts).then_some((Invariant::WithinAllowance, why))
}

/// Lets several topics fall due together, and sends repeated alerts for them.
pub(crate) async fn send_alerts(world: World) {
    for round in 0.. {
        // Every other round coincides with the timer.
        let seconds = if round % 2 == 0 { world.lock().rng.u64(0..5400) } else { 5400 - seconds_run(&world) % 5400 };
        sleep(Duration::from_secs(seconds)).await;
        let (names, bus, now) = {
            let mut state = world.lock();
            if state.quiet {
                return;
            }
            let count = if state.one_in(3) { state.rng.usize(1..6) } else { 0 };
            let (names, now): (Vec<_>, _) =
                ((0..count).map(|n| format!("a/full-{round}-{n}")).collect(), state.now_ms());
            for name in &names {
                state.cluster.add(name, &[now - 60 * MINUTE], 10, 0, crate::cluster::End::Caught);
                state.record_topic(&subject(name));
            }
            (names, state.bus.clone(), now)
        };
        let triggers = Triggers::new(bus, TARGET, Clock::fixed(now), "alerts").with_ids(world.scan_ids());
        for name in names.iter().chain(names.last()) {
            let sent = triggers.scan(Scope { topic: Some(subject(name)), ..Scope::default() }, Trigger::Alert).await;
            world.lock().log_line("alert", format_args!("for {name}: {:?}", sent.ok()));
        }
    }
}

fn seconds_run(world: &World) -> u64 {
    (world.lock().now_ms() - EPOCH).unsigned_abs() / 1000
}

/// The messages of `status` about due work.
pub(crate) async fn status(world: &World) -> Vec<String> {
    let (scans, now) = (Scans::new(world.store.clone()), world.lock().now_ms());
    let found = undone_work(TargetScans { scans: &scans, target: TARGET }, true, now).await;
    // One topic is always unreadable, which must not excuse the work on the others.
    let found = found.expect("the in-memory store does not fail").into_iter();
    found.filter(|problem| problem.kind != Kind::ScanIncomplete).map(|problem| problem.message).collect()
}

/// Confirms the scans that `status` names, after a review during which other scans can end.
pub(crate) async fn review_stopped_scans(world: World) {
    let (scans, mut promised) = (Scans::new(world.store.clone()), Vec::new());
    loop {
        sleep(Duration::from_secs(600)).await;
        check_confirmed_actions_ran(&mut world.lock(), &std::mem::take(&mut promised));
        resume_target(&world, Stops(&scans)).await;
        let named = |message: &String| message.split_once("trimtab confirm ")?.1.get(..36)?.parse::<Uuid>().ok();
        let stopped: Vec<Uuid> = status(&world).await.iter().filter_map(named).collect();
        sleep(Duration::from_secs(600)).await;
        let now = world.lock().now_ms();
        for scan in stopped.into_iter().filter(|_| now >= world.lock().reviews.absent_until_ms) {
            let Ok(Some(gate)) = scans.gate(scan).await else { continue };
            let Ok(Confirmation { list: Some((_, shown)), .. }) = Confirmation::prepare(&scans, &gate).await else {
                continue;
            };
            let shown: Vec<Value> = shown.iter().map(|action| serde_json::json!(action)).collect();
            world.lock().reviews.confirmed.extend(shown.clone());
            let confirmed = scans.confirm(&gate, "a person").await.is_ok();
            world.lock().log_line("operator", format_args!("confirms {scan}: {confirmed}"));
            promised.extend(shown.into_iter().filter(|_| confirmed && now >= SETTLED_MS));
        }
    }
}

fn check_confirmed_actions_ran(state: &mut State, confirmed: &[Value]) {
    let now = state.now_ms();
    for action in confirmed.iter().filter(|action| action["verdict"] == "trim") {
        let name = action["subject"].as_str().unwrap_or_default();
        let Some(topic) = state.cluster.topics.get(name).filter(|topic| topic.loaded == Loaded::No) else { continue };
        // Otherwise the topic now needs another action than the confirmed one.
        let is_unchanged = state.topics[name].since(EPOCH).count() == 1;
        let last_due = due(topic, now).last().copied();
        if is_unchanged
            && state.max_bytes.is_none()
            && last_due.is_some_and(|last| Some(last) <= action["last_ledger"].as_i64())
            && !state.is_protected(name, now - 30 * MINUTE, now - 30 * MINUTE)
        {
            state.record_violation(Invariant::ConfirmedActionRuns, format!("{name} is not trimmed after 10 minutes"));
        }
    }
}
