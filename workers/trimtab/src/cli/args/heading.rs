//! The headings under which the help lists flags.

pub(super) const SOURCE: &str = "Source";
pub(super) const SCOPE: &str = "Scope";
pub(super) const AUTHENTICATION: &str = "Authentication";
pub(super) const LIMITS: &str = "Limits";
pub(super) const OUTPUT: &str = "Output";
pub(super) const CONFIGURATION: &str = "Configuration";
pub(super) const NETWORK: &str = "Network";
pub(super) const SIGNING: &str = "Signing";
pub(super) const REPAIR: &str = "Repair";
pub(super) const WORKERS: &str = "Recovery workers";
pub(super) const NATS: &str = "NATS connection (to a JetStream target, otherwise to the bus)";
