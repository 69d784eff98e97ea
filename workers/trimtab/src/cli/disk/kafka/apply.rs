//! `apply` for a plan of `disk free`: removes exactly the planned segments, if the broker's retention still would.

use serde_json::json;
use trimtab_events::internal::count;
use trimtab_events::{Reason, Status};
use trimtab_recovery::internal::{Access, Archive, Broker, Guard, Kept, Removal, Request, Revalidated};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_runtime::journal::JournalError;

use super::plan_file::FreePlan;
use super::protections::{Holds, Protections};
use super::records::{Change, LOG, Records};
use super::summary::Summary;
use super::{check_state_volume, open_broker, text, usage_unless_busy, view};
use crate::api::execution::Approval;
use crate::cli::apply::Reviewer;
use crate::cli::args::ApplyArgs;
use crate::cli::progress::ApplyProgress;
use crate::cli::table::printable;
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::wiring::StoreAccess;

pub(crate) async fn apply(
    context: &Context,
    args: &ApplyArgs,
    plan: &FreePlan,
    reviewer: Reviewer<'_>,
) -> anyhow::Result<Exit> {
    let mut config = context.global.kafka_config()?;
    args.caps.apply(&mut config)?;
    config.override_bus(args.nats.as_deref());
    check_plan(plan, &config)?;
    let excess = plan.excess(&config.caps, Clock::system().now_ms());
    if !context.json() && reviewer.must_review(excess.as_ref()) {
        view::print_plan(plan, excess.as_ref());
        text::warn_of_exposure(&plan.selection.exposed);
        println!();
    }
    let Some(approval) = reviewer.approve(excess).await? else { return Ok(Exit::Stopped) };
    // The plan can have expired while the operator read it.
    check_plan(plan, &config)?;
    let broker = open_broker(&plan.log_dirs, Some(&plan.properties), Access::Locked)?;
    if (broker.cluster_id(), broker.node_id()) != (&plan.cluster_id, &plan.broker) {
        let (planned, found) = (format!("{} of cluster {}", plan.broker, plan.cluster_id), broker.node_id());
        let cluster = broker.cluster_id();
        anyhow::bail!(Usage(format!(
            "the plan is for broker {planned}, but this is {found} of {cluster}; apply it there"
        )));
    }
    broker.warnings().iter().for_each(|warning| eprintln!("warning: {}", printable(warning)));
    check_state_volume(&config, &broker)?;
    let protections = Protections::open(context, config, StoreAccess::Shared, &plan.exclude).await?;
    let result = remove_all(context, plan, &broker, &protections, &approval).await;
    protections.process.shut_down().await;
    result
}

fn check_plan(plan: &FreePlan, config: &ProcessConfig) -> Result<(), Usage> {
    if Clock::system().now_ms() > plan.expires_ms {
        let expired = timestamp(plan.expires_ms);
        return Err(Usage(format!("the plan expired at {expired}; create a new one with `trimtab disk free`")));
    }
    if plan.nats_store && config.nats.url.is_none() {
        let why = "the plan was made with the protections stored on NATS; give the same --nats or --config as to `trimtab disk free`";
        return Err(Usage(why.to_owned()));
    }
    Ok(())
}

async fn remove_all(
    context: &Context,
    plan: &FreePlan,
    broker: &Broker,
    protections: &Protections,
    approval: &Approval,
) -> anyhow::Result<Exit> {
    let removals = &plan.selection.removals;
    if let Some(directory) = &plan.state_dir {
        protections.process.require_protections_of(directory).await?;
    }
    let holds = protections.read().await?;
    let verdict = if plan.move_to.is_some() { "move-segments" } else { "delete-segments" };
    let records = Records { journal: protections.process.open_forwarded_log(LOG)?, broker, run: plan.id, verdict };
    records.conclude_interrupted().await?;
    let progress = ApplyProgress::new(removals.len() as u64);
    let mut run =
        Run { context, progress, plan, broker, protections, holds, records, archive: None, changes: Vec::new() };
    if !removals.is_empty() {
        let archive = plan.archive().map(|path| Archive::create(broker, &path, removals));
        run.archive = archive.transpose().map_err(usage_unless_busy)?;
        run.records.approve(removals.len(), plan.bytes(), approval).await?;
    }
    let removed = run.remove_planned().await;
    run.finish(removed).await
}

