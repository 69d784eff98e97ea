//! The brokers that a redirect may lead to, with the credentials.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

/// A lower-case host name and a port.
pub(super) type Host = (String, u16);

/// After this time the cluster must vouch for a broker again, because its address may have been given to another host.
const DISCOVERED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct KnownHosts {
    pub(super) configured: Vec<Host>,
    /// The latest registrations in the metadata.
    pub(super) registered: Vec<Host>,
    /// When the cluster named each broker.
    pub(super) discovered: HashMap<Host, Instant>,
}

impl KnownHosts {
    pub(super) fn current(&mut self) -> Vec<Host> {
        self.discovered.retain(|_, named| named.elapsed() < DISCOVERED_FOR);
        self.configured.iter().chain(&self.registered).chain(self.discovered.keys()).cloned().collect()
    }
}
