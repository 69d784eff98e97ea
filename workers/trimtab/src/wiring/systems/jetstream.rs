//! NATS JetStream as a target. A build without the `nats` feature accepts its configuration but cannot connect.

#[cfg(feature = "nats")]
mod connect;

use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use trimtab_runtime::journal::Journal;
use trimtab_scanner::triggers::ScopeCheck;

use super::{ConnectedTarget, Target};
use crate::config::{JetStreamSettings, ProcessConfig};
use crate::wiring::is_server_too_old;
use crate::wiring::prompt::{Prompter, check_nats_urls, check_readable, quote_toml};

impl Target for JetStreamSettings {
    #[cfg(feature = "nats")]
    fn connect<'a>(
        &self,
        config: &'a ProcessConfig,
        _: Option<Arc<Journal>>,
    ) -> BoxFuture<'a, anyhow::Result<ConnectedTarget>> {
        connect::connect_accounts(config).boxed()
    }

    #[cfg(not(feature = "nats"))]
    fn connect<'a>(
        &self,
        _: &'a ProcessConfig,
        _: Option<Arc<Journal>>,
    ) -> BoxFuture<'a, anyhow::Result<ConnectedTarget>> {
        let why = "this build has no NATS support; rebuild with the feature nats";
        futures::future::err(crate::error::Usage(why.to_owned()).into()).boxed()
    }

    #[cfg(feature = "nats")]
    fn scope_check(&self, _: &ProcessConfig) -> ScopeCheck {
        Arc::new(trimtab_targets::jetstream::check_scope)
    }

    #[cfg(not(feature = "nats"))]
    fn scope_check(&self, _: &ProcessConfig) -> ScopeCheck {
        Arc::new(trimtab_targets::pulsar::check_scope)
    }

    /// JetStream has no permanent identity. Its actions and undos compare creation times instead.
    fn unique_identity(&self, _: &[String]) -> Option<String> {
        None
    }

    fn connection_advice(&self, error: &anyhow::Error) -> Option<&'static str> {
        let advice = "upgrade the servers: plans need nats-server 2.10 or newer, and actions need 2.11";
        is_server_too_old(error).then_some(advice)
    }

    fn write_config_section(
        &self,
        prompter: &mut Prompter<'_>,
        _: Option<&Path>,
        out: &mut String,
    ) -> anyhow::Result<()> {
        let url = prompter.ask("Server addresses (nats://host:port)?", "nats://127.0.0.1:4222", |text| {
            check_nats_urls(text).map(|()| text.to_owned())
        })?;
        let creds = prompter.ask_path("Credentials file (JWT) for the account?", check_readable)?;
        writeln!(out, "[jetstream]\n# Comma-separated server addresses.\nurl = {}\n", quote_toml(&url))?;
        writeln!(out, "# One login per account: creds_file, nkey_file, or user with password_file.")?;
        match creds {
            Some(creds) => writeln!(out, "[[jetstream.accounts]]\ncreds_file = {}\n", quote_toml(&creds))?,
            None => writeln!(out, "# [[jetstream.accounts]]\n# creds_file = \"/etc/trimtab/account.creds\"\n")?,
        }
        Ok(())
    }

    fn stale_rule_keys(&self) -> Option<&'static str> {
        Some("allow_unguarded = false   # if false, stale consumers are only reported; see docs/jetstream.md\n")
    }
}
