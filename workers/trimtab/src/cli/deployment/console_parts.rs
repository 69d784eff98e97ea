//! Builds the console of one target.

use std::path::{Path, PathBuf};
use std::sync::Arc;

#[cfg(feature = "nats")]
use futures::FutureExt;
use trimtab_console::{Access, Console, ConsoleGroup, ConsoleParts, PlanDispatcher, internal};
use trimtab_recovery_worker::{FOLDER, ProgressStore};
#[cfg(feature = "nats")]
use trimtab_runtime::sign::Trusted;
use trimtab_targets::Inventory;

use super::{ConsoleOptions, Started};
use crate::cli::plan::ConsoleOrigin;
use crate::cli::roles;
use crate::config::RunMode;
use crate::error::Usage;
use crate::process::Process;
use crate::wiring;

/// The source of a console's plans.
#[derive(Clone)]
pub(crate) enum PlanSource {
    /// The connected target.
    Live,
    /// The connected target, whose history and outcomes the workers of this process record.
    BesideScanner,
    /// Ages count from `taken_ms`, if it is known.
    Snapshot { inventory: Arc<dyn Inventory>, taken_ms: Option<i64> },
}

impl Process {
    /// Sends approved plans to executors over NATS, or returns the reason why plans cannot be approved.
    pub(crate) fn remote_dispatcher(&self) -> anyhow::Result<PlanDispatcher> {
        let config = &self.config;
        if !config.has_shared_store() {
            let why = "this console is in dry-run mode; restart it with --apply to approve plans here, or run \
                       `trimtab apply` with the plan file";
            return Ok(PlanDispatcher::None(why.to_owned()));
        }
        if config.mode != RunMode::Apply
            || config.keys.seed_file.as_deref().is_none_or(|file: &Path| file.as_os_str().is_empty())
        {
            let why = "this console has no signing key that executors trust; start it with --apply and --seed-file, \
                       or run `trimtab apply` with the plan file";
            return Ok(PlanDispatcher::None(why.to_owned()));
        }
        let signer = Box::new(roles::signer(config, "console")?);
        Ok(PlanDispatcher::Signed { signer, out: self.publisher(), instance: self.instance.clone() })
    }

    pub(crate) fn console_directory(&self) -> anyhow::Result<PathBuf> {
        Ok(self.config.state_dir()?.join("console"))
    }

    /// The console's access control, if the process has an HTTP server.
    pub(crate) fn console_access(&self) -> anyhow::Result<Option<Access>> {
        let Some(listen) = self.config.http.listen else { return Ok(None) };
        if self.config.http.token_file.is_some() && !self.config.console.requires_authentication() {
            // An operator who requires a token for webhooks does not intend every local user to approve plans.
            let why = "http.token_file is set, but the console has no authentication; also set console.tokens_file \
                 (create an entry with `trimtab console token`)";
            anyhow::bail!(Usage(why.to_owned()));
        }
        Ok(Some(Access::new(&self.config.console, listen, self.clock.clone()).map_err(Usage)?))
    }
}

impl Started {
    /// Starts the console of this target, alone or as a part of `group`.
    pub(crate) fn start_console(
        &self,
        options: &ConsoleOptions,
        access: Access,
        group: Option<&ConsoleGroup>,
    ) -> anyhow::Result<Arc<Console>> {
        let (config, parts) = (&self.process.config, self.console_parts(options, access)?);
        let origin = Arc::new(ConsoleOrigin::new(config, self.executor.is_some()));
        let console = match group {
            Some(group) => internal::join(group, parts, origin),
            None => internal::start(config.system, config.has_other_targets().then(|| config.cluster()), parts, origin),
        }?;
        if let Some(disks) = self.process.disks() {
            console.show_disks(disks);
        }
        #[cfg(feature = "nats")]
        if !matches!(options.source, PlanSource::BesideScanner) {
            subscribe_to_outcomes(&self.process, &console)?;
        }
        Ok(console)
    }

    fn dispatcher(&self) -> anyhow::Result<PlanDispatcher> {
        let (out, at_once) = (self.process.publisher(), self.process.config.limits.acts_at_once);
        match self.executor.clone() {
            Some(executor) => Ok(PlanDispatcher::Executor { executor, out, at_once }),
            None if self.live.is_some() => self.process.remote_dispatcher(),
            None => {
                let why = "a plan from a snapshot cannot be approved; start the console with --from";
                Ok(PlanDispatcher::None(why.to_owned()))
            }
        }
    }

    fn console_parts(&self, options: &ConsoleOptions, access: Access) -> anyhow::Result<ConsoleParts> {
        let process = &self.process;
        let state = process.config.state_dir()?;
        let (inventory, now_ms, every) = match &options.source {
            PlanSource::Snapshot { inventory, taken_ms } => (Some(inventory), *taken_ms, None),
            _ => (self.live.as_ref().map(|live| &live.inventory), None, process.config.every),
        };
        let remember = matches!(options.source, PlanSource::Live) && !process.config.has_shared_store();
        Ok(ConsoleParts {
            target: process.config.target().to_owned(),
            planner: inventory.map(|inventory| process.planner(inventory.clone(), remember)).transpose()?,
            scope: options.scope.clone(),
            now_ms,
            every,
            folder: process.console_directory()?,
            audit: wiring::audit_directory(&process.config)?,
            scans: process.scans.clone(),
            activity: process.activity(),
            recoveries: match process.config.nats.url {
                Some(_) => ProgressStore::Store(process.backends.store.clone()),
                None => ProgressStore::Folder(state.join(FOLDER)),
            },
            bus: process.backends.bus.clone(),
            journal: options.journal.clone(),
            hands: self.dispatcher()?,
            caps: process.config.caps,
            trace_link: process.config.trace_link(),
            access,
            clock: process.clock.clone(),
            stop: process.stop.clone(),
            tasks: process.tasks.clone(),
        })
    }
}

/// Feeds the console with the outcomes on NATS that a trusted executor signed.
#[cfg(feature = "nats")]
fn subscribe_to_outcomes(process: &Process, console: &Arc<Console>) -> anyhow::Result<()> {
    let Some(nats) = &process.backends.nats else { return Ok(()) };
    let keys = &process.config.keys.trusted_executors;
    if keys.is_empty() {
        console.set_feed_error("no executor is trusted; start the console with --trust-executor KEY for each executor");
        return Ok(());
    }
    let trusted = Trusted::new(keys.iter().cloned()).map_err(|e| Usage(e.to_string()))?;
    let (stop, feed) = (process.stop.clone(), console.clone().follow_outcomes(nats.clone(), trusted));
    process.status_tasks.spawn(async move { stop.run_until_cancelled(feed).await }.boxed());
    Ok(())
}
