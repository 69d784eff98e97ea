//! `audit`: lists, shows, verifies and archives the audit log.

mod archive;

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use trimtab_bus::Role;
use trimtab_events::internal::input::Input;
use trimtab_events::internal::{count, show_freed};
use trimtab_events::names::Naming;
use trimtab_events::{Reason, STORAGE};
use trimtab_executor::compaction::is_compaction_record;
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::journal::{self, Record, RecordKind, Tail};

use super::args::{ArchiveCommand, AuditArgs, AuditCommand, AuditFile, AuditListArgs, AuditShowArgs, AuditVerifyArgs};
use super::table::{print, table};
use super::text::strip_code;
use super::{Context, Exit, roles};
use crate::config::{System, show_bytes};
use crate::error::Usage;

/// The JSON status of an action that has an intent record but no outcome.
const IN_PROGRESS: &str = "under way";

pub(crate) async fn audit(context: &Context, args: AuditArgs) -> anyhow::Result<Exit> {
    match args.command {
        AuditCommand::Run(role) => roles::run(context, *role, Role::Audit).await,
        AuditCommand::List(list) => self::list(context, &list),
        AuditCommand::Show(show) => self::show(context, &show),
        AuditCommand::Verify(verify) => self::verify(context, &verify, &[]),
    }
}

pub(crate) fn run_archive_command(context: &Context, command: &ArchiveCommand) -> anyhow::Result<Exit> {
    match command {
        ArchiveCommand::Archive(args) => archive::archive(context, args),
        ArchiveCommand::Verify(args, archives) => verify(context, args, &archives.archive),
    }
}

/// Tells the user which records a search of these logs has left out.
pub(crate) fn report_archived(files: &[PathBuf]) {
    for file in files {
        // The search itself reports a log that cannot be read.
        if let Ok(Some(archived)) = journal::archived_prefix(file) {
            let segments = file.with_extension("segments");
            eprintln!(
                "note: the records of {} up to {} are archived; to read them, give --file ARCHIVE/{}",
                file.display(),
                timestamp(archived.newest_ms()),
                segments.file_name().unwrap_or_default().display()
            );
        }
    }
}

/// The file that was given, or all audit log files in the state directory.
pub(crate) fn find_files(context: &Context, file: &AuditFile) -> anyhow::Result<Vec<PathBuf>> {
    if let Some(file) = &file.file {
        return Ok(vec![Input::AuditLog.seekable_file(file)?]);
    }
    let directory = crate::wiring::audit_directory(&context.global.process_config()?)?;
    if directory.try_exists().is_ok_and(|exists| !exists) {
        anyhow::bail!("{} does not exist: nothing has been recorded yet, or --state-dir is wrong", directory.display());
    }
    let files = journal::list_files(&directory)
        .with_context(|| format!("cannot read the audit log directory {}", directory.display()))?;
    if files.is_empty() {
        anyhow::bail!(Usage(format!("no audit log was found in {}; check --state-dir", directory.display())));
    }
    Ok(files)
}

/// One action, merged from its records.
#[derive(Default)]
struct Action {
    at_ms: i64,
    target: String,
    subject: String,
    verdict: String,
    status: String,
    freed: u64,
    /// `None` if it is unknown.
    bytes: Option<i64>,
    /// The reason with the storage totals, if the outcome has it.
    storage: Option<Reason>,
    trace_id: String,
    executor: String,
    is_compaction: bool,
}

