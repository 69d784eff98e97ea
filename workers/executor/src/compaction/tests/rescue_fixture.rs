//! Runs [`rescue`] on the fake bookies, with their disk checks, writers and a fake executor.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::{FutureExt, LocalBoxFuture, ready};
use trimtab_events::internal::shared_backlog::shared_reason;
use trimtab_events::{Decision, DiskReport, Outcome, Reason, Status, Verdict};
use trimtab_runtime::worker::Failure;
use trimtab_state::scans::Scans;

use super::fake::{LOG_SIZE, Stage};
use super::fixture::Fixture;
use crate::compaction::rescue::report::{Ending, Event};
use crate::compaction::rescue::{Actions, LocalBookie, PlannedActions, RescueParts, rescue};
use crate::conclusion::reason;
use crate::examples::example;

/// The limit of 95 % is at 50,000.
pub(super) const FREE: u64 = 40_000;
/// A last ledger with which a plan can read no topic.
pub(super) const UNREADABLE: i64 = -1;
/// What the action on each topic frees on each bookie.
const GAIN: u64 = 30 * LOG_SIZE;

pub(super) struct RescueFixture {
    pub(super) base: Fixture,
    pub(super) ensemble: Option<usize>,
    pub(super) allows_window: bool,
    pub(super) fill_rate: Option<u64>,
    pub(super) exceeded_limit: Option<String>,
    pub(super) action_time: Duration,
    /// What the status file of `b1` records.
    pub(super) by_request: bool,
    /// The reasons of each action that succeeds.
    pub(super) reasons: Vec<Reason>,
    /// The action that the largest one shares its backlog with.
    pub(super) sharer: Option<&'static str>,
    /// The last ledger to delete, and what it changes to before the first action.
    pub(super) last_ledger: Cell<[i64; 2]>,
    /// The number of actions that fail next.
    pub(super) failures: Cell<u32>,
    /// The side effects that the executed decisions list, each named by its plan's last ledger.
    pub(super) listed_effects: RefCell<Vec<Reason>>,
    pub(super) events: RefCell<Vec<Event>>,
    /// The topics, each named by its size.
    topics: RefCell<Vec<i64>>,
}

impl RescueFixture {
    /// `b1` is full and has nothing to collect, and the topics need both bookies.
    pub(super) fn new() -> RescueFixture {
        let mut base = Fixture::local();
        (base.options.resume, base.options.poll_interval) = (true, Duration::from_millis(500));
        base.options.timeout = Duration::from_secs(60);
        for bookie in &mut base.cluster().bookies {
            bookie.logs.retain(|_, (_, stage)| *stage == Stage::Never);
            bookie.regains_space = true;
        }
        base.cluster().b1().fill(FREE);
        RescueFixture {
            base,
            ensemble: Some(2),
            allows_window: true,
            fill_rate: None,
            exceeded_limit: None,
            action_time: Duration::from_secs(1),
            by_request: false,
            last_ledger: Cell::new([5, 5]),
            reasons: Vec::new(),
            sharer: None,
            failures: Cell::new(0),
            listed_effects: RefCell::default(),
            events: RefCell::default(),
            topics: RefCell::new(vec![1, 3, 2]),
        }
    }

    async fn run_bookies(&self) {
        for tick in 1.. {
            tokio::time::sleep(Duration::from_millis(100)).await;
            for bookie in &mut self.base.cluster().bookies {
                if bookie.status.read_only == Some(false) && bookie.is_full {
                    bookie.cached += bookie.write_rate / 10;
                }
                if tick % 100 == 0 {
                    bookie.check_disk();
                }
            }
        }
    }

    /// Runs once, and checks the ending and the requests, which are separated by commas.
    pub(super) async fn expect(&self, ending: Ending, requests: &str) {
        let parts = RescueParts {
            compaction: &self.base.parts(),
            choices: self.base.choices.clone(),
            bookies: Vec::new(),
            local: Some(self),
            actions: self,
            scans: Scans::new(self.base.store.clone()),
            target: "pulsar",
            concurrency: 1,
            allows_window: self.allows_window,
            fill_rate: self.fill_rate,
        };
        self.events.take();
        let each = |event| self.events.borrow_mut().push(event);
        let summary = tokio::select! {
            summary = rescue(&parts, &each) => summary.unwrap(),
            () = self.run_bookies() => unreachable!(),
        };
        let sent = std::mem::take(&mut self.base.cluster().requests).join(", ");
        assert_eq!((summary.ending, sent.as_str()), (ending, requests), "{:#?}", self.events);
    }

