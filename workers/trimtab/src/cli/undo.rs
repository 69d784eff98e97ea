//! `undo`: reverses an action, using its records in the audit log.

mod load;
mod report;

use std::path::PathBuf;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use trimtab_events::internal::FromJson;
use trimtab_events::{Decision, Outcome, Status, TopicState, Verdict};
use trimtab_executor::compaction;
use trimtab_executor::internal::LoadCheck;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, Entry, Journal, RecordKind};
use trimtab_target_api::internal::is_recorded_cluster;
use trimtab_target_api::internal::last_check::LastCheck;
use trimtab_targets::{Class, Effect, Mode, Permit, Record, Skipped, TargetError, Undo};
use uuid::Uuid;

use self::load::TopicLoad;
use self::report::Report;
use super::args::UndoArgs;
use super::deployment::watch_start_up;
use super::text::other_cluster;
use super::{Context, Exit, audit};
use crate::config::ProcessConfig;
use crate::error::{Usage, unless_stopped};
use crate::process::Process;
use crate::wiring::{self, ConnectedTarget, StoreAccess};

/// What the audit log has about an action and its cluster.
struct LastAction {
    undo: Undo,
    outcome: Outcome,
    cluster: Option<String>,
    fingerprint: Vec<String>,
}

pub(crate) async fn undo(context: &Context, args: UndoArgs) -> anyhow::Result<Exit> {
    let watchdog = watch_start_up(&context.stop, Exit::Partial, None);
    let LastAction { undo, outcome, cluster, fingerprint } =
        read_last_action(&audit::find_files(context, &args.file)?, args.decision)?;
    let mut config = context.global.config_of(&undo.decision.target)?;
    args.source.apply(&mut config)?;
    config.select_orphans_if_named(&undo.decision.target);
    if undo.decision.target != config.target() {
        let why = format!(
            "the action ran on target {:?}, but this command uses {:?}; give that target's --from or --config",
            undo.decision.target,
            config.target()
        );
        anyhow::bail!(Usage(why));
    }
    if !matches!(outcome.status, Status::Done | Status::Pending) {
        println!("Nothing to undo: the action's status is {}.", outcome.status.name());
        return Ok(Exit::Done);
    }
    let journal = wiring::open_audit_log(&config, "undo", Clock::system())?;
    let live = unless_stopped(&context.stop, wiring::connect_target(&config, Some(journal.clone()))).await?;
    if let Some(cluster) = &cluster {
        let identity = live.inventory.identity().await?;
        if !is_recorded_cluster(live.inventory.as_ref(), &identity, cluster, &fingerprint).await? {
            anyhow::bail!(Usage(format!(
                "action {} ran on cluster {cluster:?}, but this is {}; check --from",
                args.decision,
                other_cluster(cluster, &identity)
            )));
        }
    }
    let refusal = match undo.decision.verdict {
        Verdict::DeleteOrphan => check_compactions(&config, &live, &outcome, cluster.as_deref()).await?,
        _ => None,
    };
    let mut load = TopicLoad::open(&config, &live, &undo.decision).await?;
    drop(watchdog);
    let exit = async {
        let (check, refusal) = match (refusal, &mut load) {
            (Some((rule, says)), _) => (LoadCheck(None), Some(Skipped { rule, says, alive: false })),
            (None, Some(load)) => load.check(&live, &undo.decision).await?,
            (None, None) => (LoadCheck(None), None),
        };
        let log = UndoLog { journal, decision: undo.decision.clone() };
        log.write(
            RecordKind::Undo,
            serde_json::json!({ "by": args.by, "decision": undo.decision, "before": undo.before }),
        )
        .await?;
        execute(context, &live, &undo, &outcome, &log, check, refusal).await
    }
    .await;
    if let Some(load) = load {
        load.release().await;
    }
    exit
}

async fn execute(
    context: &Context,
    live: &ConnectedTarget,
    undo: &Undo,
    outcome: &Outcome,
    log: &UndoLog,
    check: LoadCheck,
    refusal: Option<Skipped>,
) -> anyhow::Result<Exit> {
    // Naming an action enables the undo; there is no --apply.
    let Some(permit) = Permit::for_mode(Mode::Apply) else {
        anyhow::bail!("internal error: cannot get a permit to execute the undo")
    };
    let (last_check, permit) = LastCheck::attach(&permit, check, context.stop.clone());
    let result = match refusal {
        Some(_) => Ok(Effect { skipped: refusal, ..Effect::default() }),
        None => last_check.run(|| live.act.undo(undo, log, &permit)).await,
    };
    let report = match result {
        Ok(effect) => Report::new(effect, undo, outcome, live.inventory.as_ref()).await,
        Err(e) => {
            log.write(RecordKind::Undone, serde_json::json!({ "done": false, "error": e.to_string() })).await?;
            return Err(e.into());
        }
    };
    let body = serde_json::to_value(&report)?;
    log.write(RecordKind::Undone, body.clone()).await?;
    if context.json() {
        println!("{body}");
    } else {
        report.print(&undo.decision);
    }
    Ok(report.exit())
}

