//! The web console: review and approve plans, watch actions as they execute, and trace an action in the audit log.
//!
//! Pages are rendered on the server and work without JavaScript; one small script adds live updates and confirmation
//! dialogs. The data comes from four sources: plans that the console creates (`planner`, indexed by `plan_index`), the
//! audit log in the state directory (`audit_index`), the state store, and the dead letters of the bus. `views` collects
//! it for both the `pages` and the read-only `api`. Requests that change state are handled in `commands` and `approve`,
//! which call the same code as the command line. A [`ConsoleGroup`] serves the consoles of several targets together.
//!
//! The hidden module `internal` is unsupported.

mod access;
mod api;
mod approve;
mod audit_index;
mod commands;
mod compat;
pub mod config;
mod exclusion_store;
mod files;
mod group;
#[doc(hidden)]
pub mod internal;
mod live;
mod outcome_feed;
mod pages;
mod plan_index;
mod plan_store;
mod planner;
mod protection_check;
mod recovery_progress;
mod site;
mod terms;
mod timeline;
mod treemap;
mod views;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures::FutureExt;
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
pub use group::{ConsoleGroup, GroupParts, GroupTarget};

use audit_index::{AuditIndex, TargetFilter};
use exclusion_store::ExclusionStore;
use internal::PlanOrigin;
use plan_store::PlanStore;
use planner::PlanRunner;
use site::Site;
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
    /// Set if the target is one of several, which share the audit index, the store and the bus.
    filter: Option<TargetFilter>,
    last_approval: approve::State,
    /// The warning about the protection that each user added last.
    protection_warnings: std::sync::Mutex<HashMap<String, Option<String>>>,
    site: Arc<Site>,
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
    pub fn start_for(system: System, parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        Console::start_alone(system, parts, None, None)
    }

    /// [`Console::start_for`] on a store that has other targets too. Their scans, actions and dead letters are not
    /// shown and cannot be changed. `cluster` is the name under which the target's protections are stored.
    ///
    /// # Errors
    /// When the console's directory cannot be used.
    pub fn start_filtered(system: System, cluster: &str, parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        Console::start_alone(system, parts, Some(cluster), None)
    }

    fn start_alone(
        system: System,
        parts: ConsoleParts,
        cluster: Option<&str>,
        origin: Option<Arc<dyn PlanOrigin>>,
    ) -> Result<Arc<Console>, Failure> {
        let filter = cluster.map(|cluster| TargetFilter { target: parts.target.clone(), cluster: cluster.to_owned() });
        let index = AuditIndex::start(&parts.folder, parts.audit.clone(), parts.clock.clone(), &parts.stop)?;
        let site = Site::new(parts.access.clone(), Some(&parts.target), Vec::new());
        let plans = PlanStore::open(&parts.folder, ExclusionStore::new(&parts.folder, system, &parts.activity))?;
        Console::start_with(system, parts, site, index, filter, plans, origin)
    }

    fn start_with(
        system: System,
        mut parts: ConsoleParts,
        site: Arc<Site>,
        audit_index: Arc<AuditIndex>,
        filter: Option<TargetFilter>,
        plans: PlanStore,
        origin: Option<Arc<dyn PlanOrigin>>,
    ) -> Result<Arc<Console>, Failure> {
        let plan_runner = Arc::new(PlanRunner::new(
            parts.planner.take(),
            parts.scope.clone(),
            parts.now_ms,
            plans,
            origin,
            parts.clock.clone(),
        ));
        let stop = parts.stop.clone();
        tokio::spawn(plan_runner.clone().run(parts.every, stop.clone()).boxed());
        let console = Console {
            parts,
            terms: Terms::of(system),
            plan_runner,
            audit_index,
            filter,
            last_approval: approve::State::default(),
            protection_warnings: std::sync::Mutex::default(),
            site,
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
        tokio::spawn(live::follow_recoveries(console.clone(), stop).boxed());
        Ok(console)
    }

    /// The prefix of this target's URLs.
    fn base(&self) -> &str {
        &self.site.base
    }

    /// Shows these reports on the Disks page. Only the first call has an effect.
    pub fn show_disks(&self, disks: Disks) {
        self.disks.get_or_init(|| disks);
    }
}

/// The console's routes. Health checks, metrics and webhooks are served separately.
pub fn routes(console: Arc<Console>) -> Router {
    console.site.clone().guard(target_routes(console).merge(site::shared_routes()))
}

/// The pages and the API of one target, without access control.
fn target_routes(console: Arc<Console>) -> Router {
    let pages = Router::new()
        .route("/", get(pages::overview))
        .route("/plan", get(pages::plan))
        .route("/plan/item/{id}", get(pages::item))
        .route("/plan/choose", post(commands::choose))
        .route("/plan/approve", get(pages::approve).post(approve::approve))
        .route("/plan/file", get(pages::download))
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
        .route("/dead/drop", post(commands::discard));
    pages
        .merge(api::routes())
        .layer(middleware::from_fn_with_state(console.clone(), clear_caches_after_change))
        .with_state(console)
}

async fn clear_caches_after_change(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let mutating = site::is_mutating(&request);
    let response = next.run(request).await;
    if mutating {
        console.clear_caches().await;
    }
    response
}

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
