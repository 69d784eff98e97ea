//! `run`: scans in this process, as a dry run or with all workers.

mod dry_run;
mod executed;
mod once;
mod workers;

use trimtab_events::{Accounting, StorageTotals};

use super::args::RunArgs;
use super::deployment::watch_start_up;
use super::selection::{Purpose, select_scope};
use super::signals::partial_if_interrupted;
use super::{Context, Exit};
use crate::config::{ProcessConfig, RunMode};
use crate::error::Usage;

pub(crate) async fn run(context: &Context, args: RunArgs) -> anyhow::Result<Exit> {
    let watchdog = watch_start_up(&context.stop, interrupted_exit(args.every.is_some() || args.follow), None);
    // A dry run has the scope that the same command would have with --apply.
    let (configs, scope) = select_scope(args.configs(&context.global)?, args.scope.scope(), None, Purpose::Act)?;
    drop(watchdog);
    let (mode, follows) = (configs[0].mode, configs.iter().any(|config| config.follow.enabled));
    if follows && mode != RunMode::Apply {
        anyhow::bail!(Usage("--follow requires --apply; a dry run always performs a full scan".to_owned()));
    }
    if follows && !scope.is_all() {
        anyhow::bail!(Usage("--follow covers the whole cluster; remove the scope flags or --follow".to_owned()));
    }
    let repeats = configs.iter().any(is_scheduled);
    if let Some(config) = configs.iter().find(|config| repeats && !is_scheduled(config)) {
        anyhow::bail!(Usage(format!(
            "target {} has no scan interval, but other targets have one; set every for it, or give --every",
            config.target()
        )));
    }
    let result = match mode {
        // The console shows the results instead of standard output.
        RunMode::DryRun if repeats && configs[0].http.listen.is_some() => {
            super::console::serve(context, configs, scope, None).await
        }
        RunMode::DryRun => dry_run::dry_run(context, &configs, &scope).await,
        RunMode::Apply => workers::run_workers(context, configs, scope, repeats).await,
    };
    if repeats { result } else { partial_if_interrupted(result) }
}

/// The exit code after a signal: a single scan has not done its work.
fn interrupted_exit(repeats: bool) -> Exit {
    if repeats { Exit::Done } else { Exit::Partial }
}

fn is_scheduled(config: &ProcessConfig) -> bool {
    config.every.is_some() || config.follow.enabled
}

/// A JSON object with the additional field `storage`, for a target with bookies.
#[derive(serde::Serialize)]
struct WithStorage<'a, T> {
    #[serde(flatten)]
    result: &'a T,
    #[serde(skip_serializing_if = "Option::is_none")]
    storage: Option<StorageTotals>,
}

/// A JSON object with the additional fields `warnings` and `accounting`, where they exist.
pub(super) fn with_notes(
    result: &impl serde::Serialize,
    warnings: &[String],
    accounting: Option<&Accounting>,
) -> serde_json::Result<String> {
    #[derive(serde::Serialize)]
    struct Annotated<'a, T> {
        #[serde(flatten)]
        result: &'a T,
        #[serde(skip_serializing_if = "<[String]>::is_empty")]
        warnings: &'a [String],
        #[serde(skip_serializing_if = "Option::is_none")]
        accounting: Option<&'a Accounting>,
    }
    serde_json::to_string(&Annotated { result, warnings, accounting })
}
