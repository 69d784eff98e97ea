//! Starts the web console of a process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use trimtab_console::{Access, Console, ConsoleGroup, ConsoleParts, PlanDispatcher};
use trimtab_events::Scope;
use trimtab_recovery_worker::{FOLDER, ProgressStore};
use trimtab_runtime::journal::Journal;
use trimtab_scanner::plan::Planner;

use super::Process;
use crate::cli::{Usage, runtime};

/// The source of a console's plans.
pub(crate) struct PlanSource {
    /// Creates the plans.
    pub(crate) planner: Option<Planner>,
    /// The time from which ages are counted, if it is not the present.
    pub(crate) now_ms: Option<i64>,
    /// The interval between plans.
    pub(crate) every: Option<Duration>,
}

impl Process {
    /// Starts the console, if the process has an HTTP server.
    pub(crate) fn start_console(
        &self,
        source: PlanSource,
        scope: Scope,
        journal: Arc<Journal>,
        hands: PlanDispatcher,
    ) -> anyhow::Result<Option<Arc<Console>>> {
        let Some(access) = self.console_access()? else { return Ok(None) };
        let parts = self.console_parts(access, source, scope, journal, hands)?;
        let console = match self.config.has_other_targets() {
            true => Console::start_filtered(self.config.system, self.config.cluster(), parts),
            false => Console::start_for(self.config.system, parts),
        };
        Ok(Some(self.with_disks(console?)))
    }

    /// Starts the console of this target as a part of `group`.
    pub(crate) fn join_console(
        &self,
        group: &ConsoleGroup,
        source: PlanSource,
        scope: Scope,
        journal: Arc<Journal>,
        hands: PlanDispatcher,
    ) -> anyhow::Result<Arc<Console>> {
        Ok(self.with_disks(group.join(self.console_parts(group.access(), source, scope, journal, hands)?)?))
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

    fn console_parts(
        &self,
        access: Access,
        source: PlanSource,
        scope: Scope,
        journal: Arc<Journal>,
        hands: PlanDispatcher,
    ) -> anyhow::Result<ConsoleParts> {
        let state = self.config.state_dir()?;
        Ok(ConsoleParts {
            target: self.config.target().to_owned(),
            planner: source.planner,
            scope,
            now_ms: source.now_ms,
            every: source.every,
            folder: self.console_directory()?,
            audit: runtime::audit_directory(&self.config)?,
            scans: self.scans.clone(),
            activity: self.activity(),
            recoveries: match self.config.nats.url {
                Some(_) => ProgressStore::Store(self.backends.store.clone()),
                None => ProgressStore::Folder(state.join(FOLDER)),
            },
            bus: self.backends.bus.clone(),
            journal,
            hands,
            caps: self.config.caps,
            trace_link: self.config.telemetry.trace_link.clone(),
            access,
            clock: self.clock.clone(),
            stop: self.stop.clone(),
            tasks: self.tasks.clone(),
        })
    }

    fn with_disks(&self, console: Arc<Console>) -> Arc<Console> {
        if let Some(disks) = self.disks() {
            console.show_disks(disks);
        }
        console
    }
}
