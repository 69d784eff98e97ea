//! A mock Pulsar broker that serves the admin API calls of `--from http://…` from generated topics.
//!
//! It is for states that a real broker does not produce on demand. Topics are named `tenant/namespace/topic` and have no
//! subscriptions. Every namespace has a retention of 7 days and no topic policies.

mod topic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use axum::extract::State;
use axum::http::{Method, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::serve::ListenerExt;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

pub use self::topic::{MockLedger, MockTopic};

const RETENTION_MINUTES: i64 = 7 * 24 * 60;
const CHANGE_EVENTS: &str = "__change_events";
const LOAD_STATE: &str = "/admin/v3/transactions/transactionBufferInternalStats/";

/// What the broker stores, and how it answers.
#[derive(Debug, Default)]
pub struct BrokerState {
    /// By name, with each namespace's `__change_events`.
    pub topics: BTreeMap<String, MockTopic>,
    /// BookKeeper's counter.
    pub next_ledger_id: i64,
    /// The answer to `GET brokers`, as `host:port`.
    pub brokers: Vec<String>,
    /// The `host:port` that requests about a topic are redirected to.
    pub owner: Option<String>,
    /// The paths of all requests, in order.
    pub requests: Vec<String>,
    namespaces: BTreeSet<String>,
    /// A part of a path, the status, and how many more requests get it.
    failures: Vec<(String, StatusCode, usize)>,
}

/// A running mock broker, stopped on drop. Do not drop it in async code.
#[derive(Debug)]
pub struct MockBroker {
    address: SocketAddr,
    state: Arc<Mutex<BrokerState>>,
    _runtime: Runtime,
}

impl MockBroker {
    /// Listens on a free port, without topics.
    pub fn start() -> Result<MockBroker> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let address = listener.local_addr()?;
        let state = BrokerState { brokers: vec![address.to_string()], next_ledger_id: 1000, ..BrokerState::default() };
        let state = Arc::new(Mutex::new(state));
        let handle = async |State(state): State<Arc<Mutex<BrokerState>>>, method: Method, uri: Uri| {
            state.lock().unwrap_or_else(PoisonError::into_inner).answer(&method, uri.path())
        };
        let router = Router::new().fallback(handle).with_state(state.clone());
        let listener = listener.tap_io(|stream| drop(stream.set_nodelay(true)));
        runtime.spawn(async move { axum::serve(listener, router).await });
        Ok(MockBroker { address, state, _runtime: runtime })
    }

    /// Its `host:port`.
    pub fn address(&self) -> String {
        self.address.to_string()
    }

    /// Its web address.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Locks the state. No request is answered until the guard is dropped.
    pub fn state(&self) -> MutexGuard<'_, BrokerState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates an unloaded topic that was written 60 days ago, so that all its ledgers but the last are due.
    pub fn seed_topic(&self, name: &str, ledgers: i64) {
        let mut state = self.state();
        let namespace = name.rsplit_once('/').map_or(name, |(namespace, _)| namespace);
        if state.namespaces.insert(namespace.to_owned()) {
            state.topics.insert(format!("{namespace}/{CHANGE_EVENTS}"), MockTopic::old(0..0));
        }
        let first = state.next_ledger_id;
        state.next_ledger_id += ledgers;
        state.topics.insert(name.to_owned(), MockTopic::old(first..first + ledgers));
    }

    /// Answers the next `times` requests whose path contains `part` with an HTML error page.
    pub fn fail(&self, part: &str, status: u16, times: usize) -> Result<()> {
        self.state().failures.push((part.to_owned(), StatusCode::from_u16(status)?, times));
        Ok(())
    }

    /// The number of requests whose path contains `part`.
    pub fn count_requests(&self, part: &str) -> usize {
        self.state().requests.iter().filter(|path| path.contains(part)).count()
    }
}

