//! `audit archive`: moves old segments of the audit log to another directory.

use std::path::Path;

use trimtab_events::internal::count;
use trimtab_executor::retention::reason_to_keep;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::journal::{self, ArchiveReport, Record};

use super::find_files;
use crate::cli::args::{AuditArchiveArgs, AuditFile};
use crate::cli::{Context, Exit};
use crate::config::show_bytes;
use crate::error::Usage;

pub(super) fn archive(context: &Context, args: &AuditArchiveArgs) -> anyhow::Result<Exit> {
    if let Some(directory) = args.file.as_ref().filter(|file| file.is_dir()) {
        anyhow::bail!(Usage(format!("{} is a directory; give the log's .jsonl file", directory.display())));
    }
    let gc_wait = context.global.process_config()?.bookkeeper.gc_wait;
    let now_ms = Clock::system().now_ms();
    let newest_ms = now_ms.saturating_sub(i64::try_from(args.older_than.as_millis()).unwrap_or(i64::MAX));
    let keep = |record: &Record| {
        if record.at_ms > newest_ms {
            return Some(format!("record {} is newer than --older-than", record.seq));
        }
        reason_to_keep(record, gc_wait, now_ms)
    };
    let mut exit = Exit::Done;
    for file in find_files(context, &AuditFile { file: args.file.clone() })? {
        match journal::archive(&file, &args.to, keep) {
            Ok(report) => print_report(context, &file, &report),
            Err(e) => {
                exit = Exit::Failed;
                if context.json() {
                    println!("{}", serde_json::json!({ "file": file, "ok": false, "why": e.to_string() }));
                } else {
                    eprintln!("{e}");
                }
            }
        }
    }
    Ok(exit)
}

fn print_report(context: &Context, file: &Path, ArchiveReport { segments, bytes, kept, .. }: &ArchiveReport) {
    if context.json() {
        let kept = kept.as_ref().map(|(segment, why)| serde_json::json!({ "segment": segment, "why": why }));
        let line = serde_json::json!({ "file": file, "ok": true, "segments": segments, "bytes": bytes, "kept": kept });
        return println!("{line}");
    }
    let size = show_bytes(i64::try_from(*bytes).unwrap_or(i64::MAX));
    print_wrapped!("{}: archived {} ({size})", file.display(), count(segments, "segment"));
    if let Some((segment, why)) = kept {
        print_wrapped!("  {} and later segments stay: {why}", segment.display());
    }
}
