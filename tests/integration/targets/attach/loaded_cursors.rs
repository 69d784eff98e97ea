//! Subscriptions whose position is in a cursor ledger. Only the broker knows such a position, and it is queried only if
//! the topic is already loaded.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use futures::future::{BoxFuture, FutureExt};
use trimtab_events::{Candidate, Evidence, LedgerCandidate, Loaded, Log, SubscriberCandidate};
use trimtab_targets::pulsar::wire::{AckType, SubType};
use trimtab_targets::pulsar::{
    Admin, AdminOptions, AskBrokers, BrokerCursor, PulsarInventory, Settings, TopicName, TopicPolicies,
};
use trimtab_targets::{Connection, Inventory, RateLimiter, TargetError, Zk, ZkOptions};
use trimtab_tests::eventually;
use trimtab_tests::pulsar::PulsarRig;

use super::fixture::Fixture;

struct RecordingAdmin {
    admin: Admin,
    recorded: Mutex<Vec<LedgerCandidate>>,
    asked: Mutex<Vec<String>>,
}

impl AskBrokers for RecordingAdmin {
    fn topic_policies<'a>(&'a self, name: &'a TopicName) -> BoxFuture<'a, Result<TopicPolicies, TargetError>> {
        self.admin.topic_policies(name).boxed()
    }

    fn standing<'a>(
        &'a self,
        name: &'a TopicName,
    ) -> BoxFuture<'a, Result<HashMap<String, BrokerCursor>, TargetError>> {
        assert!(
            self.recorded.lock().unwrap().iter().any(|topic| topic.subject == name.subject()),
            "the evidence must be recorded before the broker is queried"
        );
        self.asked.lock().unwrap().push(name.subject());
        self.admin.read_cursors(name).boxed()
    }

    fn record<'a>(&'a self, evidence: &'a [LedgerCandidate]) -> BoxFuture<'a, Result<(), TargetError>> {
        self.recorded.lock().unwrap().extend_from_slice(evidence);
        futures::future::ready(Ok(())).boxed()
    }

    fn loaded<'a>(&'a self, _: &'a str, _: &'a [String]) -> BoxFuture<'a, Result<(), TargetError>> {
        futures::future::ready(Ok(())).boxed()
    }

    fn admin(&self) -> Option<&Admin> {
        Some(&self.admin)
    }
}

fn inventory(fixture: &Fixture, ask: Option<Arc<RecordingAdmin>>) -> PulsarInventory {
    let connection = Connection::parse(&format!("zk://{}", fixture.rig.zk())).unwrap();
    let pace = Arc::new(RateLimiter::new(0.0).unwrap());
    let zk = fixture.runtime.block_on(Zk::connect(connection, ZkOptions::default(), pace)).unwrap();
    PulsarInventory::new(zk, Settings::default(), ask.map(|ask| ask as Arc<dyn AskBrokers>))
}

fn observe(fixture: &Fixture, inventory: &PulsarInventory, topic: &str) -> SubscriberCandidate {
    let subject = format!("persistent://{topic}?subscription=s");
    match fixture.runtime.block_on(inventory.observe(&subject)).unwrap() {
        Some(Candidate::Subscriber(log)) => *log,
        other => panic!("{other:?}"),
    }
}

fn progress(candidate: &SubscriberCandidate) -> &str {
    let found = candidate.subscribers.iter().find(|found| found.name == "s").unwrap();
    found.progress.present().unwrap_or_else(|| panic!("{found:?}"))
}

