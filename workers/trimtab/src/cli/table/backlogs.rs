//! Prints the largest backlogs and the rules that would reclaim them.

use trimtab_runtime::clock::ago;
use trimtab_runtime::internal::systems::Storage;
use trimtab_scanner::plan::{Backlog, Backlogs, Idle, Largest};

use super::rules::{stale_rule, ttl_rule};
use super::{print, printable, size, table};
use crate::config::ProcessConfig;

/// A subscriber that was active within this time is the last choice for a suggested rule.
const RECENT_MS: i64 = 60_000;

pub(crate) fn print_backlogs(backlogs: &Backlogs, config: &ProcessConfig) {
    let system = config.system;
    let in_section = |rule: String| match config.section_name() {
        Some(name) => rule.replacen("[[rules]]", &format!("[[targets.{name}.rules]]"), 1),
        None => rule,
    };
    let Backlogs { subscribers, streams } = backlogs;
    if subscribers.count > 0 {
        let [log, subscriber] = [system.log, system.subscriber].map(str::to_uppercase);
        let idle = if system.storage == Storage::Messages {
            println!("\nConsumers that hold messages (sizes are estimates and can overlap):");
            "IDLE FOR"
        } else {
            println!("\nSubscribers that hold messages in closed ledgers:");
            "UNCHANGED FOR"
        };
        print_list(subscribers, &[&log, &subscriber, "MESSAGES", "SIZE", idle, "VERDICT"], true);
    }
    if streams.count > 0 {
        println!("\nStreams that keep messages by their retention policy:");
        print_list(streams, &["STREAM", "RETENTION", "MESSAGES", "SIZE", "VERDICT"], false);
    }
    let mut without_rule: Vec<&Backlog> = subscribers
        .listed
        .iter()
        .filter(|backlog| backlog.needs_rule && !matches!(backlog.idle, Idle::Connected))
        .collect();
    // A client that fetches from time to time is not connected, but is probably in use.
    without_rule.sort_by_key(|backlog| matches!(backlog.idle, Idle::For(..RECENT_MS)));
    if let Some(rule) = without_rule.into_iter().find_map(|backlog| stale_rule(&backlog.log, &backlog.holder, system)) {
        println!("\nNo rule covers the largest idle backlog. To discard it after 14 idle days,");
        println!("add this to the file that you give as --config:\n\n{}", in_section(rule));
        println!("Idle time counts from the first recorded scan, and 3 scans must agree. The backlog is then marked,");
        println!("and the action follows after `grace` (default 24 h).");
        println!("Record scans with `trimtab plan --remember` or `trimtab run --every 6h`.");
    }
    if let Some(rule) =
        streams.listed.iter().filter(|backlog| backlog.needs_rule).find_map(|backlog| ttl_rule(&backlog.log))
    {
        println!("\nIf the largest stream without a rule does not need its old messages, set its max_age,");
        print!("or add this to the file that you give as --config:\n\n{}", in_section(rule));
    }
}

fn print_list(list: &Largest, header: &[&str], with_idle: bool) {
    let mut rows = table(header, &[2, 3]);
    for backlog in &list.listed {
        let name = backlog.log.split_once("://").map_or(backlog.log.as_str(), |(_, path)| path);
        let size = backlog.bytes.map_or("unknown".to_owned(), size);
        let cells = [printable(name), printable(&backlog.holder), backlog.messages.to_string(), size];
        rows.add_row(cells.into_iter().chain(with_idle.then(|| idle(backlog.idle))).chain([verdict(backlog)]));
    }
    print(&rows);
    let more = list.count - list.listed.len() as u64;
    if more > 0 {
        println!(" … and {more} more of equal or smaller size; narrow the scope with --include");
    }
}

fn idle(idle: Idle) -> String {
    match idle {
        Idle::Connected => "connected".to_owned(),
        Idle::For(ms) => ago(ms),
        Idle::AtLeast(ms) => format!("at least {}", ago(ms)),
        Idle::AtMost(ms) => format!("unknown (created {} ago)", ago(ms)),
        Idle::Unknown => "unknown".to_owned(),
    }
}

fn verdict(backlog: &Backlog) -> String {
    match &backlog.verdict {
        _ if backlog.needs_rule => "keep (no rule)".to_owned(),
        Some((verdict, code)) if verdict.name() != code => format!("{verdict} ({code})"),
        Some((verdict, _)) => verdict.to_string(),
        None => "keep".to_owned(),
    }
}
