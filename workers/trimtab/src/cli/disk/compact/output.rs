//! Prints the steps of a compaction, and derives the exit code.

use std::collections::BTreeSet;
use std::io::Write;

use trimtab_events::internal::count;
use trimtab_executor::compaction::{Step, StepReport, StepStatus};
use trimtab_target_api::Mode;

use crate::cli::Exit;
use crate::cli::table::{printable, size};
use crate::terminal::layout::Width;

pub(super) struct Output {
    json: bool,
    mode: Mode,
    statuses: Vec<StepStatus>,
    /// Whether any bookie has passed its last step.
    has_finished_bookie: bool,
    /// Each bookie with the warnings that were printed for it.
    warned: BTreeSet<(String, String)>,
}

impl Output {
    pub(super) fn new(json: bool, mode: Mode) -> Output {
        Output { json, mode, statuses: Vec::new(), has_finished_bookie: false, warned: BTreeSet::new() }
    }

    pub(super) fn print(&mut self, report: &StepReport) {
        let is_success = matches!(report.status, StepStatus::Planned | StepStatus::Unneeded | StepStatus::Done);
        self.has_finished_bookie |= is_success && report.step == Step::Compact && !report.earlier;
        self.statuses.push(report.status);
        let lines = match self.json {
            true => vec![serde_json::json!(report).to_string()],
            false => describe(report, &mut self.warned),
        };
        // A closed pipe must not end the process between two steps. The audit log has the results.
        let _ = writeln!(std::io::stdout(), "{}", lines.join("\n"));
    }

    pub(super) fn finish(&self) -> Exit {
        let has = |status| self.statuses.contains(&status);
        if !self.json && self.mode == Mode::DryRun {
            let next = if has(StepStatus::Planned) { " Add --apply to send the planned requests." } else { "" };
            let _ = writeln!(
                std::io::stdout(),
                "\n{}",
                Width::of_stdout().fill(&format!("Dry run: nothing was sent.{next}"))
            );
        }
        if has(StepStatus::Failed) {
            Exit::Failed
        } else if has(StepStatus::Pending) || (has(StepStatus::Refused) && self.has_finished_bookie) {
            Exit::Partial
        } else if has(StepStatus::Refused) {
            Exit::Stopped
        } else {
            Exit::Done
        }
    }
}

fn describe(report: &StepReport, warned: &mut BTreeSet<(String, String)>) -> Vec<String> {
    let earlier = if report.earlier { " (requested earlier)" } else { "" };
    let summary = summarize(report).map(|summary| format!(": {summary}")).unwrap_or_default();
    let title = format!("{} {}{earlier}{summary}", report.bookie, report.step.name());
    let mut details = Vec::new();
    if report.status == StepStatus::Planned {
        details.push(format!("would send {}", report.request));
    }
    if let Some((before, after)) = report.free_bytes_before.zip(report.free_bytes_after) {
        details.push(format!("free space: {} before, {} after", size(before), size(after)));
    }
    details.extend(
        report.reasons.iter().chain(&report.overridden).map(|reason| format!("{}: {}", reason.rule, reason.says)),
    );
    let warnings = report.warnings.iter().filter(|warning| warned.insert((report.bookie.clone(), (*warning).clone())));
    details.extend(warnings.map(|warning| format!("warning: {warning}")));
    let width = Width::of_stdout();
    let title = width.wrap(&format!("{:<8} ", report.status.name()), &printable(&title));
    std::iter::once(title)
        .chain(details.iter().map(|line| width.fill(&format!("{:9}{}", "", printable(line)))))
        .collect()
}

fn summarize(report: &StepReport) -> Option<String> {
    let logs = |number: usize| count(number, "entry log");
    let forecast = report.expected.as_ref().map(|expected| (logs(expected.logs.len()), size(expected.freed_bytes)));
    Some(match (report.status, report.step, forecast) {
        (StepStatus::Unneeded, Step::Resume, _) => "the bookie reports no suspension".to_owned(),
        (_, Step::Resume, _) => return None,
        (StepStatus::Unneeded, ..) => "no entry log to remove".to_owned(),
        (StepStatus::Planned, _, Some((logs, bytes))) => format!("would remove {logs} and free {bytes}"),
        (StepStatus::Planned, _, None) => "the gain is unknown without --ledger-dir".to_owned(),
        (StepStatus::Done, _, Some((logs, bytes))) => format!("removed the forecast {logs}, freeing {bytes}"),
        (StepStatus::Done, _, None) => format!("removed {}", logs(report.removed.as_ref()?.len())),
        _ => return None,
    })
}
