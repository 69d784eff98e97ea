//! The first line of a plan or dry run, which states its result.

use trimtab_events::internal::count;
use trimtab_events::{Proposed, ScanReport, Verdict};
use trimtab_runtime::internal::systems::Profile;

use super::terms;

/// The number of proposed actions and what they would free.
pub(crate) fn proposed(proposed: Proposed, system: &Profile) -> String {
    if proposed.acts == 0 {
        return "no action is proposed".to_owned();
    }
    let bytes = i64::try_from(proposed.bytes).unwrap_or(i64::MAX);
    format!("{} would free {}", count(proposed.acts, "action"), terms::reclaimable(proposed.ledgers, bytes, system))
}

/// One sentence with the result and everything that qualifies it. `has_findings` is true if the output lists resources
/// that may become reclaimable, and `over_limit` if the actions exceed a safety limit.
pub(crate) fn headline(report: &ScanReport, has_findings: bool, over_limit: bool, system: &Profile) -> String {
    let mut caveats = Vec::new();
    if over_limit {
        caveats.push("the plan exceeds a safety limit".to_owned());
    }
    if !report.complete {
        caveats.push("the scan is incomplete".to_owned());
    }
    if report.unknown > 0 {
        caveats.push(format!("{} could not be evaluated", count(report.unknown, "resource")));
    }
    let mut text = match report.proposed.acts {
        0 if caveats.is_empty() && !has_findings => "Nothing to reclaim".to_owned(),
        0 => "Nothing can be reclaimed now".to_owned(),
        _ => proposed(report.proposed, system),
    };
    if !caveats.is_empty() {
        text += &format!(", but {}", caveats.join(" and "));
    }
    // Marks start a grace period, and are not among the proposed actions.
    let marks: u64 = [&report.verdicts, &report.subscribers].iter().filter_map(|by| by.get(Verdict::Mark.name())).sum();
    if marks > 0 {
        text += &format!("; {} would be marked for a later action", count(marks, "resource"));
    }
    text + "."
}

#[cfg(test)]
mod tests {
    use trimtab_events::{ScanRef, Scope};
    use trimtab_runtime::internal::systems::PULSAR;

    use super::*;

    fn report(acts: u64) -> ScanReport {
        let begun = ScanReport::begun(ScanRef { id: uuid::Uuid::nil(), fence: 0 }, "pulsar", &Scope::default(), 0);
        ScanReport { complete: true, proposed: Proposed { acts, ledgers: acts, bytes: acts * 100 }, ..begun }
    }

    #[test]
    fn headline_states_the_amount_and_the_number_of_actions() {
        let line = |acts| headline(&report(acts), true, false, PULSAR);
        assert_eq!(line(1), "1 action would free 1 ledger, 100 B (one replica).");
        assert_eq!(line(2), "2 actions would free 2 ledgers, 200 B (one replica).");
    }

    #[test]
    fn only_a_complete_scan_without_findings_has_nothing_to_reclaim() {
        let line = |report, has_findings| headline(&report, has_findings, false, PULSAR);
        assert_eq!(line(report(0), false), "Nothing to reclaim.");
        assert_eq!(line(report(0), true), "Nothing can be reclaimed now.");
        assert_eq!(
            line(ScanReport { complete: false, unknown: 1, ..report(0) }, false),
            "Nothing can be reclaimed now, but the scan is incomplete and 1 resource could not be evaluated."
        );
    }

    #[test]
    fn headline_mentions_a_safety_limit_and_marks() {
        let report = ScanReport { subscribers: [("mark".to_owned(), 2)].into(), ..report(1) };
        let line = headline(&report, true, true, PULSAR);
        assert!(line.ends_with("exceeds a safety limit; 2 resources would be marked for a later action."), "{line}");
    }
}
