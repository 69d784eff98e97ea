//! Obtains the approval of a plan that exceeds a safety limit.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;

use anyhow::Context as _;
use trimtab_scanner::internal::{Excess, PlanDigest, PlanFile};

use crate::api::execution::{Approval, Consent};
use crate::cli::Context;
use crate::cli::plan::NextCommand;
use crate::error::unless_stopped;

const STOPPED: &str = "stopped before the first action";

/// The operator or script that applies one plan file.
pub(crate) struct Reviewer<'a> {
    context: &'a Context,
    file: PathBuf,
    digest: PlanDigest,
    gave_digest: bool,
}

impl<'a> Reviewer<'a> {
    /// Returns `None`, and reports why, if `approved` is the digest of another plan.
    pub(super) fn new(context: &'a Context, file: &PlanFile, approved: Option<&str>) -> Option<Reviewer<'a>> {
        if let Some(other) = approved.filter(|given| !file.digest.matches(given)) {
            let name = file.path.display();
            eprintln!("{STOPPED}: {name} is not the plan with the digest {other}; review it with `trimtab show`");
            return None;
        }
        Some(Reviewer {
            context,
            file: file.path.clone(),
            digest: file.digest.clone(),
            gave_digest: approved.is_some(),
        })
    }

    /// Whether the whole view must be shown before [`Reviewer::approve`].
    pub(crate) fn must_review(&self, excess: Option<&Excess>) -> bool {
        matches!(excess, Some(Excess::Limit(_))) && !self.gave_digest
    }

    /// Returns `None`, and reports why, if the plan must not run.
    pub(crate) async fn approve(self, excess: Option<Excess>) -> anyhow::Result<Option<Approval>> {
        let approved = |over_limit| Ok(Some(Approval { digest: Some(self.digest.clone()), over_limit }));
        match excess.clone() {
            None => return approved(None),
            Some(Excess::Stop(why)) => eprintln!("{STOPPED}: {why}"),
            Some(Excess::Limit(why)) if self.gave_digest => return approved(Some((why, Consent::Digest))),
            Some(Excess::Limit(why)) if !self.context.json() && is_interactive() => {
                if unless_stopped(&self.context.stop, ask()).await? {
                    return approved(Some((why, Consent::Prompt)));
                }
                eprintln!("{STOPPED}: the plan was not approved");
            }
            Some(Excess::Limit(why)) => {
                eprintln!("{STOPPED}: {why}; review the plan, then add --approve {}", self.digest.short());
                if !self.context.json() {
                    let command = NextCommand::as_typed(&["apply"]).with_file(&self.file);
                    command.print_apply("The plan needs an approval.", &self.digest, excess.as_ref())?;
                }
            }
        }
        Ok(None)
    }
}

/// A background job has a terminal too, but reading from it would suspend the process.
fn is_interactive() -> bool {
    let input = std::io::stdin();
    let is_background = rustix::termios::tcgetpgrp(&input).is_ok_and(|group| group != rustix::process::getpgrp());
    input.is_terminal() && std::io::stdout().is_terminal() && !is_background
}

async fn ask() -> anyhow::Result<bool> {
    print_wrapped!("Each action is checked again, and skipped if its resource is protected by now.");
    print!("Execute this plan although it exceeds a safety limit? Type yes: ");
    std::io::stdout().flush().context("cannot ask for the approval")?;
    let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next().transpose()).await?;
    Ok(answer.context("cannot read the answer")?.is_some_and(|answer| answer.trim().eq_ignore_ascii_case("yes")))
}