/// Returns the reason to refuse if `disk compact` has made a bookie drop the data of the deleted ledger.
async fn check_compactions(
    config: &ProcessConfig,
    live: &ConnectedTarget,
    deletion: &Outcome,
    cluster: Option<&str>,
) -> anyhow::Result<Option<(&'static str, String)>> {
    let logged = compaction::collected_until(&wiring::audit_directory(config)?, cluster).map_err(anyhow::Error::from);
    // Restoring metadata loses nothing, and there may be no time to repair a store first.
    let ends = [logged, read_collected_until(config, live).await].map(|end| {
        end.inspect_err(|e| eprintln!("warning: cannot tell whether `disk compact` ran since the deletion: {e}"))
    });
    let is_collected = ends.into_iter().flatten().flatten().any(|end_ms| end_ms >= deletion.started_ms);
    let says = "`trimtab disk compact` made a bookie collect garbage after the deletion; restoring metadata without \
                data would create an unreadable ledger";
    Ok(is_collected.then(|| ("collected", says.to_owned())))
}

async fn read_collected_until(config: &ProcessConfig, live: &ConnectedTarget) -> anyhow::Result<Option<i64>> {
    let mut process = Process::open_store(config.clone(), StoreAccess::ReadOnly).await?;
    let end_ms = async {
        process.select_cluster(live.inventory.as_ref(), false).await?;
        Ok(process.activity().collected_until().await?)
    }
    .await;
    process.shut_down().await;
    end_ms
}

/// Reads the last action of a decision from the audit log, with the identity of its cluster.
fn read_last_action(files: &[PathBuf], decision: Uuid) -> anyhow::Result<LastAction> {
    let id = decision.to_string();
    let (mut undo, mut outcome): (Option<Undo>, Option<Outcome>) = (None, None);
    let (mut cluster, mut fingerprint, mut is_compaction) = (None, Vec::new(), false);
    for file in files {
        journal::read(file, |record| {
            if record.id != id {
                return;
            }
            is_compaction |= compaction::is_compaction_record(&record);
            match record.kind {
                RecordKind::Intent => {
                    let decision = Decision::from_json_value(&record.body["decision"]);
                    let before = TopicState::from_json_value(&record.body["before"]).ok();
                    let evidence = vec![record.body["evidence"].clone()];
                    undo = decision.ok().map(|decision| Undo { decision, before, after: None, evidence });
                    outcome = None;
                    cluster = record.body["cluster"].as_str().map(str::to_owned);
                    fingerprint = serde_json::from_value(record.body["fingerprint"].clone()).unwrap_or_default();
                }
                RecordKind::Evidence => {
                    if let Some(undo) = &mut undo {
                        undo.evidence.push(record.body["evidence"].clone());
                    }
                }
                RecordKind::Outcome => outcome = Outcome::from_json_value(&record.body).ok(),
                _ => {}
            }
        })?;
    }
    if is_compaction {
        anyhow::bail!(Usage(format!("action {id} is a request to a bookie, which cannot be undone")));
    }
    let Some(mut undo) = undo else {
        if let Some(Outcome { status, .. }) = outcome.filter(|outcome| outcome.before.is_none()) {
            anyhow::bail!(Usage(format!(
                "decision {id} has no action to undo, because its status is {}",
                status.name()
            )));
        }
        audit::report_archived(files);
        anyhow::bail!(Usage(format!("the audit log has no action for decision {id}; see `trimtab audit list`")));
    };
    let Some(outcome) = outcome else {
        anyhow::bail!(Usage(format!(
            "the audit log has no outcome for decision {id}; restart its executor, which verifies unfinished actions"
        )));
    };
    undo.after.clone_from(&outcome.after);
    Ok(LastAction { undo, outcome, cluster, fingerprint })
}

/// Writes the audit records of one undo.
struct UndoLog {
    journal: Arc<Journal>,
    decision: Decision,
}

impl UndoLog {
    async fn write(&self, kind: RecordKind, body: serde_json::Value) -> anyhow::Result<()> {
        let entry = Entry {
            kind,
            id: self.decision.id.to_string(),
            subject: self.decision.subject.clone(),
            trace_id: String::new(),
            body,
        };
        self.journal.write(entry).await?;
        Ok(())
    }
}

impl Record for UndoLog {
    fn record(&self, evidence: serde_json::Value) -> BoxFuture<'_, Result<(), TargetError>> {
        async move {
            let body = serde_json::json!({ "scan": self.decision.scan, "evidence": evidence });
            let what = format!("recording the state of {} in the audit log", self.decision.subject);
            self.write(RecordKind::Evidence, body).await.map_err(|e| TargetError::new(Class::Transient, what, e))
        }
        .boxed()
    }
}
