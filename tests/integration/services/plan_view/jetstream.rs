//! The command line and the console show the same losses for a real server.

use trimtab_tests::browser::{Driver, SessionOptions};
use trimtab_tests::trimtab::spawn;

use super::shell::{fitting, losses};
use crate::protections::cli::{Cli, Store};
use crate::protections::console::Console;
use crate::protections::nats::{CONSUME, PURGE, RUNTIME, start_server, target_config};

const REVERSING: char = '\u{202e}';

#[test]
#[ignore = "needs nats-server and Chromium"]
fn console_shows_the_losses_and_warnings_of_the_plan() {
    let (server, account) = start_server();
    account.seed_stream("ORDERS", &["old"]);
    account.seed_stream(&format!("LOG{REVERSING}S"), &[]);
    account.seed_stream("KEPT", &[]);
    let rules = format!("[[rules]]\nmatch = ['$G/ORDERS']\n{CONSUME}[[rules]]\nmatch = ['$G/LOG*']\n{PURGE}");
    let cli = Cli::new(Store::Sqlite, &(target_config(&server) + &rules));
    cli.protect("jetstream://$G/ORDRES");
    cli.plan_until_due(2, &[]);
    let run = |args: &[&str]| spawn(&cli.state(), args, &[("COLUMNS", "80")]).wait().exits(0);
    let (planned, shown) = (run(&["plan", "--config", &cli.config_file()]), run(&["show", &cli.path("plan.json")]));
    insta::assert_snapshot!("jetstream", fitting(shown.out.split("\nThe plan has the digest").next().unwrap()));
    assert!(losses(&planned.out) == losses(&shown.out) && shown.err.contains("ORDRES"), "{planned:?}");

    let console = Console::start(&cli, &["console", "--apply"]);
    RUNTIME.block_on(async {
        let driver = Driver::start().await.unwrap();
        let phone = SessionOptions { dark: false, width: 375, height: 800, no_script: false };
        let session = driver.open(phone).await.unwrap();
        session.navigate(&console.url("/plan/approve")).await.unwrap();
        let section = session.run("return document.querySelector('#losses:has(~ form)').innerText").await.unwrap();
        assert_eq!(losses(&section.as_str().unwrap().replace('\n', " ")), losses(&planned.out));
        let discards = session.run("return document.querySelector('[data-label=Discards]').innerText").await.unwrap();
        assert_eq!(discards, "5");
        let page = session.text().await.unwrap();
        assert!(page.contains("ORDRES") && page.contains("$G/KEPT") && !page.contains(REVERSING), "{page}");
        session.click("button.main").await.unwrap();
        let dialog = session.answer_dialog(false).await.unwrap();
        assert!(losses(&dialog) == losses(&planned.out) && dialog.contains("ORDRES"), "{dialog}");

        session.navigate(&console.url("/marks")).await.unwrap();
        session.send_keys("input[name=subject][required]", "other://[\n").await.unwrap();
        session.wait_for_text("other://[").await.unwrap();
        let script = "const page = document.documentElement; \
            return [document.querySelector('input[required]').value, page.scrollWidth - page.clientWidth]";
        assert_eq!(session.run(script).await.unwrap(), serde_json::json!(["other://[", 0]));
        session.close().await.unwrap();
    });
    console.exclude_first_action();
    let page = console.get("/plan/approve").body;
    assert!(page.contains("Up to 5 unacknowledged") != page.contains("This plan purges"), "{page}");
}
