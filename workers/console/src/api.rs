//! The read-only JSON API and its OpenAPI document.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::audit_index::AuditFile;
use super::plan_index::{Filter, PageCursor, PagePosition};
use super::views::{
    ActionsView, CandidateView, CandidatesView, DeadLetterView, DisksView, LimitsView, MarksView, Overview, PlanView,
    RecoveryView, TargetsView, TimelineView,
};
use super::{Console, ConsoleGroup, HttpError};

type ApiResult<T> = Result<Json<T>, HttpError>;

/// An error response.
#[derive(Serialize, JsonSchema)]
struct Problem {
    /// What was attempted, and why it failed.
    error: String,
}

pub(super) fn error_response(error: &HttpError) -> Response {
    (error.status, Json(Problem { error: error.message.clone() })).into_response()
}

/// The query parameters of the plan's item list.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ListQuery {
    pub(super) namespace: Option<String>,
    pub(super) verdict: Option<String>,
    pub(super) reason: Option<String>,
    pub(super) text: Option<String>,
    pub(super) acts: Option<String>,
    pub(super) after: Option<String>,
    pub(super) before: Option<String>,
    pub(super) last: Option<String>,
    /// The code of the confirmation message that the page shows.
    pub(super) done: Option<String>,
}

impl ListQuery {
    pub(super) fn filter(&self) -> Result<Filter, HttpError> {
        let some = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let acts = match self.acts.as_deref() {
            None | Some("") => None,
            Some("true") => Some(true),
            Some("false") => Some(false),
            Some(_) => return Err(HttpError::bad_request("acts must be true or false")),
        };
        Ok(Filter {
            namespace: some(&self.namespace),
            verdict: some(&self.verdict),
            reason: some(&self.reason),
            text: some(&self.text),
            acts,
        })
    }

    pub(super) fn part(&self) -> Result<PagePosition, HttpError> {
        let mark = |text: &str| {
            PageCursor::parse(text).ok_or_else(|| {
                HttpError::bad_request("after and before must be a next or previous value from an earlier response")
            })
        };
        Ok(match (self.after.as_deref(), self.before.as_deref(), self.last.is_some()) {
            (Some(after), None, false) => PagePosition::After(mark(after)?),
            (None, Some(before), false) => PagePosition::Before(mark(before)?),
            (None, None, true) => PagePosition::Last,
            (None, None, false) => PagePosition::First,
            _ => return Err(HttpError::bad_request("use only one of after, before and last")),
        })
    }
}

/// The query parameters of the action list.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ActsQuery {
    pub(super) before: Option<String>,
}

impl ActsQuery {
    pub(super) fn before(&self) -> Result<Option<(i64, i64)>, HttpError> {
        let parse = |text: &str| {
            let (at, id) = text.split_once('_')?;
            Some((at.parse().ok()?, id.parse().ok()?))
        };
        let invalid = || HttpError::bad_request("before must be the next value from an earlier response");
        self.before.as_deref().map(|text| parse(text).ok_or_else(invalid)).transpose()
    }
}

/// The query parameters of a timeline.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TimelineQuery {
    pub(super) about: String,
    #[serde(default)]
    pub(super) done: Option<String>,
}

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new()
        .route("/api/v1/overview", get(overview))
        .route("/api/v1/plan", get(plan))
        .route("/api/v1/plan/items", get(items))
        .route("/api/v1/plan/items/{id}", get(item))
        .route("/api/v1/acts", get(acts))
        .route("/api/v1/stories", get(timeline))
        .route("/api/v1/limits", get(limits))
        .route("/api/v1/marks", get(marks))
        .route("/api/v1/dead-letters", get(letters))
        .route("/api/v1/recoveries", get(recoveries))
        .route("/api/v1/disks", get(disks))
        .route("/api/v1/record", get(record))
        .merge(document_routes())
}

