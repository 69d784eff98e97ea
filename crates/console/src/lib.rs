//! The web console: review and approve plans, watch actions as they execute, and trace an action in the audit log.
//!
//! Pages are rendered on the server and work without JavaScript; one small script adds live updates and confirmation
//! dialogs. The data comes from four sources: plans that the console creates (`planner`, indexed by `plan_index`), the
//! audit log in the state directory (`audit_index`), the state store, and the dead letters of the bus. `views` collects
//! it for both the `pages` and the read-only `api`. Requests that change state are handled in `commands` and `approve`,
//! which call the same code as the command line.

mod access;
mod api;
mod approve;
mod audit_index;
mod commands;
mod compat;
pub mod config;
mod live;
mod outcome_feed;
mod pages;
mod plan_index;
mod planner;
mod recovery_progress;
mod terms;
mod timeline;
mod treemap;
mod views;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use trimtab_bus::Bus;
use trimtab_events::Scope;
use trimtab_target_api::Class;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::Hands;
pub use access::{Access, Grade, new_token};
pub use access::{bearer, constant_time_eq};
pub use api::openapi;
pub use approve::PlanDispatcher;

use access::{User, same_origin};
use audit_index::AuditIndex;
use pages::Assets;
use planner::PlanRunner;
use terms::Terms;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::config::System;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::worker::Failure;
use trimtab_scanner::plan::Planner;
use trimtab_state::activity::Activity;
use trimtab_state::caps::Caps;
use trimtab_state::disks::Disks;
use trimtab_state::scans::Scans;

/// The maximum number of concurrent blocking reads for pages.
const MAX_BLOCKING_READS: usize = 4;
/// The maximum number of concurrent live-update connections.
const MAX_WATCHERS: usize = 256;
/// The maximum size of a request body, in bytes.
const MAX_BODY: usize = 256 * 1024;

/// The settings and dependencies of a [`Console`].
pub struct ConsoleParts {
    /// Name of the target.
    pub target: String,
    /// Creates plans. Without a planner the console shows no plan.
    pub planner: Option<Planner>,
    /// The resources that plans cover.
    pub scope: Scope,
    /// Overrides the time from which ages are measured, in milliseconds since the Unix epoch.
    pub now_ms: Option<i64>,
    /// The interval between plans.
    pub every: Option<Duration>,
    /// The directory for plan files and indexes.
    pub folder: PathBuf,
    /// The directory of the audit log.
    pub audit: PathBuf,
    /// The gates, budgets and progress of scans.
    pub scans: Scans,
    /// Marked subscribers and protections.
    pub activity: Activity,
    /// Where recovery runs publish their progress.
    pub recoveries: trimtab_recovery_worker::ProgressStore,
    /// The bus, which holds the dead letters.
    pub bus: Arc<dyn Bus>,
    /// The audit log file that records each user request before it takes effect.
    pub journal: Arc<Journal>,
    /// Executes approved plans.
    pub hands: PlanDispatcher,
    /// The safety limits for one plan.
    pub caps: Caps,
    /// The URL template of a trace viewer; `{trace_id}` is replaced.
    pub trace_link: Option<String>,
    /// Authentication and roles.
    pub access: Access,
    /// The clock.
    pub clock: Clock,
    /// Cancels the background tasks.
    pub stop: CancellationToken,
    /// Tasks that must finish before the process exits.
    pub tasks: TaskTracker,
}

/// The shared state of a running console. Serve it with [`routes`].
pub struct Console {
    parts: ConsoleParts,
    terms: Terms,
    plan_runner: Arc<PlanRunner>,
    audit_index: Arc<AuditIndex>,
    last_approval: approve::State,
    assets: Assets,
    blocking_permits: Semaphore,
    watchers: Arc<Semaphore>,
    /// The status of the feed of remote outcomes; `None` if the console does not read that feed.
    hearing: std::sync::Mutex<Option<outcome_feed::FeedStatus>>,
    /// The cached store data of the overview, and when it was read.
    stored: tokio::sync::Mutex<Option<(tokio::time::Instant, Result<views::StoreStatus, Failure>)>>,
    /// The cached dead letter count, and when it was read. Counting over NATS reads every dead letter.
    dead: tokio::sync::Mutex<Option<(tokio::time::Instant, Option<u64>)>>,
    recovery_cache: recovery_progress::ProgressCache,
    /// The latest recovery event for live-update connections.
    recovery_events: tokio::sync::watch::Sender<axum::body::Bytes>,
    /// The disk reports of bookies; unset if the console has no NATS bus.
    disks: std::sync::OnceLock<Disks>,
}

