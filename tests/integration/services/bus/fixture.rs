//! A nats-server for one test, and options for its bus.

use std::sync::Arc;

use trimtab_bus::conformance::quick;
use trimtab_bus::{BusOptions, JetStream, NatsOptions, Role};
use trimtab_tests::eventually::LIMIT;
use trimtab_tests::nats;

/// Options with which a stall causes no redelivery and fails no publish.
pub(super) fn patient() -> BusOptions {
    BusOptions { ack_wait: LIMIT * 5, full_wait: LIMIT, ..quick() }
}

/// A server for one test.
pub(super) struct Nats(pub(super) nats::NatsRig);

/// Starts a server with the stock sync interval and this additional configuration.
pub(super) fn start_nats(more: &str) -> Nats {
    Nats(nats::NatsRig::builder().sync_interval("2m").extra_config(more).start().expect("nats-server"))
}

impl Nats {
    pub(super) fn kill(&mut self) {
        self.0.kill9(0).expect("killed");
    }

    pub(super) fn start_again(&mut self) {
        self.0.start(0).expect("started");
    }

    pub(super) fn url(&self) -> String {
        self.0.url()
    }

    pub(super) async fn consumer(&self, stream: &str, name: &str) -> async_nats::jetstream::consumer::Info {
        let stream = self.client().await.get_stream(stream).await.expect("the stream");
        stream.consumer_info(name).await.expect("the consumer")
    }

    pub(super) fn options(&self, bus: BusOptions) -> NatsOptions {
        NatsOptions { servers: vec![self.url()], bus, create: true, ..NatsOptions::default() }
    }

    pub(super) async fn bus(&self, bus: BusOptions) -> Arc<JetStream> {
        Arc::new(JetStream::connect(self.options(bus)).await.expect("connected"))
    }

    pub(super) async fn client(&self) -> async_nats::jetstream::Context {
        async_nats::jetstream::new(async_nats::connect(self.url()).await.expect("connected"))
    }
}

pub(super) fn raw_subject(role: Role, number: u32) -> String {
    match role {
        Role::Scanner => "trimtab.req.t".to_owned(),
        Role::Decider => "trimtab.cand.t.ledger.0".to_owned(),
        Role::Executor => format!("trimtab.dec.t.trim.0.raw{number}"),
        Role::Audit => "trimtab.res.t.done".to_owned(),
        Role::Recovery => format!("trimtab.job.t.0.raw{number}"),
        Role::Finisher => "trimtab.rep.t.verified".to_owned(),
    }
}
