//! Connects to the broker that owns a topic over the binary protocol. Lookups carry credentials, so they follow
//! redirects only to known brokers, and never from TLS to plaintext.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustls::ClientConfig;
use tokio::sync::Mutex;
use trimtab_events::secret::SecretUrl;

use super::auth::{Credentials, plaintext_refusal};
use super::wire::{BrokerAddress, Connection, ConnectionOptions, Login, Owner, ServerError, TlsOptions, WireError};
use crate::tls::TlsError;
use trimtab_target_api::internal::response_timeout;
use trimtab_target_api::{Class, Result, TargetError};

/// Options of the binary protocol client.
#[derive(Clone)]
pub struct BinaryOptions {
    /// Broker or proxy addresses, `pulsar://host:port` or `pulsar+ssl://host:port`. A lookup starts at the first one
    /// that accepts a connection. If empty, it starts at the brokers registered in the metadata.
    pub urls: Vec<String>,
    /// Additional `host:port` pairs that lookups may lead to.
    pub allowed_hosts: Vec<String>,
    /// Whether to use the TLS addresses of the registered brokers.
    pub tls: bool,
    /// Authentication token.
    pub token: Option<String>,
    /// Trusted certificate authorities and the client certificate.
    pub certificates: TlsOptions,
    /// Timeout for opening a connection.
    pub connect_timeout: Duration,
    /// Timeout of one request. Loading a topic can wait for replication clusters that are down.
    pub request_timeout: Duration,
}

impl Default for BinaryOptions {
    fn default() -> Self {
        BinaryOptions {
            urls: Vec::new(),
            allowed_hosts: Vec::new(),
            tls: false,
            token: None,
            certificates: TlsOptions::default(),
            connect_timeout: response_timeout(Duration::from_secs(10)),
            request_timeout: Duration::from_secs(60),
        }
    }
}

impl std::fmt::Debug for BinaryOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BinaryOptions")
            .field("urls", &self.urls.iter().map(SecretUrl::new).collect::<Vec<_>>())
            .field("tls", &self.tls)
            .field("token", &self.token.is_some())
            .finish_non_exhaustive()
    }
}

/// Maximum redirects per lookup.
const MAX_REDIRECTS: usize = 5;

const SERVICE_ADVICE: &str = "if that address is not reachable from this host, set pulsar.service to one that is, such \
                              as a proxy's pulsar://HOST:6650";

/// A lower-case host name and a port.
type Host = (String, u16);

/// A binary protocol client that connects to the owners of topics.
pub struct Binary {
    options: BinaryOptions,
    credentials: Arc<Credentials>,
    /// The broker that rejected the credentials last.
    rejected_by: Mutex<Option<BrokerAddress>>,
    urls: Vec<BrokerAddress>,
    configured: Vec<Host>,
    registered: Mutex<Vec<BrokerAddress>>,
    /// Built on first use, so that the system's root certificates are loaded only if TLS is used.
    tls_config: OnceLock<std::result::Result<Arc<ClientConfig>, TlsError>>,
}

/// Why connecting to an owner failed.
enum ConnectError {
    Wire(WireError),
    Refused(String),
    Credentials(TargetError),
}

type Connected = std::result::Result<Connection, ConnectError>;

impl ConnectError {
    fn into_error(self, what: String) -> TargetError {
        match self {
            ConnectError::Wire(e) => wire_error(what, &e),
            ConnectError::Refused(why) => TargetError::new(Class::Refused, what, why),
            ConnectError::Credentials(e) => TargetError::new(e.class, what, e),
        }
    }
}

impl From<WireError> for ConnectError {
    fn from(e: WireError) -> ConnectError {
        ConnectError::Wire(e)
    }
}

