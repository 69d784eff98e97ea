//! The web console: review and approve plans, watch actions as they execute, and trace an action in the audit log.
//!
//! Pages are rendered on the server and work without JavaScript; one small script adds live updates and confirmation
//! dialogs. The data comes from four sources: plans that the console creates (`planner`, indexed by `plan_index`), the
//! audit log in the state directory (`audit_index`), the state store, and the dead letters of the bus. `views` collects
//! it for both the `pages` and the read-only `api`. Requests that change state are handled in `commands` and `approve`,
//! which call the same code as the command line. A [`ConsoleGroup`] serves the consoles of several targets together.
//!
//! To embed trimtab in a program, use `trimtab::api`. This crate keeps its released items for compatibility; its
//! `internal` module is unsupported.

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
mod guard;
#[doc(hidden)]
pub mod internal;
mod live;
mod outcome_feed;
mod pages;
mod plan_index;
mod plan_store;
mod planner;
mod protection_check;
mod routes;
mod site;
mod terms;
mod treemap;
mod views;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use audit_index::{AuditIndex, TargetFilter};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use exclusion_store::ExclusionStore;
use futures::FutureExt;
use plan_store::PlanStore;
use planner::{PlanOrigin, PlanRunner};
use site::Site;
use terms::Terms;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use trimtab_bus::Bus;
use trimtab_events::Scope;
use trimtab_executor::Executor;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::internal::systems::Profile;
use trimtab_runtime::journal::Journal;
use trimtab_runtime::sign::Signer;
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_scanner::plan::Planner;
use trimtab_state::activity::Activity;
use trimtab_state::caps::Caps;
use trimtab_state::disks::Disks;
use trimtab_state::scans::Scans;
use trimtab_target_api::Class;

#[allow(deprecated, reason = "released name")]
pub use crate::compat::Hands;
pub use access::{Access, Grade, new_token};
pub use access::{bearer, constant_time_eq};
pub use api::openapi;
pub use compat::GroupTarget;
pub use group::{ConsoleGroup, GroupParts};
pub use routes::routes;

/// The number of items per page.
const PAGE_SIZE: usize = 100;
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

/// How an approved plan is executed.
pub enum PlanDispatcher {
    /// Plans cannot be approved. The text gives the reason and an alternative.
    None(String),
    /// This process's executor runs the decisions.
    Executor {
        /// The executor.
        executor: Arc<Executor>,
        /// Publishes the outcomes.
        out: Publisher,
        /// The maximum number of concurrent actions.
        at_once: usize,
    },
    /// Decisions are signed and published for remote executors that trust the key.
    Signed {
        /// The signing key.
        signer: Box<Signer>,
        /// Publishes the decisions.
        out: Publisher,
        /// Name of this process.
        instance: String,
    },
}

/// The shared state of a running console. Serve it with [`routes()`].
pub struct Console {
    parts: ConsoleParts,
    terms: Terms,
    plan_runner: Arc<PlanRunner>,
    audit_index: Arc<AuditIndex>,
    /// Set if the target is one of several, which share the audit index, the store and the bus.
    filter: Option<TargetFilter>,
    last_approval: views::approvals::LastApproval,
    /// The warning about the protection that each user added last.
    protection_warnings: parking_lot::Mutex<HashMap<String, Option<String>>>,
    site: Arc<Site>,
    blocking_permits: Semaphore,
    watchers: Arc<Semaphore>,
    /// The status of the feed of remote outcomes; `None` if the console does not read that feed.
    feed: parking_lot::Mutex<Option<outcome_feed::FeedStatus>>,
    /// The cached store data of the overview, and when it was read.
    stored: tokio::sync::Mutex<Option<(tokio::time::Instant, Result<views::StoreStatus, Failure>)>>,
    /// The cached dead letter count, and when it was read. Counting over NATS reads every dead letter.
    dead: tokio::sync::Mutex<Option<(tokio::time::Instant, Option<u64>)>>,
    recovery_cache: views::ProgressCache,
    /// The latest recovery event for live-update connections.
    recovery_events: tokio::sync::watch::Sender<axum::body::Bytes>,
    /// The disk reports of bookies; unset if the console has no NATS bus.
    disks: std::sync::OnceLock<Disks>,
}

impl Console {
    fn start_alone(
        system: &'static Profile,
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
        system: &'static Profile,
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
            last_approval: views::approvals::LastApproval::default(),
            protection_warnings: parking_lot::Mutex::default(),
            site,
            blocking_permits: Semaphore::new(MAX_BLOCKING_READS),
            watchers: Arc::new(Semaphore::new(MAX_WATCHERS)),
            feed: parking_lot::Mutex::default(),
            stored: tokio::sync::Mutex::default(),
            dead: tokio::sync::Mutex::default(),
            recovery_cache: views::ProgressCache::default(),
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

/// An error response: an HTTP status and a message for the user.
#[derive(Debug, Clone)]
pub(crate) struct HttpError {
    status: StatusCode,
    message: String,
}

impl HttpError {
    fn new(status: StatusCode, message: impl Into<String>) -> HttpError {
        HttpError { status, message: message.into() }
    }

    fn bad_request(message: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::BAD_REQUEST, message)
    }

    fn conflict(message: impl Into<String>) -> HttpError {
        HttpError::new(StatusCode::CONFLICT, message)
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
