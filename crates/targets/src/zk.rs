//! A ZooKeeper reader with a pool of sessions. Every request is rate-limited, counted and subject to a timeout. Writes
//! are in `zk_writes.rs`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::RwLock;
use trimtab_events::Seen;
use zookeeper_client as zk;

use crate::RateLimiter;
use crate::address::StoreAddress;
use crate::call_span::CallSpan;
use trimtab_target_api::{Batcher, Class, Result, TargetError};

/// The address and credentials of a ZooKeeper ensemble.
#[derive(Clone)]
pub struct Connection {
    /// `host:port,host:port/chroot`.
    pub servers: String,
    /// `user:password` for the digest scheme.
    pub digest: Option<String>,
    /// User and password for SASL DIGEST-MD5 (feature `zk-sasl`).
    pub sasl: Option<(String, String)>,
    /// TLS (feature `zk-tls`).
    pub tls: Option<Tls>,
}

/// PEM data for TLS connections to ZooKeeper.
#[derive(Clone, Default)]
pub struct Tls {
    /// Trusted certificate authorities. The system roots are not used, because ZooKeeper normally has a private CA.
    pub ca: String,
    /// Client certificate and key.
    pub identity: Option<(String, String)>,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("servers", &self.servers).finish_non_exhaustive()
    }
}

impl Connection {
    /// Parses `zk://host:port,host:port/chroot` or any other spelling of a [`StoreAddress`].
    ///
    /// # Errors
    /// If the address is malformed or not a ZooKeeper address.
    pub fn parse(address: &str) -> Result<Connection> {
        let servers = StoreAddress::parse(address)?.servers();
        Ok(Connection { servers, digest: None, sasl: None, tls: None })
    }
}

/// Concurrency limits and timeouts of a [`Zk`].
#[derive(Debug, Clone)]
pub struct ZkOptions {
    /// Sessions to open.
    pub sessions: usize,
    /// Requests in flight for each session.
    pub window: usize,
    /// Timeout of one request.
    pub request_timeout: Duration,
    /// Timeout for opening a session.
    pub connect_timeout: Duration,
    /// Session timeout requested from the server.
    pub session_timeout: Duration,
}

impl Default for ZkOptions {
    fn default() -> Self {
        ZkOptions {
            sessions: 2,
            window: 100,
            request_timeout: Duration::from_secs(20),
            connect_timeout: Duration::from_secs(15),
            session_timeout: Duration::from_secs(20),
        }
    }
}

/// The fields of a node's stat that trimtab uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stat {
    /// The transaction that created the node (`czxid`).
    pub created_zxid: i64,
    /// The transaction that last wrote the node (`mzxid`).
    pub modified_zxid: i64,
    /// The last transaction that created or deleted a child (`pzxid`).
    pub children_zxid: i64,
    /// Creation time, in milliseconds since the Unix epoch.
    pub created_ms: i64,
    /// Time of the last write, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
    /// Number of writes to the node.
    pub version: i32,
    /// Number of child creations plus child deletions (`cversion`).
    pub children_version: i32,
    /// Number of children.
    pub children: u64,
    /// Whether the node is deleted when the session that created it ends.
    pub ephemeral: bool,
}

impl Stat {
    /// The fields that a candidate carries for revalidation.
    pub(crate) fn seen(self) -> Seen {
        let Stat { version, created_zxid, modified_zxid, modified_ms, .. } = self;
        Seen { version, created_zxid, modified_zxid, modified_ms }
    }

    /// Whether the node's children are unchanged between the two stats.
    pub(crate) fn same_children(&self, other: &Stat) -> bool {
        let of = |stat: &Stat| (stat.created_zxid, stat.children_version, stat.children_zxid, stat.children);
        of(self) == of(other)
    }
}

#[derive(Default)]
struct Session {
    client: RwLock<Option<zk::Client>>,
    /// When and why the last connection attempt failed.
    failure: Mutex<Option<(Instant, TargetError)>>,
}

/// The server's answer, or `None` after a timeout.
type Answer<T> = Option<std::result::Result<T, zk::Error>>;

