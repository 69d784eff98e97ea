//! Pulsar's binary protocol and credentials. They are outside `pulsar` because `outgoing` sends requests with them.

pub mod auth;
pub mod wire;
