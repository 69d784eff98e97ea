//! `protect --export`, `--import` and `--accept`.

use std::io::Write;
use std::path::Path;

use anyhow::Context as _;
use trimtab_events::internal::count;
use trimtab_events::internal::input::Input;
use trimtab_events::names::Pattern;
use trimtab_state::internal::{Backup, Guard, Imported};

use super::warn_if_blocked;
use crate::cli::args::{ProtectArgs, ProtectStoreArgs};
use crate::cli::deployment::Deployment;
use crate::cli::table::printable;
use crate::cli::{Context, Exit};
use crate::error::{Usage, describe_error};
use crate::process::guarded_target;
use crate::wiring::{self, StoreAccess};

pub(crate) async fn protect_store(
    context: &Context,
    args: ProtectArgs,
    flags: ProtectStoreArgs,
) -> anyhow::Result<Exit> {
    let mut configs = context.global.configs_without_access()?;
    configs.iter_mut().for_each(|config| args.bus.apply(config));
    let by = args.by.unwrap_or_default();
    if flags.export.is_none() && by.trim().is_empty() {
        anyhow::bail!(Usage("--by is empty; give the name for the audit log".to_owned()));
    }
    let backup = flags.import.as_deref().map(read_backup).transpose()?;
    let access = if flags.export.is_some() { StoreAccess::ReadOnly } else { StoreAccess::Shared };
    let deployment = Deployment::open_store(configs, access).await?;
    let exit = match (&flags.export, &backup) {
        (Some(file), _) => export(context, &deployment, file).await,
        (None, Some(backup)) => import(context, &deployment, backup, &by).await,
        (None, None) => accept(context, &deployment, &by).await,
    };
    deployment.shut_down().await?;
    exit
}

fn read_backup(file: &Path) -> Result<Backup, Usage> {
    let file = if file == "-" { Path::new("/dev/stdin") } else { file };
    let bytes = Input::Protections.read(file).map_err(|e| Usage(describe_error(&e.into())))?;
    Backup::parse(&bytes).map_err(|e| {
        Usage(format!("{} is not a file of `trimtab protect --export`: {e}; nothing was changed", file.display()))
    })
}

async fn export(context: &Context, deployment: &Deployment, file: &Path) -> anyhow::Result<Exit> {
    let (guard, store) = (&deployment.root.guard, wiring::describe_store(&deployment.root.config)?);
    let backup = guard.export().await.context("nothing was exported")?;
    let text = || serde_json::to_string_pretty(&backup).map(|text| text + "\n");
    if file == "-" || file == "/dev/stdout" {
        std::io::stdout().write_all(text()?.as_bytes())?;
        return Ok(Exit::Done);
    }
    let written = match file.metadata() {
        Ok(found) if !found.is_file() => std::fs::write(file, text()?),
        Ok(found) if found.len() > 0 => {
            check_replacement(guard, file, &backup, &store).await?;
            backup.write(file)
        }
        _ => backup.write(file),
    };
    written.with_context(|| format!("cannot write {}", file.display()))?;
    let exported = backup.protections.len() as u64;
    match context.json() {
        true => println!("{}", serde_json::json!({ "exported": exported })),
        false => print_wrapped!("Exported {} to {}.\nStore: {store}", count(exported, "protection"), file.display()),
    }
    Ok(Exit::Done)
}

/// A scheduled export of a lost store must not replace the last good one.
async fn check_replacement(guard: &Guard, file: &Path, new: &Backup, store: &str) -> anyhow::Result<()> {
    let old = read_backup(file).map_err(|why| Usage(format!("{why}; export to another file")))?;
    let Some(loss) = guard.loss_on_replacing(&old, new).await? else { return Ok(()) };
    anyhow::bail!("{} was not replaced: {store} {loss}; import that file, or export to another one", file.display())
}

async fn import(context: &Context, deployment: &Deployment, backup: &Backup, by: &str) -> anyhow::Result<Exit> {
    let root = &deployment.root;
    let journal = root.open_forwarded_log("protect")?;
    let result = root.guard.import(backup, by, &journal).await.context("the import is incomplete; repeat it")?;
    // Release 0.1.0 stored such names, so a backup can have them.
    for error in backup.protections.iter().filter_map(|one| Pattern::parse_strict(&one.subject).err()) {
        eprintln!("warning: a protection in the file may match nothing: {}", printable(&error.to_string()));
    }
    if context.json() {
        println!("{}", serde_json::to_string(&result)?);
    } else {
        let Imported { imported, present, expired } = result;
        print_wrapped!(
            "Imported {} ({present} already stored, {expired} expired).",
            count(imported as u64, "protection")
        );
        println!("Store: {}", wiring::describe_store(&root.config)?);
    }
    Ok(if warn_if_blocked(deployment).await { Exit::Partial } else { Exit::Done })
}

async fn accept(context: &Context, deployment: &Deployment, by: &str) -> anyhow::Result<Exit> {
    let root = &deployment.root;
    let mut guards: Vec<_> = deployment.targets.iter().map(|target| target.process.guard.clone()).collect();
    if root.config.named.is_none() {
        // Without [targets], the --from of a worker can select any system of the file.
        for section in root.config.sections() {
            let mut config = root.config.clone();
            config.system = section.system();
            guards.push(root.guard.for_target(guarded_target(&config)));
        }
    }
    let journal = root.open_forwarded_log("protect")?;
    let result = root.guard.accept(&guards, by, &journal).await?;
    if context.json() {
        println!("{}", serde_json::to_string(&result)?);
    } else {
        for (state, list) in [("No longer protected", &result.lost), ("Of another cluster", &result.of_other_clusters)]
        {
            list.iter().for_each(|one| print_wrapped!("{state}: {} (target {})", printable(&one.subject), one.target));
        }
        print_wrapped!("Accepted the store. Actions resume with the protections in `trimtab protect --list`.");
        println!("Store: {}", wiring::describe_store(&root.config)?);
    }
    Ok(if warn_if_blocked(deployment).await { Exit::Partial } else { Exit::Done })
}