/// The API of a console with several targets, without that of each target.
pub(super) fn group_routes() -> Router<Arc<ConsoleGroup>> {
    Router::new().route(TARGETS_PATH, get(targets)).merge(document_routes())
}

fn document_routes<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/api/v1/openapi.json", get(async || Json(openapi())))
        .route("/api/{*rest}", get(async || HttpError::not_found("unknown API path; see /api/v1/openapi.json")))
}

async fn targets(State(group): State<Arc<ConsoleGroup>>) -> Json<TargetsView> {
    Json(group.targets().await)
}

async fn overview(State(console): State<Arc<Console>>) -> ApiResult<Overview> {
    Ok(Json(console.overview().await?))
}

async fn plan(State(console): State<Arc<Console>>) -> ApiResult<PlanView> {
    let index = console.plan_runner.latest().ok_or_else(HttpError::no_plan)?;
    Ok(Json(PlanView::of(&index)))
}

async fn items(State(console): State<Arc<Console>>, Query(query): Query<ListQuery>) -> ApiResult<CandidatesView> {
    let index = console.plan_runner.latest().ok_or_else(HttpError::no_plan)?;
    Ok(Json(console.candidates(index, query.filter()?, query.part()?).await?))
}

async fn item(State(console): State<Arc<Console>>, Path(id): Path<i64>) -> ApiResult<CandidateView> {
    let index = console.plan_runner.latest().ok_or_else(HttpError::no_plan)?;
    console.candidate(index, id).await?.map(Json).ok_or_else(|| HttpError::no_item(id))
}

async fn acts(State(console): State<Arc<Console>>, Query(query): Query<ActsQuery>) -> ApiResult<ActionsView> {
    Ok(Json(console.acts(query.before()?).await?))
}

async fn timeline(State(console): State<Arc<Console>>, Query(query): Query<TimelineQuery>) -> ApiResult<TimelineView> {
    Ok(Json(console.timeline(&query.about).await?))
}

async fn limits(State(console): State<Arc<Console>>) -> ApiResult<LimitsView> {
    Ok(Json(console.limits().await?))
}

async fn marks(State(console): State<Arc<Console>>) -> ApiResult<MarksView> {
    Ok(Json(console.marks().await?))
}

async fn letters(State(console): State<Arc<Console>>) -> ApiResult<Vec<DeadLetterView>> {
    Ok(Json(console.letters().await?))
}

async fn recoveries(State(console): State<Arc<Console>>) -> ApiResult<Vec<RecoveryView>> {
    Ok(Json(console.recoveries().await?))
}

async fn disks(State(console): State<Arc<Console>>) -> ApiResult<DisksView> {
    Ok(Json(console.disks().await?))
}

async fn record(State(console): State<Arc<Console>>) -> ApiResult<Vec<AuditFile>> {
    Ok(Json(console.audit_index.files()))
}

/// An API path for the OpenAPI document.
struct Endpoint {
    path: &'static str,
    summary: &'static str,
    schema: fn(&mut SchemaGenerator) -> schemars::Schema,
    parameters: Parameters,
}

/// The name, the location, whether it is required, and the description of each parameter.
type Parameters = &'static [(&'static str, &'static str, bool, &'static str)];

const fn endpoint<T: JsonSchema>(path: &'static str, summary: &'static str, parameters: Parameters) -> Endpoint {
    Endpoint { path, summary, schema: SchemaGenerator::subschema_for::<T>, parameters }
}

const LIST_PARAMETERS: Parameters = &[
    (
        "namespace",
        "query",
        false,
        "Only items in this group: a Pulsar namespace, a Hedwig region or a JetStream account/stream",
    ),
    ("verdict", "query", false, "Only items with this verdict"),
    ("reason", "query", false, "Only items whose first reason comes from this rule"),
    (
        "text",
        "query",
        false,
        "Only names that contain this text. A page with few or no matches may still have a `next`",
    ),
    ("acts", "query", false, "`true`: only items that approval would execute; `false`: only the others"),
    ("after", "query", false, "The page after this cursor: `next` of an earlier response"),
    ("before", "query", false, "The page before this cursor: `previous` of an earlier response"),
    ("last", "query", false, "The last page"),
];

