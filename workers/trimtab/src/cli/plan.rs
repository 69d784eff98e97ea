//! `plan`: scans a cluster or a snapshot, and prints or saves the proposed actions.

use std::io::BufWriter;
use std::sync::Arc;

use anyhow::Context as _;
use trimtab_events::{Accounting, PlanDocument, PlanItem, ScanRef, StorageTotals};
use trimtab_runtime::clock::{Clock, timestamp};
use trimtab_scanner::has_read_errors;
use trimtab_scanner::plan::{Backlogs, PlanSummary, Spool};
use trimtab_state::scans::check_caps;
use trimtab_targets::Inventory;
use uuid::Uuid;

use super::args::PlanArgs;
use super::planning::PlanSession;
use super::progress::PlanProgress;
use super::snapshot::open_snapshot;
use super::table::{self, Groups};
use super::text::count;
use super::{Context, Exit, runtime};
use crate::config::{FullConfig, System};

pub(crate) async fn plan(context: &Context, args: PlanArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    args.source.apply(&mut config)?;
    config.nats.url = args.nats.clone().or(config.nats.url.take());
    if let Some(file) = &args.snapshot {
        super::detect::detect_snapshot(&mut config, file)?;
    }
    config.check()?;
    let mut scope = args.scope.scope();
    if let Some(topic) = args.explain.as_deref().filter(|topic| !topic.is_empty()) {
        scope.topic = Some(topic.to_owned());
    }
    let clock = Clock::system();
    let mut live = None;
    let (inventory, taken_ms): (Arc<dyn Inventory>, Option<i64>) = match &args.snapshot {
        Some(file) => open_snapshot(&config, file, args.now.map(|now| now.0))?,
        None => {
            let journal = config
                .pulsar
                .ask_brokers
                .then(|| runtime::open_audit_log(&config, "plan", clock.clone()))
                .transpose()?;
            (live.insert(runtime::connect_target(&config, journal).await?).inventory.clone(), None)
        }
    };
    let now_ms = args.now.map(|now| now.0).or(taken_ms).unwrap_or_else(|| clock.now_ms());
    // Read first, so that losing the server during the scan loses only the unread shards and not the whole plan.
    let identity = inventory.identity().await?;
    let PlanSession { mut planner, process } =
        PlanSession::open(&config, inventory, live.as_ref(), args.remember).await?;
    let progress = PlanProgress::attach(&mut planner, config.system);
    let (mut spool, mut groups) = (Spool::new()?, Groups::default());
    let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
    let mut each = |item: PlanItem| {
        groups.add(&item);
        spool.push(&item);
    };
    let planning = planner.plan_with_notes(scan, &scope, now_ms, args.explain.is_some(), &mut each);
    let result = progress.show_during(process.while_store_answers(planning)).await;
    let fingerprint = process.fingerprint.clone();
    process.shut_down().await;
    let (planned, mut notes, backlogs) = result??;
    notes.nats_store = config.nats.url.is_some();
    if let Some(directory) = config.state_dir().ok().filter(|_| args.out.is_some() && !notes.nats_store) {
        notes.state_dir = Some(std::path::absolute(directory)?.display().to_string());
    }
    if runtime::unique_identity(&config, &fingerprint).is_none() {
        notes.fingerprint = fingerprint;
    }
    let accounting = notes.accounting.clone().unwrap_or_default();
    let head = PlanDocument { notes, plan: planner.head(identity, scope, now_ms, &planned) };
    super::print_warnings(&head.notes.warnings);
    let failed = "cannot write the plan";
    if let Some(file) = &args.out {
        let out = std::fs::File::create(file).with_context(|| format!("cannot write the plan {}", file.display()))?;
        spool.write_document(&head, &mut BufWriter::new(&out)).context(failed)?;
        out.sync_all().with_context(|| format!("cannot write the plan {}", file.display()))?;
    }
    if context.json() {
        spool.write_document(&head, &mut BufWriter::new(std::io::stdout().lock())).context(failed)?;
    } else {
        let findings = Findings {
            planned: &planned,
            groups: &groups,
            backlogs: &backlogs,
            accounting: &accounting,
            storage: head.notes.storage,
        };
        print_plan(&findings, &mut spool, now_ms, &args, &config)?;
    }
    Ok(if has_read_errors(&planned.report, &accounting) || (args.detailed_exitcode && planned.report.unknown > 0) {
        Exit::Partial
    } else if args.detailed_exitcode && planned.report.proposed.acts > 0 {
        Exit::Changes
    } else {
        Exit::Done
    })
}

