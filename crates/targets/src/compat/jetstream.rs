//! Released names of `jetstream` items that have been renamed.

use trimtab_events::SubscriberCandidate;
use trimtab_target_api::Result;

use crate::jetstream::{
    ActionPhase, ActionTimings, Connector, JetStreamAct, MaxAgeLookup, NatsConnection, PhaseHook, RefusalLookup,
    StreamName, parse_stream_responses,
};

/// The former name of [`NatsConnection`].
#[deprecated(note = "renamed to `NatsConnection`")]
pub type Wire = NatsConnection;

/// The former name of [`Connector`].
#[deprecated(note = "renamed to `Connector`")]
pub type Dial = Connector;

/// The former name of [`RefusalLookup`].
#[deprecated(note = "renamed to `RefusalLookup`")]
pub type Refusal = RefusalLookup;

/// The former name of [`ActionTimings`].
#[deprecated(note = "renamed to `ActionTimings`")]
pub type Times = ActionTimings;

/// The former name of [`ActionPhase`].
#[deprecated(note = "renamed to `ActionPhase`")]
pub type Moment = ActionPhase;

/// The former name of [`PhaseHook`].
#[deprecated(note = "renamed to `PhaseHook`")]
pub type Watch = PhaseHook;

/// The former name of [`MaxAgeLookup`].
#[deprecated(note = "renamed to `MaxAgeLookup`")]
pub type AgesOut = MaxAgeLookup;

/// The former name of [`parse_stream_responses`].
#[deprecated(note = "renamed to `parse_stream_responses`")]
pub fn stream_of_answers(name: &StreamName, stream: &[u8], consumers: &[u8]) -> Result<SubscriberCandidate> {
    parse_stream_responses(name, stream, consumers)
}

impl JetStreamAct {
    /// The former name of [`JetStreamAct::with_phase_hook`].
    #[deprecated(note = "renamed to `with_phase_hook`")]
    pub fn watched(self, hook: PhaseHook) -> JetStreamAct {
        self.with_phase_hook(hook)
    }
}
