//! A protection or a signal at every moment of an action on a real Pulsar subscription.

use serde_json::json;
use trimtab_tests::interruptions::{Protocol, Sweep, Tripwire};
use trimtab_tests::java::JavaClient;
use trimtab_tests::pulsar::{CLUSTER, PulsarRig};
use trimtab_tests::subtests;
use trimtab_tests::subtests::run_concurrently;

/// Interrupts the request that loads the topic, and the read of its last ledger during the attachment.
pub(crate) fn attach_and_change_are_withheld(rig: &PulsarRig, client: &mut JavaClient) {
    sweep_both(rig, client, || Tripwire::only(&["/t/stats", "/ledgers/"]));
}

fn sweep_both(rig: &PulsarRig, client: &mut JavaClient, tripwire: fn() -> Tripwire) {
    let put = |path: &str, body: &str| drop(rig.rest("PUT", path, Some(body)).unwrap().ok().unwrap());
    put("tenants/moments", &json!({ "allowedClusters": [CLUSTER] }).to_string());
    for action in ["consume", "delete"] {
        let policies = json!({ "retention_policies": { "retentionTimeInMinutes": 0, "retentionSizeInMB": 0 } });
        put(&format!("namespaces/moments/{action}"), &policies.to_string());
        client.run(&format!("sub moments/{action}/t billing")).unwrap();
        client.run(&format!("produce moments/{action}/t 25 100")).unwrap();
        put(&format!("persistent/moments/{action}/t/unload"), "");
    }
    run_concurrently(subtests![sweep(rig, "consume", tripwire()), sweep(rig, "delete", tripwire())]);
}

fn sweep(rig: &PulsarRig, action: &str, tripwire: Tripwire) {
    let topic = format!("moments/{action}/t");
    let zookeeper = tripwire.proxy(Protocol::ZooKeeper, &rig.zk()).unwrap();
    let admin = tripwire.proxy(Protocol::PulsarAdmin, &rig.web().replace("http://", "")).unwrap();
    let get = |path: &str| rig.rest("GET", path, None).unwrap().json().unwrap();
    let stored = || {
        let info = get(&format!("persistent/{topic}/internal-info"));
        (info["ledgers"][0].clone(), info["cursors"]["billing"]["markDelete"].clone())
    };
    let before = stored();
    let config = format!(
        "[pulsar]\nmetadata = \"zk://{}\"\nadmin = [\"http://{}\"]\nask_brokers = true\n[caps]\nmax_share = 1.0\n\
         [[rules]]\nstale_after = \"1s\"\nsightings = 2\ngrace = \"0s\"\naction = {action:?}\n",
        zookeeper.address(),
        admin.address()
    );
    let sweep = Sweep {
        tripwire: &tripwire,
        config: &config,
        scope: &["--namespace", &format!("moments/{action}")],
        name: &format!("persistent://{topic}?subscription=billing"),
        has_data: &|| stored() == before,
        is_released: &|| {
            // Loading a topic opens a ledger.
            let last = &get(&format!("persistent/{topic}/internal-info"))["ledgers"];
            let id = &last.as_array().unwrap().last().unwrap()["ledgerId"];
            let url = format!("{}/api/v1/ledger/metadata/?ledger_id={id}", rig.bookie_http());
            trimtab_tests::http::request("GET", &url, None, None).unwrap().json().unwrap()[id.to_string()]["state"]
                == "CLOSED"
        },
    };
    sweep.run().unwrap();
}

mod soak {
    use super::*;

    #[test]
    #[ignore = "needs Pulsar, BookKeeper, ZooKeeper"]
    fn subscription_actions_are_withheld_at_every_moment() {
        let rig = PulsarRig::builder().start().unwrap();
        sweep_both(&rig, &mut rig.client().unwrap(), Tripwire::default);
    }
}
