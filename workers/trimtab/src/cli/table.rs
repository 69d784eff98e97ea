//! Tables and totals for a person.

mod accounting;
mod backlogs;
mod rules;
mod terms;

use std::collections::BTreeMap;

use comfy_table::{CellAlignment, Table, presets};
use trimtab_events::names::Naming;
use trimtab_events::{Kept, PlanItem, Proposed, ScanReport, SurveyReport, Verdict};
use trimtab_policy::not_evaluated;

pub(crate) use accounting::print_accounting;
pub(crate) use backlogs::print_backlogs;
pub(crate) use terms::{REMOTE_COPIES, gone, ledger_size, purges_stream};

use crate::config::{System, show_bytes};
use trimtab_scanner::plan::{DISCARDS, group_of_item};
use trimtab_state::scans::Tally;

/// A table without frames.
pub(crate) fn table(header: &[&str], right: &[usize]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(header);
    for index in right {
        if let Some(column) = table.column_mut(*index) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table
}

/// Prints a table without blanks at the ends of lines.
pub(crate) fn print(table: &Table) {
    for line in table.lines() {
        println!("{}", line.trim_end());
    }
}

/// Escapes control characters, which a terminal would interpret.
pub(crate) fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { c.escape_default().to_string() } else { c.to_string() }).collect()
}