/// The parts of a scan that `plan` and a dry run both print.
pub(super) struct Findings<'a> {
    pub(super) planned: &'a PlanSummary,
    pub(super) groups: &'a Groups,
    pub(super) backlogs: &'a Backlogs,
    pub(super) accounting: &'a Accounting,
    pub(super) storage: Option<StorageTotals>,
}

impl Findings<'_> {
    /// Prints the first paragraph of the output.
    pub(super) fn print_result(&self, config: &FullConfig) {
        let has_findings = !self.groups.is_empty() || self.backlogs.subscribers.count + self.backlogs.streams.count > 0;
        let over_limit = self.exceeded_limit(config).is_some();
        println!("{}", table::headline(&self.planned.report, has_findings, over_limit, config.system));
        table::print_planned_storage(self.storage.as_ref());
    }

    pub(super) fn print_groups(&self, system: System) {
        self.groups.print(system);
        self.groups.print_protected();
    }

    pub(super) fn print_totals(&self, system: System) {
        let report = &self.planned.report;
        self.groups.print_purge_warning();
        table::print_backlogs(self.backlogs, system);
        table::print_accounting(self.accounting, system);
        println!("\n{}", table::totals(report, system));
        if let Some(survey) = &report.survey {
            println!("\n{}", table::survey(survey, report.proposed.acts));
        }
    }

    /// Starts the last paragraph, which gives the next steps.
    pub(super) fn print_limit_warning(&self, config: &FullConfig) {
        println!();
        if let Some(why) = self.exceeded_limit(config) {
            println!("A safety limit would stop this plan: {why}.");
        }
    }

    /// The check that `apply` makes, with the configured limits. It only informs here.
    fn exceeded_limit(&self, config: &FullConfig) -> Option<String> {
        check_caps(&self.planned.report, self.planned.user_topics, None, &config.caps)
    }
}

fn print_plan(
    findings: &Findings,
    spool: &mut Spool,
    now_ms: i64,
    args: &PlanArgs,
    config: &FullConfig,
) -> anyhow::Result<()> {
    let (planned, system) = (findings.planned, config.system);
    findings.print_result(config);
    match &args.explain {
        Some(topic) => table::print_explanations(spool, now_ms, topic.is_empty(), system)?,
        None => findings.print_groups(system),
    }
    findings.print_totals(system);
    for problem in &planned.problems {
        eprintln!("incomplete: {problem}");
    }
    let operations = count(planned.report.operations, "metadata operation");
    println!("Ages are relative to {}; the scan took {operations}.", timestamp(now_ms));
    findings.print_limit_warning(config);
    match (&args.out, &args.snapshot) {
        (Some(file), _) => println!("Saved the plan. To execute it: {}", super::apply::command_line(file, config)?),
        (None, Some(_)) => {
            let scheme = if system == System::Hedwig { "hedwig+zk" } else { "zk" };
            println!(
                "Nothing was changed.{}",
                if args.explain.is_none() { " To see the reasons, add --explain." } else { "" }
            );
            println!("To plan on a live cluster (reads metadata only): trimtab plan --from {scheme}://HOST:2181");
        }
        (None, None) if findings.groups.has_actions() => {
            println!("Nothing was changed. Save the plan with -o FILE, then execute it with `trimtab apply FILE`.");
        }
        (None, None) if args.explain.is_none() => println!("Nothing was changed. To see the reasons, add --explain."),
        (None, None) => println!("Nothing was changed."),
    }
    Ok(())
}
