//! Reads certificate files, and validates them here, where an error can name the file.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use trimtab_targets::pulsar::wire::TlsOptions;

use crate::cli::Usage;

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))
}

pub(super) fn read_authorities(file: Option<&Path>) -> anyhow::Result<TlsOptions> {
    let Some(file) = file else { return Ok(TlsOptions::default()) };
    let options = TlsOptions { ca_pem: Some(read(file)?), identity_pem: None };
    options.client().map_err(|why| anyhow::anyhow!("cannot use {}: {why}", file.display()))?;
    Ok(options)
}

/// Reads the `ca_file`, `cert_file` and `key_file` of a configuration section.
pub(super) fn read_certificates(
    section: &str,
    ca: &Option<PathBuf>,
    cert: &Option<PathBuf>,
    key: &Option<PathBuf>,
) -> anyhow::Result<TlsOptions> {
    let mut options = read_authorities(ca.as_deref())?;
    match (cert, key) {
        (Some(cert), Some(key)) => {
            options.identity_pem = Some([read(cert)?, read(key)?].join(&b'\n'));
            let (cert, key) = (cert.display(), key.display());
            options.client().map_err(|why| anyhow::anyhow!("cannot use {cert} with the key {key}: {why}"))?;
        }
        (None, None) => {}
        _ => anyhow::bail!(Usage(format!("{section}.cert_file and key_file go together; set both or neither"))),
    }
    Ok(options)
}