fn list(context: &Context, args: &AuditListArgs) -> anyhow::Result<Exit> {
    let mut actions: BTreeMap<(i64, String), Action> = BTreeMap::new();
    let mut started_ms: BTreeMap<String, i64> = BTreeMap::new();
    let files = find_files(context, &args.file)?;
    report_archived(&files);
    for file in files {
        journal::read(&file, |record| {
            let scan = match record.kind {
                RecordKind::Intent => &record.body["decision"]["scan"]["id"],
                RecordKind::Outcome => &record.body["scan"]["id"],
                // A recovery has one record per partition, so the subject is added to its key below.
                RecordKind::Recovery => &record.body["lane"],
                _ => return,
            };
            if args.subject.as_ref().is_some_and(|text| !record.subject.contains(text.as_str())) {
                return;
            }
            let mut id = format!("{} {}", record.id, scan.as_str().unwrap_or_default());
            if record.kind == RecordKind::Recovery {
                id.push_str(&record.subject);
            }
            let first = *started_ms.entry(id.clone()).or_insert(record.at_ms);
            merge_record(actions.entry((first, id)).or_default(), &record);
        })?;
    }
    if context.json() {
        for ((_, id), action) in &actions {
            let (decision, scan) = id.split_once(' ').unwrap_or((id, ""));
            let line = serde_json::json!({
                "decision": decision, "scan": scan, "at_ms": action.at_ms, "subject": action.subject,
                "verdict": action.verdict, "status": action.status, "freed": action.freed, "freed_bytes": action.bytes,
                "trace_id": action.trace_id, "executor": action.executor, "target": action.target,
            });
            println!("{line}");
        }
        return Ok(Exit::Done);
    }
    let mut targets = actions.values().map(|action| &action.target).filter(|target| !target.is_empty());
    let has_several_targets = targets.next().is_some_and(|first| targets.any(|other| other != first));
    let mut header = vec!["TIME", "STATUS", "VERDICT", "LEDGERS", "BYTES", "SUBJECT", "DECISION"];
    header.extend(has_several_targets.then_some("TARGET"));
    let mut rows = table(&header, &[3, 4]);
    for ((_, id), action) in &actions {
        let decision = id.split_once(' ').map_or(id.as_str(), |(decision, _)| decision).to_owned();
        let when = timestamp(action.at_ms).strftime("%Y-%m-%d %H:%M:%SZ").to_string();
        let bytes = action.bytes.and_then(|bytes| show_freed(bytes, action.storage.as_slice(), show_bytes));
        let bytes = bytes.unwrap_or_else(|| "unknown".to_owned());
        let (freed, bytes) = match System::of_subject(&action.subject) {
            _ if action.is_compaction => ("-".to_owned(), bytes),
            Some(System::Hedwig) => (action.freed.to_string(), "unknown".to_owned()),
            Some(System::JetStream) => ("-".to_owned(), bytes),
            _ => (action.freed.to_string(), bytes),
        };
        let status = if action.status == IN_PROGRESS { "in progress" } else { &action.status }.to_owned();
        let cells = [when, status, action.verdict.clone(), freed, bytes, action.subject.clone(), decision];
        rows.add_row(cells.into_iter().chain(has_several_targets.then(|| action.target.clone())));
    }
    print(&rows);
    Ok(Exit::Done)
}

fn merge_record(action: &mut Action, record: &Record) {
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    action.subject.clone_from(&record.subject);
    action.at_ms = record.at_ms;
    if let Some(target) = record.body["target"].as_str().or(record.body["decision"]["target"].as_str()) {
        target.clone_into(&mut action.target);
    }
    if !record.trace_id.is_empty() {
        action.trace_id.clone_from(&record.trace_id);
    }
    if record.kind == RecordKind::Outcome {
        action.verdict = text(&record.body["verdict"]);
        action.status = text(&record.body["status"]);
        action.executor = text(&record.body["executor"]);
        action.freed = trimtab_events::Outcome::freed_count_of(&record.body);
        action.bytes = record.body["freed_bytes"].as_i64().or(Some(0));
        let storage = record.body["reasons"].as_array().into_iter().flatten().find(|reason| reason["rule"] == STORAGE);
        action.storage = storage.and_then(|reason| serde_json::from_value(reason.clone()).ok());
    } else if record.kind == RecordKind::Recovery {
        "recover".clone_into(&mut action.verdict);
        action.status = text(&record.body["state"]);
        action.executor = text(&record.body["finisher"]);
        action.freed = record.body["segments"].as_u64().unwrap_or(0);
        action.bytes = record.body["cut_bytes"].as_i64().or(Some(0));
    } else if action.status.is_empty() {
        action.verdict = text(&record.body["decision"]["verdict"]);
        IN_PROGRESS.clone_into(&mut action.status);
        action.bytes = Some(0);
    }
    if is_compaction_record(record) {
        // Only a verified forecast shows how much a pass freed.
        let forecast = record.body["compaction"]["expected"]["freed_bytes"].as_i64();
        (action.is_compaction, action.bytes) = (true, forecast.filter(|_| action.status == "done"));
    }
}

fn show(context: &Context, args: &AuditShowArgs) -> anyhow::Result<Exit> {
    let mut found = Vec::new();
    let files = find_files(context, &args.file)?;
    report_archived(&files);
    for file in files {
        journal::read(&file, |record| {
            let what = &args.what;
            let is_subject = record.subject == *what || Naming::split(&record.subject).1 == what;
            if record.id == *what || is_subject || (!what.is_empty() && record.trace_id == *what) {
                found.push(record);
            }
        })?;
    }
    if found.is_empty() {
        anyhow::bail!(Usage(format!(
            "the audit log has no record of {:?}; give a decision ID, scan ID, trace ID, or a subject exactly as \
             `trimtab audit list` shows it",
            args.what
        )));
    }
    found.sort_by_key(|record| (record.at_ms, record.seq));
    for record in &found {
        if context.json() {
            println!("{}", serde_json::to_string(record)?);
        } else {
            print_record(record, context.global.process_config()?.telemetry.trace_link.as_deref());
        }
    }
    Ok(Exit::Done)
}

