//! The bus and the store: every implementation, and behaviour that needs a real NATS server.

mod conformance;
mod delivery;
mod fixture;
mod leases;
mod logins;
mod setup;
mod soak;
