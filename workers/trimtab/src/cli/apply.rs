//! `apply`: executes a saved plan.

use trimtab_events::internal::bookies::is_broker_refusal;
use trimtab_events::internal::{count, show_freed};
use trimtab_events::{Outcome, Status, StorageTotals, show_ledgers};
use trimtab_executor::internal::is_stop;
use trimtab_runtime::internal::systems::{PULSAR, Profile};
use trimtab_runtime::worker::Failure;
use trimtab_scanner::internal::caveats::REMOTE_COPIES;
use trimtab_target_api::internal::last_check::CANCELLED;

use super::args::ApplyArgs;
use super::deployment::watch_start_up;
use super::disk::kafka::{self, FreePlan};
use super::text::strip_code;
use super::{Context, Exit, table};
use crate::api::apply::Progress;
use crate::api::{Client, Plan};
use crate::config::show_bytes;
use crate::error::LimitExceeded;

pub(crate) async fn apply(context: &Context, args: ApplyArgs) -> anyhow::Result<Exit> {
    let mut watchdog = Some(watch_start_up(&context.stop, Exit::Partial, None));
    let plan = match Plan::read(&args.plan) {
        Ok(plan) => plan,
        Err(error) => {
            let plan = FreePlan::read(&args.plan)?.ok_or(error)?;
            drop(watchdog);
            return kafka::apply(context, &args, &plan).await;
        }
    };
    let mut config = context.global.config_of(plan.target())?;
    args.source.apply(&mut config)?;
    args.caps.apply(&mut config)?;
    config.override_bus(args.nats.as_deref());
    config.select_orphans_if_named(plan.target());
    let mut totals = Totals { system: config.system, planned: plan.decisions().count() as u64, ..Totals::default() };
    let mut print = |progress: Progress<'_>| match progress {
        Progress::Starting => {
            drop(watchdog.take());
            if !context.json() && plan.purges_stream() {
                println!("{REMOTE_COPIES}\n");
            }
        }
        Progress::Ended(decision, result) => match *result {
            Ok(outcome) => totals.record(context.json(), &outcome),
            Err(Failure::Later { .. }) => {}
            Err(e) => {
                totals.failed += 1;
                // The action may have run without being verified.
                totals.storage.merge(&StorageTotals::unknown());
                eprintln!("failed   {}: {e}", decision.subject);
            }
        },
    };
    match Client::of(config, &context.stop).execute(&plan, &crate::wiring::user_name(), &mut print).await {
        Ok(()) if totals.planned == 0 => {
            report_empty_plan(context);
            Ok(Exit::Done)
        }
        Err(e) if e.is::<LimitExceeded>() => {
            eprintln!("{e}");
            Ok(Exit::Stopped)
        }
        result => result.map(|()| totals.finish(context.json())),
    }
}

/// JSON output has one line for each action, and nothing else.
pub(super) fn report_empty_plan(context: &Context) {
    let message = "The plan has no actions to execute.";
    if context.json() { eprintln!("{message}") } else { println!("{message}") }
}

/// The totals of the outcomes so far.
#[derive(Default)]
struct Totals {
    system: &'static Profile,
    planned: u64,
    done: u64,
    pending: u64,
    skipped: u64,
    /// Counted in `skipped` too.
    cancelled: u64,
    failed: u64,
    ledgers: u64,
    bytes: i64,
    storage: StorageTotals,
    /// Why the target is stopped.
    stop: Option<String>,
}

impl Totals {
    fn record(&mut self, json: bool, outcome: &Outcome) {
        match outcome.status {
            Status::Done => self.done += 1,
            Status::Pending => self.pending += 1,
            Status::Skipped => self.skipped += 1,
            Status::Failed => self.failed += 1,
        }
        self.cancelled += u64::from(outcome.reasons.iter().any(|reason| reason.rule == CANCELLED));
        if let Some(stop) = outcome.reasons.iter().find(|reason| is_stop(reason)) {
            self.stop = Some(table::printable(&stop.says));
        }
        self.ledgers += outcome.freed.len() as u64;
        self.bytes += outcome.freed_bytes;
        self.storage.merge(&outcome.storage());
        if json {
            return println!("{}", serde_json::to_string(outcome).expect("an outcome has only string keys"));
        }
        let mut why: Vec<&str> =
            outcome.explanations().map(|reason| strip_code(outcome.status.name(), &reason.says)).collect();
        // The clean-up after such a refusal fails for the same cause.
        let mut has_refusal = false;
        why.retain(|message| !is_broker_refusal(message) || !std::mem::replace(&mut has_refusal, true));
        why.dedup_by(|next, previous| previous.ends_with(*next));
        let freed = match outcome.freed.as_slice() {
            [] if outcome.freed_bytes > 0 => format!(" freed {}", show_bytes(outcome.freed_bytes)),
            [] => String::new(),
            ids => {
                let size =
                    show_freed(outcome.freed_bytes, &outcome.reasons, |bytes| table::ledger_size(bytes, self.system));
                format!(" freed {}, {}", show_ledgers(ids), size.as_deref().unwrap_or("size unknown"))
            }
        };
        println!(
            "{:<8} {}{freed}{}{}",
            outcome.status.name(),
            outcome.subject,
            if why.is_empty() { "" } else { ": " },
            why.join("; ")
        );
    }

    /// Prints the totals and returns the exit code.
    fn finish(&self, json: bool) -> Exit {
        if !json {
            let (done, pending, skipped, failed) = (self.done, self.pending, self.skipped, self.failed);
            let freed = table::describe_freed(self.ledgers, self.bytes, done + pending + failed > 0, self.system);
            let is_lower_bound = self.system == PULSAR && self.ledgers > 0 && !self.storage.logical.complete;
            let more = if is_lower_bound { ", not counting unknown sizes" } else { "" };
            println!("\n{done} done, {pending} pending, {skipped} skipped, {failed} failed; {freed}{more}");
            table::print_freed_storage((self.system.has_ledgers()).then_some(&self.storage));
        }
        let left = self.planned + self.cancelled - (self.done + self.pending + self.skipped + self.failed);
        if left > 0 {
            let planned = count(self.planned, "planned action");
            eprintln!("interrupted: {left} of {planned} did not run; apply the plan again to continue");
        }
        if let Some(stop) = &self.stop {
            eprintln!("{stop}");
            return Exit::Stopped;
        }
        match (self.done, self.planned - self.done) {
            (_, 0) => Exit::Done,
            (0, n) if n == self.failed => Exit::Failed,
            _ => Exit::Partial,
        }
    }
}
