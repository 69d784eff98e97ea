//! Triggers share one allowance, and do not pile up.

use serde_json::json;
use trimtab_tests::eventually;

use super::fixture::{Fleet, post};

#[test]
#[ignore = "needs nats-server"]
fn alerts_share_one_allowance() {
    let fleet = Fleet::start(5, "caps.max_acts = 3\ncaps.max_share = 0.34");
    let left = || fleet.target.held(0..5).iter().sum::<u64>();
    fleet.target.add_ballast();
    // Before the first full scan, `max_acts` applies. After it, 2 of 6 streams are the share.
    for stopped in [2, 3] {
        fleet.target.fill(0..5);
        fleet.alert(0..5);
        let scans = fleet.settle();
        assert_eq!((scans.len() as u64, left()), (stopped, stopped));
        let _ = fleet.confirm(&scans[0]).exits(0);
        eventually!("the approved purge", left(), |left| *left == stopped - 1);
        fleet.scan(0);
        assert_eq!((fleet.settle().len(), left()), (0, 0));
    }
}

#[test]
#[ignore = "needs nats-server"]
fn requests_merge_and_newer_decisions_are_not_lost() {
    let fleet = Fleet::start(2, "");
    fleet.pause("TT_REQ.scanner", true);
    (0..30).for_each(|_| post(&fleet.port, &json!({})));
    std::thread::scope(|threads| {
        let waiting = threads.spawn(|| fleet.scan(0));
        eventually!("the requests", fleet.state("TT_REQ", "messages"), |queued| *queued == 31);
        fleet.pause("TT_REQ.scanner", false);
        waiting.join().unwrap();
    });
    fleet.drain(&["TT_REQ"]);
    // Each scan has one shard.
    let scans = fleet.state("TT_REQ", "last_seq") - 31;
    assert!(scans <= 6, "{scans} scans");

    // The queue refuses the second scan's decision, because it still has the first one's.
    fleet.target.add_ballast();
    fleet.pause("TT_DEC.executor", true);
    for _ in 0..2 {
        fleet.target.fill(0..1);
        fleet.scan(0);
        fleet.drain(&["TT_CAND"]);
    }
    fleet.pause("TT_DEC.executor", false);
    eventually!("both purges", fleet.target.held(0..1), |held| *held == [0]);
}
