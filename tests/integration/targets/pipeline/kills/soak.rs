//! Runs 3 scanners, 2 deciders and 3 executors over NATS for four targets. Half of them are killed during the work and
//! stay down until it is done. The same ledgers are freed as by a single process.

mod before_unload;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use trimtab_tests::eventually;
use trimtab_tests::nats::NatsRig;
use trimtab_tests::random::SeededRng;
use trimtab_tests::roles::{BusClient, Role, Settings, WorkerId, WorkerSet};
use trimtab_tests::seeded_cluster::SeededCluster;
use trimtab_tests::trimtab::SHORT_TIMERS;

use super::{assert_logs_verify, find_mismatches, request_scan};
use crate::pipeline::other_targets::OtherTargets;
use crate::pipeline::{lists, topic_policies};

/// Covers the lease expiries and redeliveries that follow a kill.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);

const SCANNERS: [WorkerId; 3] = [(Role::Scanner, "a"), (Role::Scanner, "b"), (Role::Scanner, "c")];
const DECIDERS: [WorkerId; 2] = [(Role::Decider, "a"), (Role::Decider, "b")];
const EXECUTORS: [WorkerId; 3] = [(Role::Executor, "a"), (Role::Executor, "b"), (Role::Executor, "c")];
const AUDIT: WorkerId = (Role::Audit, "one");

