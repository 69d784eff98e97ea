//! NATS JetStream streams and consumers, in one or more accounts. Scans and actions use the JetStream API
//! (`$JS.API.…`).
//!
//! Formats and behaviour follow nats-server 2.15.3. The `act` module describes the checks that the server leaves to its
//! clients.

mod account;
mod act;
mod admin;
mod api;
mod causes;
mod copies;
mod fingerprint;
mod freed;
#[doc(hidden)]
pub mod internal;
mod inventory;
mod names;
mod options;
mod purge;
mod readers;
mod release;
mod responses;
mod scope;
mod sharers;
mod sweep;
mod unanswered;
mod undo;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::jetstream::{AgesOut, Dial, Moment, Refusal, Times, Watch, Wire, stream_of_answers};
pub use account::Account;
pub use act::{ActionPhase, ActionTimings, JetStreamAct, PhaseHook};
pub use api::{Connector, NatsConnection, RefusalLookup};
pub use inventory::{JetStreamInventory, MaxAgeLookup, parse_stream_responses};
pub use names::StreamName;
pub use scope::check_scope;
