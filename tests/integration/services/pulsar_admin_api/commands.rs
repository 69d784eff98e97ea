//! The commands and addresses that work with a broker's address, and those that are refused.

use std::path::Path;

use trimtab_tests::ports::Port;
use trimtab_tests::{eventually, http, trimtab};

use super::fixture::{start, start_broker, stored_topics, subject};
use crate::protections::cli::{ANY_SHARE, Cli, Store, outcome};

#[test]
fn commands_that_need_the_metadata_store_are_refused() {
    let (broker, cli) = start(1);
    let file = cli.path("snapshot.jsonl.gz");
    for (args, reason) in [
        (&["plan", "--kind", "orphan"][..], "the list of all ledgers"),
        (&["run", "--apply", "--follow"], "reports no changes"),
        (&["snapshot", "-o", &file], "raw metadata nodes"),
    ] {
        let refused = cli.expect_exit(2, args);
        assert!(refused.err.contains(reason) && refused.err.contains("--from zk://"), "{refused:?}");
    }
    assert_eq!(broker.count_requests("/"), 0);
    assert!(!Path::new(&file).exists());
}

#[test]
fn unreadable_store_address_points_to_the_web_address() {
    let (broker, cli) = (start_broker(0), Cli::new(Store::Sqlite, ""));
    let (host, directory) = (broker.address(), cli.path("metadata"));
    for address in [
        format!("oxia://{host}/broker"),
        format!("pulsar://{host}"),
        format!("rocksdb://{directory}"),
        format!("rocksdb:{directory}"),
    ] {
        let refused = cli.expect_exit(2, &["plan", "--from", &address]);
        assert!(refused.err.contains("--from http://"), "{address}: {refused:?}");
    }
}

#[test]
fn broker_conf_of_an_oxia_cluster_works_with_a_web_address() {
    let (broker, cli) = (start_broker(1), Cli::new(Store::Sqlite, ANY_SHARE));
    let (file, url, store) = (cli.path("broker.conf"), broker.url(), format!("oxia://{}", broker.address()));
    let settings = format!(
        "metadataStoreUrl={store}/broker\nconfigurationMetadataStoreUrl={store}/broker\n\
         bookkeeperMetadataServiceUri=metadata-store:{store}/bookkeeper\n"
    );
    std::fs::write(&file, settings).unwrap();
    let refused = cli.expect_exit(2, &["plan", "--broker-conf", &file]);
    assert!(refused.err.contains("--from http://"), "{refused:?}");

    let source = ["--broker-conf", &file, "--from", &url];
    cli.plan(&source);
    assert_eq!(outcome(&cli.apply(&source).exits(0), &subject(0)), "done");
}

#[test]
fn console_shows_the_plan() {
    let (broker, cli) = start(3);
    let (before, port) = (stored_topics(&broker), Port::take().unwrap());
    let args = ["console", "--config", &cli.config_file(), "--http", &port.address()];
    let console = trimtab::start("console", &cli.state(), &args, &[]).unwrap();
    let get = |path: &str| http::request("GET", &format!("http://{}{path}", port.address()), None, None)?.ok();
    let (plan, _) = eventually!("a plan", (get("/api/v1/plan"), console.tail()), |(plan, _)| plan.is_ok());
    let plan = plan.unwrap().json().unwrap();
    assert!(plan["complete"] == true && plan["total"]["ledgers"] == 9, "{plan}");
    assert!(get("/plan").unwrap().body.contains("t2"));
    get("/").unwrap();
    assert_eq!(stored_topics(&broker), before);
}