impl BrokerState {
    fn answer(&mut self, method: &Method, path: &str) -> Response {
        self.requests.push(path.to_owned());
        if let Some((_, status, left)) =
            self.failures.iter_mut().find(|(part, _, left)| *left > 0 && path.contains(part))
        {
            *left -= 1;
            return error_page(*status);
        }
        let parts: Vec<&str> = path.strip_prefix("/admin/v2/").unwrap_or_default().split('/').collect();
        let is_about_topic = path.starts_with(LOAD_STATE) || matches!(parts[..], ["persistent", _, _, _, _]);
        if let Some(owner) = self.owner.as_ref().filter(|_| is_about_topic) {
            return Redirect::temporary(&format!("http://{owner}{path}?authoritative=false")).into_response();
        }
        if let Some(name) = path.strip_prefix(LOAD_STATE) {
            return match self.topics.get(name) {
                Some(topic) if topic.is_loaded => ok(json!({ "snapshotType": "Single" })),
                _ => not_found(&format!("Topic not found persistent://{name}")),
            };
        }
        match parts[..] {
            ["brokers"] => ok(json!(self.brokers)),
            ["brokers", "version"] => "5.0.1".into_response(),
            ["brokers", "configuration", "runtime"] => {
                ok(json!({ "clusterName": "mock", "metadataStoreUrl": "oxia://oxia.invalid:6648/broker" }))
            }
            ["tenants"] => {
                ok(json!(self.namespaces.iter().filter_map(|name| name.split('/').next()).collect::<BTreeSet<_>>()))
            }
            ["namespaces", tenant] => {
                let is_own = |name: &&String| name.split('/').next() == Some(tenant);
                ok(json!(self.namespaces.iter().filter(is_own).collect::<Vec<_>>()))
            }
            ["namespaces" | "persistent", tenant, namespace]
                if !self.namespaces.contains(&format!("{tenant}/{namespace}")) =>
            {
                not_found("Namespace does not exist")
            }
            ["namespaces", _, _] => ok(json!({
                "replication_clusters": ["mock"],
                "bundles": { "boundaries": ["0x00000000", "0xffffffff"], "numBundles": 1 },
                "retention_policies": { "retentionTimeInMinutes": RETENTION_MINUTES, "retentionSizeInMB": -1 },
            })),
            ["persistent", tenant, namespace] => {
                let prefix = format!("{tenant}/{namespace}/");
                let names = self.topics.keys().filter(|name| name.starts_with(&prefix));
                ok(names.map(|name| format!("persistent://{name}")).collect())
            }
            ["persistent", _, _, "partitioned"] | ["scalable", _, _] => ok(json!([])),
            ["persistent", _, _, CHANGE_EVENTS, "internalStats"] => {
                ok(json!({ "numberOfEntries": 0, "compactedLedger": { "ledgerId": -1 } }))
            }
            ["persistent", tenant, namespace, topic, resource] => {
                self.answer_for_topic(method, &format!("{tenant}/{namespace}/{topic}"), resource)
            }
            _ => error_page(StatusCode::NOT_FOUND),
        }
    }

    fn answer_for_topic(&mut self, method: &Method, name: &str, resource: &str) -> Response {
        let Some(topic) = self.topics.get_mut(name) else {
            return match resource {
                "internal-info" => error_page(StatusCode::INTERNAL_SERVER_ERROR),
                _ => not_found(&format!("Topic persistent://{name} not found")),
            };
        };
        if matches!(resource, "stats" | "trim" | "unload") && !name.ends_with(CHANGE_EVENTS) {
            topic.load(&mut self.next_ledger_id);
        }
        match (method.as_str(), resource) {
            ("GET", "internal-info") => return ok(topic.internal_info()),
            ("GET", "backlog") => return ok(topic.backlog()),
            ("GET", "stats") => return ok(json!({ "publishers": [], "subscriptions": {} })),
            ("GET", "retention" | "messageTTL" | "subscriptionExpirationTime" | "replication") => {}
            ("POST", "trim") => topic.trim(RETENTION_MINUTES),
            ("PUT", "unload") => topic.is_loaded = false,
            _ => return error_page(StatusCode::NOT_FOUND),
        }
        StatusCode::NO_CONTENT.into_response()
    }
}

fn ok(body: Value) -> Response {
    Json(body).into_response()
}

/// The answer of a broker that knows the route, but not the resource.
fn not_found(reason: &str) -> Response {
    (StatusCode::NOT_FOUND, Json(json!({ "reason": reason }))).into_response()
}

/// The answer of the broker's web server, or of a proxy.
fn error_page(status: StatusCode) -> Response {
    (status, Html(format!("<html><body><h2>HTTP ERROR {status}</h2></body></html>"))).into_response()
}
