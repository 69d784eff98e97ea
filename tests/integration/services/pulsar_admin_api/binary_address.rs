//! A cluster of which only the web address is reachable, as behind a proxy.

use super::fixture::{stored_topics, topic};
use super::subscription::{Cluster, SUBSCRIPTION, scan};
use crate::protections::cli::outcome;

#[test]
fn doctor_and_apply_name_the_key_and_load_nothing() {
    let cluster = Cluster::start();
    let (cli, before) = (cluster.cli("0s"), stored_topics(&cluster.broker));
    scan(&cli, -2, &[]);
    scan(&cli, 0, &["--topic", &topic(0)]);
    let applied = cli.apply(&[]);
    assert_eq!(outcome(&applied, SUBSCRIPTION), "failed", "{applied:?}");
    for ended in [applied, cli.run(&["doctor"])] {
        assert!(ended.out.contains(&cluster.binary.address()) && ended.out.contains("pulsar.service"), "{ended:?}");
    }
    assert_eq!(stored_topics(&cluster.broker), before);
}
