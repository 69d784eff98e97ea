//! Seeded properties over generated clusters: a protection never adds an action, and `plan` and `run` agree.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{self, BoxStream, StreamExt};
use tokio_util::sync::CancellationToken;
use trimtab::config::Caps;
use trimtab_audit::Audit;
use trimtab_bus::{BusOptions, InProcess, MemoryStore};
use trimtab_decider::Decider;
use trimtab_events::*;
use trimtab_executor::Executor;
use trimtab_executor::ExecutorParts;
use trimtab_policy::{Action, Policy, PolicyConfig, Protect, Rule, Trust};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::metrics::Metrics;
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{self, LoopOptions, Worker};
use trimtab_scanner::Scanner;
use trimtab_scanner::ScannerParts;
use trimtab_scanner::once::{RunResult, SingleRun};
use trimtab_scanner::plan::Planner;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::activity::Activity;
use trimtab_state::scans::Scans;
use trimtab_targets::{Act, Effect, Inventory, Item, Mode, Permit, ReadsOf, Record, TargetError};

use super::builders::{self, DAY, NOW};

type Reply<'a, T> = BoxFuture<'a, Result<T, TargetError>>;
type Actions = BTreeMap<String, Decision>;

/// A target that never changes and records the actions that reach it.
struct Target {
    candidates: Vec<Candidate>,
    calls: Mutex<Actions>,
}

impl Inventory for Target {
    fn identity(&self) -> Reply<'_, String> {
        ready(Ok("generated".to_owned())).boxed()
    }

    fn shards<'a>(&'a self, _: &'a Scope) -> Reply<'a, Vec<String>> {
        ready(Ok(vec!["all".to_owned()])).boxed()
    }

    fn scan<'a>(&'a self, _: &'a str, _: &'a Scope, _: ReadsOf<'a>) -> BoxStream<'a, Result<Item, TargetError>> {
        stream::iter(self.candidates.clone()).map(|candidate| Ok(Item::Candidate(candidate))).boxed()
    }

    fn observe<'a>(&'a self, subject: &'a str) -> Reply<'a, Option<Candidate>> {
        // A topic comes before the candidate for its subscribers.
        let found = match split_subscriber(subject) {
            Some((log, _)) => self.candidates.iter().rfind(|one| one.subject() == log),
            None => self.candidates.iter().find(|one| one.subject() == subject),
        };
        ready(Ok(found.cloned())).boxed()
    }

    fn operations(&self) -> u64 {
        0
    }
}

impl Act for Target {
    fn act<'a>(
        &'a self,
        decision: &'a Decision,
        _: &'a Candidate,
        _: &'a dyn Record,
        _: &'a Permit,
    ) -> Reply<'a, Effect> {
        self.calls.lock().unwrap().insert(decision.subject.clone(), decision.clone());
        ready(Ok(Effect::default())).boxed()
    }
}

