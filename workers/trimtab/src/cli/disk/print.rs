//! Prints disk reports.

use std::collections::BTreeMap;

use trimtab_events::internal::{BookieCondition, BookieMode, Suspension, Volume};
use trimtab_events::{DiskCause, DiskForecast, DiskReport};

use crate::cli::Context;
use crate::cli::table::{print, printable, size, table};

/// Prints the report on the bookie of this host.
pub(super) fn print_measured(context: &Context, report: &DiskReport) -> anyhow::Result<()> {
    if context.json() {
        println!("{}", serde_json::to_string(report)?);
    } else {
        print_headline(report);
        println!();
        print_directories(report);
        report.volumes.iter().for_each(print_volume);
        print_causes(report);
        report.forecast.iter().for_each(print_forecast);
        print_topics(report);
    }
    for log in &report.damaged {
        eprintln!("damaged: {}: {}", printable(&log.path), printable(&log.why));
    }
    report.warnings.iter().for_each(|warning| eprintln!("warning: {}", printable(warning)));
    Ok(())
}

/// Prints the estimates for all bookies.
pub(super) fn print_estimates(context: &Context, reports: &[DiskReport]) -> anyhow::Result<()> {
    if context.json() {
        println!("{}", serde_json::json!({"bookies": reports}));
    } else {
        print_wrapped!(
            "Estimates from the bookies' HTTP API, as of each bookie's last garbage collection. They still include what \
                  a compaction has freed since.\n"
        );
        let mut rows = table(&["BOOKIE", "FREE", "CAPACITY", "LIVE (EST.)", "DEAD (EST.)", "STATE"], &[1, 2, 3, 4]);
        for report in reports {
            let status = report.status.clone().unwrap_or_default();
            let estimate = |cause| size_or_unknown(report.total_bytes.map(|_| report.bytes_of(cause)));
            rows.add_row([
                printable(&report.bookie),
                size_or_unknown(status.free_bytes),
                size_or_unknown(status.capacity_bytes),
                estimate(DiskCause::Live),
                estimate(DiskCause::Dead),
                describe_state(&report.condition.clone().unwrap_or_default()),
            ]);
        }
        print(&rows);
        println!();
        print_next_steps(reports);
        print_wrapped!("For exact figures and a forecast, run `trimtab disk --ledger-dir DIR` on the bookie's host.");
    }
    let mut warnings = BTreeMap::<_, Vec<_>>::new();
    for report in reports {
        report.warnings.iter().for_each(|warning| warnings.entry(warning).or_default().push(report.bookie.as_str()));
    }
    for (warning, bookies) in warnings {
        let noun = if bookies.len() == 1 { "bookie" } else { "bookies" };
        eprintln!("warning: {noun} {}: {}", printable(&bookies.join(", ")), printable(warning));
    }
    Ok(())
}

pub(super) fn size_or_unknown(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| "unknown".to_owned(), size)
}

fn describe_state(condition: &BookieCondition) -> String {
    let mode = condition.mode.label();
    condition.describe_suspension().map_or_else(|| mode.to_owned(), |suspension| format!("{mode}, {suspension}"))
}

/// One line for each next step, because it usually applies to several bookies.
fn print_next_steps(reports: &[DiskReport]) {
    let mut steps = BTreeMap::<_, Vec<_>>::new();
    for report in reports {
        if let Some(step) = report.condition.as_ref().and_then(BookieCondition::next_step) {
            steps.entry(step).or_default().push(printable(&report.bookie));
        }
    }
    steps.iter().for_each(|(step, bookies)| print_wrapped!("Next step for {}: {step}.", bookies.join(", ")));
}

