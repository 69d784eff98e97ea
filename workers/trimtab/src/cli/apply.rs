//! `apply`: executes a saved plan.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use futures::StreamExt;
use tracing::Instrument;
use trimtab_events::internal::{count, show_freed};
use trimtab_events::{Decision, Outcome, PlanDocument, Status, StorageTotals, show_ledgers};
use trimtab_executor::Executor;
use trimtab_executor::apply::{execute, plan_span};
use trimtab_executor::internal::is_stop;
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::sign::{Signer, Trusted};
use trimtab_runtime::worker::{Failure, Publisher};
use trimtab_scanner::plan::exceeded_limit;
use trimtab_target_api::internal::last_check::CANCELLED;
use trimtab_target_api::internal::{is_address, is_recorded_cluster};

use super::args::ApplyArgs;
use super::deployment::watch_start_up;
use super::text::{other_cluster, strip_code};
use super::{Context, Exit, table};
use crate::config::{ProcessConfig, RunMode, System, show_bytes};
use crate::error::{Usage, unless_stopped};
use crate::process::Process;
use crate::wiring;

pub(crate) async fn apply(context: &Context, args: ApplyArgs) -> anyhow::Result<Exit> {
    let watchdog = watch_start_up(&context.stop, Exit::Partial, None);
    let PlanDocument { notes, plan } = super::plan::read_plan(&args.plan)?;
    let mut config = context.global.config_of(&plan.target)?;
    args.source.apply(&mut config)?;
    args.caps.apply(&mut config)?;
    config.override_bus(args.nats.as_deref());
    // Naming a reviewed plan enables actions.
    config.mode = RunMode::Apply;
    let clock = Clock::system();
    config.select_orphans_if_named(&plan.target);
    if clock.now_ms() > plan.expires_ms {
        anyhow::bail!(Usage(format!(
            "the plan expired at {}; create a new one with `trimtab plan`",
            timestamp(plan.expires_ms)
        )));
    }
    if plan.target != config.target() {
        anyhow::bail!(Usage(format!(
            "the plan is for target {:?}, but this command uses {:?}; give the --from and --config that the plan \
             was made with",
            plan.target,
            config.target()
        )));
    }
    let decisions: Vec<_> = plan.items.iter().filter_map(|item| item.decision.clone()).collect();
    let Some(first) = decisions.first() else {
        println!("The plan has no actions to execute.");
        return Ok(Exit::Done);
    };
    let scan = first.scan;
    if notes.nats_store && config.nats.url.is_none() {
        let why = "was made with the protections stored on NATS; give the same --nats or --config as to `trimtab plan`";
        anyhow::bail!(Usage(format!("{} {why}", args.plan.display())));
    }
    let journal = wiring::open_audit_log(&config, "executor", clock.clone())?;
    let live = unless_stopped(&context.stop, wiring::connect_target(&config, Some(journal.clone()))).await?;
    let identity = live.inventory.identity().await?;
    let recorded = plan.cluster.strip_prefix("snapshot of ").unwrap_or(&plan.cluster);
    if !is_recorded_cluster(live.inventory.as_ref(), &identity, recorded, &notes.fingerprint).await? {
        anyhow::bail!(Usage(format!(
            "the plan is for cluster {:?}, but this is {}; nothing was changed; check --from",
            plan.cluster,
            other_cluster(recorded, &identity)
        )));
    }
    if !is_address(recorded)
        && !notes.fingerprint.is_empty()
        && !live.inventory.has_fingerprint(&notes.fingerprint).await?
    {
        let why = "is for another cluster, or its streams were recreated; nothing was changed; check --from, or \
                   create a new plan";
        anyhow::bail!(Usage(format!("{} {why}", args.plan.display())));
    }
    notes.warnings.iter().for_each(crate::terminal::warn);
    if let Some(why) = exceeded_limit(&plan, &notes, plan.totals.proposed, scan, &config.caps) {
        eprintln!("{}", super::describe_exceeded_limit(&why));
        return Ok(Exit::Stopped);
    }
    if !context.json() && decisions.iter().any(|decision| table::purges_stream(decision.verdict, &decision.subject)) {
        println!("{}\n", table::REMOTE_COPIES);
    }
    let opened = Process::open_store(config, wiring::StoreAccess::Exclusive).await;
    let mut process = opened.context("cannot read the protections, so no action runs")?;
    process.stop = context.stop.child_token();
    process.exclusions = plan.scope.exclude;
    let exit = async {
        if let Some(directory) = &notes.state_dir {
            process.require_protections_of(Path::new(directory)).await?;
        }
        process.select_cluster(live.inventory.as_ref(), true).await?;
        if process.config.has_shared_store() {
            process.lease_quotas(&live, "apply", true).await?;
        }
        let out = process.publisher().delivering_to(Arc::new(process.build_audit(
            journal.clone(),
            false,
            Trusted::default(),
        )?));
        let executor = process.build_executor(&live, journal, Trusted::default(), Signer::ephemeral(), &out).await?;
        executor.reopen_unfinished(scan.id).await?;
        drop(watchdog);
        let actions = execute_plan(context, &process.config, &executor, &out, &decisions);
        process.while_store_answers(actions.instrument(plan_span(scan.id))).await?
    }
    .await;
    process.shut_down().await;
    exit
}

async fn execute_plan(
    context: &Context,
    config: &ProcessConfig,
    executor: &Executor,
    out: &Publisher,
    decisions: &[Decision],
) -> anyhow::Result<Exit> {
    let started = decisions.iter().take_while(|_| !context.stop.is_cancelled());
    let results = started.map(|decision| async move { (decision, execute(executor, decision, out).await) });
    let mut results = futures::stream::iter(results).buffer_unordered(config.limits.acts_at_once.max(1));
    let mut totals = Totals { system: config.system, planned: decisions.len() as u64, ..Totals::default() };
    while let Some((decision, result)) = results.next().await {
        match result {
            Ok(outcome) => totals.record(context.json(), &outcome)?,
            Err(Failure::Later { .. }) => {}
            Err(e) => {
                totals.failed += 1;
                // The action may have run without being verified.
                totals.storage.merge(&StorageTotals::unknown());
                eprintln!("failed   {}: {e}", decision.subject);
            }
        }
    }
    Ok(totals.finish(context.json()))
}

/// The totals of the outcomes so far.
#[derive(Default)]
struct Totals {
    system: System,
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
    fn record(&mut self, json: bool, outcome: &Outcome) -> anyhow::Result<()> {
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
            println!("{}", serde_json::to_string(outcome)?);
            return Ok(());
        }
        let mut why: Vec<&str> =
            outcome.explanations().map(|reason| strip_code(outcome.status.name(), &reason.says)).collect();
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
        Ok(())
    }

    /// Prints the totals and returns the exit code.
    fn finish(&self, json: bool) -> Exit {
        if !json {
            let (done, pending, skipped, failed) = (self.done, self.pending, self.skipped, self.failed);
            let freed = table::describe_freed(self.ledgers, self.bytes, done + pending + failed > 0, self.system);
            let is_lower_bound = self.system == System::Pulsar && self.ledgers > 0 && !self.storage.logical.complete;
            let more = if is_lower_bound { ", not counting unknown sizes" } else { "" };
            println!("\n{done} done, {pending} pending, {skipped} skipped, {failed} failed; {freed}{more}");
            table::print_freed_storage((self.system != System::JetStream).then_some(&self.storage));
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
