//! Hedwig with its metadata in ZooKeeper. Scans read the metadata directly. An action attaches to an offline subscriber
//! and advances its consume pointer.
//!
//! Formats and protocol follow Hedwig 4.3.2, the last release.

mod act;
pub mod client;
mod effect;
mod inventory;
pub mod proto;
mod scope;
mod snapshot;
mod tls;
mod topic;
mod walk;
pub mod wire;
pub mod znodes;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::hedwig::{Collection, Ending, First, Hubs, collection};
pub use act::{ActOptions, HedwigAct, Move, Outcome, Visit};
pub use client::{AttachError, Attached, ConsumeResult, FirstDelivery, HubClient, HubOptions};
pub use inventory::{HedwigInventory, Release};
pub use scope::check_scope;
pub use snapshot::HedwigSnapshot;
pub use tls::Trust;
pub use topic::{Ledgers, Owner, Settings, Topic, TopicSubscriber};
pub use znodes::HubAddress;

#[cfg(test)]
fn hex(text: &str) -> Vec<u8> {
    hex::decode(text.replace(' ', "")).unwrap()
}
