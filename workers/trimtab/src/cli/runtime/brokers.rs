//! Builds the clients for Pulsar brokers.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use trimtab_targets::pulsar::wire::TlsOptions;
use trimtab_targets::pulsar::{Admin, AdminOptions, Binary, BinaryOptions};

use crate::cli::Usage;
use crate::config::{FullConfig, secret};

/// The clients for the admin API and the binary protocol. Neither connects yet.
pub(super) fn clients(config: &FullConfig) -> anyhow::Result<(Arc<Admin>, Arc<Binary>)> {
    Ok((Arc::new(Admin::new(admin_options(config)?)?), Arc::new(Binary::new(binary_options(config)?)?)))
}

/// The authorities that brokers' certificates may come from besides the system's, and who we are.
fn certificates(config: &FullConfig) -> anyhow::Result<TlsOptions> {
    let pulsar = &config.pulsar;
    let read = |path: &Path| std::fs::read(path).with_context(|| format!("reading {}", path.display()));
    let identity_pem = match (&pulsar.cert_file, &pulsar.key_file) {
        (Some(cert), Some(key)) => Some([read(cert)?, read(key)?].concat()),
        (None, None) => None,
        _ => anyhow::bail!(Usage("cert_file and key_file go together".to_owned())),
    };
    Ok(TlsOptions { ca_pem: pulsar.ca_file.as_deref().map(read).transpose()?, identity_pem })
}

/// The binary protocol goes to the same brokers, with the same credentials, by TLS wherever the admin API does.
fn binary_options(config: &FullConfig) -> anyhow::Result<BinaryOptions> {
    let pulsar = &config.pulsar;
    Ok(BinaryOptions {
        urls: pulsar.service.clone(),
        allowed_hosts: pulsar.allowed_hosts.clone(),
        tls: pulsar.admin.iter().any(|url| url.starts_with("https:")),
        token: pulsar.token_file.as_deref().map(secret).transpose()?,
        certificates: certificates(config)?,
        request_timeout: config.limits.broker_timeout,
        ..BinaryOptions::default()
    })
}

fn admin_options(config: &FullConfig) -> anyhow::Result<AdminOptions> {
    let pulsar = &config.pulsar;
    let TlsOptions { ca_pem, identity_pem } = certificates(config)?;
    Ok(AdminOptions {
        urls: pulsar.admin.clone(),
        allowed_hosts: pulsar.allowed_hosts.clone(),
        token: pulsar.token_file.as_deref().map(secret).transpose()?,
        ca_pem,
        identity_pem,
        timeout: config.limits.broker_timeout,
        concurrency: config.limits.broker_concurrency,
        rate: config.limits.broker_rate,
        ..AdminOptions::default()
    })
}
