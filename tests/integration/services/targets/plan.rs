//! `plan` and a dry run for real JetStream servers that have the same stream names, one of which is down.

use std::path::Path;

use serde_json::{Value, json};
use trimtab_runtime::values::show_bytes;
use trimtab_tests::streams::{StreamServer, let_messages_expire};

use super::Setup;

/// The words of the table row that starts with `name`.
fn row(output: &str, name: &str) -> String {
    let (_, table) = output.split_once("== All targets ==").unwrap_or_else(|| panic!("no table: {output}"));
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "));
    rows.find(|row| row.starts_with(name)).unwrap_or_else(|| panic!("no row {name}: {output}"))
}

fn read_json(file: &str) -> Value {
    serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap()
}

#[test]
#[ignore = "needs nats-server"]
fn plans_are_summed_and_a_target_that_is_down_is_unknown() {
    let [mut east, west, mut down] = [3, 3, 1].map(StreamServer::start);
    let setup =
        Setup::new(&[east.section("east", &[0, 1]), west.section("west", &[1]), down.section("down", &[0])].concat());
    let file = |name: &str| setup.folder.path().join(name).display().to_string();
    let_messages_expire();

    let all = setup.run(&["plan", "-o", &file("plan.json"), "--detailed-exitcode", "--remember"]).exits(5);
    assert!(!all.err.contains("not added to the history") && !all.out.contains("partial"), "{all:?}");
    let stream_bytes = read_json(&file("plan.down.json"))["items"][0]["decision"]["bytes"].as_i64().unwrap();
    assert_eq!(row(&all.out, "Total"), format!("Total 4 {}", show_bytes(4 * stream_bytes)));
    assert!(!Path::new(&file("plan.json")).exists());

    down.rig.stop(0).unwrap();
    let partial = setup.run(&["plan", "-o", &file("plan.json")]).exits(4);
    assert_eq!(row(&partial.out, "east"), format!("east 2 {}", show_bytes(2 * stream_bytes)));
    assert!(row(&partial.out, "down").starts_with("down unknown unknown connect to NATS"), "{partial:?}");
    assert_eq!(row(&partial.out, "Total"), format!("Total 3 {} partial: see down", show_bytes(3 * stream_bytes)));
    assert!(["east", "west"].iter().all(|name| partial.out.contains(&format!("== Target {name} =="))), "{partial:?}");
    assert!(!Path::new(&file("plan.down.json")).exists() && partial.err.contains("renamed"), "{partial:?}");
    assert_eq!(read_json(&file("plan.down.json.old"))["target"], "down");

    let document = setup.run(&["plan", "--output", "json"]).exits(4).json();
    let total = json!({ "proposed": { "acts": 3, "ledgers": 0, "bytes": 3 * stream_bytes }, "partial": ["down"] });
    assert_eq!(document["total"], total);
    let [failed, first, second] = document["targets"].as_array().unwrap().as_slice() else { panic!("{document}") };
    assert!(failed["target"] == "down" && failed["error"].is_string() && failed["plan"].is_null(), "{failed}");
    assert_eq!([&first["plan"]["target"], &second["plan"]["target"]], ["east", "west"]);
    assert_eq!(second["plan"]["items"][0]["subject"], "jetstream://$G/S1");

    let dry_run = setup.run(&["run"]).exits(4);
    assert_eq!(row(&dry_run.out, "Total"), row(&partial.out, "Total"));
    let lines = setup.run(&["run", "--output", "json"]).exits(4).out;
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!((lines.len(), &lines[3]["total"]), (4, &total));

    let scoped = setup.run(&["plan", "--topic", "jetstream://$G/S1", "--target", "east", "--target", "west"]).exits(0);
    assert!(row(&scoped.out, "Total").starts_with("Total 2 "), "{scoped:?}");
    let single = setup.run(&["plan", "--target", "west", "--output", "json"]).exits(0).json();
    assert!(single["target"] == "west" && single["targets"].is_null(), "{single}");
    let (url, snapshot) = (east.rig.url(), file("snapshot.jsonl"));
    for refused in [["--from", &url], ["--snapshot", &snapshot], ["--topic", "persistent://a/b/c"], ["-o", &file("")]] {
        let _ = setup.run(&[&["plan"], &refused[..]].concat()).exits(2);
    }
    assert_eq!((east.purged(), west.purged()), (vec![], vec![]));

    // The printed command applies the plan of one target.
    let commands: Vec<_> = partial.out.lines().filter_map(|line| line.split_once("  trimtab ")).collect();
    assert_eq!(commands.len(), 2, "{partial:?}");
    let words: Vec<_> = commands[1].1.split(' ').collect();
    let applied = std::process::Command::new(trimtab_tests::trimtab::binary()).args(words).output().unwrap();
    assert!(applied.status.success(), "{applied:?}");
    assert_eq!((east.purged(), west.purged()), (vec![], vec![1]));

    east.rig.stop(0).unwrap();
    let none = setup.run(&["plan", "--target", "east", "--target", "down"]).exits(1);
    assert_eq!(row(&none.out, "Total"), "Total unknown unknown partial: see down, east");
}

#[test]
fn a_scope_selects_the_targets_of_its_system() {
    let setup =
        Setup::new("targets.a.system = 'jetstream'\ntargets.b.system = 'jetstream'\ntargets.c.system = 'pulsar'");
    // No target has an address, so each selected one fails without a connection.
    let document = setup.run(&["plan", "--explain", "jetstream://$G/S1", "--output", "json"]).exits(1).json();
    assert_eq!(document["total"], json!({ "proposed": null, "partial": ["a", "b"] }));
}