fn print_record(record: &Record, trace_link: Option<&str>) {
    let body = &record.body;
    let kind =
        serde_json::to_value(record.kind).ok().and_then(|kind| kind.as_str().map(str::to_owned)).unwrap_or_default();
    println!("{}  {kind:<8} {} {}", timestamp(record.at_ms), record.subject, record.id);
    let decision = if record.kind == RecordKind::Intent { &body["decision"] } else { body };
    let line = |name: &str, value: &serde_json::Value| {
        if !value.is_null() {
            println!("    {name:<10} {}", value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
    };
    let compaction = &body["compaction"];
    match record.kind {
        RecordKind::Intent if is_compaction_record(record) => {
            line("verdict", &decision["verdict"]);
            line("request", &body["request"]);
            line("expected", &compaction["expected"]["logs"]);
            line("free_bytes", &compaction["free_bytes"]);
        }
        RecordKind::Outcome if is_compaction_record(record) => {
            ["verdict", "status", "executor"].into_iter().for_each(|name| line(name, &body[name]));
            ["removed", "remaining"].into_iter().for_each(|name| line(name, &compaction[name]));
            line("free_bytes", &compaction["free_bytes_after"]);
        }
        RecordKind::Note if is_compaction_record(record) => line("details", &body["says"]),
        RecordKind::Intent => {
            line("verdict", &decision["verdict"]);
            line("ledgers", &decision["ledgers"]);
            line("bytes", &decision["bytes"]);
            line("before", &body["before"]["ledgers"]);
        }
        RecordKind::Outcome => {
            for name in
                ["verdict", "status", "predicted", "freed", "predicted_bytes", "freed_bytes", "unloaded", "executor"]
            {
                line(name, &body[name]);
            }
            line("after", &body["after"]["ledgers"]);
        }
        RecordKind::Recovery => {
            let names = [
                "state",
                "host",
                "segments",
                "log_start",
                "log_end",
                "cut_bytes",
                "cuts",
                "cut_folder",
                "warnings",
                "errors",
                "finisher",
            ];
            for name in names {
                line(name, &body[name]);
            }
        }
        _ => line("details", body),
    }
    for reason in decision["reasons"].as_array().into_iter().flatten() {
        let [code, message] = ["rule", "says"].map(|field| reason[field].as_str().unwrap_or_default());
        println!("    {code:<10} {}", strip_code(code, message));
        if let Some(inputs) = reason["inputs"].as_object().filter(|inputs| !inputs.is_empty()) {
            let inputs: Vec<String> =
                inputs.iter().map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or_default())).collect();
            println!("    {:<10} {}", "", inputs.join(" "));
        }
    }
    if !record.trace_id.is_empty() {
        let link = trace_link.map(|link| link.replace("{trace_id}", &record.trace_id));
        println!("    {:<10} {}", "trace", link.as_deref().unwrap_or(&record.trace_id));
    }
}

fn verify(context: &Context, args: &AuditVerifyArgs, archives: &[PathBuf]) -> anyhow::Result<Exit> {
    let since = args.since.as_deref().map(|text| {
        let pair = text.split_once(':').and_then(|(records, head)| Some((records.parse::<u64>().ok()?, head)));
        pair.ok_or_else(|| Usage("--since must be RECORDS:HEAD, as printed by `audit verify`".to_owned()))
    });
    let since = since.transpose()?;
    if let Some(missing) = archives.iter().find(|archive| !archive.is_dir()) {
        anyhow::bail!(Usage(format!("{} is not a directory; give the --to of `audit archive`", missing.display())));
    }
    let mut exit = Exit::Done;
    for file in find_files(context, &args.file)? {
        let mut log = Tail::with_archives(&file, archives);
        match log.verify(since) {
            Ok(chain) if context.json() => {
                let line = serde_json::json!({
                    "file": file, "ok": true, "records": chain.records, "head": chain.head, "torn": chain.torn,
                    "archived": log.skipped(),
                });
                println!("{line}");
            }
            Ok(chain) => {
                let torn = if chain.torn { " (a crash left a partial record at the end)" } else { "" };
                let (file, records) = (file.display(), count(chain.records - log.skipped(), "record"));
                let archived = match log.skipped() {
                    0 => String::new(),
                    skipped => format!(", after {} archived and not checked", count(skipped, "record")),
                };
                println!(
                    "{file}: {records} verified{archived}{torn}; save this checkpoint for --since: {}:{}",
                    chain.records, chain.head
                );
            }
            Err(e) => {
                exit = Exit::Failed;
                if context.json() {
                    println!("{}", serde_json::json!({ "file": file, "ok": false, "why": e.to_string() }));
                } else {
                    println!("{e}");
                }
            }
        }
    }
    Ok(exit)
}
