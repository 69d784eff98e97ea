//! `audit`: lists, shows, verifies and archives the audit log.

mod archive;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::{Value, json};
use trimtab_audit::internal::{Found, IN_PROGRESS, Released, find_records, is_cause, list_actions};
use trimtab_bus::Role;
use trimtab_events::internal::input::Input;
use trimtab_events::internal::{count, show_freed};
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::internal::audit::{AuditEvent, compaction_of, kind_name, received_of};
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_runtime::journal::{self, Record, RecordKind, Tail};

use super::args::{ArchiveCommand, AuditArgs, AuditCommand, AuditFile, AuditListArgs, AuditShowArgs, AuditVerifyArgs};
use super::table::{print, printable, table};
use super::text::strip_code;
use super::{Context, Exit, roles};
use crate::config::show_bytes;
use crate::error::Usage;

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

fn list(context: &Context, args: &AuditListArgs) -> anyhow::Result<Exit> {
    let files = find_files(context, &args.file)?;
    report_archived(&files);
    let actions = list_actions(&files, args.subject.as_deref().unwrap_or_default())?;
    if context.json() {
        for action in &actions {
            let mut line = json!({
                "decision": action.decision, "scan": action.scan, "at_ms": action.at_ms, "subject": action.subject,
                "verdict": action.verdict, "status": action.status, "freed": action.freed, "freed_bytes": action.bytes,
                "trace_id": action.trace_id, "executor": action.executor, "target": action.target,
            });
            match action.released {
                Some(Released::Ledgers(ledgers)) => line["released"] = json!(ledgers),
                Some(Released::Unknown) => line["released"] = Value::Null,
                None => {}
            }
            println!("{line}");
        }
        return Ok(Exit::Done);
    }
    let mut targets = actions.iter().map(|action| &action.target).filter(|target| !target.is_empty());
    let has_several_targets = targets.next().is_some_and(|first| targets.any(|other| other != first));
    let mut header = vec!["TIME", "STATUS", "VERDICT", "LEDGERS", "BYTES", "SUBJECT", "DECISION"];
    header.extend(has_several_targets.then_some("TARGET"));
    let mut rows = table(&header, &[3, 4]);
    for action in &actions {
        let when = timestamp(action.at_ms).strftime("%Y-%m-%d %H:%M:%SZ").to_string();
        let bytes = action.bytes.and_then(|bytes| show_freed(bytes, action.storage.as_slice(), show_bytes));
        let bytes = bytes.unwrap_or_else(|| "unknown".to_owned());
        let (freed, bytes) = match Profile::of_subject(&action.subject).map(|system| system.storage) {
            _ if action.is_compaction => ("-".to_owned(), bytes),
            Some(Storage::UnsizedLedgers) => {
                let ledgers = match action.released {
                    Some(Released::Ledgers(ledgers)) => format!("{ledgers} released"),
                    Some(Released::Unknown) => "unknown".to_owned(),
                    None => action.freed.to_string(),
                };
                (ledgers, "unknown".to_owned())
            }
            Some(Storage::Messages) => ("-".to_owned(), bytes),
            _ => (action.freed.to_string(), bytes),
        };
        let status = if action.status == IN_PROGRESS { "in progress" } else { &action.status }.to_owned();
        let cells =
            [when, status, action.verdict.clone(), freed, bytes, action.subject.clone(), action.decision.clone()];
        rows.add_row(cells.into_iter().chain(has_several_targets.then(|| action.target.clone())));
    }
    print(&rows);
    Ok(Exit::Done)
}

fn show(context: &Context, args: &AuditShowArgs) -> anyhow::Result<Exit> {
    let files = find_files(context, &args.file)?;
    report_archived(&files);
    let found = find_records(&files, &args.what)?;
    if found.records.is_empty() {
        anyhow::bail!(Usage(format!(
            "the audit log has no record of {:?}; give a decision ID, scan ID, trace ID, or a subject exactly as \
             `trimtab audit list` shows it",
            args.what
        )));
    }
    if context.json() {
        return print_json(&found, &args.what);
    }
    let trace_link = context.global.process_config()?.telemetry.trace_link;
    found.records.iter().for_each(|record| print_record(record, &found, trace_link.as_deref()));
    Ok(Exit::Done)
}

/// Scripts poll with the id of a scan until the command succeeds, and take the first line as its report.
fn print_json(found: &Found, name: &str) -> anyhow::Result<Exit> {
    if found.records.iter().all(|record| record.kind == RecordKind::Note && is_cause(record)) {
        anyhow::bail!(Usage(format!("the scan of {name} was requested, but has no report yet; see `trimtab status`")));
    }
    let mut records = Vec::from_iter(&found.records);
    records.sort_by_key(|record| record.kind != RecordKind::Scan);
    for record in records {
        let is_outcome = record.kind == RecordKind::Outcome;
        let triggers = is_outcome.then(|| found.triggers_of(record));
        let line = JsonRecord { record, triggers, approvers: is_outcome.then(|| found.approvers_of(record)) };
        println!("{}", serde_json::to_string(&line)?);
    }
    Ok(Exit::Done)
}

