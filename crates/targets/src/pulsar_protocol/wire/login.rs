//! The commands that carry credentials.
//!
//! The released [`super::BaseCommand`] and [`CommandConnect`] cannot gain fields, so the missing ones are defined here.

use std::sync::Arc;

use prost::Message;

use super::error::WireError;
use super::proto::{CommandConnect, CommandType};
use crate::pulsar_protocol::auth::Credentials;

/// Acknowledgements are answered from version 17 on.
const PROTOCOL_VERSION: i32 = 19;
const CLIENT_VERSION: &str = concat!("trimtab ", env!("CARGO_PKG_VERSION"));
const AUTH_RESPONSE: i32 = 37;

/// How one connection authenticates.
#[derive(Clone)]
pub(crate) struct Login {
    /// The token sent last. It takes precedence over a certificate.
    pub(crate) token: Option<String>,
    /// Whether the connection presents a client certificate.
    pub(crate) certificate: bool,
    pub(crate) credentials: Arc<Credentials>,
}

impl Login {
    fn auth_data(&self) -> Option<AuthData> {
        match &self.token {
            Some(token) => Some(AuthData { method: "token".to_owned(), data: token.clone().into_bytes() }),
            None => self.certificate.then(|| AuthData { method: "tls".to_owned(), data: Vec::new() }),
        }
    }

    pub(super) fn connect_command(&self, proxied: Option<&str>) -> LoginCommand {
        let (auth_method_name, auth_data) = self.auth_data().map(|auth| (auth.method, auth.data)).unzip();
        let mut connect = CommandConnect {
            client_version: CLIENT_VERSION.to_owned(),
            auth_data,
            protocol_version: Some(PROTOCOL_VERSION),
            auth_method_name,
            proxy_to_broker_url: proxied.map(str::to_owned),
        }
        .encode_to_vec();
        if self.token.is_some() {
            // Without this flag a broker closes the connection when the token expires.
            connect.extend(ConnectFeatures { flags: FeatureFlags { supports_auth_refresh: true } }.encode_to_vec());
        }
        LoginCommand { kind: CommandType::Connect as i32, connect: Some(connect), auth_response: None }
    }

    /// Replaces the token, which the broker considers expired.
    pub(super) async fn renew(self) -> Result<Login, WireError> {
        let token = self.credentials.token_after(self.token.as_deref()).await;
        Ok(Login { token: token.map_err(|e| WireError::Ended(e.to_string()))?, ..self })
    }

    pub(super) fn challenge_response(&self) -> Result<LoginCommand, WireError> {
        let missing = "the broker asks for credentials; configure a token, OAuth2 or a client certificate";
        let response = AuthResponse {
            client_version: CLIENT_VERSION.to_owned(),
            response: self.auth_data().ok_or_else(|| WireError::Garbage(missing.to_owned()))?,
            protocol_version: PROTOCOL_VERSION,
        };
        Ok(LoginCommand { kind: AUTH_RESPONSE, connect: None, auth_response: Some(response) })
    }
}

/// A `BaseCommand` on the wire.
#[derive(Message)]
#[prost(skip_debug)]
pub(super) struct LoginCommand {
    #[prost(int32, required, tag = "1")]
    kind: i32,
    #[prost(bytes = "vec", optional, tag = "2")]
    connect: Option<Vec<u8>>,
    #[prost(message, optional, tag = "37")]
    auth_response: Option<AuthResponse>,
}

/// Appended to an encoded [`CommandConnect`].
#[derive(Message)]
struct ConnectFeatures {
    #[prost(message, required, tag = "10")]
    flags: FeatureFlags,
}

#[derive(Message)]
struct FeatureFlags {
    #[prost(bool, required, tag = "1")]
    supports_auth_refresh: bool,
}

#[derive(Message)]
#[prost(skip_debug)]
struct AuthResponse {
    #[prost(string, required, tag = "1")]
    client_version: String,
    #[prost(message, required, tag = "2")]
    response: AuthData,
    #[prost(int32, required, tag = "3")]
    protocol_version: i32,
}

#[derive(Message)]
#[prost(skip_debug)]
struct AuthData {
    #[prost(string, required, tag = "1")]
    method: String,
    #[prost(bytes = "vec", required, tag = "2")]
    data: Vec<u8>,
}
