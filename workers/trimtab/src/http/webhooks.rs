//! The webhooks. `?target=NAME` selects one target; otherwise a request goes to every target that it fits.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Json, Router};
use futures::future::{BoxFuture, join_all};
use serde::Deserialize;
use serde_json::json;
use tracing::{Instrument, Span, debug_span, field};
use trimtab_console::{bearer, constant_time_eq};
use trimtab_events::internal::cause::Cause;
use trimtab_events::{Protection, Scope, Trace};
use trimtab_runtime::internal::follow_caller;
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::telemetry::trace_id;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::{BY_HEADER, caller_name, request_scans};
use trimtab_scanner::triggers::{Triggers, targets_for_scope};
use trimtab_state::internal::NameCheck;
use trimtab_state::protections::{ProtectionService, apply_to_all};
use trimtab_targets::Class;

use super::error_response;

/// What the webhooks can do for one target.
#[derive(Clone)]
pub(crate) struct TargetHooks {
    pub(crate) name: String,
    pub(crate) cluster: String,
    pub(crate) system: &'static Profile,
    /// The target has a `[targets.NAME]` section, so its protections apply to no other system.
    pub(crate) is_named: bool,
    pub(crate) triggers: Option<Triggers>,
    pub(crate) protections: Option<ProtectionService>,
    /// `None` if the process has no access to the cluster.
    pub(crate) check_name: Option<NameChecker>,
}

/// Looks for the name of a new protection in a cluster.
pub(crate) type NameChecker = Arc<dyn Fn(String) -> BoxFuture<'static, NameCheck> + Send + Sync>;

type Targets = State<Arc<Vec<TargetHooks>>>;

#[derive(Deserialize)]
struct Selection {
    target: Option<String>,
}

impl Selection {
    fn of<'a>(&self, all: &'a [TargetHooks]) -> Result<Vec<&'a TargetHooks>, Failure> {
        let Some(name) = &self.target else { return Ok(all.iter().collect()) };
        let names = || all.iter().map(|one| one.name.as_str()).collect::<Vec<_>>().join(", ");
        let unknown = || invalid(format!("this process has no target {name:?}; its targets are {}", names()));
        Ok(vec![all.iter().find(|one| one.name == *name).ok_or_else(unknown)?])
    }

    fn triggers(&self, all: &[TargetHooks]) -> Result<Vec<Triggers>, Failure> {
        Ok(self.of(all)?.into_iter().filter_map(|one| one.triggers.clone()).collect())
    }
}

/// The routes of the webhooks that `targets` support.
pub(super) fn routes(targets: Vec<TargetHooks>, token: Option<String>) -> Router {
    let guard = middleware::from_fn_with_state(token, authorize_webhook);
    let mut router = Router::new();
    if targets.iter().any(|target| target.triggers.is_some()) {
        router = router
            .route("/v1/scans", post(post_scan).route_layer(guard.clone()))
            .route("/v1/trims", post(post_trim).route_layer(guard.clone()));
    }
    if targets.iter().any(|target| target.protections.is_some()) {
        router = router.route("/v1/protections", post(post_protection).route_layer(guard));
    }
    router.with_state(Arc::new(targets))
}

fn invalid(why: String) -> Failure {
    Failure::new(Class::Invalid, why)
}

fn ambiguous<'a>(name: &str, targets: impl Iterator<Item = &'a str>) -> Failure {
    let targets = targets.collect::<Vec<_>>().join(", ");
    invalid(format!("{name:?} can belong to several targets; add ?target= with one of {targets}"))
}

fn respond(status: StatusCode, result: Result<serde_json::Value, Failure>) -> Response {
    match result {
        Ok(body) => (status, Json(body)).into_response(),
        Err(e @ Failure::Failed { class: Class::Invalid, .. }) => {
            error_response(StatusCode::BAD_REQUEST, &e.to_string())
        }
        Err(e) => error_response(StatusCode::SERVICE_UNAVAILABLE, &e.to_string()),
    }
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
        _ => run_traced(request, next).await,
    }
}

fn header(headers: &HeaderMap, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(headers.get(name)?.as_bytes()).into_owned())
}

fn caller_of(headers: &HeaderMap) -> Cause {
    Cause::Http { by: header(headers, BY_HEADER).as_deref().map(caller_name) }
}

