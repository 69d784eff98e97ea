//! The HTTP server: health checks, metrics and webhooks.
//!
//! - `GET /livez`, `/readyz` (`?verbose`) and `/metrics`.
//! - `POST /v1/scans` requests a scan. The body is a scope or an Alertmanager notification.
//! - `POST /v1/trims` requests a scan of one topic (PIP-219's TrimLedger).
//! - `POST /v1/protections` adds or removes a protection.
//!
//! Requested scans go through the same scanner, decider and executor as all others. Every other path belongs to the
//! [console](trimtab_console), if it is enabled.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::json;
use tokio_util::sync::CancellationToken;
use trimtab_console::{Console, bearer, constant_time_eq};
use trimtab_events::{Protection, Scope, Trigger};
use trimtab_runtime::openmetrics;
use trimtab_runtime::telemetry::Telemetry;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::triggers::{Triggers, parse_scopes};
use trimtab_state::protections::ProtectionService;
use trimtab_targets::Class;

/// A readiness check.
#[derive(Clone)]
pub struct Check {
    /// The name in `/readyz` and in metrics.
    pub name: &'static str,
    /// Runs the check. The error describes why it failed.
    pub find: Arc<dyn Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync>,
}

/// A slower check fails, because the caller of `/readyz` has a short timeout of its own.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs all checks concurrently and returns each name with its result.
pub async fn judge(checks: &[Check]) -> Vec<(&'static str, Result<(), String>)> {
    futures::future::join_all(checks.iter().map(|check| async move {
        let result = tokio::time::timeout(CHECK_TIMEOUT, (check.find)()).await;
        (check.name, result.unwrap_or_else(|_| Err(format!("no answer within {CHECK_TIMEOUT:?}"))))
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
    let guard = middleware::from_fn_with_state(served.token.clone(), authorize_webhook);
    let mut router = Router::new()
        .route("/livez", get(|| async { "ok\n" }))
        .route("/readyz", get(get_readiness))
        .route("/metrics", get(get_metrics));
    if let Some(triggers) = &served.triggers {
        router = router
            .route("/v1/scans", post(post_scan).route_layer(guard.clone()).with_state(triggers.clone()))
            .route("/v1/trims", post(post_trim).route_layer(guard.clone()).with_state(triggers.clone()));
    }
    if let Some(protections) = &served.wishes {
        router =
            router.route("/v1/protections", post(post_protection).route_layer(guard).with_state(protections.clone()));
    }
    let console = served.console.clone();
    let router = router.layer(axum::extract::DefaultBodyLimit::max(MAX_BODY)).with_state(served);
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
    let stopped = async move { stop.cancelled().await };
    let service = routes(served).into_make_service_with_connect_info::<SocketAddr>();
    if let Err(e) = axum::serve(listener, service).with_graceful_shutdown(stopped).await {
        tracing::warn!(error = %e, "the HTTP server failed");
    }
}

async fn get_readiness(
    State(served): State<Served>,
    Query(query): Query<std::collections::BTreeMap<String, String>>,
) -> Response {
    let mut lines = Vec::new();
    let mut ready = true;
    for (name, result) in judge(&served.checks).await {
        ready &= result.is_ok();
        lines.push(match result {
            Ok(()) => format!("[+] {name} ok"),
            Err(why) => format!("[-] {name} failed: {why}"),
        });
    }
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let verbose = query.contains_key("verbose") || !ready;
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

fn failure_response(e: &Failure) -> Response {
    let status = match e {
        Failure::Failed { class: Class::Invalid, .. } => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    error_response(status, &e.to_string())
}

/// Authorises a webhook call. If a token is configured, it is required. Otherwise any client but a browser is allowed.
async fn authorize_webhook(State(token): State<Option<String>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    match token {
        Some(token) if !bearer(headers).is_some_and(|given| constant_time_eq(given.as_bytes(), token.as_bytes())) => {
            error_response(
                StatusCode::UNAUTHORIZED,
                "missing or invalid token; send the content of http.token_file as a bearer token",
            )
        }
        // Any site can make a browser post to loopback, also under the site's own host name. Browsers send `Origin`
        // with every POST, and the console never calls a webhook.
        None if headers.contains_key("origin") => error_response(
            StatusCode::FORBIDDEN,
            "webhooks do not accept requests from web pages; use the console, or set http.token_file",
        ),
        _ => next.run(request).await,
    }
}

async fn post_scan(State(triggers): State<Triggers>, body: Bytes) -> Response {
    let (scopes, trigger) = match parse_scopes(&body) {
        Ok(result) => result,
        Err(e) => return failure_response(&e),
    };
    let mut ids = Vec::new();
    for scope in scopes {
        match triggers.scan(scope, trigger).await {
            Ok(id) => ids.push(id),
            Err(e) => return failure_response(&e),
        }
    }
    (StatusCode::ACCEPTED, Json(json!({ "scans": ids }))).into_response()
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TrimRequest {
    topic: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProtectionRequest {
    subject: String,
    by: String,
    #[serde(default)]
    until: Option<String>,
    #[serde(default)]
    remove: bool,
}

async fn post_protection(State(protections): State<ProtectionService>, body: Bytes) -> Response {
    let request: ProtectionRequest = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(e) => {
            let why = format!(
                "expected {{\"subject\": \"persistent://…\", \"by\": \"who\", \"until\": \"2030-06-30\"}}: {e}"
            );
            return error_response(StatusCode::BAD_REQUEST, &why);
        }
    };
    let until_ms = match request.until.as_deref().map(trimtab_runtime::values::parse_until).transpose() {
        Ok(until_ms) => until_ms,
        Err(why) => return error_response(StatusCode::BAD_REQUEST, &format!("until: {why}")),
    };
    let protection = Protection { subject: request.subject, by: request.by, until_ms };
    match protections.apply(&protection, request.remove).await {
        Ok(()) => (StatusCode::OK, Json(json!({ "protected": !request.remove }))).into_response(),
        Err(e) => failure_response(&e),
    }
}

async fn post_trim(State(triggers): State<Triggers>, body: Bytes) -> Response {
    let trim: TrimRequest = match serde_json::from_slice(&body) {
        Ok(trim) => trim,
        Err(e) => {
            return error_response(
                StatusCode::BAD_REQUEST,
                &format!("expected {{\"topic\": \"NAME\"}}, the full name of a topic or stream: {e}"),
            );
        }
    };
    let scope = Scope { topic: Some(trim.topic), ..Scope::default() };
    match triggers.scan(scope, Trigger::Http).await {
        Ok(id) => (StatusCode::ACCEPTED, Json(json!({ "scan": id }))).into_response(),
        Err(e) => failure_response(&e),
    }
}
