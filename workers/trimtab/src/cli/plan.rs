//! `plan` and `snapshot`.

use std::io::BufWriter;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use trimtab_events::{Holder, ImpliedReader, PlanDocument, PlanItem, ScanRef, show_ledgers};
use trimtab_targets::Inventory;
use trimtab_targets::bookkeeper::{self, LedgerSnapshot};
use trimtab_targets::hedwig::HedwigSnapshot;
use trimtab_targets::pulsar::snapshot::{Snapshot, write};
use uuid::Uuid;

use super::args::{PlanArgs, SnapshotArgs};
use super::planning::PlanSession;
use super::table::{self, Groups};
use super::{Context, Exit, runtime};
use crate::config::{FullConfig, System, show_bytes};
use trimtab_runtime::clock::{Clock, ago, timestamp};
use trimtab_scanner::has_read_errors;
use trimtab_scanner::plan::{Backlogs, Planned, Spool};

/// `plan`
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
        Some(file) => from_file(&config, file, args.now.map(|now| now.0))?,
        None => {
            let journal =
                config.pulsar.ask_brokers.then(|| runtime::journal(&config, "plan", clock.clone())).transpose()?;
            (live.insert(runtime::live(&config, journal).await?).inventory.clone(), None)
        }
    };
    let now_ms = args.now.map(|now| now.0).or(taken_ms).unwrap_or_else(|| clock.now_ms());
    // Before anything else: a server that goes away in the middle costs what it had not told yet, not the whole plan.
    let identity = inventory.identity().await?;
    let PlanSession { planner, process } = PlanSession::open(&config, inventory, live.as_ref(), args.remember).await?;
    let (mut spool, mut groups) = (Spool::new()?, Groups::default());
    let scan = ScanRef { id: Uuid::now_v7(), fence: 0 };
    let mut each = |item: PlanItem| {
        groups.add(&item);
        spool.push(&item);
    };
    let result = process
        .while_store_answers(planner.plan_with_notes(scan, &scope, now_ms, args.explain.is_some(), &mut each))
        .await;
    let fingerprint = process.fingerprint.clone();
    process.finish().await;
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
    let failed = "writing the plan";
    if let Some(file) = &args.out {
        let out = std::fs::File::create(file).with_context(|| format!("writing the plan {}", file.display()))?;
        spool.write_document(&head, &mut BufWriter::new(&out)).context(failed)?;
        out.sync_all().with_context(|| format!("writing the plan {}", file.display()))?;
    }
    if context.json() {
        spool.write_document(&head, &mut BufWriter::new(std::io::stdout().lock())).context(failed)?;
    } else {
        print_plan(&head, &planned, &backlogs, &mut spool, &groups, &args, &config)?;
    }
    Ok(if has_read_errors(&planned.report, &accounting) || (args.detailed_exitcode && planned.report.unknown > 0) {
        Exit::Partial
    } else if args.detailed_exitcode && planned.report.proposed.acts > 0 {
        Exit::Changes
    } else {
        Exit::Done
    })
}

/// What a snapshot file holds, and when it was taken, if it says so.
pub(crate) fn from_file(
    config: &FullConfig,
    file: &Path,
    now_ms: Option<i64>,
) -> anyhow::Result<(Arc<dyn Inventory>, Option<i64>)> {
    Ok(match config.system {
        System::Hedwig => {
            let snapshot = HedwigSnapshot::open(file, runtime::hedwig_settings(config))?;
            let taken_ms = snapshot.header().taken_ms;
            (Arc::new(snapshot), taken_ms)
        }
        System::Bookkeeper => {
            let snapshot = LedgerSnapshot::open(file, runtime::ledger_options(config)?, now_ms)?
                .exclusive(config.exclusive_bookkeeper);
            let taken_ms = snapshot.header().taken_ms;
            (Arc::new(snapshot), taken_ms)
        }
        _ => {
            let snapshot = Snapshot::open(file, runtime::settings(config)?)?;
            let taken_ms = snapshot.header().taken_ms;
            (Arc::new(snapshot), taken_ms)
        }
    })
}

/// Topics that a plan for a person lists, the first ones.
const LISTED: usize = 200;