impl Console {
    /// Starts a console whose pages use Pulsar's terms. See [`Console::start_for`].
    ///
    /// # Errors
    /// When the console's directory cannot be used.
    pub fn start(parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        Console::start_for(System::Pulsar, parts)
    }

    /// Starts the background tasks that index the audit log and create plans. Pages use the terms of `system`.
    ///
    /// # Errors
    /// When the console's directory cannot be used.
    pub fn start_for(system: System, mut parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        let plan_runner = PlanRunner::new(
            parts.planner.take(),
            parts.scope.clone(),
            parts.now_ms,
            parts.folder.clone(),
            parts.clock.clone(),
        )?;
        let records = AuditIndex::open(&parts.folder.join("record.index"), parts.audit.clone(), parts.clock.clone())?;
        let (plan_runner, records) = (Arc::new(plan_runner), Arc::new(records));
        let (every, stop) = (parts.every, parts.stop.clone());
        tokio::spawn(plan_runner.clone().run(every, stop.clone()));
        tokio::spawn(records.clone().follow(stop.clone()));
        tokio::spawn(records.clone().verify_periodically(stop.clone()));
        let console = Console {
            parts,
            terms: Terms::of(system),
            plan_runner,
            audit_index: records,
            last_approval: approve::State::default(),
            assets: Assets::new(),
            blocking_permits: Semaphore::new(MAX_BLOCKING_READS),
            watchers: Arc::new(Semaphore::new(MAX_WATCHERS)),
            hearing: std::sync::Mutex::default(),
            stored: tokio::sync::Mutex::default(),
            dead: tokio::sync::Mutex::default(),
            recovery_cache: recovery_progress::ProgressCache::default(),
            recovery_events: tokio::sync::watch::Sender::default(),
            disks: std::sync::OnceLock::new(),
        };
        let console = Arc::new(console);
        tokio::spawn(live::follow_recoveries(console.clone(), stop));
        Ok(console)
    }

    /// Shows these reports on the Disks page. Only the first call has an effect.
    pub fn show_disks(&self, disks: Disks) {
        self.disks.get_or_init(|| disks);
    }
}

/// The console's routes. Health checks, metrics and webhooks are served separately.
pub fn routes(console: Arc<Console>) -> Router {
    let pages = Router::new()
        .route("/", get(pages::overview))
        .route("/plan", get(pages::plan))
        .route("/plan/item/{id}", get(pages::item))
        .route("/plan/choose", post(commands::choose))
        .route("/plan/approve", get(pages::approve).post(approve::approve))
        .route("/story", get(pages::timeline))
        .route("/acts", get(pages::acts))
        .route("/disks", get(pages::disks))
        .route("/limits", get(pages::limits))
        .route("/marks", get(pages::marks))
        .route("/dead", get(pages::dead))
        .route("/recovery", get(pages::recovery))
        .route("/live", get(live::live))
        .route("/live/recovery", get(live::recovery))
        .route("/look", post(commands::refresh_plan))
        .route("/record/check", post(commands::verify_log))
        .route("/scans/confirm", post(commands::confirm))
        .route("/scans/stop", post(commands::stop))
        .route("/protect", post(commands::protect))
        .route("/dead/retry", post(commands::retry))
        .route("/dead/drop", post(commands::discard))
        .route("/login", get(pages::login).post(commands::log_in))
        .route("/logout", post(commands::log_out))
        .route("/static/{name}", get(pages::asset));
    pages
        .merge(api::routes())
        .layer(axum::extract::DefaultBodyLimit::max(MAX_BODY))
        .layer(middleware::from_fn_with_state(console.clone(), guard))
        .with_state(console)
}

/// The content security policy: same-origin resources only, and no inline scripts or styles.
const CONTENT_POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// An error response: an HTTP status and a message for the user.
#[derive(Debug, Clone)]
pub(crate) struct HttpError {
    status: StatusCode,
    says: String,
}

