//! The `[pulsar.oauth2]` section.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use trimtab_targets::pulsar::auth::Secret;

use super::types::{Address, InputPath};

/// The OAuth2 client credentials flow.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct OAuth2Config {
    /// Pulsar's JSON key file with `client_id` and `client_secret`: a path, a `file:` URL or a `data:` URL.
    #[serde(rename = "credentials_file", serialize_with = "serialize_key", deserialize_with = "deserialize_key")]
    #[schemars(with = "Option<String>", extend("x-type" = "path or URL"))]
    pub(crate) key: Option<Secret>,
    /// URL of the issuer. Defaults to `issuer_url` in the key file.
    pub(crate) issuer_url: Option<Address>,
    /// The audience to request a token for.
    pub(crate) audience: Option<String>,
    /// The scopes to request, separated by spaces.
    pub(crate) scope: Option<String>,
    /// PEM file with the certificate authorities for the issuer. Defaults to `pulsar.ca_file`.
    pub(crate) ca_file: Option<InputPath>,
}

impl OAuth2Config {
    pub(super) fn with_defaults(self, defaults: OAuth2Config) -> OAuth2Config {
        OAuth2Config {
            key: self.key.or(defaults.key),
            issuer_url: self.issuer_url.or(defaults.issuer_url),
            audience: self.audience.or(defaults.audience),
            scope: self.scope.or(defaults.scope),
            ca_file: self.ca_file.or(defaults.ca_file),
        }
    }
}

fn serialize_key<S: Serializer>(key: &Option<Secret>, serializer: S) -> Result<S::Ok, S::Error> {
    key.as_ref().map(Secret::to_string).serialize(serializer)
}

fn deserialize_key<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Secret>, D::Error> {
    super::auth_params::parse_key(&String::deserialize(deserializer)?).map(Some).map_err(serde::de::Error::custom)
}
