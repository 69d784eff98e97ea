//! Runs the tests that need no cluster of their own concurrently on one cluster, each in its own namespace.

use std::sync::Arc;

use trimtab_tests::pulsar::PulsarRig;
use trimtab_tests::subtests::run_concurrently;

use super::fixture::cluster;
use super::{boundaries, loaded_cursors, online, scenario, undo};
use crate::rig_smoke;

#[test]
#[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
fn subscription_actions_on_a_shared_cluster() {
    let mut shared = cluster(PulsarRig::builder());
    let rig = &shared;
    run_concurrently(vec![
        ("acknowledgement boundaries and identity".into(), Box::new(|| boundaries::check_boundaries_and_identity(rig))),
        (
            "names, individual acknowledgements and deletions".into(),
            Box::new(|| boundaries::check_names_acks_and_deletions(rig)),
        ),
        ("batches, chunks, transactions".into(), Box::new(|| boundaries::check_batches_chunks_and_transactions(rig))),
        ("connected and reconnecting consumers".into(), Box::new(|| online::check_connected_consumers(rig))),
        ("reconnect while attached".into(), Box::new(|| online::check_reconnect_while_attached(rig))),
        ("undo while the data exists".into(), Box::new(|| undo::check_undo(rig))),
        ("stale subscription life cycle".into(), Box::new(|| scenario::stale_subscription_is_marked_and_moved(rig))),
        (
            "positions of loaded cursors".into(),
            Box::new(|| loaded_cursors::broker_reports_loaded_cursor_positions(rig)),
        ),
        ("undo after the data is freed".into(), Box::new(|| scenario::undo_is_refused_after_the_data_is_freed(rig))),
    ]);
    rig_smoke::a_cluster_survives_a_killed_broker(Arc::get_mut(&mut shared).unwrap());
}
