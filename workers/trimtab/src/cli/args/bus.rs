//! The flags for the event bus and the HTTP server.

use std::net::SocketAddr;

use clap::Args;

use super::heading::NETWORK;
use super::override_with;
use crate::config::ProcessConfig;

/// The addresses of the event bus and the HTTP server.
#[derive(Debug, Default, Args)]
pub struct BusArgs {
    /// NATS servers for the event bus and the shared state, or `spawn` to start a private nats-server
    #[arg(long, global = true, value_name = "URL", help_heading = NETWORK)]
    pub nats: Option<String>,
    /// Serve health checks, metrics and webhooks on this address, such as 127.0.0.1:8222
    #[arg(long, global = true, value_name = "ADDRESS", help_heading = NETWORK)]
    pub http: Option<SocketAddr>,
}

impl BusArgs {
    pub(crate) fn apply(&self, config: &mut ProcessConfig) {
        config.override_bus(self.nats.as_deref());
        override_with(&mut config.http.listen, &self.http);
    }
}
