//! Recognising a cluster at another address, and another cluster at the same address.

use serde_json::json;

use super::fixture::subject;
use super::subscription::{Cluster, SUBSCRIPTION, scan};
use crate::protections::cli::{json_lines, outcome};

fn recreate(cluster: &Cluster) {
    cluster.change_events.lock().unwrap()["creationDate"] = json!("2020-01-01T00:00:00.001Z");
}

#[test]
fn history_plan_marks_and_undo_follow_the_cluster_to_another_url() {
    let (first, second) = (Cluster::start(), Cluster::start());
    let (cli, elsewhere) = (first.cli("1d"), ["--from", &second.broker.url()]);
    scan(&cli, -2, &elsewhere);
    assert_eq!(scan(&cli, 0, &["--topic", "shop/orders/t0"])["verdict"], "mark");
    let applied = cli.apply(&elsewhere).exits(0);
    assert_eq!(outcome(&applied, SUBSCRIPTION), "done");
    assert_eq!(scan(&cli, 2, &[])["verdict"], "consume");

    let action = json_lines(&applied)[0]["decision"].take();
    let undo = || cli.run(&["undo", action.as_str().unwrap(), "--by", "ops"]);
    assert!(!undo().err.contains("check --from"));
    recreate(&first);
    assert!(undo().exits(2).err.contains("check --from"));
}

#[test]
fn cluster_with_equal_settings_is_another_cluster_at_any_url() {
    let (first, second) = (Cluster::start(), Cluster::start());
    for other in [&second, &first] {
        let (cli, there) = (first.cli("0s"), ["--from", &other.broker.url()]);
        scan(&cli, -2, &[]);
        assert_eq!(scan(&cli, 0, &[])["verdict"], "consume");
        recreate(other);
        let _ = cli.apply(&there).exits(2);
        assert_eq!(scan(&cli, 0, &there)["verdict"], "keep");
    }
}

#[test]
fn history_and_plan_that_know_only_the_url_carry_over() {
    let (first, second) = (Cluster::start(), Cluster::start());
    let (cli, elsewhere) = (first.cli("0s"), ["--from", &second.broker.url()]);
    let cursors = std::mem::replace(&mut first.change_events.lock().unwrap()["cursors"], json!({}));
    scan(&cli, -2, &[]);
    assert!(cli.plan(&["--topic", &subject(1)])["fingerprint"].is_null());
    first.change_events.lock().unwrap()["cursors"] = cursors;
    let _ = cli.apply(&elsewhere).exits(2);
    assert_eq!(outcome(&cli.apply(&[]), &subject(1)), "done");
    assert_eq!(scan(&cli, 0, &elsewhere)["verdict"], "consume");
}
