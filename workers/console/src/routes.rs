//! Maps URLs to their handlers.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use tower_service::Service;

use crate::access::User;
use crate::group::{ConsoleGroup, Member};
use crate::{Console, HttpError, api, approve, commands, guard, live, pages, site};

/// The console's routes. Health checks, metrics and webhooks are served separately.
pub fn routes(console: Arc<Console>) -> Router {
    console.site.clone().guard(target_routes(console).merge(shared_routes()))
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
        .route("/protect", post(pages::submit_protection))
        .route("/dead/retry", post(commands::retry))
        .route("/dead/drop", post(commands::discard));
    pages
        .merge(api::routes())
        .layer(middleware::from_fn_with_state(console.clone(), clear_caches_after_change))
        .with_state(console)
}

async fn clear_caches_after_change(State(console): State<Arc<Console>>, request: Request, next: Next) -> Response {
    let mutating = guard::is_mutating(&request);
    let response = next.run(request).await;
    if mutating {
        console.clear_caches().await;
    }
    response
}

/// The routes that exist once, whatever the number of targets.
fn shared_routes() -> Router {
    Router::new()
        .route("/login", get(pages::login).post(pages::log_in))
        .route("/logout", post(pages::log_out))
        .route("/static/{name}", get(site::asset))
}

impl ConsoleGroup {
    /// The list of targets, the login, and the routes of each target below `/targets/NAME`.
    pub fn routes(self: Arc<Self>) -> Router {
        let own = Router::new().route("/", get(pages::targets)).merge(api::group_routes()).with_state(self.clone());
        let mut routes = self.site.guard(own.merge(shared_routes()));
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
    let joined = member.joined.lock().clone().map_err(|cause| {
        let message = format!("target {} is unavailable: {cause}", member.target.name);
        HttpError::new(StatusCode::SERVICE_UNAVAILABLE, message)
    })?;
    let mut routes = joined.routes.get_or_init(|| target_routes(joined.console.clone())).clone();
    let Ok(response) = routes.call(request).await;
    Ok(response)
}
