//! Publishing with the shipped NATS users, on a bus that release 0.1.0 set up.

use serde_json::{Value, json};
use trimtab_tests::eventually;

use super::fixture::{BookieFiles, ConsoleAddress, as_strs};
use crate::nats_cli::shipped::ShippedServer;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn bus_without_the_bucket_works_and_setup_adds_it() {
    let (server, files, console) = (ShippedServer::set_up(), BookieFiles::unpack(), ConsoleAddress::take());
    let (url, admin) = (server.rig.url(), server.client("admin").await);
    let request = async |call: &str| -> Value {
        let reply = admin.request(format!("$JS.API.{call}"), "".into()).await.unwrap();
        serde_json::from_slice(&reply.payload).unwrap()
    };
    // This bucket is the only difference from the bus of that release.
    assert_eq!(request("STREAM.DELETE.KV_tt_disks").await["success"], true);
    let _ = server.run("operator", &["protect", "acme/orders", "--by", "ops"]).exits(0);

    let check = server.run("admin", &["nats", "check"]).exits(0);
    assert!(check.err.contains("KV_tt_disks") && check.err.contains("trimtab nats setup"), "{check:?}");
    let publish = files.publish_args(&url);
    let refused = server.run("disk", &as_strs(&publish)).exits(1);
    assert!(refused.err.contains("trimtab nats setup") && refused.json()["total_bytes"].is_u64(), "{refused:?}");
    let _process = server.start("console", "console", &as_strs(&console.args(&url)));
    assert!(console.get("/disks").unwrap().body.contains("trimtab nats setup"));
    assert_ne!(console.get("/api/v1/disks").unwrap().status, 200, "unknown is not an empty list");
    for path in ["/", "/marks"] {
        assert_eq!(console.get(path).unwrap().status, 200, "{path}");
    }
    // A check fails if NATS does not answer within 2 s.
    eventually!(async "a ready console", console.get("/readyz").unwrap().status, |status| *status == 200);

    let _ = server.run("admin", &["nats", "setup"]).exits(0);
    assert!(!server.run("admin", &["nats", "check"]).exits(0).err.contains("KV_tt_disks"));
    assert!(server.run("operator", &["protect", "--list"]).exits(0).out.contains("acme/orders"));
    let plan = files.path("plan.json");
    let _ = server.run("disk", &[as_strs(&publish), vec!["--plan", &plan]].concat()).exits(2);
    assert_eq!(console.disks()["clusters"], json!([]));
    assert!(console.get("/disks").unwrap().body.contains("trimtab disk --ledger-dir"));

    let report = server.run("disk", &as_strs(&publish)).exits(0).json();
    assert_eq!(console.disks()["clusters"][0]["bookies"][0]["report"]["causes"], report["causes"]);
    // No queue has the event, so no worker of any release can receive it.
    let streams = request("STREAM.LIST").await;
    let names = streams["streams"].as_array().unwrap().iter().map(|one| (&one["config"]["name"], &one["state"]));
    let queues: Vec<_> = names.filter(|(name, _)| name.as_str().unwrap().starts_with("TT_")).collect();
    // The one audit record is that of the protection.
    assert!(
        queues.len() == 8 && queues.iter().all(|(name, state)| state["last_seq"] == u64::from(*name == "TT_RES")),
        "{queues:?}"
    );

    // The documented way to remove a retired bookie.
    let id = console.disks()["clusters"][0]["bookies"][0]["id"].as_str().unwrap().to_owned();
    let filter = json!({ "filter": format!("$KV.tt_disks.report.*.{id}") }).to_string();
    admin.request("$JS.API.STREAM.PURGE.KV_tt_disks", filter.into()).await.unwrap();
    assert_eq!(console.disks()["clusters"], json!([]));
}
