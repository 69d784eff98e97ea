//! Tables and totals for a person.

mod accounting;

use std::collections::BTreeMap;

use comfy_table::{CellAlignment, Table, presets};
use trimtab_events::names::Naming;
use trimtab_events::{Kept, PlanItem, ScanReport, SurveyReport, Verdict};
use trimtab_policy::not_evaluated;

pub(crate) use accounting::print_accounting;

use crate::config::show_bytes;
use crate::plan::{DISCARDS, group_of_item};
use crate::scans::Tally;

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
    pub(crate) fn print(&self) {
        let mut rows: Vec<(&String, &Group)> = self.groups.iter().collect();
        rows.sort_by(|a, b| (b.1.bytes, b.1.held, a.0).cmp(&(a.1.bytes, a.1.held, b.0)));
        let mut table = table(
            &["NAMESPACE", "ACT", "BLOCKED", "REPORT", "LEDGERS", "RECLAIMABLE", "HELD BY CURSORS", "NOT EVALUATED"],
            &[1, 2, 3, 4, 5, 6, 7],
        );
        for (name, group) in rows {
            let count = |of: &dyn Fn(Verdict) -> bool| -> u64 {
                group.verdicts.iter().filter(|(verdict, _)| of(**verdict)).map(|(_, n)| *n).sum()
            };
            table.add_row([
                name.clone(),
                count(&Verdict::acts).to_string(),
                count(&|v| v == Verdict::Blocked).to_string(),
                count(&|v| v == Verdict::Report).to_string(),
                group.ledgers.to_string(),
                show_bytes(group.bytes),
                show_bytes(group.held),
                group.not_evaluated.to_string(),
            ]);
        }
        print(&table);
        self.discards.print("Actions on subscribers discard");
        for (code, (count, example)) in &self.reported {
            println!("\nReport only ({code}): {count}\n  Example: {example}");
        }
    }

    pub(crate) fn print_protected(&self) {
        self.protected.print("Kept by a protection");
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

/// The totals of a scan or a plan.
pub(crate) fn totals(report: &ScanReport) -> String {
    let verdicts: Vec<String> = report.verdicts.iter().map(|(verdict, n)| format!("{n} {verdict}")).collect();
    let (seen, what) = match &report.survey {
        Some(survey) => (survey.lonely, "ledgers that nothing names"),
        None => (report.topics, "topics"),
    };
    let mut text = format!("{seen} {what}");
    if !verdicts.is_empty() {
        text += &format!(": {}", verdicts.join(", "));
    } else if seen == 0 {
        text += ": none";
    }
    if !report.subscribers.is_empty() {
        let judged: Vec<String> = report.subscribers.iter().map(|(verdict, n)| format!("{n} {verdict}")).collect();
        text += &format!("\n{} subscribers: {}", report.subscribers.values().sum::<u64>(), judged.join(", "));
    }
    let proposed = report.proposed;
    let bytes = i64::try_from(proposed.bytes).unwrap_or(i64::MAX);
    let ledgers = if proposed.ledgers > 0 { format!("{} ledgers, ", proposed.ledgers) } else { String::new() };
    text += &format!("\n{} acts would free {ledgers}{} (one replica)", proposed.acts, show_bytes(bytes));
    if report.unknown > 0 {
        text += &format!("\n{} resources were not evaluated and are kept", report.unknown);
    }
    text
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

/// What went.
pub(crate) fn gone(ledgers: u64, bytes: i64) -> String {
    match (ledgers, show_bytes(bytes)) {
        (0, given_back) if bytes > 0 => format!("{given_back} given back (one replica)"),
        (ledgers, bytes) => format!("{ledgers} ledgers are gone, {bytes} (one replica)"),
    }
}

/// What came of a scan's decisions. `evaluated_all` is false if the scan may have missed actions.
pub(crate) fn tally(tally: &Tally, skipped: &BTreeMap<String, u64>, evaluated_all: bool) -> String {
    let statuses: Vec<String> = tally.statuses.iter().map(|(status, n)| format!("{n} {status}")).collect();
    let none = if evaluated_all && tally.problems.is_empty() { "nothing was to be done" } else { "no action ran" };
    let statuses = if statuses.is_empty() { none.to_owned() } else { statuses.join(", ") };
    let mut text = format!("{statuses}; {}", gone(tally.ledgers, tally.bytes));
    if tally.announced > 0 {
        text += &format!("\n{} stale subscribers were announced", tally.announced);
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
