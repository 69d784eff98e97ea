//! Authentication and roles.
//!
//! On a loopback address without authentication settings, every request is attributed to the user who runs this
//! process. Otherwise users log in with a personal token, or a trusted reverse proxy identifies them. Sessions are kept
//! in memory and end with the process.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName};
use ipnet::IpNet;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::config::ConsoleConfig;
use trimtab_events::internal::input::Input;
use trimtab_runtime::clock::Clock;

/// The role of a console user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Grade {
    /// Read-only access.
    Viewer,
    /// May also approve plans, confirm or stop scans, and change protections and dead letters.
    Operator,
}

impl Grade {
    /// The role's name in the tokens file and on pages.
    pub fn name(self) -> &'static str {
        match self {
            Grade::Viewer => "viewer",
            Grade::Operator => "operator",
        }
    }

    /// Parses a role name.
    ///
    /// # Errors
    /// When the name is neither `viewer` nor `operator`.
    pub fn of_name(name: &str) -> Result<Grade, String> {
        [Grade::Viewer, Grade::Operator]
            .into_iter()
            .find(|grade| grade.name() == name)
            .ok_or_else(|| format!("unknown role {name:?}; use viewer or operator"))
    }
}

/// An authenticated user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct User {
    /// The name that is written to the audit log.
    pub(super) name: String,
    pub(super) grade: Grade,
    /// The session ID, if the user logged in with a cookie.
    session: Option<String>,
}

/// An entry of the tokens file. Only the token's hash is kept.
#[derive(Clone)]
struct TokenOwner {
    name: String,
    grade: Grade,
    hash: [u8; 32],
}

/// The reverse proxies that are trusted to identify users.
#[derive(Clone)]
struct Proxy {
    header: HeaderName,
    networks: Vec<IpNet>,
    operators: Vec<String>,
}

struct Session {
    name: String,
    grade: Grade,
    until_ms: i64,
}

