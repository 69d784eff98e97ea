//! The part of Pulsar's binary protocol that subscription actions need: connect, look up, subscribe, acknowledge, read
//! the position, seek, unsubscribe and close. No messages are requested or received.
//!
//! Sources: `PulsarApi.proto` of Pulsar 4.2, and bytes recorded from its broker. The `pulsar` crate is not used,
//! because it needs `protoc` to build and its consumers request messages as soon as they connect.

mod address;
mod connection;
mod error;
mod frame;
mod login;
mod proto;
#[cfg(test)]
mod recorded_tests;
mod task;

pub use crate::tls::TlsOptions;
pub use address::BrokerAddress;
pub use connection::{Attach, Attachment, Connection, ConnectionOptions, LastMessage, Owner};
pub use error::{Disturbance, Refusal, WireError};
pub use frame::{Frame, FrameError, MAX_FRAME, encode};
pub(crate) use login::Login;
pub use proto::*;
