//! The result of each of several targets, and their total.

use serde::Serialize;
use trimtab_events::Proposed;
use trimtab_runtime::internal::systems::Profile;
use trimtab_scanner::internal::view::count_once;

use super::Findings;
use crate::cli::{Exit, table};
use crate::config::ProcessConfig;
use crate::error::describe_error;

/// The result of one target.
pub(crate) struct TargetRow {
    pub(crate) name: String,
    pub(crate) system: &'static Profile,
    /// The figures, or why the target could not be planned.
    pub(crate) result: anyhow::Result<Figures>,
}

pub(crate) struct Figures {
    proposed: Proposed,
    /// Unlike `proposed`, this counts what several actions free only once.
    freed_bytes: u64,
    /// Whether every resource was read and evaluated.
    is_complete: bool,
    is_over_limit: bool,
    lacks_bookies: bool,
    exit: Exit,
}

impl TargetRow {
    /// `exit` is the exit code that the command would have for this target alone.
    pub(crate) fn planned(config: &ProcessConfig, findings: &Findings, exit: Exit) -> TargetRow {
        let report = &findings.scanned.planned.report;
        let figures = Figures {
            proposed: report.proposed,
            freed_bytes: count_once(report.proposed, &findings.scanned.head.notes).bytes,
            is_complete: report.complete && report.unknown == 0 && !findings.scanned.has_read_errors(),
            is_over_limit: findings.excess(config).is_some(),
            lacks_bookies: findings.waiting_actions().is_some(),
            exit,
        };
        TargetRow { name: config.target().to_owned(), system: config.system, result: Ok(figures) }
    }

    /// Also prints the error.
    pub(crate) fn failed(config: &ProcessConfig, error: anyhow::Error) -> TargetRow {
        let (name, cause) = (config.target().to_owned(), describe_error(&error));
        eprintln!("trimtab: target {name}: {cause}");
        TargetRow { name, system: config.system, result: Err(error) }
    }

    pub(crate) fn is_over_limit(&self) -> bool {
        self.result.as_ref().is_ok_and(|figures| figures.is_over_limit)
    }

    fn has_size(&self, figures: &Figures) -> bool {
        self.system.has_sizes() || figures.proposed.acts == 0
    }
}

/// The sum over all targets.
#[derive(Serialize)]
pub(crate) struct Total {
    /// `None` if no target could be planned.
    proposed: Option<Proposed>,
    /// The targets whose figures are unknown or incomplete.
    partial: Vec<String>,
    /// The exit code of the command.
    #[serde(skip)]
    pub(crate) exit: Exit,
}

impl Total {
    pub(crate) fn of(rows: &[TargetRow]) -> Total {
        let planned = || rows.iter().filter_map(|row| row.result.as_ref().ok());
        let proposed = planned().map(|figures| figures.proposed).reduce(|sum, one| Proposed {
            acts: sum.acts + one.acts,
            ledgers: sum.ledgers + one.ledgers,
            bytes: sum.bytes.saturating_add(one.bytes),
        });
        let is_known = |row: &TargetRow| row.result.as_ref().is_ok_and(|one| one.is_complete && row.has_size(one));
        let partial = rows.iter().filter(|row| !is_known(row)).map(|row| row.name.clone()).collect();
        let exit = if proposed.is_none() {
            Exit::Failed
        } else if planned().count() < rows.len() || planned().any(|figures| figures.exit == Exit::Partial) {
            Exit::Partial
        } else if planned().any(|figures| figures.exit == Exit::Changes) {
            Exit::Changes
        } else {
            Exit::Done
        };
        Total { proposed, partial, exit }
    }
}

/// Starts the section of one target.
pub(crate) fn print_target_heading(config: &ProcessConfig) {
    println!("== Target {} ==", config.target());
}

/// Prints a table with a row for each target and the total.
pub(crate) fn print_totals(rows: &[TargetRow], total: &Total) {
    let unknown = || "unknown".to_owned();
    let mut out = table::table(&["TARGET", "ACTIONS", "WOULD FREE", "NOTE"], &[1, 2]);
    for row in rows {
        out.add_row(match &row.result {
            Ok(figures) => {
                let notes = [
                    (!figures.is_complete, "incomplete"),
                    (figures.is_over_limit, "exceeds a safety limit"),
                    (figures.lacks_bookies, "too few writable bookies"),
                ];
                let notes: Vec<_> = notes.into_iter().filter_map(|(applies, note)| applies.then_some(note)).collect();
                let size = if row.has_size(figures) { table::size(figures.freed_bytes) } else { unknown() };
                [row.name.clone(), figures.proposed.acts.to_string(), size, notes.join(", ")]
            }
            Err(error) => [row.name.clone(), unknown(), unknown(), table::printable(&describe_error(error))],
        });
    }
    let freed = rows.iter().flat_map(|row| &row.result).map(|figures| figures.freed_bytes).reduce(u64::saturating_add);
    out.add_row([
        "Total".to_owned(),
        total.proposed.map_or_else(unknown, |sum| sum.acts.to_string()),
        freed.map_or_else(unknown, table::size),
        if total.partial.is_empty() { String::new() } else { format!("partial: see {}", total.partial.join(", ")) },
    ]);
    println!("== All targets ==");
    table::print(&out);
}