struct Run<'a> {
    context: &'a Context,
    progress: ApplyProgress,
    plan: &'a FreePlan,
    broker: &'a Broker,
    protections: &'a Protections,
    holds: Holds,
    records: Records<'a>,
    archive: Option<Archive>,
    changes: Vec<Change>,
}

impl Run<'_> {
    fn request<'a>(&'a self, guard: &'a Guard<'a>) -> Request<'a> {
        Request { now_ms: Clock::system().now_ms(), overrides: &self.plan.overrides, guard }
    }

    /// Fails only if the protections cannot be read or the audit log cannot be written.
    async fn remove_planned(&mut self) -> anyhow::Result<()> {
        for removal in self.plan.selection.removals.iter().take_while(|_| !self.context.stop.is_cancelled()) {
            self.remove(removal).await?;
        }
        Ok(())
    }

    async fn remove(&mut self, removal: &Removal) -> anyhow::Result<()> {
        self.protections.refresh(&mut self.holds).await?;
        let (mut change, mut refreshed) = (Change::of(removal), Ok(()));
        let revalidated =
            self.broker.revalidate(removal, self.request(&|topic, partition| self.holds.look_up(topic, partition)));
        match revalidated {
            Ok(None) => {
                change.end_with(Status::Done, Kept::new("gone", "the segments were removed earlier"));
                return self.report(change);
            }
            Ok(Some(due)) => {
                self.intend(due.remaining(), &change).await?;
                // Revalidation can take minutes, in which a protection may have been added.
                refreshed = self.protections.refresh(&mut self.holds).await;
                match &refreshed {
                    Ok(()) => self.execute(&due, &mut change),
                    Err(error) => change.end_with(Status::Skipped, Kept::new(Kept::UNKNOWN, error.to_string())),
                }
            }
            Err(kept) => change.end_with(Status::Skipped, kept),
        }
        let concluded = self.records.conclude(&change, Some(change.bytes)).await;
        self.report(change)?;
        concluded?;
        refreshed
    }

    async fn intend(&self, removal: &Removal, change: &Change) -> Result<u64, JournalError> {
        let given = self.plan.overrides.get(&removal.topic);
        let evidence = json!({ "removal": removal, "move_to": self.plan.archive(), "override": given });
        self.records.intend(change, removal.bytes(), self.describe(removal), evidence).await
    }

    fn execute(&self, due: &Revalidated<'_>, change: &mut Change) {
        let (removal, mut removed) = (due.remaining(), 0);
        if let Err(kept) = self.holds.look_up(&removal.topic, removal.partition) {
            change.end_with(Status::Skipped, kept);
        } else if let Err(error) = due.execute(self.archive.as_ref(), &mut removed) {
            change.end_with(Status::Failed, Kept::new("error", error.to_string()));
        }
        change.count(&removal.segments[..removed]);
    }

    fn report(&mut self, change: Change) -> anyhow::Result<()> {
        self.progress.advance(1);
        change.print(self.context.json(), "freed")?;
        self.changes.push(change);
        Ok(())
    }

    async fn finish(mut self, removed: anyhow::Result<()>) -> anyhow::Result<Exit> {
        // More can have expired or been protected since the plan.
        let refreshed = self.protections.refresh(&mut self.holds).await;
        let exposed = self.broker.find_exposed(self.request(&|topic, partition| self.holds.look_up(topic, partition)));
        drop(self.progress);
        Summary { changes: self.changes, exposed, removed, refreshed }.report(self.context, self.plan, self.broker)
    }

    fn describe(&self, removal: &Removal) -> Reason {
        let (segments, path) = (count(removal.segments.len(), "segment"), removal.log_dir.join(&removal.directory));
        let why = match removal.first_kept {
            None => "the broker has scheduled the directory for deletion".to_owned(),
            Some(kept) => {
                let source = if self.plan.overrides.contains_key(&removal.topic) { "the operator's" } else { "the" };
                let limits = text::limits(removal.retention_ms, removal.retention_bytes);
                format!("the offsets below {kept} are past {source} retention ({limits}) or the log start")
            }
        };
        let says = format!("{segments} in {} on broker {}: {why}", path.display(), self.broker.node_id());
        Reason { rule: "retention".into(), says, inputs: Default::default() }
    }
}
