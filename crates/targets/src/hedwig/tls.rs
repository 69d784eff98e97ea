//! TLS connections to hubs.
//!
//! Hub certificates typically name no host and have often expired. A certificate is therefore trusted if it is in the
//! configured file, or if a CA in that file issued it for the host. Verification can also be disabled, as in Hedwig's
//! own clients.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use trimtab_target_api::{Class, Result, TargetError};

/// Which hub certificates are trusted.
#[derive(Clone, PartialEq, Eq)]
pub enum Trust {
    /// The certificates in this PEM text, regardless of names and dates, and those that a CA in it issued for the host.
    Certificates(Vec<u8>),
    /// Any certificate. This prevents eavesdropping but not impersonation.
    Anything,
}

impl std::fmt::Debug for Trust {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Trust::Certificates(_) => "Certificates",
            Trust::Anything => "Anything",
        })
    }
}

/// Builds the TLS client configuration.
pub(super) fn config(trust: &Trust) -> Result<ClientConfig> {
    let what = || "configuring TLS for hubs";
    let invalid = |why: String| TargetError::new(Class::Invalid, what(), why);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = match trust {
        Trust::Anything => Verifier { provider: provider.clone(), pinned: None, authorities: None },
        Trust::Certificates(pem) => {
            let pinned: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(pem)
                .collect::<std::result::Result<_, _>>()
                .map_err(|e| invalid(format!("the trusted certificates are not valid PEM: {e}")))?;
            if pinned.is_empty() {
                return Err(invalid("the trusted certificates file contains no PEM certificate".to_owned()));
            }
            let mut roots = RootCertStore::empty();
            // A certificate that is unusable as a CA can still be pinned.
            roots.add_parsable_certificates(pinned.iter().cloned());
            let authorities = match roots.is_empty() {
                true => None,
                false => Some(
                    WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
                        .build()
                        .map_err(|e| invalid(format!("cannot use the trusted certificates: {e}")))?,
                ),
            };
            Verifier { provider: provider.clone(), pinned: Some(pinned), authorities }
        }
    };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|e| TargetError::new(Class::Bug, what(), e))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth())
}

#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// `None` trusts any certificate.
    pinned: Option<Vec<CertificateDer<'static>>>,
    authorities: Option<Arc<WebPkiServerVerifier>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> std::result::Result<ServerCertVerified, Error> {
        match (&self.pinned, &self.authorities) {
            (None, _) => Ok(ServerCertVerified::assertion()),
            (Some(pinned), _) if pinned.contains(certificate) => Ok(ServerCertVerified::assertion()),
            (_, Some(authorities)) => authorities.verify_server_cert(certificate, intermediates, name, ocsp, now),
            _ => Err(Error::General("the hub's certificate is not trusted".to_owned())),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, Error> {
        if self.pinned.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls12_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> std::result::Result<HandshakeSignatureValid, Error> {
        // Without certificate checks a signature proves nothing, and the certificate in Hedwig's jar is too old to
        // verify one.
        if self.pinned.is_none() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        verify_tls13_signature(message, certificate, signed, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_without_certificates_are_refused() {
        for pem in ["", "nonsense", "-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n"] {
            assert!(config(&Trust::Certificates(pem.into())).is_err(), "{pem:?}");
        }
        assert!(config(&Trust::Anything).is_ok());
    }
}
