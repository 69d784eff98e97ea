//! The flags that allow requests to bookies.

use clap::Args;
use trimtab_targets::bookies::HostPattern;

use super::heading::NETWORK;
use crate::config::ProcessConfig;
use crate::error::Usage;

/// The bookies whose HTTP API may be called.
#[derive(Debug, Default, Args)]
pub(crate) struct BookieHttpArgs {
    /// Allow requests to the HTTP API of bookies at this address; * matches within one part of the host, as in
    /// 10.0.0.*; may be repeated
    #[arg(long, value_name = "HOST[:PORT]", value_parser = check_pattern, help_heading = NETWORK)]
    pub(crate) bookie_host: Vec<String>,
}

impl BookieHttpArgs {
    pub(crate) fn apply(&self, config: &mut ProcessConfig) {
        config.bookkeeper.http.allowed_hosts.extend(self.bookie_host.iter().cloned());
    }
}

fn check_pattern(text: &str) -> Result<String, Usage> {
    text.parse::<HostPattern>().map(|_| text.to_owned()).map_err(Usage)
}
