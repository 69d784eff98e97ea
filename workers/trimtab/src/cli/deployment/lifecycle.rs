//! The order of start-up, work and shutdown, for every command that runs workers or a console.

use super::{Deployment, ProcessKind, watch_start_up};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;

impl Deployment {
    /// Opens the bus and the store, calls `start` and `work`, and shuts down. `interrupted` is the command's exit code
    /// after a signal during start-up.
    pub(crate) async fn run<T>(
        context: &Context,
        configs: Vec<ProcessConfig>,
        instance: String,
        interrupted: Exit,
        start: impl AsyncFnOnce(&mut Deployment) -> anyhow::Result<T>,
        work: impl AsyncFnOnce(&Deployment, T) -> anyhow::Result<Exit>,
    ) -> anyhow::Result<Exit> {
        let watchdog = watch_start_up(&context.stop, interrupted, None);
        let mut deployment = Deployment::open(context, configs, instance).await?;
        drop(watchdog);
        let watchdog = watch_start_up(&context.stop, interrupted, Some(&deployment.root));
        let started = start(&mut deployment).await;
        drop(watchdog);
        let exit = async { work(&deployment, started?).await }.await;
        // Also after an error: actions in flight must finish and be recorded, and quotas must be released.
        deployment.shut_down().await?;
        exit
    }

    /// [`Deployment::run`] for a command that runs until it is stopped.
    pub(crate) async fn serve(
        context: &Context,
        configs: Vec<ProcessConfig>,
        instance: String,
        kind: ProcessKind,
        start: impl AsyncFnOnce(&mut Deployment) -> anyhow::Result<()>,
    ) -> anyhow::Result<Exit> {
        let wait = async |deployment: &Deployment, ()| {
            tracing::info!(role = kind.name(), instance = deployment.root.instance, "running");
            deployment.root.stop.cancelled().await;
            Ok(Exit::Done)
        };
        Deployment::run(context, configs, instance, Exit::Done, start, wait).await
    }
}
