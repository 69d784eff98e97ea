//! The creation of the streams on a real nats-server.

use std::time::Duration;

use trimtab_bus::conformance::quick;
use trimtab_bus::{BusOptions, JetStream, NatsOptions, Role};

use super::fixture::start_nats;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn nats_setup_is_idempotent_and_never_alters_streams() {
    let nats = start_nats("");
    let bus = nats.bus(quick()).await;
    bus.setup().await.expect("repeated setup succeeds");
    bus.verify().await.expect("configuration matches");
    for role in Role::ALL {
        bus.verify_role(role).await.expect("configuration matches");
    }
    // The owner may choose another limit: workers accept it, and setup reports the difference.
    let other = NatsOptions { create: false, ..nats.options(BusOptions { queue_events: 5, ..quick() }) };
    let other = JetStream::connect(other).await.expect("connected");
    other.verify().await.expect("workers accept a different limit");
    let text = other.setup().await.expect_err("differs").to_string();
    assert!(text.contains("TT_REQ") && text.contains("max_msgs is 10000, wanted 5"), "{text}");
    // Correctness depends on `ack_wait`, so workers reject a different value.
    let other =
        NatsOptions { create: false, ..nats.options(BusOptions { ack_wait: Duration::from_secs(77), ..quick() }) };
    let other = JetStream::connect(other).await.expect("connected");
    let text = other.verify_role(Role::Decider).await.expect_err("differs").to_string();
    assert!(
        text.contains("consumer decider of stream TT_CAND") && text.contains("ack_wait is 1s, wanted 77s"),
        "{text}"
    );

    let nats = start_nats("");
    let client = nats.client().await;
    let config = async_nats::jetstream::stream::Config {
        name: "TT_DEC".to_owned(),
        subjects: vec!["trimtab.dec.>".to_owned()],
        ..Default::default()
    };
    client.create_stream(config).await.expect("created");
    let text = JetStream::connect(nats.options(quick())).await.err().expect("refused").to_string();
    for part in ["stream TT_DEC", "retention is Limits, wanted WorkQueue", "max_msgs_per_subject is -1, wanted 1"] {
        assert!(text.contains(part), "{part:?} is not in {text}");
    }
    let info = client.get_stream("TT_DEC").await.expect("exists").get_info().await.expect("exists");
    assert_eq!(info.config.subjects, ["trimtab.dec.>"], "nothing was changed");

    let nats = start_nats("");
    let bare = JetStream::connect(NatsOptions { create: false, ..nats.options(quick()) }).await.expect("connected");
    let text = bare.verify().await.expect_err("the streams are missing").to_string();
    assert!(text.contains("TT_REQ") && text.contains("does not exist"), "{text}");
}