/// Handles an authorised call in a span that continues the caller's trace.
async fn run_traced(request: Request, next: Next) -> Response {
    let span = debug_span!(
        "webhook",
        otel.name = format!("POST {}", request.uri().path()),
        otel.kind = "server",
        user_agent.original = header(request.headers(), "user-agent").as_deref().map(caller_name),
        http.response.status_code = field::Empty,
    );
    follow_caller(&span, |name| header(request.headers(), name));
    let response = next.run(request).instrument(span.clone()).await;
    span.record("http.response.status_code", i64::from(response.status().as_u16()));
    response
}

async fn post_scan(
    State(all): Targets,
    Query(selection): Query<Selection>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let scan = async {
        let ids = request_scans(&selection.triggers(&all)?, &body, &caller_of(&headers)).await?;
        Ok(json!({ "scans": ids, "trace_id": trace_id(&Span::current()) }))
    };
    respond(StatusCode::ACCEPTED, scan.await)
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

async fn post_protection(State(all): Targets, Query(selection): Query<Selection>, body: Bytes) -> Response {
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
    let change = async {
        let affected = clusters_of(selection.of(&all)?, &protection.subject)?;
        // One entry is enough for a name without a scheme, because it applies to all targets.
        let clusters = if protection.subject.contains("://") { &affected[..] } else { &affected[..1] };
        if request.remove && clusters.len() > 1 {
            return Err(ambiguous(&protection.subject, clusters.iter().map(|one| one.name.as_str())));
        }
        let clusters: Vec<_> = clusters.iter().filter_map(|one| one.protections.clone()).collect();
        apply_to_all(&clusters, &protection, request.remove).await?;
        if request.remove {
            return Ok(json!({ "protected": false }));
        }
        let check = check_name(&affected, &protection.subject).await;
        Ok(json!({ "protected": true, "match": check, "warnings": check.warning(&protection.subject).as_slice() }))
    };
    respond(StatusCode::OK, change.await)
}

async fn check_name(targets: &[&TargetHooks], subject: &str) -> NameCheck {
    let checks: Vec<_> = targets.iter().filter_map(|one| Some(one.check_name.as_ref()?(subject.to_owned()))).collect();
    let result = join_all(checks).await.into_iter().min();
    result.unwrap_or_else(|| NameCheck::NotChecked("this process does not connect to it".to_owned()))
}

/// One target of each cluster that `subject` can belong to.
fn clusters_of<'a>(mut targets: Vec<&'a TargetHooks>, subject: &str) -> Result<Vec<&'a TargetHooks>, Failure> {
    targets.retain(|one| !one.is_named || one.system.accepts_name(subject));
    targets.sort_by_key(|one| &one.cluster);
    targets.dedup_by_key(|one| &one.cluster);
    if targets.is_empty() {
        return Err(invalid(format!("{subject:?} belongs to the system of no selected target; check the name")));
    }
    Ok(targets)
}

async fn post_trim(
    State(all): Targets,
    Query(selection): Query<Selection>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let trim: TrimRequest = match serde_json::from_slice(&body) {
        Ok(trim) => trim,
        Err(e) => {
            return error_response(
                StatusCode::BAD_REQUEST,
                &format!("expected {{\"topic\": \"NAME\"}}, the full name of a topic or stream: {e}"),
            );
        }
    };
    let scan = async {
        let mut selected = selection.of(&all)?;
        // A cluster's topics are trimmed by its Pulsar target, not by its orphan target.
        if selected.iter().any(|one| one.system.part_of.is_none()) {
            selected.retain(|one| one.system.part_of.is_none());
        }
        let triggers: Vec<_> = selected.into_iter().filter_map(|one| one.triggers.clone()).collect();
        let scope = Scope { topic: Some(trim.topic.clone()), ..Scope::default() };
        match targets_for_scope(&triggers, &scope)?.as_slice() {
            [only] => {
                let id = only.scan_for(scope, caller_of(&headers), &Trace::default()).await?;
                Ok(json!({ "scan": id, "trace_id": trace_id(&Span::current()) }))
            }
            several => Err(ambiguous(&trim.topic, several.iter().map(|one| one.target()))),
        }
    };
    respond(StatusCode::ACCEPTED, scan.await)
}