/// Authenticates console requests and determines their role. Clones share their sessions.
#[derive(Clone)]
pub struct Access {
    /// The user name for all requests when authentication is not configured.
    local: Option<String>,
    tokens: Vec<TokenOwner>,
    proxy: Option<Proxy>,
    hosts: Vec<String>,
    behind_tls: bool,
    /// A random per-process key from which CSRF tokens are derived.
    key: [u8; 32],
    clock: Clock,
    sessions: Arc<Mutex<HashMap<String, Session>>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum AccessError {
    #[error("console.trusted_proxies and console.operators require console.identity_header")]
    NoHeader,
    #[error("console.identity_header requires console.trusted_proxies; otherwise any client could set the header")]
    NoProxies,
    #[error("console.identity_header: {0:?} is not a valid HTTP header name")]
    Header(String, #[source] axum::http::header::InvalidHeaderName),
    #[error("console.trusted_proxies: {0:?} is neither an IP address nor a network such as 10.0.0.0/24")]
    Network(String),
    #[error("line {0}: expected a name, a role, and sha256: with the hash of the token")]
    Fields(usize),
    #[error("line {0}: unknown role {1:?}; use viewer or operator")]
    Role(usize, String),
    #[error("line {0}: the hash must be sha256: followed by 64 hexadecimal digits")]
    Hash(usize),
    #[error("line {0}: {1} has two roles")]
    TwoRoles(usize, String),
    #[error("the file lists no users")]
    NoUsers,
    #[error("the system's random number generator failed")]
    Random,
}

/// The name of the session cookie.
const COOKIE: &str = "trimtab_session";
/// The lifetime of a session.
const SESSION_MS: i64 = 12 * 3600 * 1000;
/// The maximum number of sessions; the oldest is evicted.
const MAX_SESSIONS: usize = 1_000;
/// The maximum length of a user name, in bytes.
const MAX_NAME_BYTES: usize = 128;

impl Access {
    /// Validates the settings without reading any file.
    ///
    /// # Errors
    /// When the proxy settings are invalid or incomplete.
    pub fn check(config: &ConsoleConfig) -> Result<(), String> {
        Access::proxy(config).map(|_| ()).map_err(|e| e.to_string())
    }

    fn proxy(config: &ConsoleConfig) -> Result<Option<Proxy>, AccessError> {
        let Some(header) = &config.identity_header else {
            let is_unused = config.trusted_proxies.is_empty() && config.operators.is_empty();
            return if is_unused { Ok(None) } else { Err(AccessError::NoHeader) };
        };
        if config.trusted_proxies.is_empty() {
            return Err(AccessError::NoProxies);
        }
        let header = HeaderName::try_from(header.as_str()).map_err(|e| AccessError::Header(header.clone(), e))?;
        let networks = config.trusted_proxies.iter().map(|text| parse_network(text)).collect::<Result<_, _>>()?;
        Ok(Some(Proxy { header, networks, operators: config.operators.clone() }))
    }

    /// Creates the access control for a console that listens on `listen`.
    ///
    /// # Errors
    /// When other hosts could connect without authentication, or a setting or the tokens file is invalid.
    pub fn new(config: &ConsoleConfig, listen: SocketAddr, clock: Clock) -> Result<Access, String> {
        let proxy = Access::proxy(config).map_err(|e| e.to_string())?;
        let tokens = match &config.tokens_file {
            Some(file) => parse_tokens(&Input::ConsoleUsers.read_text(file).map_err(|e| e.to_string())?)
                .map_err(|why| format!("{}: {why}", file.display()))?,
            None => Vec::new(),
        };
        if !config.requires_authentication() && !listen.ip().is_loopback() {
            return Err(format!(
                "the console on {listen} would have no authentication: set console.tokens_file (create an entry \
                     with `trimtab console token`), or console.identity_header with console.trusted_proxies, or \
                     listen on 127.0.0.1"
            ));
        }
        let local = (!config.requires_authentication()).then(|| format!("{} (on this machine)", process_user_name()));
        let (key, sessions) = (random_bytes().map_err(|e| e.to_string())?, Arc::default());
        let hosts = config.hosts.iter().map(|host| host.to_ascii_lowercase()).collect();
        Ok(Access { local, tokens, proxy, hosts, behind_tls: config.behind_tls, key, clock, sessions })
    }

    /// Whether this `Host` header is allowed. Rejecting other names prevents DNS rebinding.
    pub(super) fn is_allowed_host(&self, host: &str) -> bool {
        let host = host.to_ascii_lowercase();
        let name = match host.strip_prefix('[') {
            Some(rest) => rest.split(']').next().unwrap_or_default(),
            None => host.rsplit_once(':').map_or(host.as_str(), |(name, _)| name),
        };
        name == "localhost" || name.parse::<IpAddr>().is_ok() || self.hosts.iter().any(|known| *known == name)
    }

    /// Whether users can log in with a token.
    pub(super) fn has_login(&self) -> bool {
        !self.tokens.is_empty()
    }

    /// Identifies the user by bearer token, session cookie or proxy header, in that order.
    pub(super) fn authenticate(&self, peer: SocketAddr, headers: &HeaderMap) -> Option<User> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if let Some(token) = bearer(headers) {
            return self.find_owner(token).map(|named| User {
                name: named.name.clone(),
                grade: named.grade,
                session: None,
            });
        }
        if let Some(id) = text("cookie").and_then(|cookies| cookie(cookies)) {
            let sessions = self.sessions.lock();
            if let Some(found) = sessions.get(id).filter(|session| self.clock.now_ms() < session.until_ms) {
                let (name, grade) = (found.name.clone(), found.grade);
                return Some(User { name, grade, session: Some(id.to_owned()) });
            }
        }
        if let Some(proxy) = &self.proxy
            && proxy.networks.iter().any(|network| contains_peer(network, peer.ip()))
        {
            // Ignore a repeated header: one of the values may come from the client.
            let mut named = headers.get_all(&proxy.header).iter();
            let name = named.next().and_then(|value| value.to_str().ok()).map(str::trim).unwrap_or_default();
            if named.next().is_none()
                && !name.is_empty()
                && name.len() <= MAX_NAME_BYTES
                && !name.contains(char::is_control)
            {
                let operator = proxy.operators.iter().any(|operator| operator == name);
                let grade = if operator { Grade::Operator } else { Grade::Viewer };
                return Some(User { name: name.to_owned(), grade, session: None });
            }
        }
        self.local.clone().map(|name| User { name, grade: Grade::Operator, session: None })
    }

    /// Finds a token's owner. Every hash is compared, each in constant time.
    fn find_owner(&self, token: &str) -> Option<&TokenOwner> {
        let hash: [u8; 32] = Sha256::digest(token.trim()).into();
        let mut found = None;
        for named in &self.tokens {
            if constant_time_eq(&named.hash, &hash) {
                found = Some(named);
            }
        }
        found
    }

    /// Starts a session and returns its `Set-Cookie` value, or `None` if the token is unknown.
    ///
    /// # Errors
    /// When the system's random number generator fails.
    pub(super) fn log_in(&self, token: &str) -> Result<Option<String>, AccessError> {
        let Some(named) = self.find_owner(token) else { return Ok(None) };
        let (id, now) = (hex::encode(random_bytes()?), self.clock.now_ms());
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, session| now < session.until_ms);
        if sessions.len() >= MAX_SESSIONS
            && let Some(oldest) = sessions.iter().min_by_key(|(_, session)| session.until_ms).map(|(id, _)| id.clone())
        {
            sessions.remove(&oldest);
        }
        let session = Session { name: named.name.clone(), grade: named.grade, until_ms: now + SESSION_MS };
        sessions.insert(id.clone(), session);
        let secure = if self.behind_tls { "; Secure" } else { "" };
        Ok(Some(format!("{COOKIE}={id}; Path=/; HttpOnly; SameSite=Strict; Max-Age={}{secure}", SESSION_MS / 1000)))
    }

