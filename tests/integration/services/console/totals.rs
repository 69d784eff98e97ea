//! The console shows the same sizes as `trimtab plan`.

use trimtab_runtime::clock::timestamp;
use trimtab_runtime::values::show_bytes;
use trimtab_tests::trimtab::run;

use super::fixture::{Fixture, NOW_MS, data};

#[tokio::test(flavor = "multi_thread")]
async fn totals_equal_the_command_line_and_follow_the_selection() {
    let state = tempfile::tempdir().unwrap();
    let [snapshot, policies] =
        ["metadata-small.jsonl.gz", "topic-policies.json"].map(|name| data(name).display().to_string());
    let now = timestamp(NOW_MS).to_string();
    let args = ["plan", "--snapshot", &snapshot, "--topic-policies", &policies, "--now", &now, "--output", "json"];
    let expected = run(state.path(), &args).json();
    let fixture = Fixture::start().await;
    let plan = fixture.plan().await;
    assert_eq!([&plan["storage"], &plan["selected_storage"]], [&expected["storage"]; 2]);
    assert_eq!(plan["scanned_bytes"], expected["accounting"]["scanned_bytes"]);
    assert_eq!(plan["seen_bytes"], expected["totals"]["bytes"]);
    let on_bookies = plan["storage"]["bookie"]["bytes"].as_i64().unwrap();
    let overview = fixture.get("/").await.body;
    let scanned = format!("{} (one replica)", show_bytes(plan["scanned_bytes"].as_i64().unwrap()));
    for text in [&scanned, &format!("at least {}", show_bytes(on_bookies)), "<code>trimtab disk</code>"] {
        assert!(overview.contains(text), "{text}: {overview}");
    }

    let largest = fixture.get("/api/v1/plan/items?acts=true").await.json()["items"][0]["id"].to_string();
    let item = fixture.get(&format!("/api/v1/plan/items/{largest}")).await.json();
    let figures = item["full"]["reasons"].as_array().unwrap().last().unwrap();
    let rest = on_bookies - figures["inputs"]["bookie_bytes"].as_str().unwrap().parse::<i64>().unwrap();
    assert_ne!(show_bytes(rest), show_bytes(on_bookies));
    let mut fields = vec![("plan", plan["id"].as_str().unwrap()), ("shown", &largest)];
    fixture.post("/plan/choose", &fields).await;
    let changed = fixture.plan().await;
    assert_eq!(changed["storage"], plan["storage"]);
    assert_eq!(changed["selected_storage"]["bookie"]["bytes"], rest);
    let approval = fixture.get("/plan/approve").await.body;
    assert!(approval.contains(&format!("at least {}", show_bytes(rest))), "{approval}");

    fields.push(("ticked", &largest));
    fixture.post("/plan/choose", &fields).await;
    assert_eq!(fixture.plan().await["selected_storage"], plan["storage"]);
}
