//! Formats the totals of a scan, of a ledger survey and of executed actions.

use std::collections::BTreeMap;

use trimtab_events::internal::count;
use trimtab_events::{Kept, ScanReport, SurveyReport};
use trimtab_runtime::internal::systems::Profile;
use trimtab_state::scans::Tally;

use super::describe_freed;

/// The number of scanned resources by verdict.
pub(crate) fn totals(report: &ScanReport, system: &Profile) -> String {
    let Profile { log, subscriber, .. } = *system;
    let verdicts: Vec<String> = report.verdicts.iter().map(|(verdict, n)| format!("{n} {verdict}")).collect();
    let (seen, noun) = match &report.survey {
        Some(survey) => (survey.lonely, "unreferenced ledger"),
        None => (report.topics, log),
    };
    let mut text = count(seen, noun);
    if !verdicts.is_empty() {
        text += &format!(": {}", verdicts.join(", "));
    }
    if !report.subscribers.is_empty() {
        let verdicts: Vec<String> = report.subscribers.iter().map(|(verdict, n)| format!("{n} {verdict}")).collect();
        text += &format!("\n{}: {}", count(report.subscribers.values().sum::<u64>(), subscriber), verdicts.join(", "));
    }
    if report.unknown > 0 {
        text += &format!("\n{} not evaluated, and therefore kept", count(report.unknown, "resource"));
    }
    text
}

/// The result of a survey of all ledgers: which are in use, why possible orphans are kept, and dangling references.
pub(crate) fn survey(survey: &SurveyReport, orphans: u64) -> String {
    let comparison = &survey.comparison;
    let shown = |kept: &Kept| {
        let ids: Vec<String> = kept.examples.iter().map(i64::to_string).collect();
        let more = if kept.ledgers > ids.len() as u64 { ", …" } else { "" };
        format!("{}{more}", ids.join(", "))
    };
    let (all, unreferenced) = (survey.ledgers, survey.lonely);
    // An incomplete survey does not prove that the other ledgers are in use.
    let complete = survey.broken.is_none() && survey.incomplete.is_empty() && survey.unread.is_empty();
    let mut text = format!(
        "{}: {} {}, {}, {orphans} ready to delete",
        count(all, "ledger"),
        all.saturating_sub(unreferenced),
        if complete { "in use" } else { "in use or not evaluated" },
        count(unreferenced.saturating_sub(orphans), "possible orphan")
    );
    for (kind, kept) in &comparison.named {
        text += &format!("\n  {:>9} in use outside a topic's ledger list ({kind}): {}", kept.ledgers, shown(kept));
    }
    for (rule, kept) in &comparison.kept {
        text += &format!("\n  {:>9} unreferenced but kept ({rule}): {}", kept.ledgers, shown(kept));
    }
    if survey.missing > 0 {
        text += &format!("\n{} to missing ledgers, which trimtab does not repair:", count(survey.missing, "reference"));
        for missing in survey.missing_examples.iter().take(10) {
            text += &format!("\n  ledger {} is referenced by {} ({})", missing.ledger, missing.by, missing.kind);
        }
    }
    if survey.namespaces_missing > 0 {
        let examples: Vec<&str> = survey.namespaces_missing_examples.iter().take(10).map(String::as_str).collect();
        text += &format!(
            "\n{} with topics but no policies: {}",
            count(survey.namespaces_missing, "namespace"),
            examples.join(", ")
        );
    }
    if survey.strays > 0 {
        let examples: Vec<&str> = survey.stray_examples.iter().take(5).map(String::as_str).collect();
        text +=
            &format!("\n{} below BookKeeper's root: {}", count(survey.strays, "non-ledger node"), examples.join(", "));
    }
    text
}

/// The outcomes of a scan's actions. `evaluated_all` is false if the scan may have missed actions.
pub(crate) fn tally(tally: &Tally, skipped: &BTreeMap<String, u64>, evaluated_all: bool, system: &Profile) -> String {
    let statuses: Vec<String> = tally.statuses.iter().map(|(status, n)| format!("{n} {status}")).collect();
    let marks = (tally.announced > 0).then(|| format!("{} marked as stale", count(tally.announced, system.subscriber)));
    let none = if evaluated_all && tally.problems.is_empty() { "no action was needed" } else { "no action ran" };
    let acted = tally.statuses.keys().any(|status| status != "skipped");
    let freed = describe_freed(tally.ledgers, tally.bytes, acted, system);
    let mut text = match (statuses.is_empty(), marks) {
        (true, Some(marks)) => format!("{marks}; {freed}"),
        (true, None) => format!("{none}; {freed}"),
        (false, Some(marks)) => format!("{}; {freed}\n{marks}", statuses.join(", ")),
        (false, None) => format!("{}; {freed}", statuses.join(", ")),
    };
    if !skipped.is_empty() {
        let counts: Vec<String> = skipped.iter().map(|(code, n)| format!("{n} {code}")).collect();
        text += &format!("\nSkipped: {}; `trimtab audit list` shows each action", counts.join(", "));
    }
    for problem in &tally.problems {
        text += &format!("\n  {}", super::printable(problem));
    }
    text
}