    /// Ends the user's session and returns the `Set-Cookie` value that clears the cookie.
    pub(super) fn log_out(&self, user: &User) -> String {
        if let Some(id) = &user.session {
            self.sessions.lock().remove(id);
        }
        format!("{COOKIE}=; Path=/; HttpOnly; SameSite=Strict; Max-Age=0")
    }

    /// The CSRF token for this user and session.
    pub(super) fn form_token(&self, user: &User) -> String {
        let about = Sha256::new()
            .chain_update(user.session.as_deref().unwrap_or_default())
            .chain_update([0])
            .chain_update(&user.name)
            .finalize();
        hex::encode(Sha256::new().chain_update(self.key).chain_update(about).finalize())
    }

    /// Whether `token` is the user's CSRF token.
    pub(super) fn is_valid_form_token(&self, user: &User, token: &str) -> bool {
        constant_time_eq(self.form_token(user).as_bytes(), token.as_bytes())
    }
}

/// Whether the browser reports a same-origin request. A request with neither header is not from a browser and passes,
/// but it still needs the CSRF token.
pub(super) fn same_origin(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    if let Some(site) = text("sec-fetch-site") {
        return site == "same-origin";
    }
    let Some(origin) = text("origin") else { return true };
    let host = text("host").unwrap_or_default();
    origin.split_once("://").is_some_and(|(_, of)| !host.is_empty() && of.eq_ignore_ascii_case(host))
}

fn parse_tokens(text: &str) -> Result<Vec<TokenOwner>, AccessError> {
    let mut all: Vec<TokenOwner> = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        let [name, grade, hash] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            return Err(AccessError::Fields(number));
        };
        let grade = Grade::of_name(grade).map_err(|_| AccessError::Role(number, grade.to_owned()))?;
        let hash = hash.strip_prefix("sha256:").and_then(decode_hash).ok_or(AccessError::Hash(number))?;
        if all.iter().any(|named| named.name == name && named.grade != grade) {
            return Err(AccessError::TwoRoles(number, name.to_owned()));
        }
        all.push(TokenOwner { name: name.to_owned(), grade, hash });
    }
    if all.is_empty() { Err(AccessError::NoUsers) } else { Ok(all) }
}

