//! TLS configuration for both broker protocols. It trusts the system's certificate authorities and the configured ones.

use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, ClientConfig, Error, InconsistentKeys};
use rustls_platform_verifier::Verifier;

/// PEM data for TLS connections to brokers.
#[derive(Clone, Default)]
pub struct TlsOptions {
    /// Certificate authorities besides the system's.
    pub ca_pem: Option<Vec<u8>>,
    /// Client certificate and key.
    pub identity_pem: Option<Vec<u8>>,
}

impl std::fmt::Debug for TlsOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsOptions")
            .field("ca", &self.ca_pem.is_some())
            .field("identity", &self.identity_pem.is_some())
            .finish()
    }
}

const AUTHORITIES: &str = "the certificate authorities";
const IDENTITY: &str = "the client certificate";

/// Why certificates cannot be used. The text is [`AUTHORITIES`] or [`IDENTITY`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("{0}: {1}")]
    Invalid(&'static str, #[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("{0}: found no certificate in PEM format")]
    NoCertificate(&'static str),
    #[error("{IDENTITY}: found no private key; supply it as unencrypted PEM")]
    NoKey,
    #[error("{IDENTITY}: {0}; use RSA with 2048 to 4096 bits, P-256, P-384 or Ed25519")]
    KeyType(#[source] Error),
    #[error("{IDENTITY}: the key belongs to another certificate; supply a matching pair")]
    KeyMismatch,
    #[error(transparent)]
    Versions(Error),
}

impl TlsOptions {
    /// Builds the client configuration.
    ///
    /// # Errors
    /// If a certificate or the key is invalid. The message names which one.
    pub fn client(&self) -> Result<Arc<ClientConfig>, String> {
        self.config().map_err(|error| error.to_string())
    }

    pub(crate) fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let authorities = parse_certificates(self.ca_pem.as_deref(), AUTHORITIES)?;
        let verifier = Verifier::new_with_extra_roots(authorities, provider.clone())
            .map_err(|e| TlsError::Invalid(AUTHORITIES, e.into()))?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let config = match &self.identity_pem {
            None => builder.with_no_client_auth(),
            Some(pem) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(parse_identity(pem)?))),
        };
        Ok(Arc::new(config))
    }

    /// An HTTP client with these certificates. It follows no redirects, since requests carry credentials.
    pub(crate) fn http_client(&self) -> Result<reqwest::ClientBuilder, TlsError> {
        let builder = reqwest::Client::builder().redirect(reqwest::redirect::Policy::none());
        if self.ca_pem.is_none() && self.identity_pem.is_none() {
            return Ok(builder);
        }
        let mut config = Arc::unwrap_or_clone(self.config()?);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(builder.tls_backend_preconfigured(config))
    }
}

fn parse_identity(pem: &[u8]) -> Result<CertifiedKey, TlsError> {
    // The parser's own message can quote a line of the key.
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| TlsError::NoKey)?;
    let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(TlsError::KeyType)?;
    let identity = CertifiedKey::new(parse_certificates(Some(pem), IDENTITY)?, key);
    match identity.keys_match() {
        // rustls cannot parse X.509 v1, which OpenSSL 3.0 issues by default. Only the broker needs to parse it.
        Ok(()) | Err(Error::InvalidCertificate(CertificateError::Other(_))) => Ok(identity),
        Err(Error::InconsistentKeys(InconsistentKeys::KeyMismatch)) => Err(TlsError::KeyMismatch),
        Err(e) => Err(TlsError::Invalid(IDENTITY, e.into())),
    }
}

fn parse_certificates(pem: Option<&[u8]>, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let Some(pem) = pem else { return Ok(Vec::new()) };
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let all = all.map_err(|e| TlsError::Invalid(what, e.into()))?;
    if all.is_empty() { Err(TlsError::NoCertificate(what)) } else { Ok(all) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_pem_error_names_the_input() {
        assert!(TlsOptions::default().client().is_ok());
        for ca in [&b""[..], b"no PEM", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            let options = TlsOptions { ca_pem: Some(ca.to_vec()), identity_pem: None };
            assert!(options.client().unwrap_err().contains("authorities"));
        }
        let options = TlsOptions { ca_pem: None, identity_pem: Some(b"-----BEGIN".to_vec()) };
        assert!(options.client().unwrap_err().contains("client certificate"));
    }
}