    /// The reason codes of the last run's windows.
    pub(super) fn window_codes(&self) -> String {
        let events = self.events.borrow();
        let reasons =
            events.iter().flat_map(|event| if let Event::Window(one) = event { &one.reasons[..] } else { &[] });
        reasons.map(|reason| &*reason.rule).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn add_bytes(&self) -> Option<u64> {
        self.events
            .borrow()
            .iter()
            .find_map(|event| if let Event::Operator(step) = event { step.add_bytes } else { None })
    }

    fn trim(&self, size: i64) -> Outcome {
        let (mut cluster, outcome) = (self.base.cluster(), serde_json::from_value(example("outcome.done")).unwrap());
        if cluster.bookies.iter().filter(|one| one.status.read_only == Some(false)).count() < self.ensemble.unwrap_or(2)
        {
            return Outcome { status: Status::Skipped, reasons: vec![reason("bookies", "too few")], ..outcome };
        }
        let [planned, now] = self.last_ledger.get();
        if planned != now {
            self.last_ledger.set([now; 2]);
            return Outcome { status: Status::Skipped, reasons: vec![reason("changed", "other ledgers")], ..outcome };
        }
        if self.failures.replace(self.failures.get().saturating_sub(1)) > 0 {
            return Outcome { status: Status::Failed, ..outcome };
        }
        cluster.requests.push(format!("trim {size}"));
        self.topics.borrow_mut().retain(|topic| *topic != size);
        for bookie in &mut cluster.bookies {
            let log = |n| (format!("/d0/current/{size}0{n}.log").into(), (LOG_SIZE, Stage::Gc));
            bookie.logs.extend((0..GAIN / LOG_SIZE).map(log));
        }
        let (status, reasons) = match self.sharer.filter(|_| size == 3) {
            Some(name) => (Status::Pending, vec![shared_reason("log", name)]),
            None => (Status::Done, self.reasons.clone()),
        };
        Outcome { subject: trimtab_events::subscriber_subject("log", &size.to_string()), status, reasons, ..outcome }
    }
}

impl Actions for RescueFixture {
    fn plan(&self) -> LocalBoxFuture<'_, Result<PlannedActions, Failure>> {
        if self.last_ledger.get()[0] == UNREADABLE {
            let warnings = vec!["unreadable".to_owned()];
            return ready(Ok(PlannedActions { is_partial: true, warnings, ..Default::default() })).boxed_local();
        }
        let base: Decision = serde_json::from_value(example("decision.trim")).unwrap();
        let trim = |bytes: i64| Decision {
            subject: bytes.to_string(),
            bytes,
            verdict: Verdict::Trim,
            consume: None,
            reasons: vec![reason("load-effects", self.last_ledger.get()[0].to_string())],
            ledgers: vec![self.last_ledger.get()[0]],
            ..base.clone()
        };
        let decisions = self.topics.borrow().iter().map(|size| (trim(*size), self.ensemble)).collect();
        ready(Ok(PlannedActions { decisions, exceeded_limit: self.exceeded_limit.clone(), ..Default::default() }))
            .boxed_local()
    }

    fn prepare(&self) -> LocalBoxFuture<'_, Result<(), Failure>> {
        ready(Ok(())).boxed_local()
    }

    fn execute<'a>(&'a self, decision: &'a Decision) -> LocalBoxFuture<'a, Result<Result<Outcome, Failure>, Failure>> {
        self.listed_effects.borrow_mut().push(decision.reasons[0].clone());
        let outcome = self.trim(decision.bytes);
        tokio::time::sleep(self.action_time).map(|()| Ok(Ok(outcome))).boxed_local()
    }
}

impl LocalBookie for RescueFixture {
    fn forecast<'a>(
        &'a self,
        _: &'a DiskReport,
        actions: &'a [&'a Decision],
    ) -> LocalBoxFuture<'a, Result<[u64; 2], Failure>> {
        ready(Ok([GAIN * actions.len() as u64, 0])).boxed_local()
    }

    fn is_read_only_by_request(&self) -> std::io::Result<bool> {
        Ok(self.by_request)
    }

    fn journal_advice(&self, _: &DiskReport) -> Option<String> {
        None
    }
}