/// Generates a token and returns it with its line for the tokens file.
///
/// # Errors
/// When the name is invalid or the system's random number generator fails.
pub fn new_token(name: &str, grade: Grade) -> Result<(String, String), String> {
    if name.is_empty()
        || name.len() > MAX_NAME_BYTES
        || name.contains(|c: char| c.is_whitespace() || c.is_control() || c == '#')
    {
        return Err(format!(
            "invalid user name {name:?}: use 1 to {MAX_NAME_BYTES} bytes without whitespace, control characters or #"
        ));
    }
    let token = hex::encode(random_bytes().map_err(|e| e.to_string())?);
    let line = format!("{name} {} sha256:{}", grade.name(), hex::encode(Sha256::digest(&token)));
    Ok((token, line))
}

/// Parses a network in CIDR notation, whose host bits are ignored, or a single address.
///
/// `IpNet::from_str` is not used: it rejects bare addresses and accepts octets with leading zeros.
fn parse_network(text: &str) -> Result<IpNet, AccessError> {
    let network = match text.split_once('/') {
        None => text.parse::<IpAddr>().ok().map(IpNet::from),
        Some((address, prefix)) => {
            address.parse().ok().zip(prefix.parse().ok()).and_then(|(address, prefix)| IpNet::new(address, prefix).ok())
        }
    };
    network.ok_or_else(|| AccessError::Network(text.to_owned()))
}

/// A dual-stack listener reports IPv4 peers as IPv4-mapped IPv6 addresses; they are matched as IPv4.
fn contains_peer(network: &IpNet, peer: IpAddr) -> bool {
    network.contains(&peer.to_canonical())
}

fn cookie(cookies: &str) -> Option<&str> {
    cookies.split(';').filter_map(|pair| pair.trim().split_once('=')).find(|(name, _)| *name == COOKIE).map(|(_, v)| v)
}

/// The bearer token in a request's `Authorization` header.
pub fn bearer(headers: &HeaderMap) -> Option<&str> {
    headers.get("authorization")?.to_str().ok()?.strip_prefix("Bearer ")
}

/// Compares two byte strings in a time that depends only on their lengths.
pub fn constant_time_eq(a: &[u8], b: &[u8]) -> bool {
    a.ct_eq(b).into()
}

fn random_bytes() -> Result<[u8; 32], AccessError> {
    let mut bytes = [0; 32];
    let provider = rustls::crypto::ring::default_provider();
    provider.secure_random.fill(&mut bytes).map_err(|_| AccessError::Random)?;
    Ok(bytes)
}

fn decode_hash(text: &str) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(text).ok()
}

