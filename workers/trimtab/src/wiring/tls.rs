//! Reads certificate files, and validates them here, where an error can name the file.

use std::path::Path;

use trimtab_events::internal::input::Input;
use trimtab_targets::pulsar::wire::TlsOptions;

use crate::config::types::InputPath;
use crate::error::Usage;

pub(super) fn read_authorities(file: Option<&Path>) -> anyhow::Result<TlsOptions> {
    let Some(file) = file else { return Ok(TlsOptions::default()) };
    let options = TlsOptions { ca_pem: Some(Input::Pem.read(file)?), identity_pem: None };
    options.client().map_err(|why| anyhow::anyhow!("cannot use {}: {why}", file.display()))?;
    Ok(options)
}

/// Reads the `ca_file`, `cert_file` and `key_file` of a configuration section.
pub(super) fn read_certificates(
    section: &str,
    ca: &Option<InputPath>,
    cert: &Option<InputPath>,
    key: &Option<InputPath>,
) -> anyhow::Result<TlsOptions> {
    let mut options = read_authorities(ca.as_deref())?;
    match (cert, key) {
        (Some(cert), Some(key)) => {
            options.identity_pem = Some([Input::Pem.read(cert)?, Input::Pem.read(key)?].join(&b'\n'));
            let (cert, key) = (cert.display(), key.display());
            options.client().map_err(|why| anyhow::anyhow!("cannot use {cert} with the key {key}: {why}"))?;
        }
        (None, None) => {}
        _ => anyhow::bail!(Usage(format!("{section}.cert_file and key_file go together; set both or neither"))),
    }
    Ok(options)
}
