//! `run --apply`.

use super::fixture::Terminal;
use crate::protections::cli::{Cli, Store};
use crate::protections::nats::{PURGE, config_with_rule, start_server};

#[test]
#[ignore = "needs nats-server"]
fn executed_action_is_named_and_no_longer_reclaimable() {
    let (server, account) = start_server();
    account.seed_stream("AUDIT", &[]);
    let cli = Cli::new(Store::Sqlite, &config_with_rule(&server, PURGE));
    cli.plan_until_due(1, &[]);
    let out = Terminal::new().run(&format!("run --apply --config {}", cli.config_file()), Some("80")).exits(0).out;
    let purged = format!("Purged jetstream://$G/AUDIT: up to {} message", 5 - account.messages("AUDIT"));
    assert!(out.starts_with(&purged) && !out.contains("reclaimable"), "{out}");
}
