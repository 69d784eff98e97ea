//! Kafka 2.8 in ZooKeeper mode, compared with a twin that the broker recovers itself.

use std::fs;

use trimtab_tests::eventually;
use trimtab_tests::java::JavaClient;
use trimtab_tests::kafka::{KafkaRig, Release, ZooKeeper, copy};

use super::{count, recover, segments};

const TOPICS: [&str; 5] = ["torn", "plain", "idempotent", "transactional", "preallocated"];
/// What the broker logs for each segment that it recovers.
const RECOVERING: &str = "Recovering unflushed segment";

/// The count and checksum of each topic's records, and last of the committed transactional records.
fn read_all(client: &mut JavaClient) -> Vec<String> {
    let mut reads = TOPICS.map(|topic| format!("read {topic} uncommitted")).to_vec();
    reads.push("read transactional committed".to_owned());
    client.run_all(reads.iter().map(String::as_str)).unwrap()
}

#[test]
#[ignore = "needs Kafka 2.8"]
fn kafka_2_8_skips_recovery_and_serves_the_same_records_as_its_twin() {
    let zookeeper = ZooKeeper::start().unwrap();
    let broker = || KafkaRig::stock(Release::V2_8).role(zookeeper.broker_role());
    let mut rig = broker().start().unwrap();
    let mut client = rig.client().unwrap();
    for topic in TOPICS {
        // Small segments give each partition several.
        client.run(&format!("create {topic} 1 segment.bytes=24576 preallocate={}", topic == "preallocated")).unwrap();
    }
    for command in [
        "fill torn 1 none 100000 400 4096 1",
        "fill plain 1 none 100000 400 4096 2",
        "fill idempotent 1 idempotent 100000 400 4096 3",
        "fill preallocated 1 none 100000 400 4096 4",
        // Committed and aborted transactions, then one that stays open.
        "transactions transactional 1 160000 400 4096 5 false",
        "begin open",
        "send open transactional 0 50",
    ] {
        client.run(command).unwrap();
    }
    let before = read_all(&mut client);
    rig.kill9().unwrap();

    let segments_of = |topic: &str| segments(&rig.log_dir().join(format!("{topic}-0")));
    assert!(TOPICS.iter().all(|topic| segments_of(topic).len() >= 3));
    assert_eq!(fs::metadata(segments_of("preallocated").pop().unwrap()).unwrap().len(), 24576);
    let tail = fs::File::options().write(true).open(segments_of("torn").pop().unwrap()).unwrap();
    tail.set_len(tail.metadata().unwrap().len() - 7).unwrap();
    let twin_dir = tempfile::tempdir().unwrap();
    let twin_logs = twin_dir.path().join("logs");
    copy(rig.log_dir(), &twin_logs).unwrap();

    let ended = recover(&["--properties", rig.properties().to_str().unwrap(), "--output", "json"]).exits(0);

    eventually!("the killed broker's session expires", zookeeper.has_broker().unwrap(), |registered| !registered);
    let mut twin = broker().log_dirs(&[&twin_logs]).start().unwrap();
    assert!(twin.log_text().unwrap().contains(RECOVERING));
    let from_twin = read_all(&mut twin.client().unwrap());
    twin.stop().unwrap();

    rig.start().unwrap();
    let log = rig.log_text().unwrap();
    assert!(log.contains("Skipping recovery") && !log.contains(RECOVERING), "{log}");
    let after = read_all(&mut client);
    assert_eq!(after, from_twin);
    assert_eq!(after[1..5], before[1..5], "the undamaged topics");
    let lost = count(&before[0]) - count(&after[0]);
    assert!((1..=20).contains(&lost), "{lost} records are lost, but only one batch was torn");

    client.run("commit open").unwrap();
    let committed = count(&after[5]) + 50;
    eventually!("the open transaction commits", client.run("read transactional committed").unwrap(), |read| {
        count(read) == committed
    });

    assert_eq!(ended.out.lines().chain(ended.err.lines()).find(|line| line.contains("stray")), None);
    let report = ended.json();
    let partitions = report["dirs"][0]["partitions"].as_array().unwrap();
    let cut: Vec<_> = partitions.iter().filter(|p| p["cuts"][0].is_object()).map(|p| &p["folder"]).collect();
    assert_eq!(cut, ["torn-0"], "preallocated zeros are not lost data");
}
