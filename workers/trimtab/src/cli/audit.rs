//! `audit`: lists, shows, verifies and archives the audit log.

mod approval;
mod archive;
mod fields;
mod list;
mod show;
pub(super) mod terms;

use std::path::PathBuf;

use anyhow::Context as _;
use serde_json::json;
use trimtab_bus::Role;
use trimtab_events::internal::count;
use trimtab_events::internal::input::Input;
use trimtab_runtime::clock::timestamp;
use trimtab_runtime::journal::{self, Tail};

use super::args::{ArchiveCommand, AuditArgs, AuditCommand, AuditFile, AuditVerifyArgs};
use super::{Context, Exit, roles};
use crate::error::Usage;

pub(crate) async fn audit(context: &Context, args: AuditArgs) -> anyhow::Result<Exit> {
    match args.command {
        AuditCommand::Run(role) => roles::run(context, *role, Role::Audit).await,
        AuditCommand::List(list) => list::list(context, &list),
        AuditCommand::Show(show) => show::show(context, &show),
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
                print_wrapped!(
                    "{file}: {records} verified{archived}{torn}; save this checkpoint for --since: {}:{}",
                    chain.records,
                    chain.head
                );
            }
            Err(e) => {
                exit = Exit::Failed;
                if context.json() {
                    println!("{}", json!({ "file": file, "ok": false, "why": e.to_string() }));
                } else {
                    print_wrapped!("{e}");
                }
            }
        }
    }
    Ok(exit)
}
