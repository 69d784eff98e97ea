//! The ZooKeeper settings that `[pulsar]` and `[hedwig]` have in common.

use std::path::Path;

/// The credential and TLS files for a ZooKeeper connection.
#[derive(Debug, Clone, Copy)]
pub struct ZkAccess<'a> {
    /// `user:password` for digest authentication.
    pub digest: Option<&'a Path>,
    /// `user:password` for SASL DIGEST-MD5.
    pub sasl: Option<&'a Path>,
    /// PEM certificate authorities.
    pub ca: Option<&'a Path>,
    /// PEM client certificate.
    pub cert: Option<&'a Path>,
    /// PEM private key for `cert`.
    pub key: Option<&'a Path>,
}
