//! Creates, saves and prints the plan of one target.

use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use trimtab_events::internal::count;
use trimtab_events::{PlanDocument, Scope};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::journal::Journal;
use trimtab_scanner::plan::Spool;
use trimtab_targets::Inventory;

use super::origin::record_origin;
use crate::cli::args::PlanArgs;
use crate::cli::planning::{self, Findings, PlanSession, ScanRequest};
use crate::cli::snapshot::open_snapshot;
use crate::cli::{Exit, table};
use crate::config::ProcessConfig;
use crate::wiring::ConnectedTarget;

/// A live target or a snapshot.
pub(super) struct PlanInput {
    inventory: Arc<dyn Inventory>,
    live: Option<ConnectedTarget>,
    /// When the snapshot was taken.
    taken_ms: Option<i64>,
    /// Read first, so that losing the server during the scan loses only the unread shards and not the whole plan.
    identity: String,
}

impl PlanInput {
    pub(super) async fn open(
        config: &ProcessConfig,
        args: &PlanArgs,
        evidence_log: Option<&Arc<Journal>>,
    ) -> anyhow::Result<PlanInput> {
        if let Some(file) = &args.snapshot {
            let (inventory, taken_ms) = open_snapshot(config, file, args.now.map(|now| now.0))?;
            return Ok(PlanInput { identity: inventory.identity().await?, inventory, live: None, taken_ms });
        }
        let live = planning::connect(config, evidence_log).await?;
        let identity = live.inventory.identity().await?;
        Ok(PlanInput { inventory: live.inventory.clone(), live: Some(live), taken_ms: None, identity })
    }
}

/// The plan of one target, with its items in a temporary file.
pub(super) struct TargetPlan {
    pub(super) findings: Findings,
    head: PlanDocument,
    spool: Spool,
}

impl TargetPlan {
    pub(super) async fn create(
        session: &PlanSession,
        config: &ProcessConfig,
        input: &PlanInput,
        args: &PlanArgs,
        scope: &Scope,
        shows_progress: bool,
    ) -> anyhow::Result<TargetPlan> {
        let now_ms = args.now.map(|now| now.0).or(input.taken_ms).unwrap_or_else(|| Clock::system().now_ms());
        let mut spool = Spool::new()?;
        let request = ScanRequest {
            config,
            inventory: input.inventory.clone(),
            live: input.live.as_ref(),
            scope,
            now_ms,
            explain: args.explain.is_some(),
            spool: Some(&mut spool),
            shows_progress,
        };
        let (findings, planner) = session.scan(request).await?;
        let mut notes = findings.notes.clone();
        record_origin(&mut notes, config, &findings.fingerprint, args.out.is_some())?;
        let plan = planner.head(input.identity.clone(), scope.clone(), now_ms, &findings.planned);
        Ok(TargetPlan { findings, head: PlanDocument { notes, plan }, spool })
    }

    /// Writes the plan as JSON.
    pub(super) fn write(&mut self, out: &mut dyn Write) -> std::io::Result<()> {
        self.spool.write_document(&self.head, out)
    }

    pub(super) fn save(&mut self, file: &Path) -> anyhow::Result<()> {
        let failed = || format!("cannot write the plan {}", file.display());
        let out = std::fs::File::create(file).with_context(failed)?;
        self.write(&mut BufWriter::new(&out)).context("cannot write the plan")?;
        out.sync_all().with_context(failed)
    }

    /// Prints everything but the next step. `prefix` starts the lines on standard error.
    pub(super) fn print(&mut self, args: &PlanArgs, config: &ProcessConfig, prefix: &str) -> anyhow::Result<()> {
        let (findings, now_ms, system) = (&self.findings, self.head.plan.now_ms, config.system);
        findings.print_result(config);
        match &args.explain {
            Some(topic) => table::print_explanations(&mut self.spool, now_ms, topic.is_empty(), system)?,
            None => findings.print_groups(system),
        }
        findings.print_totals(config);
        findings.print_problems(prefix);
        let operations = count(findings.planned.report.operations, "metadata operation");
        println!("Ages are relative to {}; the scan took {operations}.", timestamp(now_ms));
        findings.print_limit_warning(config);
        Ok(())
    }

    pub(super) fn exit(&self, args: &PlanArgs) -> Exit {
        let report = &self.findings.planned.report;
        if self.findings.has_read_errors() || (args.detailed_exitcode && report.unknown > 0) {
            Exit::Partial
        } else if args.detailed_exitcode && report.proposed.acts > 0 {
            Exit::Changes
        } else {
            Exit::Done
        }
    }
}