const TARGETS_PATH: &str = "/api/v1/targets";

const PATHS: &[Endpoint] = &[
    endpoint::<TargetsView>(
        TARGETS_PATH,
        "The state of each target, and the totals. Only on a console with several targets",
        &[],
    ),
    endpoint::<Overview>("/api/v1/overview", "Status overview", &[]),
    endpoint::<PlanView>("/api/v1/plan", "Summary of the latest plan", &[]),
    endpoint::<CandidatesView>(
        "/api/v1/plan/items",
        "Items of the latest plan, largest first, in pages of 100",
        LIST_PARAMETERS,
    ),
    endpoint::<CandidateView>(
        "/api/v1/plan/items/{id}",
        "One item with its evidence",
        &[("id", "path", true, "The item's number in the plan")],
    ),
    endpoint::<ActionsView>(
        "/api/v1/acts",
        "Actions, newest first, in pages of 100",
        &[("before", "query", false, "The page after this cursor: `next` of an earlier response")],
    ),
    endpoint::<TimelineView>(
        "/api/v1/stories",
        "Timeline of a resource, decision, scan or trace, from the audit log",
        &[("about", "query", true, "A resource name, or the ID of a decision, scan or trace")],
    ),
    endpoint::<LimitsView>("/api/v1/limits", "Safety limits, and recent scans and approved plans", &[]),
    endpoint::<MarksView>("/api/v1/marks", "Stale subscribers in their grace period, and protections", &[]),
    endpoint::<Vec<DeadLetterView>>("/api/v1/dead-letters", "Dead letters, newest first", &[]),
    endpoint::<Vec<RecoveryView>>(
        "/api/v1/recoveries",
        "Running and finished recoveries of Kafka log directories",
        &[],
    ),
    endpoint::<DisksView>("/api/v1/disks", "The latest disk report of each bookie, and the reclaimed space", &[]),
    endpoint::<Vec<AuditFile>>("/api/v1/record", "Audit log files and their verification status", &[]),
];

/// Generates the OpenAPI 3.1 document of the read-only API from its types.
pub fn openapi() -> Value {
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    settings.meta_schema = None;
    let mut generator = SchemaGenerator::new(settings);
    let mut paths = BTreeMap::new();
    let problem = generator.subschema_for::<Problem>();
    for Endpoint { path, summary, schema, parameters } in PATHS {
        let schema = schema(&mut generator);
        let parameters: Vec<Value> = parameters
            .iter()
            .map(|(name, place, required, text)| {
                let kind = if *place == "path" { "integer" } else { "string" };
                json!({"name": name, "in": place, "required": required, "description": text, "schema": {"type": kind}})
            })
            .collect();
        let mut described = json!({"get": {
            "summary": summary,
            "responses": {
                "200": {"description": summary, "content": {"application/json": {"schema": schema}}},
                "default": {"description": "Error", "content": {"application/json": {"schema": problem}}},
            },
        }});
        if !parameters.is_empty() {
            described["get"]["parameters"] = json!(parameters);
        }
        if *path == TARGETS_PATH {
            described["servers"] = json!([{"url": "/"}]);
        }
        paths.insert(*path, described);
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "trimtab console",
            "version": "1",
            "description": "Read-only access to the data that the console shows.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [
            {"url": "/", "description": "A console with one target"},
            {
                "url": "/targets/{target}",
                "description": "One target of a console with several targets",
                "variables": {"target": {"default": "NAME", "description": "The name of the target"}},
            },
        ],
        "security": [{"token": []}, {}],
        "paths": paths,
        "components": {
            "schemas": generator.take_definitions(true),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    })
}
