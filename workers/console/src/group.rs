//! Serves the consoles of several targets with one login and one audit index.
//!
//! Each target has a complete [`Console`] below `/targets/NAME`. The URL alone selects the target, so a form in one
//! browser tab cannot act on the target of another.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use tokio_util::sync::CancellationToken;
use tower_service::Service;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::config::System;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::access::{Access, User};
use crate::audit_index::{AuditIndex, TargetFilter};
use crate::exclusion_store::ExclusionStore;
use crate::internal::PlanOrigin;
use crate::plan_store::PlanStore;
use crate::site::{self, Site};
use crate::{Console, ConsoleParts, HttpError, api, pages};

/// A target of a [`ConsoleGroup`].
#[derive(Debug, Clone)]
pub struct GroupTarget {
    /// The target's name: letters, digits and `-`.
    pub name: String,
    /// The target's system.
    pub system: System,
    /// The name under which the target's protections are stored.
    pub cluster: String,
}

/// The settings of a [`ConsoleGroup`].
pub struct GroupParts {
    /// The targets, in the order in which pages list them.
    pub targets: Vec<GroupTarget>,
    /// The directory for the audit index, and for a directory of plans for each target.
    pub folder: PathBuf,
    /// The directory of the audit log.
    pub audit: PathBuf,
    /// Authentication and roles.
    pub access: Access,
    /// The clock.
    pub clock: Clock,
    /// Cancels the background tasks.
    pub stop: CancellationToken,
}

/// The consoles of several targets. A target is unknown until it [joins](ConsoleGroup::join).
pub struct ConsoleGroup {
    pub(crate) members: Vec<Arc<Member>>,
    pub(crate) site: Arc<Site>,
    folder: PathBuf,
    audit_index: Arc<AuditIndex>,
}

pub(crate) struct Member {
    pub(crate) target: GroupTarget,
    site: Arc<Site>,
    /// The target's console and its routes, or why it has none.
    joined: Mutex<Result<(Arc<Console>, Router), String>>,
}

impl Member {
    fn joined(&self) -> MutexGuard<'_, Result<(Arc<Console>, Router), String>> {
        self.joined.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The target's console, or why it has none.
    pub(crate) fn console(&self) -> Result<Arc<Console>, String> {
        self.joined().clone().map(|(console, _)| console)
    }
}

impl ConsoleGroup {
    /// Starts to index the audit log.
    ///
    /// # Errors
    /// When a name is invalid or repeated, or the directory cannot be used.
    pub fn start(parts: GroupParts) -> Result<Arc<ConsoleGroup>, Failure> {
        let GroupParts { targets, folder, audit, access, clock, stop } = parts;
        let names: Vec<String> = targets.iter().map(|target| target.name.clone()).collect();
        for (index, name) in names.iter().enumerate() {
            let is_valid = !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
            if !is_valid || names[..index].contains(name) {
                let why =
                    format!("the console cannot serve target {name:?}; use unique names of letters, digits and -");
                return Err(Failure::new(Class::Invalid, why));
            }
        }
        let member = |target: GroupTarget| {
            let site = Site::new(access.clone(), Some(&target.name), names.clone());
            let joined = Mutex::new(Err("the first connection attempt is in progress".to_owned()));
            Arc::new(Member { target, site, joined })
        };
        let members = targets.into_iter().map(member).collect();
        let audit_index = AuditIndex::start(&folder, audit, clock, &stop)?;
        Ok(Arc::new(ConsoleGroup { members, site: Site::new(access, None, names), folder, audit_index }))
    }

    /// The access control of all targets.
    pub fn access(&self) -> Access {
        self.site.access.clone()
    }

    fn member(&self, target: &str) -> Option<&Arc<Member>> {
        self.members.iter().find(|member| member.target.name == target)
    }

    /// Starts the console of a connected target. The group's `folder`, `audit` and `access` replace those of `parts`.
    ///
    /// # Errors
    /// When the target is not in the group, or its directory cannot be used.
    pub fn join(&self, parts: ConsoleParts) -> Result<Arc<Console>, Failure> {
        self.join_with(parts, None)
    }

    pub(crate) fn join_with(
        &self,
        parts: ConsoleParts,
        origin: Option<Arc<dyn PlanOrigin>>,
    ) -> Result<Arc<Console>, Failure> {
        let member = self
            .member(&parts.target)
            .ok_or_else(|| Failure::new(Class::Invalid, format!("the console has no target {:?}", parts.target)))?;
        let GroupTarget { name, system, cluster } = member.target.clone();
        let exclusions = ExclusionStore::new(&self.folder, system, &parts.activity);
        let plans = PlanStore::open(&self.folder.join("targets").join(&name), exclusions)?;
        let filter = Some(TargetFilter { target: name, cluster });
        let console =
            Console::start_with(system, parts, member.site.clone(), self.audit_index.clone(), filter, plans, origin)?;
        *member.joined() = Ok((console.clone(), crate::target_routes(console.clone())));
        Ok(console)
    }

    /// Shows `target` as unknown, with this cause, until it joins.
    pub fn set_unavailable(&self, target: &str, cause: &str) {
        if let Some(member) = self.member(target) {
            *member.joined() = Err(cause.to_owned());
        }
    }

    /// The list of targets, the login, and the routes of each target below `/targets/NAME`.
    pub fn routes(self: Arc<Self>) -> Router {
        let own = Router::new().route("/", get(pages::targets)).merge(api::group_routes()).with_state(self.clone());
        let mut routes = self.site.guard(own.merge(site::shared_routes()));
        for member in &self.members {
            let target = member.site.guard(Router::new().fallback(forward).with_state(member.clone()));
            routes = routes.nest_service(&member.site.base, target);
        }
        routes
    }
}

/// Passes a request to the target's console.
async fn forward(
    State(member): State<Arc<Member>>,
    user: Option<Extension<User>>,
    request: Request,
) -> Result<Response, HttpError> {
    // The guard lets anyone reach the login and the assets, but these do not exist below a target.
    if user.is_none() {
        return Err(HttpError::not_found("no such page"));
    }
    let (_, mut routes) = member.joined().clone().map_err(|cause| {
        let says = format!("target {} is unavailable: {cause}", member.target.name);
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, says)
    })?;
    let Ok(response) = routes.call(request).await;
    Ok(response)
}