/// The name of the user who runs this process.
fn process_user_name() -> String {
    let named = |name: &str| std::env::var(name).ok().filter(|user| !user.is_empty() && user.len() <= MAX_NAME_BYTES);
    let uid = rustix::process::getuid().as_raw().to_string();
    let listed = || {
        let all = std::fs::read_to_string("/etc/passwd").ok()?;
        let line = all.lines().find(|line| line.split(':').nth(2) == Some(&uid))?;
        line.split(':').next().map(str::to_owned)
    };
    listed().or_else(|| named("USER")).unwrap_or_else(|| format!("uid {uid}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 8222);

    fn access(config: &ConsoleConfig) -> Access {
        Access::new(config, HERE, Clock::fixed(1_000)).unwrap()
    }

    fn headers(all: &[(&'static str, &str)]) -> HeaderMap {
        all.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect()
    }

    fn with_tokens() -> (Access, String, String) {
        let file = tempfile::NamedTempFile::new().unwrap();
        let (alice, first) = new_token("alice", Grade::Operator).unwrap();
        let (bob, second) = new_token("bob", Grade::Viewer).unwrap();
        std::fs::write(file.path(), format!("# people\n{first}\n\n{second} # looks\n")).unwrap();
        let config = ConsoleConfig { tokens_file: Some(file.path().to_owned()), ..ConsoleConfig::default() };
        (access(&config), alice, bob)
    }

    #[test]
    fn non_loopback_address_requires_authentication() {
        let open = ConsoleConfig::default();
        assert!(access(&open).authenticate(HERE, &HeaderMap::new()).is_some_and(|user| user.grade == Grade::Operator));
        let all: SocketAddr = "0.0.0.0:8222".parse().unwrap();
        assert!(Access::new(&open, all, Clock::fixed(0)).is_err_and(|why| why.contains("tokens_file")));
        let anybody = ConsoleConfig { identity_header: Some("x-user".into()), ..ConsoleConfig::default() };
        assert!(Access::new(&anybody, all, Clock::fixed(0)).is_err_and(|why| why.contains("trusted_proxies")));
        let (asks, ..) = with_tokens();
        assert_eq!(asks.authenticate(HERE, &HeaderMap::new()), None);
    }

    #[test]
    fn token_identifies_its_owner_and_logout_ends_the_session() {
        let (access, alice, bob) = with_tokens();
        let bearer =
            |token: &str| access.authenticate(HERE, &headers(&[("authorization", &format!("Bearer {token}"))]));
        assert_eq!(bearer(&alice).map(|user| (user.name, user.grade)), Some(("alice".into(), Grade::Operator)));
        assert_eq!(bearer(&bob).map(|user| user.grade), Some(Grade::Viewer));
        for wrong in ["", "x", &alice[1..], &hex::encode([0; 32])] {
            assert_eq!(bearer(wrong), None);
            assert_eq!(access.log_in(wrong).unwrap(), None);
        }
        let cookie = access.log_in(&bob).unwrap().unwrap();
        assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict") && !cookie.contains(&bob));
        let sent = headers(&[("cookie", cookie.split(';').next().unwrap())]);
        let user = access.authenticate(HERE, &sent).unwrap();
        assert_eq!(user.name, "bob");
        let token = access.form_token(&user);
        assert!(access.is_valid_form_token(&user, &token) && !access.is_valid_form_token(&user, &token[1..]));
        let other = access.authenticate(HERE, &headers(&[("authorization", &format!("Bearer {bob}"))])).unwrap();
        assert!(!access.is_valid_form_token(&other, &token), "a CSRF token is valid for one session only");
        access.log_out(&user);
        assert_eq!(access.authenticate(HERE, &sent), None);
    }

    #[test]
    fn identity_header_is_accepted_only_from_trusted_proxies() {
        let config = ConsoleConfig {
            identity_header: Some("x-user".into()),
            trusted_proxies: vec!["10.1.0.0/16".into(), "fd00::1".into()],
            operators: vec!["alice".into()],
            ..ConsoleConfig::default()
        };
        let access = access(&config);
        let from = |peer: &str, name: &str| {
            access.authenticate(SocketAddr::new(peer.parse().unwrap(), 1), &headers(&[("x-user", name)]))
        };
        assert_eq!(from("10.1.2.3", "alice").map(|user| user.grade), Some(Grade::Operator));
        assert_eq!(from("::ffff:10.1.2.3", "bob").map(|user| user.grade), Some(Grade::Viewer));
        assert_eq!(from("fd00::1", "bob").map(|user| user.grade), Some(Grade::Viewer));
        assert_eq!(from("10.2.0.1", "alice"), None);
        assert_eq!(from("127.0.0.1", "alice"), None);
        assert_eq!(from("10.1.2.3", " "), None);
        let mut twice = headers(&[("x-user", "bob")]);
        twice.append("x-user", "alice".parse().unwrap());
        assert_eq!(access.authenticate("10.1.2.3:1".parse().unwrap(), &twice), None);
    }

    #[test]
    fn unknown_hosts_and_cross_origin_requests_are_rejected() {
        let access = access(&ConsoleConfig { hosts: vec!["Trimtab.example".into()], ..ConsoleConfig::default() });
        for host in
            ["localhost", "localhost:8222", "127.0.0.1:8222", "[::1]:8222", "trimtab.example:443", "TRIMTAB.example"]
        {
            assert!(access.is_allowed_host(host), "{host}");
        }
        for host in ["evil.example", "evil.example:8222", "", "localhost.evil.example", "127.0.0.1.evil.example"] {
            assert!(!access.is_allowed_host(host), "{host}");
        }
        let from = |all: &[(&'static str, &str)]| same_origin(&headers(all));
        assert!(from(&[("host", "a:1")]) && from(&[("host", "a:1"), ("origin", "http://a:1")]));
        assert!(!from(&[("host", "a:1"), ("origin", "http://b:1")]) && !from(&[("host", "a:1"), ("origin", "null")]));
        assert!(from(&[("sec-fetch-site", "same-origin")]));
        for site in ["cross-site", "same-site", "none"] {
            assert!(!from(&[("sec-fetch-site", site)]));
        }
    }

    #[test]
    fn tokens_file_errors_name_the_problem() {
        let hash = "0".repeat(64);
        for (text, named) in [
            ("", "no users"),
            ("alice operator", "line 1"),
            (&format!("\nalice boss sha256:{hash}"), "boss"),
            ("alice viewer sha256:12", "64"),
            (&format!("a viewer sha256:{hash}\na operator sha256:{hash}"), "two roles"),
        ] {
            assert!(parse_tokens(text).is_err_and(|why| why.to_string().contains(named)), "{text}");
        }
        assert!(new_token("a b", Grade::Viewer).is_err());
    }

    fn trusts(network: &str, peer: &str) -> bool {
        contains_peer(&parse_network(network).unwrap(), peer.parse().unwrap())
    }

    #[test]
    fn bare_address_matches_only_itself() {
        assert!(trusts("10.0.0.7", "10.0.0.7") && !trusts("10.0.0.7", "10.0.0.6"));
        assert!(trusts("fd00::1", "fd00::1") && !trusts("fd00::1", "fd00::"));
    }

    #[test]
    fn ipv4_mapped_peer_matches_only_ipv4_networks() {
        assert!(trusts("10.0.0.0/24", "::ffff:10.0.0.7") && !trusts("10.0.0.0/24", "::ffff:10.0.1.7"));
        for network in ["::ffff:10.0.0.7", "::ffff:10.0.0.0/120", "::/0"] {
            assert!(!trusts(network, "::ffff:10.0.0.7") && !trusts(network, "10.0.0.7"), "{network}");
        }
        assert!(!trusts("0.0.0.0/0", "::1") && !trusts("10.0.0.0/24", "::10.0.0.7"));
    }

    #[test]
    fn host_bits_are_ignored() {
        assert!(trusts("10.0.0.7/24", "10.0.0.0") && trusts("10.0.0.7/24", "10.0.0.255"));
        assert!(!trusts("10.0.0.7/24", "10.0.1.0") && !trusts("10.0.0.7/24", "9.255.255.255"));
        assert!(trusts("10.0.0.7/0", "192.0.2.1") && trusts("fd00::7/0", "::1") && trusts("fd00::7/64", "fd00::1"));
    }

    #[test]
    fn invalid_prefix_or_address_is_rejected() {
        let prefixes = ["10.0.0.0/33", "::/129", "::/256", "10.0.0.0/", "10.0.0.0/-1", "10.0.0.0/ 8", "10.0.0.0/8/8"];
        for text in prefixes.into_iter().chain(["", "/8", "10.0.0/8", "010.0.0.0/8", " 10.0.0.1", "[::1]", "proxy"]) {
            assert!(parse_network(text).is_err_and(|why| why.to_string().contains("trusted_proxies")), "{text:?}");
        }
        for text in ["10.0.0.0/32", "::/128", "10.0.0.0/008", "10.0.0.0/+8"] {
            assert!(parse_network(text).is_ok(), "{text:?}");
        }
    }

    #[test]
    fn hash_is_exactly_64_hex_digits_of_either_case() {
        assert_eq!(decode_hash(&"aB".repeat(32)), Some([0xab; 32]));
        for text in ["0".repeat(62), "0".repeat(63), "0".repeat(66), "+1".repeat(32), "0g".repeat(32), "é".repeat(32)]
        {
            assert_eq!(decode_hash(&text), None, "{text}");
        }
    }

    #[test]
    fn comparison_requires_equal_length_and_content() {
        assert!(constant_time_eq(b"", b"") && constant_time_eq(b"abc", b"abc"));
        assert!(!constant_time_eq(b"abc", b"abd") && !constant_time_eq(b"abc", b"ab") && !constant_time_eq(b"", b"a"));
    }
}
