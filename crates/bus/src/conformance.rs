//! Conformance suites for [`Bus`] and [`Store`]: the behaviour that a worker can rely on with any implementation.
//!
//! A failed check panics. All timing uses `tokio::time`, so the in-process bus passes instantly on a paused clock.

mod bus;
mod store;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use trimtab_events::Event;

use crate::{Bus, BusOptions, Role, Store};

pub use bus::BUS_CHECKS;
pub use store::STORE_CHECKS;

/// Creates the buses under test.
pub trait BusRig: Send + Sync {
    /// Creates an empty bus with these options.
    fn fresh(&self, options: BusOptions) -> BoxFuture<'_, BusUnderTest>;
}

/// A bus, and a way to queue bytes that [`Bus::publish`] would reject.
pub struct BusUnderTest {
    /// The bus.
    pub bus: Arc<dyn Bus>,
    /// Queues bytes for a role.
    pub inject: Box<dyn Fn(Role, Vec<u8>) -> BoxFuture<'static, ()> + Send + Sync>,
}

/// Creates the stores under test.
pub trait StoreRig: Send + Sync {
    /// Creates an empty store.
    fn fresh(&self) -> BoxFuture<'_, Arc<dyn Store>>;
}

/// A named bus check.
pub type BusCheck = (&'static str, for<'a> fn(&'a dyn BusRig) -> BoxFuture<'a, ()>);

/// A named store check.
pub type StoreCheck = (&'static str, for<'a> fn(&'a dyn StoreRig) -> BoxFuture<'a, ()>);

/// Runs all bus checks in sequence, each on a new bus.
pub async fn bus(rig: &dyn BusRig) {
    for (name, check) in BUS_CHECKS {
        // The test harness shows this only if a check fails.
        eprintln!("bus check: {name}");
        check(rig).await;
    }
}

/// Runs all store checks in sequence, each on a new store.
pub async fn store(rig: &dyn StoreRig) {
    for (name, check) in STORE_CHECKS {
        eprintln!("store check: {name}");
        check(rig).await;
    }
}

/// The default options of the checks: short timeouts and few deliveries.
pub fn quick() -> BusOptions {
    BusOptions {
        ack_wait: Duration::from_secs(1),
        max_deliver: 3,
        full_wait: Duration::from_secs(20),
        ..BusOptions::default()
    }
}

/// A test event for `role` with arbitrary data. Its target, and therefore its lane, is `t`.
pub fn event(role: Role, id: &str, subject: &str) -> Event {
    let (kind, action) = match role {
        Role::Scanner => ("dev.trimtab.scan.request.v1", "request"),
        Role::Decider => ("dev.trimtab.candidate.ledger.v1", "ledger"),
        Role::Executor => ("dev.trimtab.decision.v1", "trim"),
        Role::Audit => ("dev.trimtab.outcome.v1", "done"),
        Role::Recovery => ("dev.trimtab.recovery.segment.v1", "segment"),
        Role::Finisher => ("dev.trimtab.recovery.report.v1", "verified"),
    };
    let of = serde_json::to_string(subject).expect("JSON");
    let data = format!("{{\"of\": {of},\n  \"kept\":\t1.50, \"as\":\"\\u00e9 \u{e9} \\/\"}}");
    Event {
        specversion: "1.0".into(),
        id: id.to_owned(),
        source: "/trimtab/test/1".to_owned(),
        kind: kind.into(),
        subject: format!("t/{subject}"),
        time: "2026-11-29T00:00:00Z".parse().expect("a time"),
        datacontenttype: "application/json".into(),
        dataschema: "schemas/none.json".into(),
        target: "t".to_owned(),
        action: action.to_owned(),
        key: trimtab_events::key_of("t", subject),
        traceparent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".to_owned()),
        tracestate: Some("a=1,b=2".to_owned()),
        signer: Some("UA".to_owned()),
        signature: Some("c2ln".to_owned()),
        proof: Some("cHJvb2Y=".to_owned()),
        data: serde_json::value::RawValue::from_string(data).expect("JSON").into(),
    }
}
