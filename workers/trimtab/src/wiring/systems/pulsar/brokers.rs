//! Builds the clients for Pulsar brokers.

use std::sync::Arc;

use tracing::warn;
use trimtab_events::secret::SecretUrl;
use trimtab_targets::pulsar::auth::{Credentials, OAuth2Options, Secret};
use trimtab_targets::pulsar::{Admin, AdminOptions, Binary, BinaryOptions};

use crate::config::client_conf::split_hosts;
use crate::config::types::{convert, convert_all};
use crate::config::{ProcessConfig, secret};
use crate::error::Usage;
use crate::wiring::tls::{read_authorities, read_certificates};

/// The clients for the admin API and the binary protocol. Neither connects yet.
pub(super) fn build_clients(config: &ProcessConfig) -> anyhow::Result<(Arc<Admin>, Arc<Binary>)> {
    let pulsar = &config.pulsar;
    let certificates = read_certificates("pulsar", &pulsar.ca_file, &pulsar.cert_file, &pulsar.key_file)?;
    let urls = web_addresses(config)?;
    let service = convert_all(&pulsar.service);
    let https = has_scheme(&urls, "https");
    let has_certificate = pulsar.cert_file.is_some();
    let tls = https || has_certificate || pulsar.ca_file.is_some() || has_scheme(&service, "pulsar+ssl");
    let credentials = Arc::new(credentials(config)?.tls_only(tls));
    let admin = Admin::new(AdminOptions {
        urls,
        allowed_hosts: pulsar.allowed_hosts.clone(),
        ca_pem: certificates.ca_pem.clone(),
        identity_pem: certificates.identity_pem.clone(),
        timeout: config.limits.broker_timeout,
        concurrency: config.limits.broker_concurrency,
        rate: config.limits.broker_rate,
        ..AdminOptions::default()
    })?;
    let admin = if pulsar.reads_admin_api() { admin.discovering_brokers() } else { admin };
    let binary = Binary::new(BinaryOptions {
        urls: service,
        allowed_hosts: pulsar.allowed_hosts.clone(),
        tls: https,
        certificates,
        request_timeout: config.limits.broker_timeout,
        ..BinaryOptions::default()
    })?;
    Ok((Arc::new(admin.with_credentials(credentials.clone())), Arc::new(binary.with_credentials(credentials))))
}

/// A cluster that is read through its brokers is also changed through those addresses, so both are the same cluster.
fn web_addresses(config: &ProcessConfig) -> Result<Vec<String>, Usage> {
    let pulsar = &config.pulsar;
    let Some(address) = pulsar.metadata.as_deref().filter(|_| pulsar.reads_admin_api()) else {
        return Ok(convert_all(&pulsar.admin));
    };
    let urls =
        split_hosts(address.trim()).filter(|urls| urls.iter().all(|url| !url.contains('?'))).ok_or_else(|| {
            Usage(format!(
                "{:?} is not a broker's web address; expected http(s)://host:port, without a user name or a query",
                SecretUrl::new(address)
            ))
        })?;
    // These addresses identify the cluster, so both spellings must give the same.
    let urls: Vec<_> = urls.iter().map(|url| url.trim_end_matches("/admin/v2").to_owned()).collect();
    if pulsar.admin.iter().any(|admin| !urls.iter().any(|url| url == admin.trim_end_matches('/'))) {
        warn!("pulsar.admin (--admin, --client-conf) is ignored; all requests start at {}", urls.join(", "));
    }
    Ok(urls)
}

fn has_scheme(urls: &[String], scheme: &str) -> bool {
    urls.iter().any(|url| reqwest::Url::parse(url).is_ok_and(|url| url.scheme() == scheme))
}

/// Files are read once here so that a wrong path fails at startup.
fn credentials(config: &ProcessConfig) -> anyhow::Result<Credentials> {
    if let Some(file) = &config.pulsar.token_file {
        secret(file)?;
        return Ok(Credentials::from_token(Secret::File(file.to_path_buf())));
    }
    let Some((oauth2, key)) = config.pulsar.oauth2.as_ref().and_then(|oauth2| Some((oauth2, oauth2.key.clone()?)))
    else {
        return Ok(config.inline_token.clone().map(Credentials::from_token).unwrap_or_default());
    };
    if let Secret::File(file) = &key {
        secret(file)?;
    }
    let non_empty = |value: &Option<String>| value.clone().filter(|value| !value.is_empty());
    let mut options = OAuth2Options::new(key);
    options.issuer_url = non_empty(&convert(&oauth2.issuer_url));
    options.audience = non_empty(&oauth2.audience);
    options.scope = non_empty(&oauth2.scope);
    options.certificates = read_authorities(oauth2.ca_file.as_deref().or(config.pulsar.ca_file.as_deref()))?;
    Ok(Credentials::from_oauth2(options))
}