/// The pending reads of one kind, by path.
type Reads<T> = Batcher<String, (), Answer<T>>;

#[derive(Default)]
struct PendingReads {
    data: Reads<(Vec<u8>, zk::Stat)>,
    synced_data: Reads<(Vec<u8>, zk::Stat)>,
    children: Reads<(Vec<String>, zk::Stat)>,
    stat: Reads<Option<zk::Stat>>,
    gathering: Batcher<(), (), ()>,
}

/// A ZooKeeper client with a pool of sessions.
pub struct Zk {
    connection: Connection,
    pub(crate) options: ZkOptions,
    limiter: Arc<RateLimiter>,
    sessions: Vec<Session>,
    next: AtomicUsize,
    reads: PendingReads,
    committed: Mutex<CommitHistory>,
    opened: AtomicU64,
}

/// The highest zxid seen at recent instants. It gives a lower bound on the age of a transaction without comparing the
/// clocks of two machines.
#[derive(Debug, Default)]
struct CommitHistory {
    /// Ascending in both time and zxid.
    samples: VecDeque<(Instant, i64)>,
    /// The newest observation, which may not be in `samples` yet.
    latest: Option<(Instant, i64)>,
}

/// Minimum time between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Samples kept, which cover at least 15 minutes.
const MAX_SAMPLES: usize = 900;

impl CommitHistory {
    fn record(&mut self, now: Instant, zxid: i64) {
        if self.latest.is_some_and(|(_, seen)| seen >= zxid) {
            return;
        }
        self.latest = Some((now, zxid));
        if self.samples.back().is_none_or(|(last, _)| now.duration_since(*last) >= SAMPLE_INTERVAL) {
            self.samples.push_back((now, zxid));
        }
        if self.samples.len() > MAX_SAMPLES {
            self.samples.pop_front();
        }
    }

    fn committed_before(&self, now: Instant, zxid: i64, age: Duration) -> bool {
        let mut all = self.samples.iter().chain(&self.latest);
        all.any(|(at, seen)| *seen >= zxid && now.duration_since(*at) >= age)
    }
}

impl Zk {
    /// Opens the first session. The others are opened on demand.
    ///
    /// # Errors
    /// If no server answers in time, or the credentials are rejected.
    pub async fn connect(connection: Connection, options: ZkOptions, limiter: Arc<RateLimiter>) -> Result<Zk> {
        let this = Zk::disconnected(connection, options, limiter);
        this.session(0).await?;
        Ok(this)
    }

    fn disconnected(connection: Connection, options: ZkOptions, limiter: Arc<RateLimiter>) -> Zk {
        let sessions = (0..options.sessions.max(1)).map(|_| Session::default()).collect();
        let (next, reads, committed, opened) = Default::default();
        Zk { connection, options, limiter, sessions, next, reads, committed, opened }
    }

    /// The useful number of concurrent requests over all sessions.
    pub fn window(&self) -> usize {
        self.options.window.max(1) * self.sessions.len()
    }

    /// The rate limiter that all requests pass through.
    pub fn pace(&self) -> &Arc<RateLimiter> {
        &self.limiter
    }

