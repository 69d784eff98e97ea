//! The flags for connecting to NATS, named as in the `nats` CLI.

use std::path::PathBuf;

use trimtab_runtime::internal::systems::JETSTREAM;

use super::heading::NATS;
use crate::config::nats_access::{Access, Login, NatsFlags};
use crate::config::{ConfigError, ProcessConfig, nats_context};

/// The credentials and TLS settings for NATS.
#[derive(Debug, clap::Args)]
pub(super) struct NatsConnectionArgs {
    /// Context of the nats CLI, by name or as a .json file
    #[arg(long, global = true, value_name = "NAME", help_heading = NATS)]
    context: Option<String>,
    /// Credentials file with a user JWT and its seed
    #[arg(long, global = true, value_name = "FILE", help_heading = NATS)]
    creds: Option<PathBuf>,
    /// File with the seed of an nkey
    #[arg(long, global = true, value_name = "FILE", help_heading = NATS)]
    nkey: Option<PathBuf>,
    /// CA certificates (PEM)
    #[arg(long, global = true, value_name = "FILE", help_heading = NATS)]
    tlsca: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", help_heading = NATS)]
    tlscert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(long, global = true, value_name = "FILE", help_heading = NATS)]
    tlskey: Option<PathBuf>,
    /// Start with the TLS handshake, for servers with handshake_first
    #[arg(long, global = true, help_heading = NATS)]
    tlsfirst: bool,
    /// JetStream domain
    #[arg(long, global = true, value_name = "DOMAIN", help_heading = NATS)]
    js_domain: Option<String>,
}

impl NatsConnectionArgs {
    pub(super) fn load(&self) -> Result<NatsFlags, ConfigError> {
        let access = Access {
            choices: "--creds, --nkey, --token-file".to_owned(),
            login: Login { creds_file: self.creds.clone(), nkey_file: self.nkey.clone(), ..Login::default() },
            ca_file: self.tlsca.clone(),
            cert_file: self.tlscert.clone(),
            key_file: self.tlskey.clone(),
            tls_first: self.tlsfirst,
            domain: self.js_domain.clone(),
            ..Access::default()
        };
        let context = self.context.as_deref().map(nats_context::load).transpose()?;
        Ok(NatsFlags { access, context, has_target: false, bus_only: false })
    }
}

/// Takes the target's address from `--context` or `NATS_URL`, for a command without `--from`.
pub(super) fn use_context_as_target(config: &mut ProcessConfig) {
    let other_target = config.is_explicit("system")
        || config.sections().any(|section| section.system() != JETSTREAM && section.address().is_some());
    match config.nats_flags.context.as_ref().and_then(Access::address) {
        Some(url) if config.system == JETSTREAM || !other_target => {
            config.system = JETSTREAM;
            config.jetstream.url = Some(url);
        }
        _ if config.system == JETSTREAM && config.jetstream.url.is_none() => {
            config.jetstream.url = Access::from_environment().address();
        }
        _ => {}
    }
}

/// Takes the bus's address from `--context`. Only for commands that cannot work without a bus: any other command
/// would silently switch to another store of protections.
pub(crate) fn use_context_as_bus(config: &mut ProcessConfig) {
    config.nats_flags.bus_only = true;
    if let Some(url) = config.nats_flags.context.as_ref().and_then(Access::address) {
        config.nats.url = Some(url);
    }
}
