//! The targets of one operating system process. Each has its own [`Process`], and connects independently of the others.

mod bus;
mod checks;
mod console;
mod console_parts;
mod credentials_check;
mod kind;
mod late_console;
mod lifecycle;
mod status;
mod watchdog;
mod workers;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{Instrument, info, info_span, warn};
use trimtab_events::Scope;
use trimtab_executor::Executor;
use trimtab_runtime::retry::Delays;
use trimtab_scanner::follow::FollowState;
use trimtab_target_api::internal::response_timeout;

pub(crate) use self::console::ConsoleOptions;
pub(crate) use self::console_parts::PlanSource;
pub(crate) use self::kind::ProcessKind;
pub(crate) use self::status::ProcessStatus;
pub(crate) use self::watchdog::watch_start_up;
pub(crate) use self::workers::LocalWorkers;
use super::Context;
use crate::config::ProcessConfig;
use crate::error::{describe_error, is_outage, is_usage_error, unless_stopped};
use crate::process::Process;
use crate::wiring::{ConnectedTarget, StoreAccess};

/// The delays between attempts to start a target that is down.
pub(super) const RECONNECT: Delays =
    Delays { first: Duration::from_secs(1), most: Duration::from_secs(30), vary: 0.25 };

/// How long the start-up waits for a single target, so that a misconfigured process does not report that it runs.
const FIRST_ATTEMPT: Duration = Duration::from_secs(5);

/// The targets of a command, and the resources that they share.
pub(crate) struct Deployment {
    /// Owns the bus, the store and the tasks. Its configuration is that of the first target.
    pub(crate) root: Process,
    pub(crate) targets: Vec<Target>,
    /// The configuration error that stopped the process.
    failure: Arc<Mutex<Option<anyhow::Error>>>,
}

/// One target of a deployment.
#[derive(Clone)]
pub(crate) struct Target {
    /// The target's configuration and queues. It has not selected a cluster; [`Started::process`] has.
    pub(crate) process: Process,
    pub(crate) state: watch::Sender<TargetState>,
}

/// The started target, or the reason why it is not running.
pub(crate) type TargetState = Result<Arc<Started>, NotStarted>;

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum NotStarted {
    #[error("not connected yet")]
    Connecting,
    /// The error itself goes to the caller of [`Target::start`].
    #[error("{summary}")]
    Failed { summary: String },
}

/// A target that is connected and whose workers run.
pub(crate) struct Started {
    pub(crate) process: Process,
    /// `None` for a snapshot.
    pub(crate) live: Option<ConnectedTarget>,
    pub(crate) follow: Option<FollowState>,
    /// The executor in this process, which can also execute approved plans.
    pub(crate) executor: Option<Arc<Executor>>,
}

impl Deployment {
    /// Opens the bus and the store, for a process that a signal stops. `configs` is not empty.
    pub(crate) async fn open(
        context: &Context,
        configs: Vec<ProcessConfig>,
        instance: String,
    ) -> anyhow::Result<Deployment> {
        let mut root = unless_stopped(&context.stop, Process::open(configs[0].clone(), instance)).await?;
        root.stop = context.stop.child_token();
        Ok(Deployment::new(root, configs))
    }

    /// Opens the store, for a command that publishes no events. `configs` is not empty.
    pub(crate) async fn open_store(configs: Vec<ProcessConfig>, access: StoreAccess) -> anyhow::Result<Deployment> {
        Ok(Deployment::new(Process::open_store(configs[0].clone(), access).await?, configs))
    }

    /// The targets of `configs`, on the bus and the store of `root`.
    pub(crate) fn new(root: Process, configs: Vec<ProcessConfig>) -> Deployment {
        let target = |config| Target {
            process: root.for_target(config),
            state: watch::Sender::new(Err(NotStarted::Connecting)),
        };
        Deployment { targets: configs.into_iter().map(target).collect(), root, failure: Arc::default() }
    }

    #[cfg(feature = "nats")]
    fn names(&self) -> Vec<String> {
        self.targets.iter().map(|target| target.name().to_owned()).collect()
    }

    /// Binds the executors to the exclusions of `scope`.
    pub(crate) fn exclude(&mut self, scope: &Scope) {
        self.targets.iter_mut().for_each(|target| target.process.exclusions.clone_from(&scope.exclude));
    }

    /// Whether the command works on more than one target.
    pub(crate) fn has_several(&self) -> bool {
        self.targets.len() > 1
    }

