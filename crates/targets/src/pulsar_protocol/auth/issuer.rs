//! Requests tokens with the OAuth2 client credentials flow.

use std::net::IpAddr;
use std::time::Duration;

use oauth2::basic::BasicClient;
use oauth2::{
    AuthType, ClientId, ClientSecret, HttpRequest, HttpResponse, RequestTokenError, Scope, TokenResponse, TokenUrl,
};
use reqwest::{Client, StatusCode, Url};
use serde::Deserialize;
use serde_json::{Map, Value};
use trimtab_events::secret::SecretUrl;

use super::{Secret, redact};
use crate::http_error::{chain, one_line};
use crate::tls::TlsOptions;
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result, TargetError};

const TIMEOUT: Duration = Duration::from_secs(10);

/// Settings of the OAuth2 client credentials flow.
#[derive(Clone)]
#[non_exhaustive]
pub struct OAuth2Options {
    /// Pulsar's JSON key file, with `client_id` and `client_secret`.
    pub key: Secret,
    /// The issuer. Defaults to `issuer_url` in the key file.
    pub issuer_url: Option<String>,
    /// The audience to request.
    pub audience: Option<String>,
    /// The scopes to request, separated by spaces.
    pub scope: Option<String>,
    /// Certificates for connections to the issuer.
    pub certificates: TlsOptions,
}

impl std::fmt::Debug for OAuth2Options {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OAuth2Options")
            .field("key", &self.key)
            .field("issuer_url", &self.issuer_url.as_ref().map(SecretUrl::new))
            .finish_non_exhaustive()
    }
}

impl OAuth2Options {
    /// Options with only a key file.
    pub fn new(key: Secret) -> OAuth2Options {
        OAuth2Options { key, issuer_url: None, audience: None, scope: None, certificates: TlsOptions::default() }
    }
}

#[derive(Deserialize)]
struct Key {
    client_id: String,
    client_secret: String,
    issuer_url: Option<String>,
}

#[derive(Deserialize)]
struct Discovery {
    token_endpoint: Url,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Discovery {
    /// Pulsar's own client sends the secret in the body, so existing client registrations expect that.
    fn auth_type(&self) -> AuthType {
        let supports = |name: &str| self.token_endpoint_auth_methods_supported.iter().flatten().any(|m| m == name);
        if supports("client_secret_basic") && !supports("client_secret_post") {
            AuthType::BasicAuth
        } else {
            AuthType::RequestBody
        }
    }
}

impl OAuth2Options {
    /// Returns a token and its lifetime. The key file and the discovery document are read again, since both can change.
    pub(super) async fn request_token(&self, tls_only: bool) -> Result<(String, Option<Duration>)> {
        let key = self.read_key().await?;
        let issuer = self.issuer_url.as_ref().or(key.issuer_url.as_ref()).and_then(|url| Url::parse(url).ok());
        let issuer = issuer.filter(|url| matches!(url.scheme(), "http" | "https") && url.password().is_none());
        let issuer = issuer.ok_or_else(|| {
            let why = "the issuer URL is missing or invalid; set pulsar.oauth2.issuer_url to https://host/path";
            TargetError::new(Class::Refused, "requesting an OAuth2 token", why)
        })?;
        check_transport(&issuer, &issuer, tls_only)?;
        let http = self.certificates.http_client().map_err(|why| failure(Class::Refused, &issuer, why))?;
        let http = if is_loopback(&issuer) { http.no_proxy() } else { http };
        let http =
            http.timeout(response_timeout(TIMEOUT)).build().map_err(|e| failure(Class::Refused, &issuer, chain(&e)))?;
        let discovery = discover(&http, &issuer).await?;
        check_transport(&issuer, &discovery.token_endpoint, tls_only)?;
        self.exchange(http, &discovery, &key).await
    }

    async fn read_key(&self) -> Result<Key> {
        let key = &self.key;
        let unusable = |why: String| TargetError::new(Class::Refused, format!("reading the OAuth2 key {key}"), why);
        let text = key.read().await.map_err(|e| unusable(e.to_string()))?;
        // The parser's own message can quote the secret.
        serde_json::from_str(&text).map_err(|e| {
            unusable(format!("line {}: expected a JSON object with the strings client_id and client_secret", e.line()))
        })
    }

