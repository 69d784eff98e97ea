//! The sizes of unreferenced ledgers that may not be deleted yet.

use serde_json::json;
use trimtab_tests::trimtab::run;

use crate::protections::console::Console;
use crate::protections::pulsar::ZooKeeper;
use crate::pulsar_confirm::{CONSUMED, seed};

#[test]
#[ignore = "needs ZooKeeper"]
fn kept_orphans_have_sizes_from_the_first_scan() {
    let zookeeper = ZooKeeper::start();
    let (cluster, cli) = seed(&zookeeper, "orphan-sizes");
    (0..3).for_each(|id| cluster.seed_orphan("shop/orders/consumed", id));
    cluster.open_ledger(2);
    cluster.register_broker();
    cli.configure(&format!("system = \"bookkeeper\"\n{}", cluster.config()));

    let plan = cli.plan(&[]);
    let sizes = &plan["accounting"]["orphans"];
    let closed = json!({ "ledgers": 2, "unmeasured_ledgers": 0, "bytes": 2000 });
    let open = json!({ "ledgers": 1, "unmeasured_ledgers": 1, "bytes": null });
    assert_eq!(sizes["reasons"], json!({ "too-young": closed, "foreign": open }));
    assert_eq!(sizes["topics"], json!({ CONSUMED: closed }));
    assert_eq!(plan["totals"]["proposed"]["bytes"], 0);
    assert_eq!(&cli.succeed(&["run", "--apply"]).json()["accounting"]["orphans"], sizes);

    let text = run(&cli.state(), &["plan", "--explain", "--config", &cli.config_file()]).exits(0).out;
    for part in ["Nothing can be reclaimed now", "2 unreferenced ledgers with 2.0 KiB", "size: 1000 B", "size: unknown"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    let console = Console::start(&cli, &["console"]);
    assert_eq!(&console.get("/api/v1/plan").json().unwrap()["orphans"], sizes);
    assert!(["/", "/plan"].iter().all(|page| console.get(page).body.contains("2 unreferenced ledgers with 2.0 KiB")));
}
