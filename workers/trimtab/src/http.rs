//! The HTTP server: health checks, metrics and webhooks.
//!
//! - `GET /livez`, `/readyz` (`?verbose`) and `/metrics`.
//! - `POST /v1/scans` requests a scan. The body is a scope or an Alertmanager notification.
//! - `POST /v1/trims` requests a scan of one topic (PIP-219's TrimLedger).
//! - `POST /v1/protections` adds or removes a protection.
//!
//! Requested scans go through the same scanner, decider and executor as all others. Every other path belongs to the
//! [console](trimtab_console), if it is enabled.

mod webhooks;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use futures::TryFutureExt;
use futures::future::BoxFuture;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use trimtab_console::Console;
use trimtab_runtime::internal::systems::PULSAR;
use trimtab_runtime::openmetrics;
use trimtab_runtime::telemetry::Telemetry;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::triggers::Triggers;
use trimtab_state::protections::ProtectionService;
use trimtab_target_api::internal::response_timeout;
use trimtab_targets::Class;

pub(crate) use self::webhooks::{NameChecker, TargetHooks};

/// A readiness check.
#[derive(Clone)]
pub struct Check {
    /// The name in `/readyz` and in metrics.
    pub name: &'static str,
    /// Runs the check. The error describes why it failed.
    pub find: Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>,
}

impl Check {
    pub(crate) fn new<F>(name: &'static str, run: impl Fn() -> F + Send + Sync + 'static) -> Check
    where
        F: Future<Output = anyhow::Result<()>> + Send + 'static,
    {
        Check { name, find: Arc::new(move || Box::pin(run().map_err(|e| e.to_string()))) }
    }

    /// This check as that of one of several targets, named `CHECK:TARGET`.
    pub(crate) fn for_target(self, target: &str) -> Check {
        // Checks are created once for each process.
        Check { name: format!("{}:{target}", self.name).leak(), ..self }
    }
}