    async fn exchange(&self, http: Client, discovery: &Discovery, key: &Key) -> Result<(String, Option<Duration>)> {
        let client = BasicClient::new(ClientId::new(key.client_id.clone()))
            .set_client_secret(ClientSecret::new(key.client_secret.clone()))
            .set_auth_type(discovery.auth_type())
            .set_token_uri(TokenUrl::from_url(discovery.token_endpoint.clone()));
        let mut request = client.exchange_client_credentials().add_scopes(self.scope.clone().map(Scope::new));
        if let Some(audience) = &self.audience {
            request = request.add_extra_param("audience", audience);
        }
        let (class, why) = match request.request_async(&move |request| send(http.clone(), request)).await {
            Ok(token) => return Ok((token.access_token().secret().clone(), token.expires_in())),
            Err(RequestTokenError::Request(e)) => (Class::Transient, chain(&e)),
            Err(RequestTokenError::ServerResponse(e)) => {
                let reason = one_line(&redact(&e.to_string(), &key.client_secret));
                (Class::Refused, format!("{reason}; check the key {}, the audience and the scope", self.key))
            }
            // These errors can contain the response body, and with it a token.
            Err(_) => (Class::Refused, "the response is not an OAuth2 token; check the issuer URL and the key".into()),
        };
        Err(failure(class, &discovery.token_endpoint, why))
    }
}

fn failure(class: Class, url: &Url, why: impl std::fmt::Display) -> TargetError {
    TargetError::new(class, format!("requesting an OAuth2 token from {url}"), why)
}

/// Tries the locations of OpenID Connect and RFC 8414.
async fn discover(http: &Client, issuer: &Url) -> Result<Discovery> {
    let failed = |e: reqwest::Error| failure(Class::Transient, issuer, chain(&e));
    let path = issuer.path().trim_end_matches('/');
    let mut url = issuer.clone();
    for location in
        [format!("{path}/.well-known/openid-configuration"), format!("/.well-known/oauth-authorization-server{path}")]
    {
        url.set_path(&location);
        let response = http.get(url.clone()).send().await.and_then(fail_if_unavailable).map_err(failed)?;
        if let Ok(discovery) = serde_json::from_slice(&response.bytes().await.map_err(failed)?) {
            return Ok(discovery);
        }
    }
    let why = "found no token_endpoint in .well-known/openid-configuration (redirects are not followed); check the \
               issuer URL";
    Err(failure(Class::Refused, issuer, why))
}

fn fail_if_unavailable(response: reqwest::Response) -> reqwest::Result<reqwest::Response> {
    let unavailable = response.status().is_server_error() || response.status() == StatusCode::TOO_MANY_REQUESTS;
    if unavailable { response.error_for_status() } else { Ok(response) }
}

async fn send(http: Client, request: HttpRequest) -> reqwest::Result<HttpResponse> {
    let response = fail_if_unavailable(http.execute(request.try_into()?).await?)?;
    let status = response.status();
    let mut converted = HttpResponse::new(normalize_response(&response.bytes().await?));
    *converted.status_mut() = status;
    Ok(converted)
}

/// Tolerates a quoted `expires_in` and a missing `token_type`, which the `oauth2` crate rejects.
fn normalize_response(body: &[u8]) -> Vec<u8> {
    let Ok(mut fields) = serde_json::from_slice::<Map<String, Value>>(body) else { return body.to_vec() };
    if let Some(seconds) = fields.get("expires_in").and_then(|value| value.as_str()?.parse::<u64>().ok()) {
        fields.insert("expires_in".to_owned(), seconds.into());
    }
    fields.entry("token_type").or_insert("bearer".into());
    Value::Object(fields).to_string().into_bytes()
}

/// Allows plain HTTP only for an HTTP issuer, and with TLS configured only on loopback.
fn check_transport(issuer: &Url, url: &Url, tls_only: bool) -> Result<()> {
    if url.scheme() == "https" || (issuer.scheme() == "http" && (!tls_only || is_loopback(url))) {
        return Ok(());
    }
    let why = "TLS is configured, so the client secret is not sent over plain HTTP; use an issuer with HTTPS endpoints";
    Err(failure(Class::Refused, url, why))
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_secret_stays_on_tls() {
        for (issuer, endpoint, tls_only, allowed) in [
            ("https://a", "https://b", true, true),
            ("https://a", "http://a", false, false),
            ("https://a", "http://localhost", false, false),
            ("http://a", "http://a", false, true),
            ("http://a", "http://a", true, false),
            ("http://[::1]", "http://[::1]", true, true),
            ("http://localhost", "http://a", true, false),
        ] {
            let checked = check_transport(&issuer.parse().unwrap(), &endpoint.parse().unwrap(), tls_only);
            assert_eq!(checked.is_ok(), allowed, "{issuer} {endpoint} {tls_only}");
        }
    }
}
