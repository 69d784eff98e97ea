//! Prints the status as text.

use trimtab_bus::Role;
use trimtab_state::internal::status::{Kind, Pipeline, Queue, TargetStatus, Worker};

use super::Report;
use crate::cli::table::{self, printable};
use crate::terminal::layout::Width;

pub(super) fn print_report(report: &Report, has_bus: bool) {
    println!("Store: {}", report.store);
    if has_bus {
        let pipeline = &report.pipeline;
        let workers = pipeline.workers.as_ref().map(|all| all.iter().map(|one| worker_row(pipeline, one)).collect());
        print_section("Workers", &["ROLE", "INSTANCE", "VERSION", "TARGETS", "READY"], &[], workers);
        let queues = pipeline.queues.as_ref().map(|queues| queues.iter().map(queue_row).collect());
        print_section("Queues", &["STREAM", "CONSUMER", "DEPTH", "STATE"], &[2], queues);
    } else {
        print_wrapped!("No NATS bus is configured, so there are no separate workers or queues.");
    }
    let scans = Some(report.targets.iter().map(scan_row).collect());
    print_section("Last scans", &["TARGET", "STATE", "UPDATED", "PROPOSED", "OUTCOMES", "SCAN"], &[3], scans);
    println!();
    if has_bus {
        print_wrapped!(
            "Dead letters: {}",
            report.dead_letters.map_or_else(|| "unknown".to_owned(), |dead| dead.to_string())
        );
    }
    for (title, findings) in [("Notes", &report.notes), ("Problems", &report.problems)] {
        if !findings.is_empty() {
            print_wrapped!("{title}:");
            findings
                .iter()
                .for_each(|finding| println!("{}", format_finding(&printable(&finding.message), Width::of_stdout())));
        }
    }
    if report.problems.is_empty() {
        let is_pending = report.notes.iter().any(|note| note.kind == Kind::WorkPending);
        print_wrapped!(
            "{}",
            if is_pending { "Some due work is not done yet; see the notes." } else { "No problems found." }
        );
    }
}

/// A `trimtab confirm` command ends its sentence. In wrapped text it gets its own lines, so that it can be pasted.
fn format_finding(message: &str, width: Width) -> String {
    let (mut lines, mut rest, mut prefix) = (Vec::new(), message, "  - ");
    while let Some(colon) = rest.find(": trimtab confirm ").filter(|_| width.is_limited()) {
        let (text, command) = (&rest[..=colon], &rest[colon + 2..]);
        let (command, after) = command.split_once(". ").unwrap_or((command, ""));
        lines.extend([width.wrap(prefix, text), width.fit_command("      ", command)]);
        (rest, prefix) = (after, "    ");
    }
    lines.extend((!rest.is_empty()).then(|| width.wrap(prefix, rest)));
    lines.join("\n")
}

fn print_section(title: &str, header: &[&str], right: &[usize], rows: Option<Vec<Vec<String>>>) {
    match rows {
        None => print_wrapped!("\n{title}: unknown"),
        Some(rows) if rows.is_empty() => print_wrapped!("\n{title}: none"),
        Some(rows) => {
            print_wrapped!("\n{title}:");
            let mut section = table::table(header, right);
            section.add_rows(rows);
            table::print(&section);
        }
    }
}

fn worker_row(pipeline: &Pipeline, worker: &Worker) -> Vec<String> {
    let targets = match worker.role.as_str() {
        "audit" => "all".to_owned(),
        "decider" if !pipeline.is_split(Role::Decider) => "all".to_owned(),
        "recovery" => "-".to_owned(),
        _ => worker.targets.keys().map(String::as_str).collect::<Vec<_>>().join(", "),
    };
    let failed: Vec<&str> = worker.failed_checks().map(|(name, _)| name.as_str()).collect();
    let ready = match (&worker.checks, failed.as_slice()) {
        (None, _) => "unknown".to_owned(),
        (_, []) => "yes".to_owned(),
        (_, failed) => format!("failing: {}", failed.join(", ")),
    };
    let version = if worker.keys.is_some() { "" } else { " (rules and keys unknown)" };
    vec![worker.role.clone(), worker.instance.clone(), format!("{}{version}", worker.version), targets, ready]
}

fn queue_row(queue: &Queue) -> Vec<String> {
    let state = match queue.paused_until {
        _ if queue.retired => "being replaced".to_owned(),
        Some(until) => format!("paused until {until:.0}"),
        None => "active".to_owned(),
    };
    vec![queue.stream.to_owned(), queue.consumer.clone(), queue.depth.to_string(), state]
}

fn scan_row(target: &TargetStatus) -> Vec<String> {
    let mut row = vec![target.name.clone(), target.state.to_owned()];
    if let Some(scan) = &target.last_scan {
        let outcomes: Vec<_> = scan.outcomes.iter().map(|(status, number)| format!("{number} {status}")).collect();
        row.extend([
            format!("{:.0}", scan.updated),
            scan.proposed.map_or_else(|| "-".to_owned(), |proposed| proposed.acts.to_string()),
            if outcomes.is_empty() { "-".to_owned() } else { outcomes.join(", ") },
            scan.id.to_string(),
        ]);
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_in_a_wrapped_finding_have_their_own_lines() {
        let text = "Review: trimtab confirm 7 --list. Approve: trimtab confirm 7 --by NAME";
        let wrapped = "  - Review:\n      trimtab confirm 7 --list\n    Approve:\n      trimtab confirm 7 --by NAME";
        assert_eq!(format_finding(text, Width(40)), wrapped);
        assert_eq!(format_finding(text, Width(usize::MAX)), format!("  - {text}"));
    }
}