impl Binary {
    /// Creates a client without connecting.
    ///
    /// # Errors
    /// If an address or a certificate is invalid.
    pub fn new(options: BinaryOptions) -> Result<Binary> {
        let invalid = |what: String, why: String| TargetError::new(Class::Invalid, what, why);
        let parse = |url: &String| {
            BrokerAddress::parse(url)
                .map_err(|why| invalid(format!("reading the broker address {:?}", SecretUrl::new(url)), why))
        };
        let urls: Vec<BrokerAddress> = options.urls.iter().map(parse).collect::<Result<_>>()?;
        let mut configured: Vec<Host> = urls.iter().map(host_of).collect();
        for host in &options.allowed_hosts {
            let address = BrokerAddress::parse(&format!("pulsar://{host}")).ok().filter(|_| host.contains(':'));
            let what = || format!("reading the allowed host {host:?}");
            configured.push(host_of(&address.ok_or_else(|| invalid(what(), "expected host:port".to_owned()))?));
        }
        let binary = Binary {
            credentials: Arc::new(Credentials::fixed(options.token.clone())),
            rejected_by: Mutex::default(),
            options,
            urls,
            configured,
            registered: Mutex::default(),
            tls_config: OnceLock::new(),
        };
        if binary.options.tls || binary.urls.iter().any(|url| url.tls) {
            binary.tls_config().map_err(|e| TargetError::new(Class::Invalid, "setting up TLS to brokers", e))?;
        }
        Ok(binary)
    }

    /// Takes tokens from `credentials` instead of the options.
    #[must_use]
    pub fn with_credentials(self, credentials: Arc<Credentials>) -> Binary {
        Binary { credentials, ..self }
    }

    fn uses_tls(&self) -> bool {
        let TlsOptions { ca_pem, identity_pem } = &self.options.certificates;
        self.options.tls
            || self.credentials.is_tls_only()
            || ca_pem.is_some()
            || identity_pem.is_some()
            || self.urls.iter().any(|url| url.tls)
    }

    /// Whether lookups start at the TLS addresses of the registered brokers.
    fn starts_with_tls(&self, registered: &[BrokerAddress]) -> bool {
        self.options.tls || (self.uses_tls() && registered.iter().any(|address| address.tls))
    }

    /// Connects again to the broker that rejected the credentials, if any did.
    pub(super) async fn recheck_credentials(&self) -> Result<()> {
        let Some(address) = self.rejected_by.lock().await.take() else { return Ok(()) };
        self.check_connection(&address.to_string()).await
    }

    /// The addresses at which lookups start: the configured ones, or else the registered ones.
    pub(super) fn start_addresses(&self, registered: &[String]) -> Vec<String> {
        if !self.options.urls.is_empty() {
            return self.options.urls.clone();
        }
        let registered: Vec<_> = registered.iter().filter_map(|address| BrokerAddress::parse(address).ok()).collect();
        let tls = self.starts_with_tls(&registered);
        registered.iter().filter(|address| address.tls == tls).map(BrokerAddress::to_string).collect()
    }

    /// Checks that a broker accepts a connection with these credentials.
    pub(super) async fn check_connection(&self, address: &str) -> Result<()> {
        let what = || format!("connecting to {address}");
        let parsed = BrokerAddress::parse(address).map_err(|why| TargetError::new(Class::Invalid, what(), why))?;
        self.open(&parsed, None).await.map(drop).map_err(|e| e.into_error(what()))
    }

    /// Allows lookups to lead to these addresses, normally those of the brokers registered in the metadata. Lookups
    /// start at them if no address is configured.
    pub async fn allow(&self, addresses: &[String]) {
        let known = addresses.iter().filter_map(|address| BrokerAddress::parse(address).ok());
        *self.registered.lock().await = known.collect();
    }

    fn tls_config(&self) -> std::result::Result<Arc<ClientConfig>, &TlsError> {
        self.tls_config.get_or_init(|| self.options.certificates.config()).as_ref().cloned()
    }

    /// Connects, and tries once more if the token is rejected and another is available.
    async fn open(&self, address: &BrokerAddress, proxied: Option<&str>) -> Connected {
        if !address.tls && self.uses_tls() && self.credentials.has_token() {
            let instead = "pulsar.service to pulsar+ssl:// addresses";
            return Err(ConnectError::Refused(plaintext_refusal(&address.to_string(), instead)));
        }
        let token = self.credentials.token().await.map_err(ConnectError::Credentials)?;
        let mut opened = self.open_with(address, proxied, token.clone()).await;
        if opened.as_ref().is_err_and(is_rejection) {
            let renewed = self.credentials.token_after(token.as_deref()).await.map_err(ConnectError::Credentials)?;
            if renewed != token {
                opened = self.open_with(address, proxied, renewed).await;
            }
        }
        if opened.as_ref().is_err_and(is_rejection) {
            *self.rejected_by.lock().await = Some(address.clone());
        }
        Ok(opened?)
    }

