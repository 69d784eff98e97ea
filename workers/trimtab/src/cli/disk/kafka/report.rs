//! `disk --log-dir`: prints what uses a Kafka broker's log directories.

use trimtab_recovery::internal::{Access, Cause, LogDirReport, TopicBytes};
use trimtab_runtime::clock::Clock;

use super::{open_broker, text};
use crate::cli::args::BrokerFiles;
use crate::cli::disk::print::size_or_unknown;
use crate::cli::table::{print, printable, size, table};
use crate::cli::{Context, Exit};

pub(crate) fn report(context: &Context, files: &BrokerFiles, now_ms: Option<i64>, top: usize) -> anyhow::Result<Exit> {
    let broker = open_broker(&files.log_dir, files.properties.as_deref(), Access::Read)?;
    let report = broker.report(now_ms.unwrap_or_else(|| Clock::system().now_ms()), top)?;
    if context.json() {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print_headline(context, &report, files);
        print_directories(&report);
        print_causes(&report);
        print_topics(&report);
        print_details(&report, top);
    }
    report.warnings.iter().for_each(|warning| eprintln!("warning: {}", printable(warning)));
    Ok(if report.complete { Exit::Done } else { Exit::Partial })
}

fn print_headline(context: &Context, report: &LogDirReport, files: &BrokerFiles) {
    let allocated =
        |cause| report.causes.iter().find(|part| part.cause == cause).map_or(0, |part| part.allocated_bytes);
    let expired = allocated(Cause::Expired);
    let summary = match (expired, report.complete) {
        (0, true) => "Nothing has expired".to_owned(),
        (0, false) => "Nothing is known to have expired (incomplete report)".to_owned(),
        (_, true) => format!("{} has expired", size(expired)),
        (_, false) => format!("At least {} has expired (incomplete report)", size(expired)),
    };
    let state = if report.running { "running" } else { "not running on this host" };
    print_wrapped!(
        "Broker {} is {state}, and uses {}. {summary}.",
        printable(&report.broker),
        size(report.allocated_bytes)
    );
    print_wrapped!("{}", text::settings_age(report.settings_ms, report.measured_ms));
    if let Some(properties) = files.properties.as_deref().filter(|_| expired > 0 && !report.running) {
        let dirs: String = files.log_dir.iter().map(|dir| format!(" --log-dir {}", text::quoted(dir))).collect();
        print_wrapped!(
            "Next step if the disk is full: trimtab disk free --properties {}{dirs}{}",
            text::quoted(properties),
            text::store_flags(context)
        );
    }
}

fn print_directories(report: &LogDirReport) {
    let mut rows = table(&["DIRECTORY", "FILES", "ALLOCATED", "FREE", "CAPACITY"], &[1, 2, 3, 4]);
    for directory in &report.directories {
        rows.add_row([
            printable(&directory.path.to_string_lossy()),
            size(directory.bytes),
            size(directory.allocated_bytes),
            size_or_unknown(directory.free_bytes),
            size_or_unknown(directory.capacity_bytes),
        ]);
    }
    println!();
    print(&rows);
}

fn print_causes(report: &LogDirReport) {
    let mut rows = table(&["CAUSE", "FILES", "ALLOCATED", "SHARE", "NEXT STEP"], &[1, 2, 3]);
    for part in &report.causes {
        let share = format!("{:.1} %", part.allocated_bytes as f64 * 100.0 / report.allocated_bytes.max(1) as f64);
        rows.add_row([part.cause.label(), &size(part.bytes), &size(part.allocated_bytes), &share, part.next_step]);
    }
    println!();
    print(&rows);
}

fn print_topics(report: &LogDirReport) {
    let mut rows = table(&["TOPIC", "PARTITIONS", "SIZE", "EXPIRED", "RETENTION", "RETENTION ALLOWS"], &[1, 2, 3]);
    for topic in &report.topics {
        let (retention, allowed) = describe_retention(topic);
        let (name, expired) = (printable(&topic.topic), size_or_unknown(topic.expired_bytes));
        rows.add_row([name, topic.partitions.to_string(), size(topic.bytes), expired, retention, allowed]);
    }
    if !rows.is_empty() {
        println!();
        print(&rows);
    }
}

/// A topic's settings, and the size that they allow.
fn describe_retention(topic: &TopicBytes) -> (String, String) {
    let (ms, bytes) =
        (topic.retention_ms.filter(|ms| *ms >= 0), topic.retention_bytes.and_then(|bytes| bytes.try_into().ok()));
    let settings = match topic.cleanup_policy {
        None => return ("unknown".to_owned(), "unknown".to_owned()),
        Some("compact") => return ("compact".to_owned(), "the last record of each key".to_owned()),
        Some("compact,delete") => format!("compact, {}", text::limits(ms, bytes)),
        Some(_) => text::limits(ms, bytes),
    };
    let projected = topic.projected_bytes.filter(|bytes| *bytes > 0 && Some(*bytes) != topic.allowed_bytes);
    let allowed = match (topic.allowed_bytes, projected) {
        (Some(most), Some(likely)) => format!("at most {}; about {} at the past write rate", size(most), size(likely)),
        (Some(most), None) => format!("at most {}", size(most)),
        (None, Some(likely)) => format!("any size; about {} at the past write rate", size(likely)),
        (None, None) if ms.is_some() => "any size; the write rate is unknown".to_owned(),
        (None, None) => "any size".to_owned(),
    };
    (settings, allowed)
}

fn print_details(report: &LogDirReport, top: usize) {
    if !report.details.is_empty() {
        println!("\nDetails:");
    }
    for note in report.details.iter().take(top) {
        let (bytes, label, names) = (size(note.allocated_bytes), note.cause.label(), text::names(&note.paths));
        print_wrapped!("  {bytes} {label}, in {names}: {}", printable(&note.message));
    }
    if report.details.len() > top {
        print_wrapped!("  and {} more; raise --top, or use --output json", report.details.len() - top);
    }
}