pub(crate) fn broker_reports_loaded_cursor_positions(rig: &Arc<PulsarRig>) {
    let fixture = Fixture::new(rig, "l");
    let topic = "acme/l/t";
    let entries = fixture.create_topic(topic, "s", 25);
    let admin = Admin::new(AdminOptions { urls: vec![rig.web()], ..AdminOptions::default() }).unwrap();
    let recorder = Arc::new(RecordingAdmin { admin, recorded: Mutex::default(), asked: Mutex::default() });
    let (metadata_only, asking) = (inventory(&fixture, None), inventory(&fixture, Some(recorder.clone())));
    // The topic is unloaded, so the cursor node is current and no broker is queried.
    let idle = observe(&fixture, &asking, topic);
    assert!(recorder.asked.lock().unwrap().is_empty() && !fixture.is_loaded(topic));
    assert_eq!(progress(&idle), progress(&observe(&fixture, &metadata_only, topic)));

    // A producer keeps the topic loaded, and the first acknowledgement moves the position into a cursor ledger.
    let mut producer = fixture.rest.producer(topic);
    producer.send();
    let mut consumer = fixture.rest.consumer(topic, "s", SubType::Shared).unwrap();
    fixture.rest.receive(&mut consumer);
    consumer.acknowledge(AckType::Individual, &[&entries[..4], &[entries[7], entries[8], entries[12]]].concat());
    consumer.close();
    eventually!("a cursor ledger", fixture.cursor(topic, "s").unwrap().info, |info| info.lower_bound());
    fixture.rest.await_stored_acks(topic);
    let hidden = observe(&fixture, &metadata_only, topic);
    let why = hidden.subscribers[0].progress.unknown().unwrap();
    assert!(why.contains("--ask-brokers"), "{why}");
    let reported = observe(&fixture, &asking, topic);
    let Log::Pulsar(log) = &reported.log else { panic!("{reported:?}") };
    let cursor = &log.cursors.present().unwrap()[0];
    assert_eq!((cursor.mark_delete.present(), cursor.lower_bound), (Some(&entries[3]), false));
    assert_eq!(reported.subscribers[0].connected, Evidence::Present(0));
    assert!(reported.subscribers[0].alive_ms > 0, "{reported:?}");
    let at_first = progress(&reported).to_owned();
    assert_ne!(at_first, progress(&idle));
    assert_eq!(progress(&observe(&fixture, &asking, topic)), at_first, "the progress must not change without activity");
    // The metadata that the query could have overwritten was recorded first.
    let recorded = recorder.recorded.lock().unwrap().clone();
    let has_lower_bound =
        |topic: &LedgerCandidate| topic.cursors.present().is_some_and(|cursors| cursors[0].lower_bound);
    assert!(recorded.iter().any(has_lower_bound), "{recorded:?}");

    // A consumer connects but consumes nothing.
    let consumer = fixture.rest.consumer(topic, "s", SubType::Shared).unwrap();
    let online = observe(&fixture, &asking, topic);
    assert_eq!(online.subscribers[0].connected, Evidence::Present(1));
    assert_ne!(progress(&online), at_first);
    // A split without an unload renews the bundle's lock, and the topic stays loaded.
    fixture.rest.split_bundle(topic);
    assert_eq!(observe(&fixture, &asking, topic).subscribers[0].connected, Evidence::Present(1));
    let Log::Pulsar(log) = observe(&fixture, &metadata_only, topic).log else { panic!() };
    assert!(matches!(&log.loaded, Loaded::Unknown { why } if why.contains("--ask-brokers")), "{log:?}");
    consumer.close();
    // A consumer acknowledges 1 message in the middle of the backlog.
    let mut consumer = fixture.rest.consumer(topic, "s", SubType::Shared).unwrap();
    fixture.rest.receive(&mut consumer);
    consumer.acknowledge(AckType::Individual, &[entries[20]]);
    consumer.close();
    let moved = progress(&observe(&fixture, &asking, topic)).to_owned();
    assert_ne!(moved, at_first);
    // After the unload the cursor node yields the same progress, so the unload does not count as activity.
    producer.close();
    fixture.rest.unload(topic);
    assert_eq!(progress(&observe(&fixture, &metadata_only, topic)), moved);
    let asked = recorder.asked.lock().unwrap().len();
    assert_eq!(progress(&observe(&fixture, &asking, topic)), moved);
    assert_eq!(recorder.asked.lock().unwrap().len(), asked);
    assert!(!fixture.is_loaded(topic));
}
