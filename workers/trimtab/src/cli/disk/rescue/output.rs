//! Prints the steps of a rescue and the next command, and derives the exit code.

use std::collections::BTreeSet;
use std::io::Write;

use trimtab_events::{Reason, Status};
use trimtab_executor::compaction::{StepReport, StepStatus};
use trimtab_executor::internal::rescue::{Ending, Event, Summary, WindowReport};

use super::text::{self, Text};
use crate::cli::Exit;
use crate::cli::plan::NextCommand;
use crate::cli::table::printable;
use crate::terminal::layout::Width;

/// The reason codes that the next command overrides, with their flags. It also raises the safety limits.
const OVERRIDES: [(&str, Option<&str>); 3] =
    [("window", Some("--writable-window")), ("under-replicated", Some("--allow-under-replicated")), ("caps", None)];

#[derive(Default)]
pub(super) struct Output {
    json: bool,
    applies: bool,
    steps: usize,
    /// The reason codes so far.
    codes: BTreeSet<String>,
    /// Whether a step has changed the cluster, or would.
    has_effect: bool,
    /// Each bookie with the warnings that were printed for it.
    warned: BTreeSet<(String, String)>,
}

/// A closed pipe must not end the process between two steps. The audit log has the results.
fn write_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

fn print_line(text: &str) {
    write_line(&Width::of_stdout().fill(text));
}

impl Output {
    pub(super) fn new(json: bool, applies: bool) -> Output {
        Output { json, applies, ..Output::default() }
    }

    pub(super) fn print(&mut self, event: &Event) {
        match event {
            Event::Pass(report) => self.note(report.status, &report.reasons),
            Event::Actions(report) => self.note(report.status, &report.reasons),
            Event::Window(report) | Event::Writable(report) => self.note(report.status, &report.reasons),
            Event::Action(outcome) => self.has_effect |= outcome.status != Status::Skipped,
            Event::Bookie(_) | Event::Operator(_) | Event::Summary(_) => {}
        }
        if let Event::Pass(StepReport { overridden, .. }) | Event::Window(WindowReport { overridden, .. }) = event {
            self.codes.extend(overridden.iter().map(|reason| reason.rule.to_string()));
        }
        if self.json {
            return write_line(&serde_json::json!(event).to_string());
        }
        let (prefix, first, mut details) = match text::describe(event, self.applies) {
            Text::Nothing => return,
            Text::Plain(line) => (String::new(), line, Vec::new()),
            Text::Progress(line, details) => (" ".repeat(13), line, details),
            Text::Step(status, title, details) => {
                if self.steps == 0 {
                    print_line("");
                }
                self.steps += 1;
                (format!("{:>2}. {status:<8} ", self.steps), title, details)
            }
        };
        if let Event::Pass(report) = event {
            let is_warning = |line: &String| report.warnings.iter().any(|warning| line.ends_with(warning));
            details.retain(|line| !is_warning(line) || self.warned.insert((report.bookie.clone(), line.clone())));
        }
        write_line(&Width::of_stdout().wrap(&prefix, &printable(&first)));
        details.iter().for_each(|line| print_line(&format!("{:15}{}", "", printable(line))));
    }

    fn note(&mut self, status: StepStatus, reasons: &[Reason]) {
        self.has_effect |= match status {
            StepStatus::Planned => !self.applies,
            StepStatus::Unneeded | StepStatus::Refused => false,
            _ => true,
        };
        self.codes.extend(reasons.iter().map(|reason| reason.rule.to_string()));
    }

    /// `again` is this command with the safety limits that its plan needs.
    pub(super) fn finish(mut self, summary: &Summary, again: NextCommand) -> anyhow::Result<Exit> {
        if self.json {
            self.print(&Event::Summary(summary.clone()));
        } else {
            print_line("");
            text::summarize(summary, self.applies).iter().for_each(|line| print_line(&printable(line)));
            self.print_next(summary.ending, again)?;
        }
        Ok(match summary.ending {
            Ending::Unneeded | Ending::Writable | Ending::Unknown => Exit::Done,
            Ending::Failed => Exit::Failed,
            Ending::Stopped => Exit::Stopped,
            Ending::Blocked if !(self.applies && self.has_effect) => Exit::Stopped,
            Ending::Blocked | Ending::Incomplete | Ending::Interrupted => Exit::Partial,
        })
    }

    fn print_next(&self, ending: Ending, again: NextCommand) -> anyhow::Result<()> {
        let overrides = || OVERRIDES.iter().filter(|(code, _)| self.codes.contains(*code));
        let mut flags: Vec<&str> = overrides().filter_map(|(_, flag)| *flag).collect();
        let introduction = match (self.applies, ending) {
            (_, Ending::Unneeded | Ending::Failed | Ending::Stopped) | (true, Ending::Writable) => return Ok(()),
            (true, Ending::Incomplete) => {
                print_line("To free more, use `trimtab plan`, `trimtab apply` and `trimtab disk compact`.");
                return Ok(());
            }
            (_, Ending::Interrupted) => "To continue:",
            (false, _) if self.has_effect => {
                flags.push("--apply");
                match ending {
                    Ending::Blocked => {
                        "Dry run: nothing was changed. The planned steps are not enough. To execute them anyway:"
                    }
                    _ => "Dry run: nothing was changed. To execute the planned steps:",
                }
            }
            (false, _) => "Dry run: nothing was changed. Follow the advice above, then check again:",
            (true, _) => "Follow the advice above, then continue:",
        };
        if self.codes.contains("caps") {
            print_line("The next command plans again, so its safety limits have a small margin.");
        }
        print_line(&format!(
            "{introduction}\n  {}",
            flags.into_iter().fold(again, |command, flag| command.with(flag, None)).line()?
        ));
        Ok(())
    }
}
