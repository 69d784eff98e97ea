//! What a scan remembers of a paused JetStream consumer.

use std::time::Duration;

use serde_json::json;
use trimtab_tests::eventually;

use crate::protections::cli::{Cli, Store, verdict};
use crate::protections::nats::{CONSUME, RUNTIME, config_with_rule, start_server};

#[test]
#[ignore = "needs nats-server"]
fn pause_of_a_killed_executor_keeps_idle_time_and_mark_and_a_longer_one_ends_them() {
    let (server, account) = start_server();
    ["own", "user"].iter().for_each(|stream| account.seed_stream(stream, &["c"]));
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, &CONSUME.replace("\"0s\"", "\"1h\"")));
    cli.plan(&["--remember"]);
    trimtab_tests::time::let_pass(Duration::from_secs(2));
    let scan = || {
        cli.succeed(&["run", "--apply"]);
        cli.list_stored("marked")
    };
    eventually!("both are marked", scan(), |marked| marked.len() == 2);
    let client = RUNTIME.block_on(async_nats::connect(server.url())).unwrap();
    for (name, seconds) in [("own", 30), ("user", 3600)] {
        let body = json!({ "pause_until": jiff::Timestamp::now() + Duration::from_secs(seconds) }).to_string();
        RUNTIME.block_on(client.request(format!("$JS.API.CONSUMER.PAUSE.{name}.c"), body.into())).unwrap();
    }
    let marked = scan();
    let [own, user] = ["own", "user"].map(|name| {
        account.call_api(&format!("CONSUMER.PAUSE.{name}.c"));
        format!("jetstream://$G/{name}?subscription=c")
    });
    let plan = cli.plan(&["--explain"]);
    assert_eq!([verdict(&plan, &own), verdict(&plan, &user)], [("keep", "grace"), ("keep", "activity")]);
    assert_eq!(marked, [own].into());
}
