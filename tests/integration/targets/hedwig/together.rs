//! Runs every scenario of the gate in one region.

use trimtab_tests::hedwig::{HedwigRig, Part};
use trimtab_tests::subtests;
use trimtab_tests::subtests::run_concurrently;

use super::{actions, hubs, late_delivery, moments, scenario, silence, steps};

#[test]
#[ignore = "needs Hedwig"]
fn actions_on_a_real_region() {
    let (mut rig, state) = (HedwigRig::builder().long_timeouts().start().unwrap(), tempfile::tempdir().unwrap());
    scenario::stale_subscriber_is_found_marked_and_moved(&rig, state.path());

    // These run on a healthy region, each on its own topics.
    run_concurrently(subtests![
        actions::idle_subscriber_is_freed_and_online_one_skipped(&rig),
        actions::action_stays_within_the_decision(&rig),
        actions::uncertain_cases_are_kept(&rig),
        actions::missing_collection_is_reported(&rig),
        moments::move_is_withheld_at_every_moment(&rig),
        moments::signal_ends_the_wait_for_a_stable_owner(&rig),
        silence::subscriber_of_a_silent_hub_is_unknown_and_kept(&rig),
        steps::subscriber_comes_online_at_every_step(&rig),
        steps::subscriber_consumes_at_every_step(&rig),
        steps::subscriber_unsubscribes_at_every_step(&rig),
    ]);
    late_delivery::subscriber_that_returns_after_a_move_keeps_receiving(&rig);
    // No client stayed attached during a hub's collection, which can make the hub lose a topic.
    assert!(!rig.log_has(Part::Hub1, "Invalid RangeScan") && !rig.log_has(Part::Hub2, "Invalid RangeScan"));

    // Each of these damages the region further.
    hubs::crash_during_an_action_changes_nothing(&mut rig);
    actions::hubs_before_4_2_are_refused(&rig);
    scenario::clock_skew_and_missing_credentials_stop_a_run(&mut rig, state.path());
}