fn print_plan(
    document: &PlanDocument,
    planned: &Planned,
    backlogs: &Backlogs,
    spool: &mut Spool,
    groups: &Groups,
    args: &PlanArgs,
    config: &FullConfig,
) -> anyhow::Result<()> {
    let (head, system) = (&document.plan, config.system);
    if args.explain.is_some() {
        explain(spool, head.now_ms, args.explain.as_deref() == Some(""), system)?;
    } else if !groups.is_empty() {
        groups.print(system);
    } else if !planned.report.complete {
        println!("No action is proposed, but the scan is incomplete.");
    } else if backlogs.subscribers.count + backlogs.streams.count > 0 {
        println!("No action is proposed.");
    } else {
        println!("Nothing to reclaim.");
    }
    if args.explain.is_none() {
        groups.print_protected();
    }
    groups.print_purge_warning();
    table::print_backlogs(backlogs, system);
    document.notes.accounting.iter().for_each(|accounting| table::print_accounting(accounting, system));
    println!("\n{}", table::totals(&planned.report, system));
    if let Some(survey) = &planned.report.survey {
        println!("\n{}", table::survey(survey, planned.report.proposed.acts));
    }
    for problem in &planned.problems {
        eprintln!("incomplete: {problem}");
    }
    println!("Ages count from {}; {} metadata operations.", timestamp(head.now_ms), planned.report.operations);
    match (&args.out, &args.snapshot) {
        (Some(file), _) => println!("Saved. Carry it out with: {}", super::apply::command_line(file, config)?),
        (None, Some(_)) => println!(
            "Nothing was changed. Your own cluster: trimtab plan --from {}zk://HOST:2181   (reads metadata only; add --explain to see why topics are kept)",
            if system == System::Hedwig { "hedwig+" } else { "" }
        ),
        (None, None) => println!("Nothing was changed. Save it with -o FILE, carry it out with trimtab apply FILE."),
    }
    Ok(())
}

fn explain(spool: &mut Spool, now_ms: i64, cut: bool, system: System) -> anyhow::Result<()> {
    let count = spool.count();
    for (index, line) in spool.lines().context("reading the plan's temporary file")?.enumerate() {
        if cut && index == LISTED {
            println!("… and {} more; --output json shows all", count - LISTED as u64);
            break;
        }
        let item: PlanItem = serde_json::from_str(&line?)?;
        println!("{:<16} {}", item.verdict, item.subject);
        if !item.ledgers.is_empty() {
            println!(
                "                 ledgers {}, {}",
                show_ledgers(&item.ledgers),
                table::ledger_size(item.bytes, system)
            );
        }
        for reason in &item.reasons {
            println!("                 {}: {}", reason.rule, reason.says);
            if !reason.inputs.is_empty() {
                let inputs: Vec<String> = reason.inputs.iter().map(|(k, v)| format!("{k}={v}")).collect();
                println!("                 {}", inputs.join(" "));
            }
        }
        if let Some((_, next_step)) = trimtab_policy::not_evaluated(&item.reasons) {
            println!("                 next step: {next_step}");
        }
        if let Some(holder) = &item.holder {
            println!("                 {}", describe_holder(holder, now_ms, system));
        }
    }
    Ok(())
}

fn describe_holder(holder: &Holder, now_ms: i64, system: System) -> String {
    let (name, position, size) = (table::printable(&holder.cursor), holder.position, show_bytes(holder.bytes));
    let held = match system {
        System::JetStream if ImpliedReader::parse(&name).is_some() => return format!("held by {name}, about {size}"),
        System::JetStream => format!("consumer {name} at sequence {}, about {size}", position.entry),
        System::Hedwig => format!("subscriber {name} at message {}, size unknown,", position.entry),
        System::Pulsar | System::Bookkeeper => format!("cursor {name} at {position}, {size}"),
    };
    match holder.since_ms {
        ..=0 => format!("held by {held} since an unknown time"),
        since_ms => format!("held by {held} since {} ({} ago)", timestamp(since_ms), ago(now_ms - since_ms)),
    }
}

/// `snapshot`
pub(crate) async fn snapshot(context: &Context, args: SnapshotArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.config()?;
    args.source.apply(&mut config)?;
    if config.system == System::Bookkeeper {
        let (inventory, _) = runtime::ledger_inventory(&config).await?;
        let totals = bookkeeper::write(&inventory, &args.out, Clock::system().now_ms()).await?;
        let (lines, operations) = (totals.lines, inventory.operations());
        println!("{}: {lines} lines, {operations} metadata operations", args.out.display());
        return Ok(Exit::Done);
    }
    let live = runtime::pulsar(&config, None).await?;
    let totals = write(&live.inventory, &args.scope.scope(), &args.out, Clock::system().now_ms()).await?;
    println!(
        "{}: {} topics of {} namespaces in {} lines, {} metadata operations",
        args.out.display(),
        totals.topics,
        totals.shards,
        totals.lines,
        live.inventory.operations()
    );
    Ok(Exit::Done)
}