    /// Lets concurrent callers catch up, so that they share the reads that follow. Waits only while their requests use up
    /// the rate limit, which therefore costs no throughput.
    pub(crate) async fn gather(&self) {
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        const MAX_POLLS: usize = 25;
        let limiter = self.limiter.clone();
        let wait = async move {
            let mut is_busy = limiter.has_waiters();
            for _ in 0..MAX_POLLS {
                let before = limiter.started();
                if !is_busy {
                    break;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
                is_busy = limiter.started() > before;
            }
        };
        self.reads.gathering.share((), wait, async {}).await;
    }

    /// The connection string.
    pub fn servers(&self) -> &str {
        &self.connection.servers
    }

    /// Opens a session outside the pool.
    pub(crate) async fn open(&self) -> Result<zk::Client> {
        let what = || format!("connecting to ZooKeeper at {}", self.connection.servers);
        let mut connector = zk::Client::connector()
            .with_connection_timeout(self.options.connect_timeout / 2)
            .with_session_timeout(self.options.session_timeout);
        if let Some(digest) = &self.connection.digest {
            connector = connector.with_auth("digest", digest.as_bytes());
        }
        connector = self.apply_security(connector, &what())?;
        let connecting = async {
            if self.connection.tls.is_some() {
                #[cfg(feature = "zk-tls")]
                return connector.secure_connect(&self.connection.servers).await;
            }
            connector.connect(&self.connection.servers).await
        };
        match tokio::time::timeout(self.options.connect_timeout, connecting).await {
            Ok(Ok(client)) => Ok(client),
            Ok(Err(e @ (zk::Error::AuthFailed | zk::Error::NoAuth))) => {
                Err(TargetError::new(Class::Refused, what(), format!("{e}; check the credentials")))
            }
            Ok(Err(e)) => Err(TargetError::new(
                Class::Transient,
                what(),
                format!("{e}; check the address and that a server is running"),
            )),
            Err(_) => {
                let seconds = self.options.connect_timeout.as_secs();
                // The client keeps retrying all servers and does not report their errors.
                let hint = match self.connection.tls {
                    Some(_) => {
                        " over TLS; check that this is the TLS port, that zk_ca_file holds the CA of the \
                             server's certificate, and whether the server requires a client certificate \
                             (zk_cert_file)"
                    }
                    None => "; check the address, and start it with http:// if it is a broker's",
                };
                Err(TargetError::new(Class::Transient, what(), format!("no server answered within {seconds} s{hint}")))
            }
        }
    }

    #[cfg_attr(
        not(any(feature = "zk-tls", feature = "zk-sasl")),
        expect(unused_mut, reason = "set by the features only")
    )]
    fn apply_security(&self, mut connector: zk::Connector, what: &str) -> Result<zk::Connector> {
        let invalid = |why: &str| TargetError::new(Class::Invalid, what, why);
        if let Some(_tls) = &self.connection.tls {
            #[cfg(not(feature = "zk-tls"))]
            return Err(invalid("this build has no TLS for ZooKeeper; build it with the feature zk-tls"));
            #[cfg(feature = "zk-tls")]
            {
                let pem = |what: &str, e: zk::Error| invalid(&format!("{what} cannot be used: {e}"));
                let options = zk::TlsOptions::new().with_pem_ca(&_tls.ca);
                let mut options = options.map_err(|e| pem("the certificate authority", e))?;
                if let Some((cert, key)) = &_tls.identity {
                    let own = options.with_pem_identity(cert, key);
                    options = own.map_err(|e| pem("the client certificate or its key", e))?;
                }
                connector = connector.with_tls(options);
            }
        }
        if let Some((_user, _password)) = &self.connection.sasl {
            #[cfg(not(feature = "zk-sasl"))]
            return Err(invalid("this build has no SASL for ZooKeeper; build it with the feature zk-sasl"));
            #[cfg(feature = "zk-sasl")]
            {
                connector = connector.with_sasl(zk::SaslOptions::digest_md5(_user.clone(), _password.clone()));
            }
        }
        Ok(connector)
    }

    /// Fails unless a session is connected. Sends no request.
    pub(crate) async fn reachable(&self) -> Result<()> {
        for session in &self.sessions {
            // A session that is still being opened holds the write lock and does not count.
            let client = session.client.try_read().ok().and_then(|client| client.as_ref().map(zk::Client::state));
            if matches!(client, Some(zk::SessionState::SyncConnected | zk::SessionState::ConnectedReadOnly)) {
                return Ok(());
            }
        }
        let what = format!("reaching ZooKeeper at {}", self.servers());
        Err(TargetError::new(Class::Transient, what, "no session is connected; reconnecting"))
    }

    pub(crate) async fn session(&self, index: usize) -> Result<zk::Client> {
        let slot = &self.sessions[index % self.sessions.len()];
        let requested = Instant::now();
        let failure = &slot.failure;
        if let Some(client) = slot.client.read().await.as_ref().filter(|client| !client.state().is_terminated()) {
            return Ok(client.clone());
        }
        let mut slot = slot.client.write().await;
        if let Some(client) = slot.as_ref().filter(|client| !client.state().is_terminated()) {
            return Ok(client.clone());
        }
        // Otherwise each queued request would wait for a connection timeout of its own, one after another.
        if let Some((_, error)) = failure.lock().as_ref().filter(|(failed, _)| *failed > requested) {
            return Err(error.clone());
        }
        let client = self.open().await.inspect_err(|e| *failure.lock() = Some((Instant::now(), e.clone())))?;
        self.opened.fetch_add(1, Ordering::Relaxed);
        *slot = Some(client.clone());
        Ok(client)
    }

    pub(crate) async fn request<T, F>(
        &self,
        what: &'static str,
        path: &str,
        call: impl Fn(zk::Client) -> F,
    ) -> Result<Option<T>>
    where
        F: Future<Output = std::result::Result<T, zk::Error>>,
    {
        let call = &call;
        let attempt = |client| async move {
            self.limiter.acquire().await;
            tokio::time::timeout(self.options.request_timeout, call(client)).await.ok()
        };
        self.run_attempts(what, path, attempt).await
    }

    /// Runs a read that sends `count` requests. Concurrent reads of one path share a call that starts after each of
    /// them, because all actions in a namespace read the same policies and brokers.
    async fn read<T, F>(
        &self,
        (reads, count): (&Reads<T>, usize),
        what: &'static str,
        path: &str,
        call: impl Fn(zk::Client, String) -> F,
    ) -> Result<Option<T>>
    where
        T: Clone + Send + 'static,
        F: Future<Output = std::result::Result<T, zk::Error>> + Send + 'static,
    {
        let attempt = |client| {
            let (limiter, timeout) = (self.limiter.clone(), self.options.request_timeout);
            let call = call(client, path.to_owned());
            let read = async move { tokio::time::timeout(timeout, call).await.ok() };
            reads.share(path.to_owned(), async move { limiter.acquire_many(count).await }, read)
        };
        self.run_attempts(what, path, attempt).await
    }

    async fn run_attempts<T, F: Future<Output = Answer<T>>>(
        &self,
        what: &'static str,
        path: &str,
        attempt: impl Fn(zk::Client) -> F,
    ) -> Result<Option<T>> {
        let error = |class, why: String| Err(TargetError::new(class, format!("{what} {path} in ZooKeeper"), why));
        let mut expired = 0;
        let answer = loop {
            let client = self.session(self.next.fetch_add(1, Ordering::Relaxed)).await?;
            let span = CallSpan::rpc("zookeeper", "read", Some(path));
            let answer = attempt(client).await;
            span.fail_if(!matches!(answer, Some(Ok(_) | Err(zk::Error::NoNode))));
            match answer {
                // An outage expires all sessions, so each of them may fail once. Reads are safe to repeat.
                Some(Err(zk::Error::SessionExpired)) if expired < self.sessions.len() => expired += 1,
                answer => break answer,
            }
        };
        match answer {
            Some(Ok(value)) => Ok(Some(value)),
            Some(Err(zk::Error::NoNode)) => Ok(None),
            Some(Err(e @ (zk::Error::NoAuth | zk::Error::AuthFailed))) => {
                error(Class::Refused, format!("{e}; grant trimtab's user read permission on the node"))
            }
            Some(Err(e @ zk::Error::BadArguments(_))) => error(Class::Invalid, e.to_string()),
            Some(Err(e)) => error(Class::Transient, e.to_string()),
            None => error(Class::Transient, format!("no answer within {} s", self.options.request_timeout.as_secs())),
        }
    }

    /// Reads a node. `None` if it does not exist.
    pub(crate) async fn get(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>> {
        Ok(self.get_full(path).await?.map(|(value, stat)| (value, self.record_stat(&stat))))
    }

    /// Reads a node after synchronising the server with the leader. This costs 2 requests; use it where a stale value
    /// is worse than none.
    pub(crate) async fn get_synced(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>> {
        let got = self.read((&self.reads.synced_data, 2), "reading", path, |client, path| async move {
            // Requests of one session are answered in order.
            client.sync(&path).await?;
            client.get_data(&path).await
        });
        Ok(got.await?.map(|(value, stat)| (value, self.record_stat(&stat))))
    }

    /// Lists a node's children in sorted order. `None` if the node does not exist. Fails if the listing is incomplete.
    pub(crate) async fn children(&self, path: &str) -> Result<Option<Vec<String>>> {
        Ok(self.children_stat(path).await?.map(|(names, _)| names))
    }

    /// As [`Zk::children`], with the node's stat.
    pub(crate) async fn children_stat(&self, path: &str) -> Result<Option<(Vec<String>, Stat)>> {
        let list = |client: zk::Client, path: String| async move { client.get_children(&path).await };
        let Some((mut names, stat)) = self.read((&self.reads.children, 1), "listing", path, list).await? else {
            return Ok(None);
        };
        if usize::try_from(stat.num_children) != Ok(names.len()) {
            let why = format!("incomplete listing: received {} of {} children", names.len(), stat.num_children);
            return Err(TargetError::new(Class::Transient, format!("listing {path} in ZooKeeper"), why));
        }
        names.sort_unstable();
        Ok(Some((names, self.record_stat(&stat))))
    }

    /// Lists a node's children, and fails if the listing is older than `seen`. Sessions can be connected to different
    /// servers, and a lagging server lacks the newest children.
    pub(crate) async fn children_since(&self, path: &str, seen: &Stat) -> Result<Option<Vec<String>>> {
        let Some((names, stat)) = self.children_stat(path).await? else { return Ok(None) };
        let older = stat.children_zxid < seen.children_zxid;
        if older || stat.children_zxid == seen.children_zxid && stat.children != seen.children {
            let why = format!(
                "the server is behind: its child count is {} at zxid {:#x}, but an earlier read showed {} at \
                     zxid {:#x}",
                stat.children, stat.children_zxid, seen.children, seen.children_zxid
            );
            return Err(TargetError::new(Class::Transient, format!("listing {path} in ZooKeeper"), why));
        }
        Ok(Some(names))
    }

    /// Reads a node with its full stat, for snapshots. Fails if the value's length differs from the length in the stat.
    pub(crate) async fn get_full(&self, path: &str) -> Result<Option<(Vec<u8>, zk::Stat)>> {
        let get = |client: zk::Client, path: String| async move { client.get_data(&path).await };
        let got = self.read((&self.reads.data, 1), "reading", path, get).await?;
        match &got {
            Some((value, stat)) if usize::try_from(stat.data_length) != Ok(value.len()) => {
                let why = format!("received {} bytes, but the node's stat specifies {}", value.len(), stat.data_length);
                Err(TargetError::new(Class::Transient, format!("reading {path} in ZooKeeper"), why))
            }
            _ => Ok(got),
        }
    }

    /// Reads a node's stat. `None` if the node does not exist.
    pub(crate) async fn stat(&self, path: &str) -> Result<Option<Stat>> {
        let check = |client: zk::Client, path: String| async move { client.check_stat(&path).await };
        let got = self.read((&self.reads.stat, 1), "reading the stat of", path, check).await?;
        Ok(got.flatten().map(|stat| self.record_stat(&stat)))
    }

    fn record_stat(&self, stat: &zk::Stat) -> Stat {
        let zxid = stat.czxid.max(stat.mzxid).max(stat.pzxid);
        self.committed.lock().record(Instant::now(), zxid);
        convert_stat(stat)
    }

    /// Whether a transaction is known to have been committed at least `age` ago. False if that was not observed.
    pub(crate) fn committed_before(&self, zxid: i64, age: Duration) -> bool {
        self.committed.lock().committed_before(Instant::now(), zxid, age)
    }

    /// The number of sessions opened so far. It changes when a lost session is replaced.
    pub(crate) fn opened(&self) -> u64 {
        self.opened.load(Ordering::Relaxed)
    }

    /// Synchronises the server of every session with the leader, opening sessions as needed.
    pub(crate) async fn sync_all(&self) -> Result<()> {
        let failed = |why: String| TargetError::new(Class::Transient, "synchronising with the ZooKeeper leader", why);
        for index in 0..self.sessions.len() {
            let mut expired = false;
            loop {
                let client = self.session(index).await?;
                self.limiter.acquire().await;
                let span = CallSpan::rpc("zookeeper", "sync", None);
                match span.run(tokio::time::timeout(self.options.request_timeout, span.run(client.sync("/")))).await {
                    // A session that expired while idle is reopened once.
                    Ok(Err(zk::Error::SessionExpired)) if !expired => expired = true,
                    Ok(result) => break result.map_err(|e| failed(e.to_string()))?,
                    Err(_) => {
                        return Err(failed(format!("no answer within {} s", self.options.request_timeout.as_secs())));
                    }
                }
            }
        }
        Ok(())
    }
}

fn convert_stat(stat: &zk::Stat) -> Stat {
    Stat {
        created_zxid: stat.czxid,
        modified_zxid: stat.mzxid,
        children_zxid: stat.pzxid,
        created_ms: stat.ctime,
        modified_ms: stat.mtime,
        version: stat.version,
        children_version: stat.cversion,
        children: u64::try_from(stat.num_children).unwrap_or(0),
        ephemeral: stat.ephemeral_owner != 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_history_gives_a_lower_bound_on_age() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut committed = CommitHistory::default();
        let at = |seconds: u32| start + second * seconds;
        assert!(!committed.committed_before(at(100), 1, Duration::ZERO));
        committed.record(at(0), 10);
        committed.record(at(0) + second / 2, 20);
        assert!(
            committed.committed_before(at(5), 10, second * 5) && !committed.committed_before(at(5), 10, second * 6)
        );
        // An observation between two samples is not dated back to the earlier sample.
        assert!(
            committed.committed_before(at(5), 20, second * 4) && !committed.committed_before(at(5), 20, second * 5)
        );
        // A lower zxid does not replace the newest observation.
        committed.record(at(9), 15);
        assert!(committed.committed_before(at(10), 20, second * 9));
        for moment in 1..5000 {
            committed.record(at(10 + moment), 20 + i64::from(moment));
        }
        assert!(committed.samples.len() <= MAX_SAMPLES);
        assert!(
            committed.committed_before(at(5010), 4990, second * 30)
                && !committed.committed_before(at(5010), 4991, second * 30)
        );
    }

    #[test]
    fn connection_accepts_only_zookeeper_addresses() {
        for good in ["zk://a:2181", "zk://a:2181,b:2182/x/y", "zk:a:2181", "a:2181", "zk://a"] {
            assert!(Connection::parse(good).is_ok(), "{good}");
        }
        for bad in ["zk://", "zk://a:x", "http://a:1"] {
            assert!(Connection::parse(bad).is_err(), "{bad}");
        }
        assert_eq!(Connection::parse("zk://a:2181/c/").unwrap().servers, "a:2181/c");
    }

    #[tokio::test]
    async fn waiting_requests_share_one_failed_connection_attempt() {
        // Accepts connections and never answers.
        let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let connection = Connection::parse(&format!("zk://{}", server.local_addr().unwrap())).unwrap();
        let options = ZkOptions { sessions: 1, connect_timeout: Duration::from_millis(200), ..ZkOptions::default() };
        let zk = Zk::disconnected(connection, options, Arc::new(RateLimiter::new(0.0).unwrap()));
        let results = futures::future::join_all((0..40).map(|_| zk.get("/node"))).await;
        assert!(results.iter().all(|result| result.as_ref().is_err_and(|e| e.class == Class::Transient)));
        server.set_nonblocking(true).unwrap();
        let connections = server.incoming().take_while(std::result::Result::is_ok).count();
        assert!(connections < 10, "{connections} connections for 40 requests");
    }
}