fn pick<T: Copy>(rng: &mut fastrand::Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

fn generate_target(rng: &mut fastrand::Rng) -> Arc<Target> {
    let mut candidates = Vec::new();
    let subscribers =
        |rng: &mut fastrand::Rng| ["a", "b"].map(|name| builders::subscriber(name, pick(rng, &[1, 9, 9]) * DAY));
    for (name, index) in [("p-partition-0", Some(0)), ("p-partition-1", Some(1)), ("x", None)] {
        let mut topic = builders::topic(&["a", "b"].map(|name| (name, CursorKind::Subscription, rng.i64(1..7), -1)));
        topic.subject = format!("persistent://t/n/{name}");
        topic.partition = index.map_or(Partition::None, |index| Partition::Of { index, count: Evidence::Present(2) });
        (topic.last, topic.loaded) = (LastLedger::Closed { entries: 0, bytes: 0, closed_ms: NOW - DAY }, Loaded::No);
        if let Evidence::Present(policies) = &mut topic.policies {
            policies.ttl_s.value = pick(rng, &[0, 0, 200_000]);
        }
        candidates.push(Candidate::Ledger(Box::new(topic.clone())));
        candidates.push(Candidate::Subscriber(Box::new(builders::pulsar(topic, subscribers(rng).into()))));
    }
    let positions = [(rng.i64(0..250), 0), (rng.i64(0..250), 0)];
    let hedwig = builders::hedwig(&[(11, Some(100)), (12, Some(200)), (13, None)], &positions, subscribers(rng).into());
    let consumers = ["a", "b"].map(|name| {
        let floor = pick(rng, &[0, 300, 1_000]);
        (
            name,
            JetStreamConsumer { last_active_ms: Some(1), ..builders::consumer(floor, 1_000 - floor) },
            pick(rng, &[1, 9, 9]),
        )
    });
    let mut log = builders::stream(consumers.into());
    if let Log::JetStream(stream) = &mut log.log {
        (stream.can_reset, stream.aged) = (rng.bool(), Some(Aged { age_s: 400_000, first_younger: 600 }));
    }
    candidates.extend([hedwig, log].map(|log| Candidate::Subscriber(Box::new(log))));
    Arc::new(Target { candidates, calls: Mutex::default() })
}

fn generate_rule(rng: &mut fastrand::Rng, glob: &str) -> Rule {
    Rule {
        topics: vec![glob.to_owned()],
        subscriptions: pick(rng, &[None, None, Some("**"), Some("a")]).map(str::to_owned).into_iter().collect(),
        action: pick(rng, &[Action::Reclaim, Action::Reclaim, Action::Reclaim, Action::Delete, Action::Keep]),
        ttl_s: pick(rng, &[None, Some(100_000), Some(300_000)]),
        retention_s: pick(rng, &[None, None, Some(250_000)]),
        retention_bytes: pick(rng, &[None, None, None, Some(200)]),
        overrides: rng.bool(),
        allow_unguarded: true,
        trust: Trust::Field,
        ..builders::rule()
    }
}

async fn plan(target: &Arc<Target>, policy: &Policy, store: &Arc<MemoryStore>) -> (Actions, Proposed) {
    let planner = Planner {
        inventory: target.clone(),
        policy: policy.clone(),
        target: "t".into(),
        cluster: "t".into(),
        orphans: false,
        store: Some(store.clone()),
        remember: false,
        valid: None,
    };
    let mut actions = Actions::new();
    let mut each = |item: PlanItem| actions.extend(item.decision.map(|decision| (item.subject, decision)));
    let scan = ScanRef { id: uuid::Uuid::nil(), fence: 0 };
    let planned = planner.plan(scan, &Scope::default(), NOW, false, &mut each).await.unwrap();
    assert!(planned.problems.is_empty(), "{:?}", planned.problems);
    (actions, planned.report.proposed)
}

async fn run(target: &Arc<Target>, policy: &Policy, store: &Arc<MemoryStore>) -> (Actions, Proposed) {
    let (directory, clock, metrics) = (tempfile::tempdir().unwrap(), Clock::fixed(NOW), Arc::new(Metrics::new()));
    let journal = Arc::new(
        Journal::open_inline(&directory.path().join("audit.jsonl"), clock.clone(), |file| Box::new(file)).unwrap(),
    );
    let (bus, scans) = (Arc::new(InProcess::new(BusOptions::default())), Scans::new(store.clone()));
    let (decider, signer, caps) =
        (Signer::ephemeral(), Signer::ephemeral(), Caps { max_share: 1.0, ..Caps::default() });
    let trust = |key: &Signer| Trusted::new([key.public_key()]).unwrap();
    let audit = Audit::new(journal.clone(), false, trust(&signer), scans.clone(), metrics.clone(), None);
    let scanner = Scanner::new(ScannerParts {
        target: "t".into(),
        cluster: "t".into(),
        inventory: target.clone(),
        policy: policy.clone(),
        caps,
        follow: None,
        store: store.clone(),
        clock: clock.clone(),
        instance: "test".into(),
        metrics: metrics.clone(),
    });
    let executor = Executor::new(ExecutorParts {
        target: "t".into(),
        inventory: target.clone(),
        act: target.clone(),
        policy: policy.clone(),
        caps,
        mode: Mode::Apply,
        scans: scans.clone(),
        activity: Activity::new(store.clone(), "t"),
        journal,
        trusted: trust(&decider),
        signer,
        clock: clock.clone(),
        instance: "test".into(),
    });
    let decider = Decider::new(policy.clone(), decider, clock.clone(), "test", metrics.clone());
    let workers: [Arc<dyn Worker>; 4] =
        [Arc::new(scanner), Arc::new(decider), Arc::new(executor.unwrap()), Arc::new(audit.unwrap())];
    let (stop, mut tasks) = (CancellationToken::new(), tokio::task::JoinSet::new());
    for worker in workers {
        tasks.spawn(worker::run(worker, bus.clone(), LoopOptions::default(), metrics.clone(), stop.clone()));
    }
    let once = SingleRun { triggers: Triggers::new(bus.clone(), "t", clock, "test"), bus, scans, stop };
    let RunResult::Through { gate, .. } = once.run(Scope::default()).await.unwrap() else {
        panic!("the run was stopped")
    };
    (std::mem::take(&mut target.calls.lock().unwrap()), gate.proposed)
}

fn releases_no_more(after: &Decision, before: &Decision) -> bool {
    match (&after.consume, &before.consume) {
        (Some(less), Some(more)) => after.verdict == before.verdict && less.to <= more.to,
        _ => {
            // A longer TTL expires fewer messages.
            let is_covered = |one: &trimtab_events::Expire| {
                before.expire.iter().any(|old| old.subscription == one.subscription && old.ttl_s <= one.ttl_s)
            };
            before.ledgers.starts_with(&after.ledgers) && after.expire.iter().all(is_covered)
        }
    }
}

#[tokio::test(start_paused = true)]
async fn protection_never_adds_an_action_and_plan_agrees_with_run() {
    // The last seed has two moves with different ends, of which only the second holds the ledgers.
    check_agreement((0..100).chain([198_972_980])).await;
}

/// A plan lists the ledgers that several moves free under the first. An executor decides each move again, only up to its
/// planned end. If the first subscriber is beyond that end, the same ledgers appear under the later move too.
fn count_joint_ledgers_once(ran: &mut Actions, planned: &Actions) {
    for (subject, action) in ran {
        let Some(own) =
            action.consume.as_ref().filter(|_| planned.get(subject).is_some_and(|one| one.ledgers.is_empty()))
        else {
            continue;
        };
        let is_beyond =
            |other: &Decision| other.consume.as_ref().is_some_and(|at| at.log == own.log && at.from >= own.to);
        if planned.values().any(|other| is_beyond(other) && other.ledgers == action.ledgers) {
            action.ledgers.clear();
        }
    }
}

async fn check_agreement(seeds: impl Iterator<Item = u64> + Clone) {
    const NAMES: [&str; 9] =
        ["t", "t/n/p", "persistent://t/n/p-partition-1", "t/n/x", "t/*", "region/t", "acme", "**", "ledger/12"];
    let (mut removed, mut verdicts) = (0, std::collections::BTreeSet::new());
    for seed in seeds.clone() {
        println!("seed {seed}");
        let rng = &mut fastrand::Rng::with_seed(seed);
        let (target, store) = (generate_target(rng), Arc::new(MemoryStore::default()));
        let mut rules: Vec<Rule> = ["t/n/p", "**", "**"].map(|glob| generate_rule(rng, glob)).into();
        let compile = |rules: &[Rule]| {
            Policy::new(PolicyConfig { rules: rules.to_vec(), protect: Vec::new(), ..PolicyConfig::default() }, "test")
                .unwrap()
        };
        let mut planned = plan(&target, &compile(&rules), &store).await;
        let mut names = NAMES;
        rng.shuffle(&mut names);
        for name in &names[..3] {
            let subject = format!("{name}{}", pick(rng, &["", "?subscription=a", "?subscription=b"]));
            let (by, until_ms) = ("legal".to_owned(), pick(rng, &[None, Some(NOW + DAY), Some(NOW - DAY)]));
            if rng.bool() {
                Activity::new(store.clone(), "t").protect(&Protection { subject, by, until_ms }).await.unwrap();
            } else {
                let rule = Rule { topics: vec![subject], protect: Some(Protect { by, until_ms }), ..Rule::default() };
                rules.insert(rng.usize(..=rules.len()), rule);
            }
            let next = plan(&target, &compile(&rules), &store).await;
            for (subject, after) in &next.0 {
                let before = planned.0.get(subject);
                assert!(
                    before.is_some_and(|before| releases_no_more(after, before)),
                    "{before:?}\n{after:?}\n{rules:?}"
                );
            }
            removed += planned.0.len() - next.0.len();
            planned = next;
        }
        let essentials = |(actions, proposed): (Actions, Proposed)| {
            let of = |one: Decision| {
                (one.subject, one.verdict, one.ledgers, one.expire, one.consume.map(|consume| consume.to))
            };
            (actions.into_values().map(of).collect::<Vec<_>>(), proposed)
        };
        verdicts.extend(planned.0.values().map(|decision| decision.verdict));
        let mut ran = run(&target, &compile(&rules), &store).await;
        count_joint_ledgers_once(&mut ran.0, &planned.0);
        assert_eq!(essentials(ran), essentials(planned), "{rules:?}");
    }
    assert!(
        removed > seeds.count() / 3 && verdicts.len() >= 5,
        "too few cases: {removed} actions removed, {verdicts:?}"
    );
}

mod soak {
    #[tokio::test(start_paused = true)]
    async fn protection_never_adds_an_action_and_plan_agrees_with_run() {
        let first = trimtab_tests::random::SeededRng::new().below(1 << 31);
        super::check_agreement(first..first + 1_000).await;
    }
}