    async fn open_with(
        &self,
        address: &BrokerAddress,
        proxied: Option<&str>,
        token: Option<String>,
    ) -> std::result::Result<Connection, WireError> {
        let tls = address.tls.then(|| self.tls_config()).transpose();
        let tls = tls.map_err(|e| WireError::Connect(address.to_string(), e.to_string()))?;
        let BinaryOptions { connect_timeout, request_timeout, .. } = self.options;
        let options = ConnectionOptions { token, tls, connect_timeout, request_timeout };
        let login = Login { credentials: self.credentials.clone(), ..options.login(address.tls) };
        Connection::open_as(address, proxied, &options, login).await
    }

    /// Connects to the broker that owns a topic. Call it only if the topic already has an owner; otherwise the broker
    /// that acquires the bundle may load all its topics.
    ///
    /// # Errors
    /// If no broker answers, the credentials are rejected, or the lookup leads to an unknown broker.
    pub async fn owner(&self, topic: &str) -> Result<Connection> {
        let what = format!("finding the owner of {topic}");
        let registered = self.registered.lock().await.clone();
        self.try_starts(what, &registered, |start| self.follow_lookup(start, topic, &registered)).await
    }

    /// Checks that a lookup could start. Unlike a lookup, this cannot load a topic.
    pub(super) async fn check_reachable(&self, what: String) -> Result<()> {
        let registered = self.registered.lock().await.clone();
        self.try_starts(what, &registered, |start| self.open(start, None)).await.map(drop)
    }

    /// Calls `connect` with each address at which lookups start, until one is reachable.
    async fn try_starts<'a, F: Future<Output = Connected>>(
        &'a self,
        what: String,
        registered: &'a [BrokerAddress],
        connect: impl Fn(&'a BrokerAddress) -> F,
    ) -> Result<Connection> {
        let tls = self.starts_with_tls(registered);
        let start_addresses: Vec<&BrokerAddress> = match self.urls.is_empty() {
            true => registered.iter().filter(|address| address.tls == tls).collect(),
            false => self.urls.iter().collect(),
        };
        let mut last_error = None;
        for start in start_addresses {
            match Box::pin(connect(start)).await {
                Ok(connection) => return Ok(connection),
                Err(ConnectError::Wire(e @ WireError::Connect(..))) => last_error = Some(e),
                Err(e) => return Err(e.into_error(what)),
            }
        }
        match last_error {
            Some(e) => Err(TargetError::new(Class::Transient, what, format!("{e}; {SERVICE_ADVICE}"))),
            None => {
                let kind = if tls { "TLS" } else { "plaintext" };
                let why = format!(
                    "no broker is registered in the metadata with a {kind} address for the binary protocol; \
                         start one, or set pulsar.service to pulsar://host:port or pulsar+ssl://host:port"
                );
                Err(TargetError::new(Class::Invalid, what, why))
            }
        }
    }

    async fn follow_lookup(&self, start: &BrokerAddress, topic: &str, registered: &[BrokerAddress]) -> Connected {
        let mut at = start.clone();
        let mut connection = self.open(&at, None).await?;
        let mut authoritative = false;
        for _ in 0..=MAX_REDIRECTS {
            let owner = connection.look_up(topic, authoritative).await?;
            let next = next_address(&at, &owner)?;
            if !self.configured.contains(&host_of(&next)) && !registered.iter().any(|r| host_of(r) == host_of(&next)) {
                return Err(ConnectError::Refused(format!(
                    "{at} redirects to {next}, which is not a known broker; the redirect was not followed; if \
                         the broker is trusted, add it to allowed_hosts"
                )));
            }
            if owner.connect && owner.through_proxy {
                let (host, port) = host_of(&next);
                return self.open(&at, Some(&format!("{host}:{port}"))).await;
            }
            if next != at {
                drop(connection);
                connection = self.open(&next, None).await.map_err(|e| match e {
                    // Do not report a connect error: the caller would try another start address, which leads here
                    // again.
                    ConnectError::Wire(WireError::Connect(address, why)) => {
                        WireError::Ended(format!("no connection to {address}: {why}; {SERVICE_ADVICE}")).into()
                    }
                    other => other,
                })?;
            }
            if owner.connect {
                return Ok(connection);
            }
            authoritative = owner.authoritative;
            at = next;
        }
        Err(ConnectError::Wire(WireError::Ended(format!(
            "more than {MAX_REDIRECTS} redirects: the brokers disagree about the owner"
        ))))
    }
}

