//! Actions on subscriptions of a real Pulsar cluster. Exactly the decided entries are acknowledged, and a consumer that
//! is connected, or reconnects at any step, loses nothing.

mod boundaries;
mod client;
mod connection;
mod fixture;
mod loaded_cursors;
mod online;
mod scenario;
mod together;
mod undo;
