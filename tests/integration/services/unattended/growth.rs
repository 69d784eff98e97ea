//! The documents of old scans are deleted.

use serde_json::json;
use trimtab_tests::eventually;

use super::fixture::{Fleet, call};
use crate::protections::nats::RUNTIME;

#[test]
#[ignore = "needs nats-server"]
fn bucket_that_an_earlier_release_filled_is_emptied() {
    let fleet = Fleet::start(1, "nats.sizes.bucket = '2MiB'\ncaps.max_share = 1.0");
    let (client, hour_ago) = (RUNTIME.block_on(fleet.bus.client("scanner")), trimtab_bus::wall_clock_ms() - 3_600_000);
    let mut ids =
        (hour_ago.unsigned_abs()..).map(|ms| uuid::Builder::from_unix_timestamp_millis(ms, &[0; 10]).into_uuid());
    // Large documents fill most of it quickly.
    for length in [100_000, 5_000, 0] {
        ids.find(|id| {
            let gate = json!({
                "scan": { "id": id, "fence": 1 }, "proposed": { "acts": 1, "ledgers": 0, "bytes": 0 },
                "stopped": "x".repeat(length), "confirmed_by": null, "incomplete": false,
            });
            call(&client, &format!("$KV.tt_scans.budget.{id}"), &json!({ "acts": 1, "bytes": 1 }));
            call(&client, &format!("$KV.tt_scans.gate.{id}"), &gate)["error"].is_object()
        });
    }
    fleet.target.fill(0..1);
    fleet.scan(0);
    eventually!("the purge", fleet.target.held(0..1), |held| *held == [0]);
    eventually!("the deletions", fleet.state("KV_tt_scans", "bytes"), |bytes| *bytes < 50_000);
}

mod soak {
    use std::path::Path;
    use std::time::Duration;

    use trimtab_bus::{SqliteStore, Store};
    use trimtab_tests::ports::Port;
    use trimtab_tests::time::let_pass;
    use trimtab_tests::trimtab::start;

    use super::super::fixture::{Target, post};
    use super::*;

    /// Alerts soon use up the allowance, so scans both pass and are stopped.
    const SETTINGS: &str =
        "nats.profile = 'small'\ncaps.max_share = 1.0\ncaps.max_acts = 2\nlimits.metadata_rate = 5000.0";

    fn finished_scans(port: &Port) -> u64 {
        let page = trimtab_tests::http::request("GET", &format!("http://{}/metrics", port.address()), None, None);
        let page = page.map(|page| page.body).unwrap_or_default();
        let counters = page.lines().filter(|line| line.starts_with("trimtab_scans_total") && !line.contains("failed"));
        counters.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    }

    /// Compares the sizes after a tenth of `TRIMTAB_TEST_SCANS` scans, and after all.
    fn assert_constant_size(target: &Target, port: &Port, size: impl Fn() -> u64) {
        let all: u64 = std::env::var("TRIMTAB_TEST_SCANS").map_or(10_000, |text| text.parse().unwrap());
        let [early, late] = [0..all / 10, all / 10..all].map(|scans| {
            for scan in scans {
                if scan % 10 == 0 {
                    call(&target.client, &format!("S{}", scan / 10 % 2), &json!(scan));
                }
                let before = finished_scans(port);
                let topic = json!({ "topic": format!("jetstream://$G/S{}", scan % 2) });
                post(port, &if scan % 25 == 24 { json!({}) } else { topic });
                assert!((0..60_000).any(|_| {
                    let_pass(Duration::from_millis(10));
                    finished_scans(port) > before
                }));
            }
            // For the last actions, repeated scans and deletions.
            let_pass(Duration::from_secs(30));
            post(port, &json!({}));
            let_pass(Duration::from_secs(5));
            size()
        });
        println!("{early} bytes after {} scans, {late} after {all}", all / 10);
        // The recent scans differ in their numbers of actions. A leak of 5 bytes per scan exceeds this.
        assert!(late <= early + 40_000, "{early} bytes grew to {late}");
    }

    /// Without audit logs and the console's index of them, the process's output, and the SQLite store.
    fn state_bytes(directory: &Path) -> u64 {
        let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        let counts = |path: &Path| {
            !["audit", "record.index", ".log", "state.db", "-wal"]
                .iter()
                .any(|end| path.to_string_lossy().ends_with(end))
        };
        let size = |path: &Path| if path.is_dir() { state_bytes(path) } else { path.metadata().unwrap().len() };
        entries.filter(|path| counts(path)).map(|path| size(&path)).sum()
    }

    #[test]
    #[ignore = "needs nats-server"]
    fn bus_keeps_its_size() {
        let fleet = Fleet::start(2, SETTINGS);
        assert_constant_size(&fleet.target, &fleet.port, || {
            let names = call(&fleet.admin, "$JS.API.STREAM.NAMES", &json!({}));
            let names = names["streams"].as_array().unwrap().iter().map(|name| name.as_str().unwrap());
            println!("TT_RES, the audit records on the bus: {} bytes", fleet.state("TT_RES", "bytes"));
            let streams: u64 = names.filter(|name| *name != "TT_RES").map(|name| fleet.state(name, "bytes")).sum();
            streams + state_bytes(fleet.bus.state.path())
        });
    }

    #[test]
    #[ignore = "needs nats-server"]
    fn sqlite_store_keeps_its_size() {
        let (target, state, port) = (Target::start(2, SETTINGS), tempfile::tempdir().unwrap(), Port::take().unwrap());
        let args = ["run", "--apply", "--every", "1h", "--config", &target.config, "--http", &port.address()];
        let _run = start("run", state.path(), &args, &[]).unwrap();
        eventually!("the first scan", finished_scans(&port), |scans| *scans > 0);
        assert_constant_size(&target, &port, || {
            let file = state.path().join("state.db");
            // The file keeps the size of its busiest moment.
            let (store, length) = (SqliteStore::open_shared(&file).unwrap(), file.metadata().unwrap().len());
            println!("state.db: {length} bytes");
            assert!(length < 1 << 20);
            let buckets = ["scans", "history", "marks", "own", "sightings", "limits"].into_iter();
            let documents = buckets.flat_map(|bucket| RUNTIME.block_on(store.list(bucket, "", None, 1 << 20)).unwrap());
            documents.map(|one| (one.key.len() + one.value.len()) as u64).sum::<u64>() + state_bytes(state.path())
        });
    }
}