/// The address that a lookup response leads to. A TLS connection requires a TLS address; a plaintext one takes either.
fn next_address(at: &BrokerAddress, owner: &Owner) -> std::result::Result<BrokerAddress, ConnectError> {
    let named = if at.tls { owner.tls.as_ref() } else { owner.plain.as_ref().or(owner.tls.as_ref()) };
    let Some(named) = named else {
        let missing = if at.tls { "TLS address" } else { "address" };
        return Err(ConnectError::Refused(format!("the lookup response of {at} has no {missing} for the owner")));
    };
    let address = BrokerAddress::parse(named).map_err(|why| {
        ConnectError::Wire(WireError::Garbage(format!("{at} returned the invalid broker address {named:?}: {why}")))
    })?;
    match at.tls && !address.tls {
        true => Err(ConnectError::Refused(format!(
            "{at} redirects from TLS to the plaintext address {address}; the redirect was not followed"
        ))),
        false => Ok(address),
    }
}

fn is_rejection(error: &WireError) -> bool {
    matches!(error, WireError::Refused(refusal) if refusal.error() == Some(ServerError::Authentication))
}

fn host_of(address: &BrokerAddress) -> Host {
    (address.host.clone(), address.port)
}

/// Converts a protocol error to a classified error with advice.
pub(super) fn wire_error(what: impl Into<String>, error: &WireError) -> TargetError {
    let (class, advice) = match error {
        WireError::Refused(refusal) => match refusal.error() {
            Some(ServerError::Authentication | ServerError::Authorization) => {
                (Class::Refused, "; check the token or certificate, and that its role may consume from this topic")
            }
            Some(ServerError::TopicNotFound | ServerError::SubscriptionNotFound) => (Class::Gone, ""),
            Some(ServerError::NotAllowed | ServerError::ProducerBusy | ServerError::UnsupportedVersion) => {
                (Class::Refused, "")
            }
            Some(ServerError::InvalidTopicName) => (Class::Invalid, ""),
            _ => (Class::Transient, ""),
        },
        _ => (Class::Transient, ""),
    };
    TargetError::new(class, what, format!("{error}{advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> BrokerAddress {
        BrokerAddress::parse(text).unwrap()
    }

    fn owner(plain: Option<&str>, tls: Option<&str>) -> Owner {
        let (plain, tls) = (plain.map(str::to_owned), tls.map(str::to_owned));
        Owner { plain, tls, connect: true, authoritative: false, through_proxy: false }
    }

    #[test]
    fn lookup_never_downgrades_tls() {
        let next = |at: &str, owner: &Owner| next_address(&address(at), owner).ok().map(|a| a.to_string());
        let both = owner(Some("pulsar://b:1"), Some("pulsar+ssl://b:2"));
        assert_eq!(next("pulsar://a:1", &both).as_deref(), Some("pulsar://b:1"));
        assert_eq!(next("pulsar+ssl://a:2", &both).as_deref(), Some("pulsar+ssl://b:2"));
        assert_eq!(next("pulsar://a:1", &owner(None, Some("pulsar+ssl://b:2"))).as_deref(), Some("pulsar+ssl://b:2"));
        // A downgrade is refused, whichever field holds the address.
        assert_eq!(next("pulsar+ssl://a:2", &owner(Some("pulsar://b:1"), None)), None);
        assert_eq!(next("pulsar+ssl://a:2", &owner(None, Some("pulsar://b:1"))), None);
        assert_eq!(next("pulsar://a:1", &owner(Some("http://b:1"), None)), None);
        assert_eq!(next("pulsar://a:1", &owner(None, None)), None);
    }

    #[test]
    fn invalid_options_are_rejected() {
        let with = |urls: &[&str], hosts: &[&str]| {
            let own = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect();
            Binary::new(BinaryOptions { urls: own(urls), allowed_hosts: own(hosts), ..BinaryOptions::default() })
        };
        assert!(with(&["pulsar://a:1"], &["b:2"]).is_ok());
        for (urls, hosts) in [(&["a:1"][..], &[][..]), (&["http://a:1"], &[]), (&[], &["b"]), (&[], &["b:x"])] {
            assert_eq!(with(urls, hosts).err().map(|e| e.class()), Some(Class::Invalid), "{urls:?} {hosts:?}");
        }
    }
}
