//! The end of a Kafka `apply`: its totals, warnings, next steps and exit code.

use anyhow::Context as _;
use trimtab_events::Status;
use trimtab_events::internal::count;
use trimtab_recovery::internal::{Broker, Exposure};

use super::plan_file::FreePlan;
use super::records::Change;
use super::text;
use crate::cli::apply::report_empty_plan;
use crate::cli::table::size;
use crate::cli::{Context, Exit};

pub(super) struct Summary {
    pub(super) changes: Vec<Change>,
    /// Protected data that the broker will delete when it starts.
    pub(super) exposed: Vec<Exposure>,
    /// The error that stopped the removals, if any.
    pub(super) removed: anyhow::Result<()>,
    /// Whether the protections could be read after the last removal.
    pub(super) refreshed: anyhow::Result<()>,
}

impl Summary {
    /// Prints the totals and the data at risk, also after an error, because the operator may start the broker anyway.
    pub(super) fn report(self, context: &Context, plan: &FreePlan, broker: &Broker) -> anyhow::Result<Exit> {
        let Summary { changes, exposed, removed, refreshed } = self;
        let (ended, planned) = (changes.len(), plan.selection.removals.len());
        let [done, skipped, failed] = [Status::Done, Status::Skipped, Status::Failed]
            .map(|status| changes.iter().filter(|change| change.status == status).count());
        if planned == 0 {
            report_empty_plan(context);
        } else if !context.json() {
            let freed = size(changes.iter().map(|change| change.bytes).sum::<u64>());
            print_wrapped!("\n{done} done, {skipped} skipped, {failed} failed; {freed} freed");
            print_wrapped!("{}", text::free_space(broker));
            let may_start = done > 0 && removed.is_ok() && refreshed.is_ok();
            print_next_steps(context, plan, may_start, !exposed.is_empty());
        }
        text::warn_of_exposure(&exposed);
        if refreshed.is_err() {
            eprintln!(
                "warning: cannot tell what the broker deletes from data whose protection was added during this run"
            );
        }
        let actions = count(planned, "planned action");
        removed.and(refreshed).with_context(|| {
            format!(
                "stopped after {ended} of {actions} (correct the cause, and apply the plan again before the broker \
                 starts)"
            )
        })?;
        if ended < planned {
            eprintln!("interrupted: {} of {actions} did not run; apply the plan again to continue", planned - ended);
        }
        Ok(match () {
            () if done == planned => Exit::Done,
            () if failed == planned => Exit::Failed,
            () => Exit::Partial,
        })
    }
}

fn print_next_steps(context: &Context, plan: &FreePlan, may_start: bool, is_exposed: bool) {
    if let Some(archive) = plan.archive() {
        let (archive, flags) = (text::quoted(&archive), text::store_flags(context));
        print_wrapped!(
            "Moved segments are in {archive}. Until the broker starts, `trimtab disk restore {archive}{flags}` can \
             bring them back."
        );
    }
    if may_start {
        let lead = if is_exposed { "First save the protected data that the warning names. Then" } else { "Next," };
        print_wrapped!(
            "{lead} start the broker; `trimtab recover --properties {}` speeds that up. A replica needs room for all \
             that it has missed, so compare its size with the leader's first.",
            text::quoted(&plan.properties)
        );
    }
}
