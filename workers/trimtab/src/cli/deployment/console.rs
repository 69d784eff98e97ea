//! Starts the web console of a process.

use std::sync::Arc;

use axum::Router;
use futures::FutureExt;
use tracing::warn;
use trimtab_console::internal::{MemberTarget, start_group};
use trimtab_console::{ConsoleGroup, GroupParts};
use trimtab_events::Scope;
use trimtab_runtime::journal::Journal;

use super::{Deployment, PlanSource, Target};
use crate::error::describe_error;
use crate::wiring;

/// What the consoles of all targets share.
#[derive(Clone)]
pub(crate) struct ConsoleOptions {
    pub(crate) scope: Scope,
    /// The audit log for the requests of users.
    pub(crate) journal: Arc<Journal>,
    pub(crate) source: PlanSource,
}

impl Deployment {
    /// Returns the console's routes, if the process has an HTTP server. Call it after [`Deployment::start_targets`].
    ///
    /// The pages of a single target are at the root. Each of several has its own prefix, and shows why it has not
    /// started until it has.
    pub(crate) fn start_console(&self, options: ConsoleOptions) -> anyhow::Result<Option<Router>> {
        let root = &self.root;
        let Some(access) = root.console_access()? else { return Ok(None) };
        if let [only] = self.targets.as_slice() {
            let state = only.state.borrow().clone();
            return Ok(Some(match state {
                Ok(started) => trimtab_console::routes(started.start_console(&options, access, None)?),
                Err(_) => self.start_console_later(only.clone(), options, access),
            }));
        }
        let describe = |Target { process, .. }: &Target| MemberTarget {
            name: process.config.target().to_owned(),
            system: process.config.system,
            cluster: process.config.cluster().to_owned(),
        };
        let parts = GroupParts {
            targets: Vec::new(),
            folder: root.console_directory()?,
            audit: wiring::audit_directory(&root.config)?,
            access,
            clock: root.clock.clone(),
            stop: root.stop.clone(),
        };
        let group = start_group(self.targets.iter().map(describe).collect(), parts)?;
        for target in &self.targets {
            let (stop, joining) =
                (root.stop.clone(), join_when_started(target.clone(), group.clone(), options.clone()));
            root.status_tasks.spawn(async move { stop.run_until_cancelled(joining).await }.boxed());
        }
        Ok(Some(group.routes()))
    }
}

async fn join_when_started(target: Target, group: Arc<ConsoleGroup>, options: ConsoleOptions) {
    let started = target.started_reporting(|cause| group.set_unavailable(target.name(), cause)).await;
    if let Err(e) = started.start_console(&options, group.access(), Some(&group)) {
        let cause = format!("cannot start its console: {}; fix that and restart trimtab", describe_error(&e));
        warn!(name = target.name(), cause, "the console cannot show a target");
        group.set_unavailable(target.name(), &cause);
    }
}
