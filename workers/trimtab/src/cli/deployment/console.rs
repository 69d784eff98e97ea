//! Starts the web console of a process with several targets.

use std::sync::Arc;

use axum::Router;
use futures::FutureExt;
use tracing::warn;
use trimtab_console::{ConsoleGroup, GroupParts, GroupTarget};

use super::{Deployment, Started, Target};
use crate::cli::runtime;
use crate::cli::text::describe_error;

impl Deployment {
    /// Returns the console's routes, if the process has an HTTP server. `join` is called for each target once it has
    /// started; until then the console shows why it has not.
    pub(crate) fn start_console_group<F>(&self, join: F) -> anyhow::Result<Option<Router>>
    where
        F: Fn(&Started, &ConsoleGroup) -> anyhow::Result<()> + Clone + Send + 'static,
    {
        let root = &self.root;
        let Some(access) = root.console_access()? else { return Ok(None) };
        let describe = |Target { process, .. }: &Target| GroupTarget {
            name: process.config.target().to_owned(),
            system: process.config.system,
            cluster: process.config.cluster().to_owned(),
        };
        let group = ConsoleGroup::start(GroupParts {
            targets: self.targets.iter().map(describe).collect(),
            folder: root.console_directory()?,
            audit: runtime::audit_directory(&root.config)?,
            access,
            clock: root.clock.clone(),
            stop: root.stop.clone(),
        })?;
        for target in &self.targets {
            let (stop, joining) = (root.stop.clone(), join_when_started(target.clone(), group.clone(), join.clone()));
            root.status_tasks.spawn(async move { stop.run_until_cancelled(joining).await }.boxed());
        }
        Ok(Some(group.routes()))
    }
}

async fn join_when_started(
    target: Target,
    group: Arc<ConsoleGroup>,
    join: impl Fn(&Started, &ConsoleGroup) -> anyhow::Result<()>,
) {
    let started = target.started_reporting(|cause| group.set_unavailable(target.name(), cause)).await;
    if let Err(e) = join(&started, &group) {
        let cause = format!("cannot start its console: {}; fix that and restart trimtab", describe_error(&e));
        warn!(name = target.name(), cause, "the console cannot show a target");
        group.set_unavailable(target.name(), &cause);
    }
}