fn size(bytes: u64) -> String {
    show_bytes(i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// What a plan has for one namespace.
#[derive(Debug, Default)]
pub(crate) struct Group {
    verdicts: BTreeMap<Verdict, u64>,
    ledgers: u64,
    bytes: i64,
    held: i64,
    not_evaluated: u64,
}

/// Sums up items by namespace.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    groups: BTreeMap<String, Group>,
    protected: Listing,
    discards: Listing,
    /// The number of report-only items and the first of them, by reason code.
    reported: BTreeMap<String, (u64, String)>,
    purges_stream: bool,
}

/// The first lines of a section, and the number of all of them.
#[derive(Debug, Default)]
struct Listing {
    lines: Vec<String>,
    count: usize,
}

/// Items that the text output lists in each section.
const LISTED: usize = 20;

impl Listing {
    fn add(&mut self, subject: &str, message: &str) {
        self.count += 1;
        if self.lines.len() < LISTED {
            self.lines.push(printable(&format!("{subject}: {message}")));
        }
    }

    fn print(&self, heading: &str) {
        if self.count > 0 {
            println!("\n{heading}:\n  {}", self.lines.join("\n  "));
        }
        if self.count > self.lines.len() {
            println!("  … and {} more; `plan --output json` lists all", self.count - self.lines.len());
        }
    }
}

impl Groups {
    pub(crate) fn add(&mut self, item: &PlanItem) {
        if let Some(reason) = trimtab_policy::protection_of(item.verdict, &item.reasons) {
            return self.protected.add(&item.subject, &reason.says);
        }
        if let Some(reason) = item.reasons.iter().find(|reason| reason.rule == DISCARDS) {
            let freed = if item.bytes > 0 { format!(" (frees {})", show_bytes(item.bytes)) } else { String::new() };
            self.discards.add(&format!("{}{freed}", item.subject), &reason.says);
        }
        self.purges_stream |= purges_stream(item.verdict, &item.subject);
        let evaluated = not_evaluated(&item.reasons).is_none();
        if let Some(reason) = item.reasons.first().filter(|_| evaluated && item.verdict == Verdict::Report) {
            let first = || (0, printable(&format!("{}: {}", item.subject, reason.says)));
            self.reported.entry(reason.rule.to_string()).or_insert_with(first).0 += 1;
        }
        let group = self.groups.entry(group_of_item(item).to_owned()).or_default();
        *group.verdicts.entry(item.verdict).or_default() += 1;
        if item.verdict.acts() {
            group.ledgers += item.ledgers.len() as u64;
            group.bytes = group.bytes.saturating_add(item.bytes);
        }
        // A blocked Pulsar subscriber repeats the holder of its topic.
        if item.kind == "topic" || Naming::split(&item.subject).0 != Some(Naming::Pulsar) {
            group.held = group.held.saturating_add(item.holder.as_ref().map_or(0, |holder| holder.bytes));
        }
        group.not_evaluated += u64::from(!evaluated);
    }

    /// Prints the namespaces that have something, the largest first.
    pub(crate) fn print(&self, system: System) {
        let mut rows: Vec<(&String, &Group)> = self.groups.iter().collect();
        rows.sort_by(|a, b| (b.1.bytes, b.1.held, a.0).cmp(&(a.1.bytes, a.1.held, b.0)));
        let (first, amounts): (_, &[&str]) = match system {
            System::JetStream => ("STREAM", &["RECLAIMABLE"]),
            System::Hedwig => ("REGION", &["LEDGERS", "RECLAIMABLE"]),
            System::Pulsar | System::Bookkeeper => ("NAMESPACE", &["LEDGERS", "RECLAIMABLE", "HELD BY CURSORS"]),
        };
        let header = [&[first, "ACT", "BLOCKED", "REPORT"], amounts, &["NOT EVALUATED"]].concat();
        let mut table = table(&header, &Vec::from_iter(1..header.len()));
        for (name, group) in rows {
            let count = |of: &dyn Fn(Verdict) -> bool| -> u64 {
                group.verdicts.iter().filter(|(verdict, _)| of(**verdict)).map(|(_, n)| *n).sum()
            };
            let is_unknown = group.bytes == 0 && (group.ledgers > 0 || group.not_evaluated > 0);
            let known = if is_unknown { "unknown".to_owned() } else { show_bytes(group.bytes) };
            let amounts = match system {
                System::JetStream => vec![known],
                System::Hedwig => vec![group.ledgers.to_string(), if is_unknown { known } else { "none".to_owned() }],
                System::Pulsar | System::Bookkeeper => {
                    vec![group.ledgers.to_string(), show_bytes(group.bytes), show_bytes(group.held)]
                }
            };
            let counts = [count(&Verdict::acts), count(&|v| v == Verdict::Blocked), count(&|v| v == Verdict::Report)];
            let cells = [printable(name)].into_iter().chain(counts.map(|count| count.to_string())).chain(amounts);
            table.add_row(cells.chain([group.not_evaluated.to_string()]));
        }
        print(&table);
        self.discards.print(if system == System::JetStream {
            "Actions discard"
        } else {
            "Actions on subscribers discard"
        });
        for (code, (count, example)) in &self.reported {
            println!("\nReport only ({code}): {count}\n  Example: {example}");
        }
    }

    pub(crate) fn print_protected(&self) {
        self.protected.print("Kept by a protection");
    }

    pub(crate) fn print_purge_warning(&self) {
        if self.purges_stream {
            println!("\n{REMOTE_COPIES}");
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

/// The totals of a scan or a plan.
pub(crate) fn totals(report: &ScanReport, system: System) -> String {
    let (logs, subscribers) = terms::nouns(system);
    let verdicts: Vec<String> = report.verdicts.iter().map(|(verdict, n)| format!("{n} {verdict}")).collect();
    let (seen, what) = match &report.survey {
        Some(survey) => (survey.lonely, "ledgers that nothing names"),
        None => (report.topics, logs),
    };
    let mut text = format!("{seen} {what}");
    if !verdicts.is_empty() {
        text += &format!(": {}", verdicts.join(", "));
    } else if seen == 0 {
        text += ": none";
    }
    if !report.subscribers.is_empty() {
        let judged: Vec<String> = report.subscribers.iter().map(|(verdict, n)| format!("{n} {verdict}")).collect();
        text += &format!("\n{} {subscribers}: {}", report.subscribers.values().sum::<u64>(), judged.join(", "));
    }
    text += &format!("\n{}", proposed(report.proposed, system));
    if report.unknown > 0 {
        text += &format!("\n{} resources were not evaluated and are kept", report.unknown);
    }
    text
}

/// The number of proposed actions and what they would free.
pub(crate) fn proposed(proposed: Proposed, system: System) -> String {
    let bytes = i64::try_from(proposed.bytes).unwrap_or(i64::MAX);
    format!("{} acts would free {}", proposed.acts, terms::reclaimable(proposed.ledgers, bytes, system))
}

/// What a survey of all ledgers found: which are in use, why possible orphans are kept, and dangling references.
pub(crate) fn survey(survey: &SurveyReport, orphans: u64) -> String {
    let comparison = &survey.comparison;
    let shown = |kept: &Kept| {
        let ids: Vec<String> = kept.examples.iter().map(i64::to_string).collect();
        let more = if kept.ledgers > ids.len() as u64 { ", …" } else { "" };
        format!("{}{more}", ids.join(", "))
    };
    let (all, unreferenced) = (survey.ledgers, survey.lonely);
    // An incomplete survey cannot tell that the other ledgers are in use.
    let complete = survey.broken.is_none() && survey.incomplete.is_empty() && survey.unread.is_empty();
    let mut text = format!(
        "{all} ledgers: {} {}, {} possible orphans, {orphans} ready to delete",
        all.saturating_sub(unreferenced),
        if complete { "in use" } else { "in use or not evaluated" },
        unreferenced.saturating_sub(orphans)
    );
    for (kind, kept) in &comparison.named {
        text += &format!("\n  {:>9} in use outside a topic's ledger list ({kind}): {}", kept.ledgers, shown(kept));
    }
    for (rule, kept) in &comparison.kept {
        text += &format!("\n  {:>9} possible orphans are kept ({rule}): {}", kept.ledgers, shown(kept));
    }
    if survey.missing > 0 {
        text +=
            &format!("\n{} references to ledgers that do not exist (trimtab does not repair them):", survey.missing);
        for missing in survey.missing_examples.iter().take(10) {
            text += &format!("\n  ledger {} is referenced by {} ({})", missing.ledger, missing.by, missing.kind);
        }
    }
    if survey.namespaces_missing > 0 {
        let some: Vec<&str> = survey.namespaces_missing_examples.iter().take(10).map(String::as_str).collect();
        text += &format!("\n{} namespaces have topics and no policies: {}", survey.namespaces_missing, some.join(", "));
    }
    if survey.strays > 0 {
        let some: Vec<&str> = survey.stray_examples.iter().take(5).map(String::as_str).collect();
        text += &format!("\n{} nodes below BookKeeper's root are not ledgers: {}", survey.strays, some.join(", "));
    }
    text
}

/// What came of a scan's decisions. `evaluated_all` is false if the scan may have missed actions.
pub(crate) fn tally(tally: &Tally, skipped: &BTreeMap<String, u64>, evaluated_all: bool, system: System) -> String {
    let statuses: Vec<String> = tally.statuses.iter().map(|(status, n)| format!("{n} {status}")).collect();
    let none = if evaluated_all && tally.problems.is_empty() { "nothing was to be done" } else { "no action ran" };
    let statuses = if statuses.is_empty() { none.to_owned() } else { statuses.join(", ") };
    let acted = tally.statuses.keys().any(|status| status != "skipped");
    let mut text = format!("{statuses}; {}", gone(tally.ledgers, tally.bytes, acted, system));
    if tally.announced > 0 {
        text += &format!("\n{} stale {} were announced", tally.announced, terms::nouns(system).1);
    }
    if !skipped.is_empty() {
        let counts: Vec<String> = skipped.iter().map(|(code, count)| format!("{count} {code}")).collect();
        text += &format!("\nSkipped: {}; `trimtab audit list` shows each action", counts.join(", "));
    }
    for problem in &tally.problems {
        text += &format!("\n  {problem}");
    }
    text
}