#[test]
#[ignore = "needs Pulsar, BookKeeper, ZooKeeper, nats-server"]
fn work_is_done_once_after_half_of_the_workers_crash() {
    let nats = NatsRig::single().unwrap();
    let cluster = SeededCluster::start().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let state = folder.path();
    let mut client = cluster.rig.client().unwrap();
    let before = lists(&mut client);
    let mut others = OtherTargets::start(&cluster, &mut client);
    let needs_unload = others.compacted_orphan();
    let config = state.join("trimtab.toml");
    std::fs::write(&config, others.config(&topic_policies(state), &cluster.rig.web())).unwrap();
    let url = nats.url();
    let config = Some(config.display().to_string());
    let settings = Settings { nats: url.clone(), config, env: SHORT_TIMERS, ..Settings::default() };
    let mut workers = WorkerSet::new(state, settings);
    for worker in [&[AUDIT], &DECIDERS[..], &EXECUTORS, &SCANNERS].concat() {
        workers.start(worker);
    }
    let mut dice = SeededRng::new();

    let begun = Instant::now();
    let id = request_scan(&BusClient::connect(&url).unwrap(), "prod", "");
    workers.scan();

    // A scanner and a decider are killed during the scan and never restarted.
    dice.sleep_from(100, 1500);
    for worker in [SCANNERS[0], DECIDERS[0]] {
        workers.worker(worker).kill9().unwrap();
    }
    // Executors are killed repeatedly while they work, and the audit worker once. The first executor is frozen while
    // its audit log is read, so that this kill interrupts an action.
    let mut candidates = EXECUTORS.into_iter().cycle();
    let mut freeze_if_busy = |executor| {
        workers.worker(executor).freeze().unwrap();
        let open = workers.unfinished_actions(&[executor]);
        if open.is_empty() {
            workers.worker(executor).thaw().unwrap();
        }
        (executor, open, workers.worker(executor).tail())
    };
    let (busy, ..) = eventually!(
        "an action in flight",
        freeze_if_busy(candidates.next().unwrap()),
        |(_, open, _)| !open.is_empty(),
        within = RECOVERY_TIMEOUT
    );
    let mut interrupted = 0;
    for round in 0..8 {
        dice.sleep_from(0, 600);
        let executor = if round == 0 { busy } else { EXECUTORS[dice.below(3) as usize] };
        workers.worker(executor).kill9().unwrap();
        interrupted += workers.unfinished_actions(&[executor]).len();
        if round == 3 {
            workers.worker(AUDIT).kill9().unwrap();
            workers.start(AUDIT);
        }
        workers.start(executor);
        // Paces the kills: the next one follows a new action, or 3 s if no work is left.
        let (known, waited) = (workers.action_records("intent", &EXECUTORS).len(), Instant::now());
        eventually!("the next kill", workers.action_records("intent", &EXECUTORS).len(), |count| {
            *count > known || waited.elapsed() > Duration::from_secs(3)
        });
    }
    eprintln!("{interrupted} actions were in flight when their executor was killed");
    assert!(interrupted > 0, "no kill interrupted an action, so the test checked nothing");
    // 2 of the 3 executors stay down. With the scanner and the decider, that is half of the workers.
    let stopped = &EXECUTORS[..2];
    for executor in stopped {
        workers.worker(*executor).kill9().unwrap();
    }

    // Another scanner is killed during a scan, and the remaining one finishes it.
    others.advance_metadata_time(&mut client);
    let second = workers.scan();
    dice.sleep_from(300, 900);
    workers.worker(SCANNERS[1]).kill9().unwrap();
    workers.start(SCANNERS[1]);

    // A later scan finds the interrupted work again. In the end exactly the due ledgers are freed.
    let mut wait_until_freed = |workers: &mut WorkerSet, except: &[String]| {
        let mut asked = Instant::now();
        let mut still_due = || {
            let (too_much, mut too_little) = find_mismatches(&before, &lists(&mut client));
            too_little.extend(others.still_due(&mut client).into_iter().filter(|due| !except.contains(due)));
            assert!(too_much.is_empty(), "{}", too_much.join("\n"));
            if !too_little.is_empty() && asked.elapsed() > Duration::from_secs(20) {
                asked = Instant::now();
                others.advance_metadata_time(&mut client);
                workers.scan();
            }
            (too_little, workers.worker(EXECUTORS[2]).tail())
        };
        eventually!("all due ledgers are freed", still_due(), |(due, _)| due.is_empty(), within = RECOVERY_TIMEOUT);
    };
    // An executor that was killed before its unload leaves the topic loaded until it returns.
    wait_until_freed(&mut workers, &[needs_unload]);

    // A restarted executor reports the outcomes of the actions that it had begun. Each intent has 1 outcome, in the
    // executor's log and in the audit worker's, and no executor began an action twice. The unacknowledged decisions of
    // a killed executor were redelivered to another one, which revalidated them.
    stopped.iter().for_each(|executor| workers.start(*executor));
    wait_until_freed(&mut workers, &[]);
    let missing = || {
        EXECUTORS.iter().for_each(|executor| workers.assert_started_once(&[*executor]));
        let audited: BTreeSet<String> =
            workers.action_records("outcome", &[AUDIT]).into_iter().map(|(key, _)| key).collect();
        let scans: BTreeSet<String> = workers
            .records(AUDIT)
            .iter()
            .filter(|record| record["kind"] == "scan")
            .map(|record| record["id"].as_str().unwrap().to_owned())
            .collect();
        let intents = workers.action_records("intent", &EXECUTORS).into_iter().map(|(key, _)| key);
        let open = EXECUTORS.iter().flat_map(|executor| workers.unfinished_actions(&[*executor]));
        let open = open.map(|key| format!("no outcome of {key}"));
        let unaudited = intents.filter(|key| !audited.contains(key)).map(|key| format!("the audit lacks {key}"));
        let unknown = [&id, &second].into_iter().filter(|id| !scans.contains(*id)).map(|id| format!("no scan {id}"));
        open.chain(unaudited).chain(unknown).collect::<Vec<String>>()
    };
    eventually!("complete audit logs", missing(), |missing| missing.is_empty(), within = RECOVERY_TIMEOUT);
    workers.assert_freed_once(&EXECUTORS);
    others.assert_nothing_else_changed(&mut client, &workers.action_records("intent", &EXECUTORS));
    assert_logs_verify(&mut workers, &[&[AUDIT], &EXECUTORS[..]].concat());
    eprintln!("{} s in total", begun.elapsed().as_secs());
}
