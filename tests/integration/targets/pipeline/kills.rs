//! Shared checks of the tests that kill separate workers while they serve four real targets over NATS.

mod soak;

use trimtab_tests::eventually;
use trimtab_tests::roles::{BusClient, WorkerId, WorkerSet};
use trimtab_tests::seeded_cluster::{Fate, SeededCluster};
use trimtab_tests::trimtab::run;

use super::{Lists, lost};

/// The topics that lost more ledgers than expected, and those that lost fewer.
fn find_mismatches(before: &Lists, after: &Lists) -> (Vec<String>, Vec<String>) {
    let (mut too_much, mut too_little) = (Vec::new(), Vec::new());
    for (name, fate) in SeededCluster::topics() {
        let gone = lost(before, after, &name).len();
        let due = match fate {
            Fate::Trim(n) | Fate::ExpireThenTrim(n) => n,
            _ => 0,
        };
        if gone > due {
            too_much.push(format!("{name}: {fate:?}, lost {gone}"));
        } else if gone < due {
            too_little.push(format!("{name}: {fate:?}, lost {gone}"));
        }
    }
    (too_much, too_little)
}

/// Requests a scan as any NATS client can, and returns its id.
fn request_scan(bus: &BusClient, target: &str, scope: &str) -> String {
    let request = || bus.request(&format!("trimtab.scan.request.{target}"), scope);
    let has_id = |reply: &serde_json::Value| reply["scan"].is_string();
    let reply = eventually!("a scanner replies", request(), |reply| reply.as_ref().is_ok_and(has_id));
    reply.unwrap()["scan"].as_str().unwrap().to_owned()
}

/// Stops these workers, verifies their audit logs, and asserts that there is no dead letter.
fn assert_logs_verify(workers: &mut WorkerSet, with_logs: &[WorkerId]) {
    for worker in with_logs {
        assert!(workers.worker(*worker).stop().unwrap().success());
        let _ = run(&workers.folder(*worker), &["audit", "verify"]).exits(0);
    }
    let dead = workers.run(&["dead", "list", "--output", "json"]).exits(0);
    assert_eq!(dead.out.trim().trim_matches(['[', ']']), "", "there are dead letters");
}
