//! A mock of a Pulsar broker's admin API, for states and faults that a real broker does not produce on demand.
//!
//! The first of these that matches a request answers it:
//!
//! 1. an override: [`MockBroker::intercept`], [`MockBroker::answer`] or [`MockBroker::fail`];
//! 2. a route: [`MockBroker::on`], [`MockBroker::on_confirmation`] or [`MockBroker::on_anything`], oldest first;
//! 3. the generated topics of [`MockBroker::start`], or else status 404.

mod generated;
mod topic;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result};
use serde_json::{Value, json};
use wiremock::matchers::{any, method, path_regex};
use wiremock::{Match, Mock, MockServer, Request, Respond, ResponseTemplate};

pub use self::generated::BrokerState;
pub use self::topic::{MockLedger, MockTopic};

/// Priorities in wiremock. That of a route is 5.
const OVERRIDE: u8 = 1;
const FALLBACK: u8 = u8::MAX;

/// A running mock broker, stopped on drop. Its methods block briefly, and work in async code too.
#[derive(Debug)]
pub struct MockBroker {
    server: MockServer,
    state: Arc<Mutex<BrokerState>>,
}

/// The server has its own thread. Inside a Tokio task, its locks would otherwise yield to the blocked scheduler.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    futures::executor::block_on(tokio::task::unconstrained(future))
}

impl MockBroker {
    /// A broker that serves the topics of [`MockBroker::seed_topic`], as for `--from http://…`.
    pub fn start() -> Result<MockBroker> {
        Ok(MockBroker::bare()?.serving_topics())
    }

    /// Brokers that share their topics. Every namespace is awake, and each broker owns 4 of its bundles.
    pub fn start_cluster(size: usize) -> Result<Vec<MockBroker>> {
        let brokers: Vec<_> = (0..size).map(|_| MockBroker::bare()).collect::<Result<_>>()?;
        let state = Arc::new(Mutex::new(BrokerState::of_cluster(brokers.iter().map(MockBroker::address).collect())));
        Ok(brokers.into_iter().map(|broker| MockBroker { state: state.clone(), ..broker }.serving_topics()).collect())
    }

    fn serving_topics(self) -> MockBroker {
        let (state, address) = (self.state.clone(), self.address());
        let answer = move |request: &Request| {
            state.lock().unwrap_or_else(PoisonError::into_inner).answer(
                &address,
                request.method.as_str(),
                request.url.path(),
            )
        };
        self.mount(Mock::given(any()).respond_with(answer).with_priority(FALLBACK));
        self
    }

    /// A broker without topics or routes.
    pub fn bare() -> Result<MockBroker> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").context("opening the mock broker's port")?;
        let server = block_on(MockServer::builder().listener(listener).start());
        let state = Arc::new(Mutex::new(BrokerState::new(server.address().to_string())));
        Ok(MockBroker { server, state })
    }

    fn mount(&self, mock: Mock) {
        block_on(self.server.register(mock));
    }

    /// Its `host:port`.
    pub fn address(&self) -> String {
        self.server.address().to_string()
    }

    /// Its web address.
    pub fn url(&self) -> String {
        self.server.uri()
    }

    /// Locks the generated topics. Requests for them wait until the guard is dropped.
    pub fn state(&self) -> MutexGuard<'_, BrokerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates an unloaded topic that was written 60 days ago, so that all its ledgers but the last are due.
    pub fn seed_topic(&self, name: &str, ledgers: i64) {
        self.state().seed_topic(name, ledgers);
    }

    /// Routes the requests with this method whose path matches a regular expression.
    pub fn on(&self, verb: &str, path: &str, answer: impl Respond + 'static) {
        self.mount(Mock::given(method(verb)).and(path_regex(path)).respond_with(answer));
    }

    /// Routes the requests that precede an action. [`answer_confirmation`] lets every trim proceed.
    pub fn on_confirmation(&self, answer: impl Respond + 'static) {
        self.mount(Mock::given(is_confirmation).respond_with(answer));
    }

    /// Routes every request.
    pub fn on_anything(&self, answer: impl Respond + 'static) {
        self.mount(Mock::given(any()).respond_with(answer));
    }

    /// Overrides the answer to the next `times` matching requests.
    pub fn intercept(&self, matches: impl Match + 'static, times: u64, answer: impl Respond + 'static) {
        self.mount(Mock::given(matches).respond_with(answer).up_to_n_times(times).with_priority(OVERRIDE));
    }

    /// Overrides the answer to all requests whose URL ends with `suffix`.
    pub fn answer(&self, suffix: &str, status: u16, body: Value) {
        self.intercept(url_ends_with(suffix), u64::MAX, ResponseTemplate::new(status).set_body_json(body));
    }

    /// Answers the next `times` requests whose path contains `part` with an HTML error page.
    pub fn fail(&self, part: &str, status: u16, times: u64) {
        let part = part.to_owned();
        self.intercept(move |request: &Request| request.url.path().contains(&part), times, error_page(status));
    }

    fn received(&self) -> impl Iterator<Item = Request> {
        block_on(self.server.received_requests()).into_iter().flatten()
    }

    /// All requests in order, except the confirmations that precede an action.
    pub fn requests(&self) -> Vec<Request> {
        self.received().filter(|request| !is_confirmation(request)).collect()
    }

    /// The last path segment of each of [`MockBroker::requests`].
    pub fn calls(&self) -> Vec<String> {
        self.requests().iter().filter_map(|request| request.url.path().rsplit('/').next()).map(str::to_owned).collect()
    }

    /// The requested paths that contain `part`, in order and including confirmations.
    pub fn paths(&self, part: &str) -> Vec<String> {
        self.received().map(|request| request.url.path().to_owned()).filter(|path| path.contains(part)).collect()
    }

    /// The number of [`MockBroker::paths`].
    pub fn count_requests(&self, part: &str) -> usize {
        self.paths(part).len()
    }
}

/// Matches the end of a request's URL, including its query.
pub fn url_ends_with(suffix: &str) -> impl Match + use<> {
    let suffix = suffix.to_owned();
    move |request: &Request| request.url.as_str().ends_with(&suffix)
}

/// Splits `/admin/v2/persistent/tenant/namespace/topic/call` into `tenant/namespace/topic` and `call`.
pub fn topic_call(path: &str) -> Option<(&str, &str)> {
    let rest = path.strip_prefix("/admin/v2/persistent/")?;
    let (end, _) = rest.match_indices('/').nth(2)?;
    Some((&rest[..end], &rest[end + 1..]))
}

fn is_confirmation(request: &Request) -> bool {
    let parts = ["/configuration/runtime", "/internal-info", "/__change_events/", "/v2/namespaces/", "/v2/brokers"];
    parts.iter().any(|part| request.url.path().contains(part))
}

/// Reports default settings, and knows nothing else.
pub fn answer_confirmation(request: &Request) -> ResponseTemplate {
    if request.url.path().ends_with("/runtime") { ok(json!({})) } else { ResponseTemplate::new(404) }
}

/// The statistics of a topic without producers and consumers.
pub fn no_clients() -> ResponseTemplate {
    ok(json!({ "publishers": [], "subscriptions": {} }))
}

/// A successful answer with a JSON body.
pub fn ok(body: Value) -> ResponseTemplate {
    ResponseTemplate::new(200).set_body_json(body)
}

/// The answer of the broker's web server, or of a proxy.
fn error_page(status: u16) -> ResponseTemplate {
    let page = format!("<html><body><h2>HTTP ERROR {status}</h2></body></html>");
    ResponseTemplate::new(status).set_body_raw(page, "text/html")
}
