//! Creates, saves and prints the plan of one target.

use std::io::Write;
use std::path::{Path, PathBuf};

use trimtab_events::Scope;
use trimtab_events::internal::count;
use trimtab_runtime::clock::timestamp;
use trimtab_scanner::internal::PlanDigest;
use trimtab_scanner::internal::view::Detail;
use trimtab_scanner::plan::Spool;

use super::ApplyHint;
use crate::api::plan::write_file;
use crate::api::planning::{PlanInput, PlanSession, ScanRequest};
use crate::cli::args::PlanArgs;
use crate::cli::planning::Findings;
use crate::cli::{Exit, table};
use crate::config::ProcessConfig;

/// The plan of one target, with its items in a temporary file.
pub(super) struct TargetPlan {
    pub(super) findings: Findings,
    pub(super) saved: Option<(PathBuf, PlanDigest)>,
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
        let mut spool = Spool::new()?;
        let (explain, is_saved) = (args.explain.is_some(), args.out.is_some());
        let request = ScanRequest { explain, is_saved, ..ScanRequest::new(config, input, scope) };
        let findings = Findings::scan(session, request, Some(&mut spool), shows_progress).await?;
        Ok(TargetPlan { findings, saved: None, spool })
    }

    pub(super) fn save(&mut self, file: &Path, config: &ProcessConfig) -> anyhow::Result<()> {
        ApplyHint::new(config).record(&mut self.findings.scanned.head.notes);
        self.saved = Some((file.to_owned(), write_file(file, &mut |out| self.write(out))?));
        Ok(())
    }

    /// Writes the plan as JSON.
    pub(super) fn write(&mut self, out: &mut dyn Write) -> std::io::Result<()> {
        self.spool.write_document(&self.findings.scanned.head, out)
    }

    /// Prints everything but the next step. `prefix` starts the lines on standard error.
    pub(super) fn print(&mut self, args: &PlanArgs, config: &ProcessConfig, prefix: &str) -> anyhow::Result<()> {
        let (findings, now_ms, system) = (&self.findings, self.findings.scanned.head.plan.now_ms, config.system);
        findings.print_problems(prefix);
        findings.print_view(config, if args.explain.is_some() { Detail::Full } else { Detail::Brief });
        if let Some(name) = &args.explain {
            table::print_explanations(&mut self.spool, now_ms, name.is_empty(), system)?;
            let report = &findings.scanned.planned.report;
            println!();
            table::totals(report, system).lines().for_each(table::print_text);
            let operations = count(report.operations, "metadata operation");
            table::print_text(&format!("Ages are relative to {:.0}; the scan took {operations}.", timestamp(now_ms)));
        }
        println!();
        Ok(())
    }

    pub(super) fn exit(&self, args: &PlanArgs) -> Exit {
        let report = &self.findings.scanned.planned.report;
        if self.findings.scanned.has_read_errors() || (args.detailed_exitcode && report.unknown > 0) {
            Exit::Partial
        } else if args.detailed_exitcode && report.proposed.acts > 0 {
            Exit::Changes
        } else {
            Exit::Done
        }
    }
}
