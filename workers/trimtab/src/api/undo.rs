//! Reverses an action.

use anyhow::Context as _;
use tokio_util::sync::DropGuard;
use tracing::{Instrument, debug_span};
use trimtab_events::{Decision, Status, Verdict};
use trimtab_executor::compaction;
use trimtab_executor::internal::{Messages, PastAction, Reversal, UndoReport};
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::Journal;
use trimtab_targets::Inventory;

use super::client::other_cluster;
use super::{AuditLog, Client, Result};
use crate::config::ProcessConfig;
use crate::error::{Usage, describe_error, unless_stopped};
use crate::process::Process;
use crate::terminal;
use crate::wiring::{self, StoreAccess};

/// The result of [`Client::undo`]. It displays as an explanation for an operator.
#[derive(Debug, Clone)]
#[must_use = "the undo may have been refused"]
pub struct Undone {
    decision: Decision,
    status: Status,
    /// `None` if the action was skipped or failed.
    pub(crate) report: Option<UndoReport>,
}

impl Undone {
    /// Whether everything is restored. False if the undo was refused, or if released messages may be gone.
    pub fn is_restored(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.done)
    }
}

impl std::fmt::Display for Undone {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Decision { verdict, subject, consume, .. } = &self.decision;
        let Some(report) = &self.report else {
            return write!(f, "Nothing to undo: the action's status is {}.", self.status.name());
        };
        match (&report.skipped, report.messages) {
            (Some(why), _) => write!(f, "Not undone: {why}"),
            (_, Some(Messages::Lost)) => write!(
                f,
                "Partly undone: {subject} is restored, but messages that it had not acknowledged are deleted. Publish \
                 them again if they are needed."
            ),
            (_, Some(Messages::Unknown)) => write!(
                f,
                "Partly undone: {subject} is restored, but its stream could not be read afterwards. Check that its \
                 messages still exist."
            ),
            _ if report.pending => write!(f, "Undone; the metadata does not show it yet."),
            _ => write!(f, "Undone: {verdict} of {subject}."),
        }?;
        report.notes.iter().try_for_each(|note| write!(f, "\n  {note}"))?;
        if report.skipped.is_none() && consume.is_some() {
            write!(f, "\nWhile the subscriber stays idle, its rule applies again. Use `trimtab protect` to keep it.")?;
        }
        Ok(())
    }
}

impl Client {
    /// Reverses the action with this [id](super::Outcome::id), as `trimtab undo` does. It can restore a subscriber or
    /// an orphan ledger while the server still has the data. A trim or a purge is final.
    ///
    /// # Errors
    /// If the audit log has no such action for this cluster, the action is final, or a request fails.
    pub fn undo(&self, id: &str, by: &str) -> impl Future<Output = Result<Undone>> + Send + use<> {
        let (id, by) = (id.to_owned(), by.to_owned());
        self.call(async move |client| {
            anyhow::ensure!(!by.trim().is_empty(), Usage("`by` is empty; give the name for the audit log".to_owned()));
            let id = id.parse().with_context(|| Usage(format!("{id:?} is not the id of an action")))?;
            client.reverse(&PastAction::find(&AuditLog::of(&client.config)?.files()?, id)??, &by, None).await
        })
    }

    /// `start_up` is dropped before anything can change.
    pub(crate) async fn reverse(
        &self,
        action: &PastAction,
        by: &str,
        start_up: Option<DropGuard>,
    ) -> anyhow::Result<Undone> {
        let (config, decision, status) = (&*self.config, action.undo.decision.clone(), action.outcome.status);
        if decision.target != config.target() {
            let why = format!(
                "the action ran on target {:?}, but this command uses {:?}; give that target's --from or --config",
                decision.target,
                config.target()
            );
            anyhow::bail!(Usage(why));
        }
        if !matches!(status, Status::Done | Status::Pending) {
            return Ok(Undone { decision, status, report: None });
        }
        let journal = wiring::open_audit_log(config, "undo", Clock::system())?;
        let live = unless_stopped(&self.stop, wiring::connect_target(config, Some(journal.clone()))).await?;
        let inventory = live.inventory.as_ref();
        if let Some(cluster) = &action.cluster
            && let Some(other) = other_cluster(inventory, cluster, &action.fingerprint).await?
        {
            let id = decision.id;
            anyhow::bail!(Usage(format!("action {id} ran on cluster {cluster:?}, but this is {other}; check --from")));
        }
        self.forward_undo(&journal).await;
        let span =
            debug_span!("undo", trimtab.decision = %decision.id, trimtab.subject = decision.subject, trimtab.by = by);
        let reversal = Reversal { action, by, inventory, act: live.act.clone(), journal, stop: self.stop.clone() };
        let report = if reversal.loads_topic() {
            let process = self.open_history(inventory).await.context("cannot read the protections")?;
            drop(start_up);
            reversal.run_with_load(process.activity(), config.policy()?, terminal::warn).instrument(span).await?
        } else {
            let collected = self.collected_until(action, inventory).await?;
            drop(start_up);
            reversal.run(collected).instrument(span).await?
        };
        Ok(Undone { decision, status, report: Some(report) })
    }

    /// An undo has a deadline, so it also runs while the bus is down.
    async fn forward_undo(&self, journal: &Journal) {
        if !self.config.has_shared_store() {
            return;
        }
        match Process::open_store(ProcessConfig::clone(&self.config), StoreAccess::ReadOnly).await {
            Ok(process) => process.forward_records(journal, "undo"),
            Err(e) => {
                let (cause, log) = (describe_error(&e), journal.path().display());
                terminal::warn(format!("the audit worker's log will lack this undo: {cause}; keep {log}"));
            }
        }
    }

    async fn open_history(&self, inventory: &dyn Inventory) -> anyhow::Result<Process> {
        let mut process = Process::open_store(ProcessConfig::clone(&self.config), StoreAccess::ReadOnly).await?;
        process.select_cluster(inventory, false).await?;
        Ok(process)
    }

    /// For a deleted ledger: until when `disk compact` made a bookie collect garbage.
    async fn collected_until(&self, action: &PastAction, inventory: &dyn Inventory) -> anyhow::Result<Option<i64>> {
        if action.undo.decision.verdict != Verdict::DeleteOrphan {
            return Ok(None);
        }
        let logged = compaction::collected_until(&wiring::audit_directory(&self.config)?, action.cluster.as_deref());
        let stored = async {
            let process = self.open_history(inventory).await?;
            anyhow::Ok(process.activity().collected_until().await?)
        };
        // Restoring metadata loses nothing, and there may be no time to repair a store first.
        let warn = |e| terminal::warn(format!("cannot tell whether `disk compact` ran since the deletion: {e}"));
        Ok([logged.map_err(Into::into), stored.await].into_iter().filter_map(|end| end.map_err(warn).ok()?).max())
    }
}
