//! Writes rules, as TOML, that select exactly one subscriber or stream.

use trimtab_events::internal::glob;
use trimtab_events::names::{Naming, Pattern};
use trimtab_runtime::internal::systems::{Profile, Storage};

const UNGUARDED: &str = "allow_unguarded = true  # first read \"What can be lost\" in docs/jetstream.md\n";

/// A rule that moves an idle subscriber. `None` if no pattern can express the name of its log.
pub(super) fn stale_rule(log: &str, subscriber: &str, system: &Profile) -> Option<String> {
    let (log, subscriber) = (log_pattern(log)?, quote(&glob::escape(subscriber)));
    let unguarded = if system.storage == Storage::Messages { UNGUARDED } else { "" };
    Some(format!("[[rules]]\nmatch = [{log}]\nsubscription = [{subscriber}]\nstale_after = \"14d\"\n{unguarded}"))
}

/// A rule that purges the old messages of a stream.
pub(super) fn ttl_rule(stream: &str) -> Option<String> {
    Some(format!("[[rules]]\nmatch = [{}]\nttl = \"30d\"\noverride = true\n{UNGUARDED}", log_pattern(stream)?))
}

fn log_pattern(log: &str) -> Option<String> {
    let glob = glob::escape(Naming::split(log).1);
    Pattern::parse(&glob).is_ok_and(|pattern| pattern.path() == glob).then(|| quote(&glob))
}

/// A TOML string without raw control characters.
fn quote(text: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c.is_control() => format!("\\u{:04X}", u32::from(c)),
        _ => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escape).collect::<String>())
}