impl HttpError {
    fn new(status: StatusCode, says: impl Into<String>) -> HttpError {
        HttpError { status, says: says.into() }
    }

    fn not_found(message: &str) -> HttpError {
        HttpError::new(StatusCode::NOT_FOUND, message)
    }

    fn no_plan() -> HttpError {
        HttpError::not_found("there is no plan yet")
    }

    fn no_item(id: i64) -> HttpError {
        HttpError::not_found(&format!("the latest plan has no item {id}"))
    }

    fn no_scan(id: uuid::Uuid) -> HttpError {
        HttpError::not_found(&format!("scan {id} does not exist"))
    }
}

impl From<Failure> for HttpError {
    fn from(e: Failure) -> HttpError {
        let status = match &e {
            Failure::Failed { class: Class::Invalid, .. } => StatusCode::BAD_REQUEST,
            Failure::Failed { class: Class::Gone, .. } => StatusCode::CONFLICT,
            Failure::Failed { class: Class::Refused, .. } => StatusCode::FORBIDDEN,
            Failure::Failed { class: Class::Bug, .. } => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        HttpError::new(status, e.to_string())
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        // `guard` renders the error as HTML or JSON, depending on the request path.
        let mut response = self.status.into_response();
        response.extensions_mut().insert(self);
        response
    }
}

/// Middleware for every request: checks the host, origin and role, renders errors, and sets the security headers.
async fn guard(
    State(console): State<Arc<Console>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    mut request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path().to_owned();
    let api = path.starts_with("/api/");
    let user = console.parts.access.authenticate(peer, request.headers());
    let error = console.check_request(&request, user.as_ref());
    let response = match error {
        Some(error) => error.into_response(),
        None => {
            if let Some(user) = user.clone() {
                request.extensions_mut().insert(user);
            }
            let mutating = is_mutating(&request);
            let response = next.run(request).await;
            if mutating {
                console.clear_caches().await;
            }
            response
        }
    };
    let mut response = match response.extensions().get::<HttpError>() {
        Some(error) if api => api::error_response(error),
        Some(error) if error.status == StatusCode::UNAUTHORIZED && console.parts.access.has_login() => {
            (StatusCode::SEE_OTHER, [(header::LOCATION, "/login")]).into_response()
        }
        Some(error) => pages::error_page(&console, user.as_ref(), error),
        None => response,
    };
    let headers = response.headers_mut();
    let set = [
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    for (name, value) in set {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.insert("cross-origin-opener-policy", HeaderValue::from_static("same-origin"));
    headers.insert("cross-origin-resource-policy", HeaderValue::from_static("same-origin"));
    if !headers.contains_key(header::CACHE_CONTROL) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

fn is_mutating(request: &Request) -> bool {
    ![Method::GET, Method::HEAD].contains(request.method())
}

impl Console {
    /// The reason to reject a request, if there is one.
    fn check_request(&self, request: &Request, user: Option<&User>) -> Option<HttpError> {
        let host = request.headers().get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or_default();
        if !self.parts.access.is_allowed_host(host) {
            let says = format!("the host name {host:?} is not allowed; add it to console.hosts");
            return Some(HttpError::new(StatusCode::MISDIRECTED_REQUEST, says));
        }
        let path = request.uri().path();
        let mutating = is_mutating(request);
        if mutating && !same_origin(request.headers()) {
            return Some(HttpError::new(StatusCode::FORBIDDEN, "cross-origin requests are not allowed"));
        }
        if path == "/login" || path.starts_with("/static/") {
            return None;
        }
        let Some(user) = user else {
            let says = match self.parts.access.has_login() {
                true => "authentication required; log in or send a bearer token",
                false => "authentication required; connect through a trusted proxy that sets the identity header",
            };
            return Some(HttpError::new(StatusCode::UNAUTHORIZED, says));
        };
        if mutating && path != "/logout" && user.grade < Grade::Operator {
            let says = format!("{} has the viewer role; this request requires the operator role", user.name);
            return Some(HttpError::new(StatusCode::FORBIDDEN, says));
        }
        None
    }
}