#[derive(serde::Serialize)]
struct JsonRecord<'a> {
    #[serde(flatten)]
    record: &'a Record,
    #[serde(skip_serializing_if = "Option::is_none")]
    triggers: Option<BTreeSet<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    approvers: Option<BTreeSet<String>>,
}

/// The labels and values that `audit show` prints.
fn fields_of(record: &Record) -> Vec<(&'static str, Value)> {
    match (AuditEvent::of(record), compaction_of(record)) {
        (AuditEvent::Intent(intent), Some(pass)) => vec![
            ("verdict", json!(intent.decision().verdict())),
            ("request", json!(intent.request())),
            ("expected", json!(pass.expected().logs())),
            ("free_bytes", json!(pass.free_bytes())),
        ],
        (AuditEvent::Outcome(outcome), Some(pass)) => vec![
            ("verdict", json!(outcome.verdict())),
            ("status", json!(outcome.status())),
            ("executor", json!(outcome.executor())),
            ("removed", json!(pass.removed())),
            ("remaining", json!(pass.remaining())),
            ("free_bytes", json!(pass.free_bytes_after())),
            ("allowed_bytes", json!(pass.allowed_bytes())),
            ("used_bytes", json!(pass.used_bytes())),
        ],
        (AuditEvent::Note(note), Some(_)) => vec![("details", json!(note.says()))],
        (AuditEvent::Note(note), None) if received_of(record).is_some() => vec![("details", json!(note.says()))],
        (AuditEvent::Intent(intent), None) => vec![
            ("verdict", json!(intent.decision().verdict())),
            ("ledgers", json!(intent.decision().ledgers())),
            ("bytes", json!(intent.decision().bytes())),
            ("before", json!(intent.before().ledgers())),
        ],
        (AuditEvent::Outcome(outcome), None) => vec![
            ("verdict", json!(outcome.verdict())),
            ("status", json!(outcome.status())),
            ("predicted", json!(outcome.predicted())),
            ("freed", json!(outcome.freed())),
            ("predicted_bytes", json!(outcome.predicted_bytes())),
            ("freed_bytes", json!(outcome.freed_bytes())),
            ("unloaded", json!(outcome.unloaded())),
            ("executor", json!(outcome.executor())),
            ("after", json!(outcome.after().ledgers())),
        ],
        (AuditEvent::Recovery(recovery), _) => vec![
            ("state", json!(recovery.state())),
            ("host", json!(recovery.host())),
            ("segments", json!(recovery.segments())),
            ("log_start", json!(recovery.log_start())),
            ("log_end", json!(recovery.log_end())),
            ("cut_bytes", json!(recovery.cut_bytes())),
            ("cuts", json!(recovery.cuts())),
            ("cut_folder", json!(recovery.cut_folder())),
            ("warnings", json!(recovery.warnings())),
            ("errors", json!(recovery.errors())),
            ("finisher", json!(recovery.finisher())),
        ],
        _ => vec![("details", record.body.clone())],
    }
}

/// Prints who triggered and who approved the action of an outcome.
fn print_causes(outcome: &Record, found: &Found) {
    let triggers = found.triggers_of(outcome);
    if triggers.is_empty() {
        println!("    {:<10} unknown: these logs have no record of the request", "trigger");
    }
    for (label, all) in [("trigger", triggers), ("approver", found.approvers_of(outcome))] {
        all.iter().for_each(|one| println!("    {label:<10} {}", printable(one)));
    }
}

fn print_record(record: &Record, found: &Found, trace_link: Option<&str>) {
    // A line break in a received record could imitate another record.
    let (subject, id) = (printable(&record.subject), printable(&record.id));
    println!("{}  {:<8} {subject} {id}", timestamp(record.at_ms), kind_name(record.kind));
    for (name, value) in fields_of(record).iter().filter(|(_, value)| !value.is_null()) {
        println!("    {name:<10} {}", value.as_str().map_or_else(|| value.to_string(), printable));
    }
    if let (AuditEvent::Outcome(_), None) = (AuditEvent::of(record), compaction_of(record)) {
        print_causes(record, found);
    }
    let reasons = match AuditEvent::of(record) {
        AuditEvent::Intent(intent) => intent.decision().reasons(),
        AuditEvent::Outcome(outcome) => outcome.reasons(),
        _ => Vec::new(),
    };
    for reason in reasons {
        println!("    {:<10} {}", reason.rule, strip_code(&reason.rule, &reason.says));
        if !reason.inputs.is_empty() {
            let inputs: Vec<String> = reason.inputs.iter().map(|(name, value)| format!("{name}={value}")).collect();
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
                let line = json!({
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
                    println!("{}", json!({ "file": file, "ok": false, "why": e.to_string() }));
                } else {
                    println!("{e}");
                }
            }
        }
    }
    Ok(exit)
}
