//! The console of a single target that was down when the process started.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use tower_service::Service;
use tracing::warn;
use trimtab_console::Access;

use super::{ConsoleOptions, Deployment, PlanSource, Target};

impl Deployment {
    /// Routes that answer 503 until `target` has started.
    pub(super) fn start_console_later(&self, target: Target, options: ConsoleOptions, access: Access) -> Router {
        let routes = Arc::new(OnceLock::new());
        let (late, stop, failure) = (routes.clone(), self.root.stop.clone(), self.failure.clone());
        let starting = async move {
            let Some(started) = stop.run_until_cancelled(target.started()).await else { return };
            match started.start_console(&options, access, None) {
                Ok(console) => drop(late.set(trimtab_console::routes(console))),
                Err(e) if matches!(options.source, PlanSource::BesideScanner) => {
                    warn!("the console is disabled: {e}");
                    drop(late.set(Router::new()));
                }
                Err(e) => {
                    failure.lock().get_or_insert(e);
                    stop.cancel();
                }
            }
        };
        self.root.status_tasks.spawn(starting.boxed());
        Router::new().fallback(forward).with_state(routes)
    }
}

async fn forward(State(routes): State<Arc<OnceLock<Router>>>, request: Request) -> Response {
    let Some(mut routes) = routes.get().cloned() else {
        let message = "the console starts when its target is reachable; /readyz?verbose gives the cause\n";
        return (StatusCode::SERVICE_UNAVAILABLE, message).into_response();
    };
    let Ok(response) = routes.call(request).await;
    response
}
