//! The largest backlogs and the rules that would reclaim them.

use trimtab_events::Verdict;
use trimtab_runtime::clock::ago;
use trimtab_runtime::internal::systems::{Profile, Storage};

use super::rules::{stale_rule, ttl_rule};
use super::{Block, Detail, size};
use crate::plan::{Backlog, Backlogs, Idle, Largest};

/// A subscriber that was active within this time is the last choice for a suggested rule.
const RECENT_MS: i64 = 60_000;

/// `section` is the name of the target's section in the configuration, if it has one.
pub fn describe_backlogs(backlogs: &Backlogs, system: &Profile, section: Option<&str>, detail: Detail) -> Vec<Block> {
    let Backlogs { subscribers, streams } = backlogs;
    let (title, idle) = match system.storage {
        Storage::Messages => ("Consumers that hold messages (sizes are estimates and can overlap):", "idle for"),
        _ => ("Subscribers that hold messages in closed ledgers (sizes are unknown):", "unchanged"),
    };
    let stream_title = "Streams that keep messages by their retention policy:";
    let mut blocks = list(title, subscribers, [system.log, system.subscriber], Some(idle), detail);
    blocks.extend(list(stream_title, streams, ["stream", "retention"], None, detail));
    let mut suggest = |text: &str, rule: String| {
        let table = section.map_or("[[rules]]".to_owned(), |name| format!("[[targets.{name}.rules]]"));
        blocks.extend([Block::Paragraph(text.to_owned()), Block::Code(rule.replacen("[[rules]]", &table, 1))]);
    };
    let lacks_rule = |backlog: &&Backlog| backlog.needs_rule && !matches!(backlog.idle, Idle::Connected);
    let mut idle = Vec::from_iter(subscribers.listed.iter().filter(lacks_rule));
    // A client that fetches from time to time is not connected, but is probably in use.
    idle.sort_by_key(|backlog| matches!(backlog.idle, Idle::For(..RECENT_MS)));
    if let Some(rule) = idle.into_iter().find_map(|backlog| stale_rule(&backlog.log, &backlog.holder, system)) {
        let text = "No rule covers the largest idle backlog. With this one in your --config file, it is marked once 3 \
                    recorded scans (`trimtab plan --remember`) have seen it idle for 14 days, and discarded 1 day later:";
        suggest(text, rule);
    }
    if let Some(rule) = streams.listed.iter().filter(lacks_rule).find_map(|backlog| ttl_rule(&backlog.log)) {
        let text = "If the largest stream without a rule does not need its old messages, set its max_age, or add this \
                    to your --config file:";
        suggest(text, rule);
    }
    blocks
}

fn list(title: &str, all: &Largest, names: [&str; 2], idle_title: Option<&str>, detail: Detail) -> Vec<Block> {
    let is_kept =
        |one: &&Backlog| one.verdict.as_ref().is_none_or(|(verdict, _)| !verdict.acts() || *verdict == Verdict::Mark);
    let kept = Vec::from_iter(all.listed.iter().filter(is_kept));
    if kept.is_empty() {
        return Vec::new();
    }
    let row = |backlog: &Backlog| {
        let name = backlog.log.split_once("://").map_or(backlog.log.as_str(), |(_, path)| path);
        let size = backlog.bytes.map_or("-".to_owned(), size);
        let cells = [name.to_owned(), backlog.holder.clone(), backlog.messages.to_string(), size];
        cells.into_iter().chain(idle_title.map(|_| idle(backlog.idle))).chain([verdict(backlog)]).collect()
    };
    let rows = Vec::from_iter(kept.iter().copied().take(detail.limit(5)).map(row));
    let header = names.into_iter().chain(["messages", "size"]).chain(idle_title).chain(["verdict"]);
    let more = all.count - (all.listed.len() - kept.len() + rows.len()) as u64;
    let table = Block::Table { header: header.map(str::to_owned).collect(), numeric: &[2, 3], rows };
    let more = (more > 0)
        .then(|| Block::Note(format!("… and {more} more of equal or smaller size; narrow the scope with --include")));
    [Block::Paragraph(title.to_owned()), table].into_iter().chain(more).collect()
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