    /// Starts every target with `start`, which must not start a worker before its last step that can fail.
    ///
    /// A target is retried in the background while it is down. Any other failure of a single target ends the process.
    pub(crate) async fn start_targets<F, Fut>(&self, start: F) -> anyhow::Result<()>
    where
        F: Fn(Process) -> Fut + Clone + Send + Sync + 'static,
        Fut: Future<Output = anyhow::Result<Started>> + Send,
    {
        let is_alone = !self.has_several();
        for target in self.targets.clone() {
            let (start, failure, stop) = (start.clone(), self.failure.clone(), self.root.stop.clone());
            let span = info_span!("target", name = target.name());
            let starting = async move {
                if let Some(Err(e)) = stop.run_until_cancelled(target.start_with_retries(start, is_alone)).await {
                    failure.lock().get_or_insert(e);
                    stop.cancel();
                }
            };
            self.root.tasks.spawn(starting.instrument(span).boxed());
        }
        if let [only] = self.targets.as_slice() {
            let mut states = only.state.subscribe();
            let attempted = states.wait_for(|state| !matches!(state, Err(NotStarted::Connecting))).map(drop);
            let waited = tokio::time::timeout(response_timeout(FIRST_ATTEMPT), attempted);
            unless_stopped(&self.root.stop, waited.map(|_| Ok(()))).await?;
        }
        Ok(())
    }

    /// Stops all workers, and waits for the work in flight.
    ///
    /// # Errors
    /// If the configuration of a target stopped the process.
    pub(crate) async fn shut_down(self) -> anyhow::Result<()> {
        self.root.shut_down().await;
        self.failure.lock().take().map_or(Ok(()), Err)
    }
}

impl Target {
    pub(crate) fn name(&self) -> &str {
        self.process.config.target()
    }

    /// Makes one attempt to start the target, unless it has started.
    pub(crate) async fn start<Fut>(&self, start: impl Fn(Process) -> Fut) -> anyhow::Result<Arc<Started>>
    where
        Fut: Future<Output = anyhow::Result<Started>>,
    {
        self.attempt(start).await.inspect_err(|e| self.report_failure(e))
    }

    async fn attempt<Fut>(&self, start: impl Fn(Process) -> Fut) -> anyhow::Result<Arc<Started>>
    where
        Fut: Future<Output = anyhow::Result<Started>>,
    {
        if let Ok(started) = &*self.state.borrow() {
            return Ok(started.clone());
        }
        let (process, quotas) = self.process.with_own_quotas();
        let started = Arc::new(start(process).await?);
        quotas.disarm();
        drop(self.state.send_replace(Ok(started.clone())));
        Ok(started)
    }

    fn report_failure(&self, error: &anyhow::Error) {
        drop(self.state.send_replace(Err(NotStarted::Failed { summary: describe_error(error) })));
    }

    /// One of several fails only on a configuration error in the first attempt. Later, the others are already at work.
    async fn start_with_retries<Fut>(&self, start: impl Fn(Process) -> Fut, is_alone: bool) -> anyhow::Result<()>
    where
        Fut: Future<Output = anyhow::Result<Started>>,
    {
        for attempt in 1.. {
            match self.attempt(&start).await {
                Ok(_) => break,
                Err(e) if is_alone && !is_outage(&e) => return Err(e),
                Err(e) if attempt == 1 && is_usage_error(&e) => {
                    return Err(e.context(format!("target {}", self.name())));
                }
                Err(e) => {
                    warn!(error = describe_error(&e), "cannot start the target; retrying");
                    self.report_failure(&e);
                }
            }
            tokio::time::sleep(RECONNECT.after(attempt)).await;
        }
        info!("connected");
        Ok(())
    }

    /// Waits until the target has started.
    pub(crate) async fn started(&self) -> Arc<Started> {
        self.started_reporting(|_| {}).await
    }

    /// [`Target::started`], which meanwhile passes each reason why the target is not running to `report`.
    async fn started_reporting(&self, report: impl Fn(&str)) -> Arc<Started> {
        let mut states = self.state.subscribe();
        loop {
            match states.borrow_and_update().clone() {
                Ok(started) => return started,
                Err(cause) => report(&cause.to_string()),
            }
            // `self` holds a sender, so the channel stays open.
            let _ = states.changed().await;
        }
    }
}
