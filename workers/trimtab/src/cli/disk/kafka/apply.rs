//! `apply` for a plan of `disk free`: removes exactly the planned segments, if the broker's retention still would.

use serde_json::json;
use trimtab_events::internal::count;
use trimtab_events::{Reason, Status};
use trimtab_recovery::internal::{Access, Archive, Broker, Guard, Kept, Removal, Request, Revalidated};
use trimtab_runtime::clock::{Clock, timestamp};

use super::plan_file::FreePlan;
use super::protections::Protections;
use super::records::{Change, LOG, Records};
use super::{check_state_volume, open_broker, text, usage_unless_busy};
use crate::cli::args::ApplyArgs;
use crate::cli::table::{printable, size};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::{LimitExceeded, Usage};
use crate::wiring::StoreAccess;

pub(crate) async fn apply(context: &Context, args: &ApplyArgs, plan: &FreePlan) -> anyhow::Result<Exit> {
    let mut config = context.global.kafka_config()?;
    args.caps.apply(&mut config)?;
    config.override_bus(args.nats.as_deref());
    if plan.selection.removals.is_empty() {
        println!("The plan has no actions to execute.");
        text::warn_of_exposure(&plan.selection.exposed);
        return Ok(Exit::Done);
    }
    check_plan(plan, &config)?;
    if let Some(why) = plan.exceeded_limit(&config.caps, Clock::system().now_ms()) {
        eprintln!("{}", LimitExceeded(why));
        return Ok(Exit::Stopped);
    }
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
    let result = remove_all(context, plan, &broker, &protections).await;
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
) -> anyhow::Result<Exit> {
    let removals = &plan.selection.removals;
    if let Some(directory) = &plan.state_dir {
        protections.process.require_protections_of(directory).await?;
    }
    drop(protections.read().await?);
    let verdict = if plan.move_to.is_some() { "move-segments" } else { "delete-segments" };
    let records = Records { journal: protections.process.open_forwarded_log(LOG)?, broker, run: plan.id, verdict };
    records.conclude_interrupted().await?;
    let archive =
        plan.archive().map(|path| Archive::create(broker, &path, removals)).transpose().map_err(usage_unless_busy)?;
    records.approve(removals.len(), plan.bytes()).await?;
    let run = Run { plan, broker, protections, records, archive };
    let mut changes = Vec::new();
    for removal in removals.iter().take_while(|_| !context.stop.is_cancelled()) {
        let change = run.remove(removal).await?;
        change.print(context.json(), "freed")?;
        changes.push(change);
    }
    let [done, skipped, failed] = [Status::Done, Status::Skipped, Status::Failed]
        .map(|status| changes.iter().filter(|change| change.status == status).count());
    // More can have expired or been protected since the plan.
    let holds = protections.read().await?;
    let exposed = broker.find_exposed(run.request(&|topic, partition| holds.look_up(topic, partition)));
    if !context.json() {
        println!(
            "\n{done} done, {skipped} skipped, {failed} failed; {} freed",
            size(changes.iter().map(|change| change.bytes).sum())
        );
        println!("{}", text::free_space(broker));
        print_next_steps(context, plan, done > 0, !exposed.is_empty());
    }
    text::warn_of_exposure(&exposed);
    if changes.len() < removals.len() {
        let (left, planned) = (removals.len() - changes.len(), count(removals.len(), "planned action"));
        eprintln!("interrupted: {left} of {planned} did not run; apply the plan again to continue");
    }
    Ok(match () {
        () if done == removals.len() => Exit::Done,
        () if failed == removals.len() => Exit::Failed,
        () => Exit::Partial,
    })
}

fn print_next_steps(context: &Context, plan: &FreePlan, has_freed: bool, is_exposed: bool) {
    if let Some(archive) = plan.archive() {
        let (archive, flags) = (text::quoted(&archive), text::store_flags(context));
        println!(
            "The segments are in {archive}. Until the broker starts, `trimtab disk restore {archive}{flags}` can \
             bring them back."
        );
    }
    if has_freed {
        let lead = if is_exposed { "First save the protected data that the warning names. Then" } else { "Next," };
        println!(
            "{lead} start the broker; `trimtab recover --properties {}` speeds that up. A replica needs room for all that \
             it has missed, so compare its size with the leader's first.",
            text::quoted(&plan.properties)
        );
    }
}

struct Run<'a> {
    plan: &'a FreePlan,
    broker: &'a Broker,
    protections: &'a Protections,
    records: Records<'a>,
    archive: Option<Archive>,
}

impl Run<'_> {
    fn request<'a>(&'a self, guard: &'a Guard<'a>) -> Request<'a> {
        Request { now_ms: Clock::system().now_ms(), overrides: &self.plan.overrides, guard }
    }

    /// Fails only if the protections cannot be read or the audit log cannot be written.
    async fn remove(&self, removal: &Removal) -> anyhow::Result<Change> {
        let (mut change, holds) = (Change::of(removal), self.protections.read().await?);
        let revalidated =
            self.broker.revalidate(removal, self.request(&|topic, partition| holds.look_up(topic, partition)));
        match revalidated {
            Ok(None) => {
                change.end_with(Status::Done, Kept::new("gone", "the segments were removed earlier"));
                return Ok(change);
            }
            Ok(Some(due)) => self.execute(removal, &due, &mut change).await?,
            Err(kept) => change.end_with(Status::Skipped, kept),
        }
        self.records.conclude(&change, Some(change.bytes)).await?;
        Ok(change)
    }

    async fn execute(&self, removal: &Removal, due: &Revalidated<'_>, change: &mut Change) -> anyhow::Result<()> {
        let remaining = Removal { segments: due.segments().to_vec(), ..removal.clone() };
        let evidence = json!({ "removal": remaining, "move_to": self.plan.archive(), "override": self.plan.overrides.get(&removal.topic) });
        self.records.intend(change, remaining.bytes(), self.describe(&remaining), evidence).await?;
        // Revalidation can take minutes, in which a protection may have been added.
        if let Err(kept) = self.protections.read().await?.look_up(&removal.topic, removal.partition) {
            change.end_with(Status::Skipped, kept);
            return Ok(());
        }
        let mut removed = 0;
        if let Err(error) = due.execute(self.archive.as_ref(), &mut removed) {
            change.end_with(Status::Failed, Kept::new("error", error.to_string()));
        }
        change.count(&remaining.segments[..removed]);
        Ok(())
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
