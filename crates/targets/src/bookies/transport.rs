//! Sends HTTP requests to bookies: only to allowed addresses, without credentials, redirects, proxies or retries.

use std::net::UdpSocket;
use std::time::Duration;

use reqwest::{Method, StatusCode};
use trimtab_target_api::bookie::Bookie;
use trimtab_target_api::{Class, Permit, Result, TargetError};

use super::BookieHttpOptions;
use super::hosts::{self, Address};
use crate::call_span::CallSpan;
use crate::http_error::{chain, reason_of};
use crate::outgoing::{self, Checked};

/// The largest answers are the metrics and the list of entry logs, at about 10 bytes per log.
const MAX_RESPONSE_MIB: usize = 16;

/// The HTTP client that all bookies of a cluster share.
pub(super) struct Transport {
    http: reqwest::Client,
    options: BookieHttpOptions,
}

impl Transport {
    pub(super) fn new(options: BookieHttpOptions) -> Result<Transport> {
        let invalid = |why: String| TargetError::new(Class::Invalid, "cannot create the HTTP client for bookies", why);
        let builder = options.tls.clone().unwrap_or_default().http_client().map_err(|e| invalid(e.to_string()))?;
        // Without idle connections, a request cannot fail because the bookie has just closed one.
        let builder = builder.no_proxy().retry(reqwest::retry::never()).pool_max_idle_per_host(0);
        let http = builder.timeout(options.timeout).build().map_err(|e| invalid(chain(&e)))?;
        Ok(Transport { http, options })
    }

    /// The only way to get an [`Endpoint`], so every request has passed the allowed hosts.
    pub(super) fn endpoint(&self, bookie: &Bookie, address: &str) -> Result<Endpoint> {
        let error = |class, why: String| TargetError::new(class, format!("cannot contact bookie {}", bookie.id), why);
        let address = Address::parse(address).ok_or_else(|| {
            let why = format!("it registered the invalid address {address:?}; check httpServerHost in bookkeeper.conf");
            error(Class::Invalid, why)
        })?;
        if !self.options.allowed_hosts.iter().any(|pattern| pattern.matches(&address)) {
            let why = format!(
                "its address is not allowed; add --bookie-host {address}, or list it in bookkeeper.http.allowed_hosts"
            );
            return Err(error(Class::Refused, why));
        }
        Ok(Endpoint {
            http: self.http.clone(),
            bookie: bookie.id.clone(),
            tls: self.options.tls.is_some(),
            timeout: self.options.timeout,
            required_host: bookie.rpc_host.clone().filter(|host| address.is_loopback() && !hosts::is_loopback(host)),
            address,
        })
    }
}

/// One bookie's HTTP server.
pub(super) struct Endpoint {
    http: reqwest::Client,
    bookie: String,
    address: Address,
    tls: bool,
    timeout: Duration,
    /// The bookie's host, if the server listens on loopback. From another host, that address reaches another bookie.
    required_host: Option<String>,
}

impl Endpoint {
    pub(super) fn without_tls(self) -> Endpoint {
        Endpoint { tls: false, ..self }
    }

    /// Reads a resource and decodes it. `None` from `decode` means that the answer is not a bookie's.
    pub(super) async fn get<T>(&self, path: &str, decode: impl FnOnce(&[u8]) -> Option<T>) -> Result<T> {
        let body = self.send(Method::GET, path, "", Checked::No).await?;
        // The answer is not quoted, because a bookie's configuration can contain passwords.
        let why = "the answer is not in the expected format; check that this address belongs to the bookie";
        decode(&body).ok_or_else(|| self.error(Class::Invalid, &Method::GET, path, why))
    }

    pub(super) async fn put(&self, path: &str, body: &'static str, permit: &Permit) -> Result<()> {
        self.send(Method::PUT, path, body, Checked::change(permit)).await.map(drop)
    }

    async fn send(&self, method: Method, path: &str, body: &'static str, checked: Checked<'_>) -> Result<Vec<u8>> {
        let error = |class, why: String| self.error(class, &method, path, &why);
        if let Some(host) = &self.required_host
            && !self.is_this_host(host).await
        {
            let why = format!(
                "its HTTP server listens only on the loopback interface of {host:?}; run trimtab on that host, or \
                 change httpServerHost in bookkeeper.conf"
            );
            return Err(error(Class::Refused, why));
        }
        let failed = |e: reqwest::Error| error(Class::Transient, self.describe_failure(e));
        let mut request = self.http.request(method.clone(), self.url(path));
        if method == Method::PUT {
            request = request.header(reqwest::header::CONTENT_TYPE, "application/json").body(body);
        }
        let span = CallSpan::http(&method, self.url(path).parse().ok().as_ref());
        let mut response = span.run(async { outgoing::http(checked, None, request).await?.0.map_err(failed) }).await?;
        span.record_status(response.status());
        let mut answer = Vec::new();
        while let Some(chunk) = span.run(response.chunk()).await.map_err(failed)? {
            if answer.len() + chunk.len() > MAX_RESPONSE_MIB << 20 {
                let why =
                    format!("the answer exceeds {MAX_RESPONSE_MIB} MiB; check that this address belongs to the bookie");
                return Err(error(Class::Invalid, why));
            }
            answer.extend_from_slice(&chunk);
        }
        let status = response.status();
        let (class, advice) = match status {
            StatusCode::OK => return Ok(answer),
            StatusCode::NOT_FOUND => (Class::Gone, "this BookKeeper release may be too old for the request"),
            _ if status.is_redirection() => (Class::Refused, "redirects are not followed, so connect without a proxy"),
            _ if status.is_server_error() => (Class::Transient, "see the bookie's log"),
            _ => (Class::Refused, "see the bookie's log"),
        };
        let reason = reason_of(&answer).replace(char::is_control, " ");
        Err(error(class, format!("HTTP {} ({reason}); {advice}", status.as_u16())))
    }

    /// A socket can be bound only to an address of this host.
    async fn is_this_host(&self, host: &str) -> bool {
        let resolved = tokio::time::timeout(self.timeout, tokio::net::lookup_host((host, 0))).await;
        resolved.into_iter().flatten().flatten().any(|address| UdpSocket::bind(address).is_ok())
    }

    fn describe_failure(&self, error: reqwest::Error) -> String {
        if error.is_timeout() {
            let timeout = self.timeout;
            return format!(
                "no complete answer within {timeout:?}; check the bookie, or raise bookkeeper.http.timeout"
            );
        }
        let cause = std::error::Error::source(&error).map_or_else(|| error.to_string(), chain);
        let settings = match self.tls {
            true => "that it uses TLS with the certificates in [bookkeeper.http]",
            false => "set bookkeeper.http.tls if it uses TLS",
        };
        format!("{cause}; check that the bookie is reachable, and {settings}")
    }

    fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", if self.tls { "https" } else { "http" }, self.address)
    }

    fn error(&self, class: Class, method: &Method, path: &str, why: &str) -> TargetError {
        TargetError::new(class, format!("{method} {} on bookie {}", self.url(path), self.bookie), why)
    }
}
