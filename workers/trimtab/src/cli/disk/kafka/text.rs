//! Phrases that the commands for Kafka's disks share.

use std::path::Path;

use trimtab_recovery::internal::{Broker, Exposure, Risk};
use trimtab_runtime::clock::{ago, timestamp};

use crate::cli::Context;
use crate::cli::disk::print::size_or_unknown;
use crate::cli::table::{printable, size};

/// The directories that one line names.
const NAMED: usize = 5;

fn duration(ms: i64) -> String {
    if ms < 1000 { format!("{ms} ms") } else { ago(ms) }
}

/// A partition's limits, such as `7 d or 10 GiB per partition`.
pub(super) fn limits(ms: Option<i64>, bytes: Option<u64>) -> String {
    let parts: Vec<String> =
        ms.map(duration).into_iter().chain(bytes.map(|bytes| format!("{} per partition", size(bytes)))).collect();
    if parts.is_empty() { "no limit".to_owned() } else { parts.join(" or ") }
}

pub(super) fn settings_age(settings_ms: Option<i64>, now_ms: i64) -> String {
    match settings_ms {
        Some(at) => {
            let (when, age) = (timestamp(at).strftime("%Y-%m-%d %H:%M:%SZ"), ago(now_ms.saturating_sub(at)));
            format!("The topic settings are {age} old: this broker's metadata ends at {when}.")
        }
        None => "The topic settings are unknown, because no KRaft metadata was read.".to_owned(),
    }
}

pub(super) fn file_name(path: &Path) -> String {
    printable(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// The names of the first few paths, and the number of the others.
pub(super) fn names(paths: &[impl AsRef<Path>]) -> String {
    let named: Vec<String> = paths.iter().take(NAMED).map(|path| file_name(path.as_ref())).collect();
    let more = if paths.len() > NAMED { format!(" and {} more", paths.len() - NAMED) } else { String::new() };
    named.join(", ") + &more
}

/// The flags that select the store, for a command that the operator runs next.
pub(super) fn store_flags(context: &Context) -> String {
    let paths = [("--config", &context.global.config), ("--state-dir", &context.global.state_dir)];
    paths.iter().filter_map(|(flag, path)| Some(format!(" {flag} {}", quoted(path.as_ref()?)))).collect()
}

pub(super) fn free_space(broker: &Broker) -> String {
    let describe = |(dir, bytes): (&Path, _)| format!("{} in {}", size_or_unknown(bytes), quoted(dir));
    format!("Free space now: {}.", Vec::from_iter(broker.free_bytes().into_iter().map(describe)).join(", "))
}

/// Warns about kept data that the broker itself can delete. Names every directory, because each must be copied.
pub(super) fn warn_of_exposure(exposed: &[Exposure]) {
    const RAISE: &str = ", or check through another broker that the topics' retention keeps that data";
    for (risk, effect, alternative) in [
        (Risk::Expired, "the broker deletes their expired segments about 30 s after it starts", RAISE),
        (Risk::Deleted, "the broker deletes them soon after it starts, whatever their retention", ""),
        (Risk::Unknown, "cannot tell what the broker deletes from them after it starts", RAISE),
    ] {
        let line =
            |found: &Exposure| format!("\n  {} (at risk: {})", quoted(&found.path), size_or_unknown(found.bytes));
        let lines: String = exposed.iter().filter(|found| found.risk == risk).map(line).collect();
        if !lines.is_empty() {
            eprintln!(
                "warning: protected data can be lost: trimtab keeps data in these directories, but {effect}. Before the \
                 start, copy them to another volume with `cp -a`{alternative}:{lines}"
            );
        }
    }
    if exposed.iter().any(|found| found.risk != Risk::Deleted) {
        eprintln!(
            "note: without another broker, make the copy, start this one with log.initial.task.delay.ms=3600000, and \
             raise the retention within that hour. That does not save compact,delete topics; see \"What the broker \
             still deletes\" in docs/kafka-disk.md"
        );
    }
}

/// A path as a word of a shell command.
pub(super) fn quoted(path: &Path) -> String {
    let text = printable(&path.to_string_lossy());
    shlex::try_quote(&text).map_or_else(|_| text.clone(), Into::into)
}