fn print_headline(report: &DiskReport) {
    let condition = report.condition.clone().unwrap_or_default();
    let stages = report.forecast.iter().flat_map(|forecast| [&forecast.gc, &forecast.minor, &forecast.major]);
    let suspended = condition.suspended_bytes.unwrap_or(0);
    let freed = size(stages.map(|stage| stage.freed_bytes).sum::<u64>().saturating_sub(suspended));
    let stays = size(report.bytes_of(DiskCause::AboveThreshold) + report.bytes_of(DiskCause::ActiveLog));
    let (subject, verb) = match (report.assumes_plan, condition.mode) {
        (true, _) => ("After the plan, garbage", "would"),
        (false, BookieMode::Stopped) => ("After a start, garbage", "would"),
        (false, _) => ("Garbage", "will"),
    };
    let mode = match condition.mode {
        BookieMode::ReadOnly | BookieMode::Stopped => format!("is {} and ", condition.mode.label()),
        _ => String::new(),
    };
    let suspension = condition.describe_suspension().map(|text| format!("; {text}")).unwrap_or_default();
    let later = if suspended > 0 { format!(", another {} only once resumed,", size(suspended)) } else { String::new() };
    print_wrapped!(
        "Bookie {} {mode}has {} in files{}{suspension}. {subject} collection and compaction {verb} free {freed}{later} \
         and leave {stays} of dead (deleted) data.",
        printable(&report.bookie),
        size_or_unknown(report.total_bytes),
        if report.complete { "" } else { " (incomplete report)" },
    );
    condition.full_directories.iter().for_each(|full| print_wrapped!("{}.", printable(&full.to_string())));
    let damaged = report.causes.iter().find(|part| part.cause == DiskCause::Damaged);
    // The bookie would suspend compaction again at once.
    let is_futile = condition.mode == BookieMode::Writable && suspended == 0 && !condition.full_directories.is_empty();
    let free_more = is_futile.then_some("add space, or free some as the tables advise");
    if let Some(step) = damaged.map(|part| part.next_step.as_str()).or(free_more).or(condition.next_step()) {
        print_wrapped!("Next step: {step}.");
    } else if condition.major == Suspension::Unknown && report.bytes_of(DiskCause::Major) > 0 {
        print_wrapped!(
            "If a disk was nearly full earlier, major compaction needs `trimtab disk compact --resume-compaction`."
        );
    }
}

fn print_volume(volume: &Volume) {
    let mut rows = table(&[&format!("VOLUME {}", printable(&volume.path)), "SIZE", "NEXT STEP"], &[1]);
    for row in volume.rows(&size) {
        rows.add_row(row);
    }
    println!();
    print(&rows);
}

fn print_directories(report: &DiskReport) {
    let mut rows = table(&["DIRECTORY", "FILES", "ALLOCATED", "FREE", "CAPACITY"], &[1, 2, 3, 4]);
    for directory in &report.directories {
        rows.add_row([
            printable(&directory.path),
            size(directory.bytes),
            size(directory.allocated_bytes),
            size_or_unknown(directory.free_bytes),
            size_or_unknown(directory.capacity_bytes),
        ]);
    }
    print(&rows);
}

fn print_causes(report: &DiskReport) {
    let mut rows = table(&["CAUSE", "SIZE", "SHARE", "NEXT STEP"], &[1, 2]);
    let total = report.total_bytes.unwrap_or_default().max(1) as f64;
    for part in &report.causes {
        let share = format!("{:.1} %", part.bytes as f64 * 100.0 / total);
        rows.add_row([part.cause.label(), &size(part.bytes), &share, &part.next_step]);
    }
    println!();
    print(&rows);
}

fn print_forecast(forecast: &DiskForecast) {
    let mut rows = table(&["FORECAST", "LOGS", "FREES", "REWRITES"], &[1, 2, 3]);
    let compaction = |name: &str, threshold: f64| match threshold > 0.0 {
        true => format!("{name} compaction (threshold {threshold})"),
        false => format!("{name} compaction (disabled)"),
    };
    for (name, stage) in [
        ("garbage collection".to_owned(), &forecast.gc),
        (compaction("minor", forecast.settings.minor_threshold), &forecast.minor),
        (compaction("major", forecast.settings.major_threshold), &forecast.major),
    ] {
        rows.add_row([name, stage.logs.len().to_string(), size(stage.freed_bytes), size(stage.rewritten_bytes)]);
    }
    for higher in forecast.thresholds.iter().filter(|higher| higher.log_count > 0) {
        rows.add_row([
            format!("with a major threshold of {}", higher.threshold),
            format!("+{}", higher.log_count),
            format!("+{}", size(higher.freed_bytes)),
            format!("+{}", size(higher.rewritten_bytes)),
        ]);
    }
    println!();
    print(&rows);
}

fn print_topics(report: &DiskReport) {
    let mut topics = table(&["TOPIC", "LIVE", "PINNED", "DEAD"], &[1, 2, 3]);
    for topic in &report.topics {
        topics.add_row([
            printable(&topic.topic),
            size(topic.live_bytes),
            size(topic.pinned_bytes),
            if topic.dead_bytes == 0 { "none known".to_owned() } else { size(topic.dead_bytes) },
        ]);
    }
    let mut cursors = table(&["CURSOR", "HOLDS"], &[1]);
    for holder in &report.holders {
        cursors.add_row([printable(&holder.cursor), size(holder.bytes)]);
    }
    for rows in [topics, cursors].iter().filter(|rows| !rows.is_empty()) {
        println!();
        print(rows);
    }
}
