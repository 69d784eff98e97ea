//! Runs the tests that need no region of their own concurrently in one region, each on its own topics.

use trimtab_tests::hedwig::{HedwigRig, Part};
use trimtab_tests::subtests::{self, run_concurrently};

use super::{actions, steps};

#[test]
#[ignore = "needs Hedwig"]
fn actions_on_a_healthy_region() {
    let rig = &HedwigRig::builder().start().unwrap();
    let mut parts: Vec<subtests::Subtest<'_>> = vec![
        (
            "idle subscriber is freed, online one is skipped".into(),
            Box::new(|| actions::idle_subscriber_is_freed_and_online_one_skipped(rig)),
        ),
        ("action stays within the decision".into(), Box::new(|| actions::action_stays_within_the_decision(rig))),
        ("uncertain cases are kept".into(), Box::new(|| actions::uncertain_cases_are_kept(rig))),
        ("missing collection is reported".into(), Box::new(|| actions::missing_collection_is_reported(rig))),
    ];
    for interference in steps::Interference::ALL {
        for lane in 0..steps::LANES {
            let name = format!("{interference:?} at every step, lane {lane}");
            parts.push((name, Box::new(move || steps::interfere_at_every_step(rig, interference, lane))));
        }
    }
    run_concurrently(parts);
    // No client stayed attached during a hub's collection, which can make the hub lose a topic.
    assert!(!rig.log_has(Part::Hub1, "Invalid RangeScan") && !rig.log_has(Part::Hub2, "Invalid RangeScan"));
    actions::hubs_before_4_2_are_refused(rig);
}