/// Whether a process accepts work. With several targets, it does while any one of them passes its checks.
pub(crate) fn is_ready<E>(results: &[(&'static str, Result<(), E>)]) -> bool {
    let target_of = |name: &'static str| name.split_once(':').map(|(_, target)| target);
    let passes = |target| results.iter().all(|(name, result)| target_of(name) != target || result.is_ok());
    let mut targets = results.iter().filter_map(|(name, _)| target_of(name)).peekable();
    passes(None) && (targets.peek().is_none() || targets.any(|target| passes(Some(target))))
}

/// A slower check fails, because the caller of `/readyz` has a short timeout of its own.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs all checks concurrently and returns each name with its result.
pub async fn judge(checks: &[Check]) -> Vec<(&'static str, Result<(), String>)> {
    let limit = response_timeout(CHECK_TIMEOUT);
    futures::future::join_all(checks.iter().map(|check| async move {
        let result = tokio::time::timeout(limit, (check.find)()).await;
        (check.name, result.unwrap_or_else(|_| Err(format!("no answer within {limit:?}"))))
    }))
    .await
}

/// The state of the HTTP server.
#[derive(Clone)]
pub struct Served {
    /// The metrics for `/metrics`.
    pub registry: prometheus::Registry,
    /// The checks for `/readyz`.
    pub checks: Vec<Check>,
    /// Publishes scan requests. `None` disables `/v1/scans` and `/v1/trims`.
    pub triggers: Option<Triggers>,
    /// Stores protections and writes them to the audit log. `None` disables `/v1/protections`.
    pub wishes: Option<ProtectionService>,
    /// The bearer token that webhook calls must send.
    pub token: Option<String>,
    /// The console, which serves all other paths.
    pub console: Option<Arc<Console>>,
}

/// Requests larger than this are refused.
const MAX_BODY: usize = 1024 * 1024;

/// Longer error messages are truncated.
const MAX_ERROR_BYTES: usize = 8192;

/// Builds the router.
pub fn routes(served: Served) -> Router {
    let name = served.triggers.as_ref().map_or("", Triggers::target).to_owned();
    let (triggers, protections) = (served.triggers.clone(), served.wishes.clone());
    let target = TargetHooks {
        cluster: name.clone(),
        name,
        system: PULSAR,
        is_named: false,
        triggers,
        protections,
        check_name: None,
    };
    routes_for_targets(served, vec![target])
}

/// Builds the router with the webhooks of `targets`, instead of those in `served`.
pub(crate) fn routes_for_targets(served: Served, targets: Vec<TargetHooks>) -> Router {
    let (console, webhooks) = (served.console.clone(), webhooks::routes(targets, served.token.clone()));
    let router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(get_readiness))
        .route("/metrics", get(get_metrics))
        .with_state(served)
        .merge(webhooks)
        .layer(axum::extract::DefaultBodyLimit::max(MAX_BODY));
    match console {
        Some(console) => router.merge(trimtab_console::routes(console)),
        None => router,
    }
}

/// Binds `address` and returns the listener with its actual address.
///
/// # Errors
/// If the address cannot be bound.
pub async fn listen(address: SocketAddr) -> Result<(tokio::net::TcpListener, SocketAddr), Failure> {
    let failed = |e: std::io::Error| Failure::new(Class::Invalid, format!("cannot listen on {address}: {e}"));
    let listener = tokio::net::TcpListener::bind(address).await.map_err(failed)?;
    let bound = listener.local_addr().map_err(failed)?;
    Ok((listener, bound))
}

/// Serves until `stop` is cancelled, then completes the requests in flight.
pub async fn serve(listener: tokio::net::TcpListener, served: Served, stop: CancellationToken) {
    serve_router(listener, routes(served), stop).await;
}

/// [`serve`] for any router.
pub(crate) async fn serve_router(listener: tokio::net::TcpListener, router: Router, stop: CancellationToken) {
    let stopped = async move { stop.cancelled().await };
    let service = router.into_make_service_with_connect_info::<SocketAddr>();
    if let Err(e) = axum::serve(listener, service).with_graceful_shutdown(stopped).await {
        tracing::warn!(error = %e, "the HTTP server failed");
    }
}

async fn get_readiness(
    State(served): State<Served>,
    Query(query): Query<std::collections::BTreeMap<String, String>>,
) -> Response {
    let mut lines = Vec::new();
    let results = judge(&served.checks).await;
    let (ready, all_pass) = (is_ready(&results), results.iter().all(|(_, result)| result.is_ok()));
    for (name, result) in results {
        lines.push(match result {
            Ok(()) => format!("[+] {name} ok"),
            Err(why) => format!("[-] {name} failed: {why}"),
        });
    }
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let verbose = query.contains_key("verbose") || !all_pass;
    let text = if verbose { lines.join("\n") + "\n" } else { "ok\n".to_owned() };
    (status, text).into_response()
}

async fn get_metrics(State(served): State<Served>, headers: HeaderMap) -> Response {
    let accept = headers.get("accept").and_then(|value| value.to_str().ok()).unwrap_or_default();
    match Telemetry::page(&served.registry) {
        Ok(page) if openmetrics::is_accepted(accept) => {
            ([("content-type", openmetrics::CONTENT_TYPE)], openmetrics::page(&page)).into_response()
        }
        Ok(page) => ([("content-type", "text/plain; version=0.0.4")], page).into_response(),
        Err(e) => error_response(StatusCode::INTERNAL_SERVER_ERROR, &e.to_string()),
    }
}

fn error_response(status: StatusCode, why: &str) -> Response {
    // An error may quote a field of the request.
    let end = why.floor_char_boundary(MAX_ERROR_BYTES);
    let why = if end < why.len() { format!("{}…", &why[..end]) } else { why.to_owned() };
    (status, Json(json!({ "error": why }))).into_response()
}
