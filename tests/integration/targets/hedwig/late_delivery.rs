//! A hub writes a message to trimtab's connection after it has confirmed the close.

use tokio::runtime::Runtime;
use trimtab_targets::hedwig::Outcome;
use trimtab_targets::hedwig::wire::op;
use trimtab_tests::eventually;
use trimtab_tests::hedwig::HedwigRig;
use trimtab_tests::proxy::frames::FrameAction;

use super::region::{HubProxies, Target, act_options, settings};

/// Pauses every delivery of one hub, so no other scenario can run meanwhile.
pub(super) fn subscriber_that_returns_after_a_move_keeps_receiving(rig: &HedwigRig) {
    let mut client = rig.client().unwrap();
    client.prepare("returning", &["idle"]).unwrap();
    client.run_all(["subscribe returning idle filter=PausingFilter", "publish returning 110"]).unwrap();
    let (hub_proxies, paused) = (HubProxies::start(rig), rig.folder().join("paused"));
    let marker = paused.clone();
    hub_proxies.on_request(op::CONSUME, move || {
        eventually!("a paused delivery", marker.exists(), |exists| *exists);
        FrameAction::Pass
    });
    Runtime::new().unwrap().block_on(async {
        let target = Target::connect_with(rig, settings(), hub_proxies.options.clone(), act_options()).await;
        assert_eq!(target.consume("returning", "idle", None).await.0, Outcome::Consumed);
        client.run("online back returning idle comeback=false mode=attach").unwrap();
        std::fs::remove_file(paused).unwrap();
        client.run("publish returning 5").unwrap();
        let heard = eventually!("deliveries", client.run("heard back").unwrap(), |heard| heard.contains("last=115"));
        assert_eq!(heard, "received=15 first=101 last=115 events=");
        client.run("release back").unwrap();
    });
}
