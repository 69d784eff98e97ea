//! `confirm`: approves a scan that exceeded a safety limit, or resumes a target that an unplanned change has stopped.

mod list;
mod obstacles;

use serde_json::{Value, json};
use trimtab_events::internal::count;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_state::internal::Stops;
use trimtab_state::internal::scans::{Confirmation, StopCause};
use uuid::Uuid;

pub(super) use self::list::list_actions;
use super::args::ConfirmArgs;
use super::table::printable;
use super::{Context, Exit};
use crate::error::Usage;
use crate::process::Process;
use crate::wiring;

pub(crate) async fn confirm(context: &Context, args: ConfirmArgs) -> anyhow::Result<Exit> {
    if args.by.trim().is_empty() {
        anyhow::bail!(Usage("--by is empty; give the name for the audit log".to_owned()));
    }
    let mut config = context.global.process_config()?;
    args.bus.apply(&mut config);
    let process = Process::open_store(config, wiring::StoreAccess::Shared).await?;
    let journal = process.open_forwarded_log("confirm")?;
    let exit = match process.scans.gate(args.scan).await? {
        // The id of a merged request leads to a copy of the gate.
        Some(gate) => confirm_scan(&process, &journal, gate.scan.id, &args.by).await,
        None => resume_target(Stops(&process.scans), &journal, args.scan, &args.by).await,
    };
    process.shut_down().await;
    exit
}

fn entry(id: Uuid, subject: &str, body: Value) -> Entry {
    Entry { kind: RecordKind::Confirm, id: id.to_string(), subject: subject.to_owned(), trace_id: String::new(), body }
}

fn unknown_id(id: Uuid) -> anyhow::Error {
    anyhow::anyhow!(
        "cannot confirm {id}: the store has no recent scan with this ID, and no such action has stopped a target; \
         check the ID with `trimtab status`, and --nats or --state-dir"
    )
}

async fn confirm_scan(process: &Process, journal: &Journal, scan: Uuid, by: &str) -> anyhow::Result<Exit> {
    let gate = process.scans.gate(scan).await?.ok_or_else(|| unknown_id(scan))?;
    if gate.stopped.is_none() {
        print_wrapped!("Scan {scan} was not stopped, so its actions need no confirmation.");
        return Ok(Exit::Done);
    }
    let confirmation = Confirmation::prepare(&process.scans, &gate).await?;
    journal.write(entry(scan, "", json!({ "scan": scan, "by": by, "why": gate.stopped }))).await?;
    process.scans.confirm(&gate, by).await?;
    let listed = confirmation.list.as_ref().map(|(_, actions)| actions.len() as u64);
    let review = confirmation.list.and_then(|(record, _)| record.review);
    let actions = count(listed.unwrap_or(gate.proposed.acts), "action");
    print_wrapped!("Confirmed: {actions} of scan {scan} may be executed.");
    if let Some(StopCause::Shrink { to, .. }) = review.as_ref().map(|review| review.cause) {
        print_wrapped!("max_shrink now compares later scans with the new count, {to}.");
    }
    if let Some(unlisted @ 1..) = review.as_ref().map(|review| review.unlisted) {
        print_wrapped!("Not covered: {}, which a later scan will list.", count(unlisted, "further action"));
    }
    let Some(target) = confirmation.target else { return Ok(Exit::Done) };
    let obstacles = obstacles::find_obstacles(process, &target).await;
    if !obstacles.is_empty() {
        eprintln!(
            "The approval is stored, but its actions cannot run yet:\n  - {}",
            Vec::from_iter(obstacles.iter().map(|one| printable(one))).join("\n  - ")
        );
        return Ok(Exit::Partial);
    }
    if review.is_some() {
        print_wrapped!(
            "A new scan runs those that are still due and not protected; `trimtab audit list` shows the outcomes."
        );
    }
    Ok(Exit::Done)
}

async fn resume_target(stops: Stops<'_>, journal: &Journal, id: Uuid, by: &str) -> anyhow::Result<Exit> {
    let reviewed = stops.through(id).await?;
    let target = &reviewed.first().ok_or_else(|| unknown_id(id))?.target;
    for stop in &reviewed {
        let body = json!({ "target": target, "by": by, "why": stop.found });
        journal.write(entry(stop.decision, &stop.subject, body)).await?;
    }
    stops.confirm(&reviewed).await?;
    for stop in &reviewed {
        print_wrapped!("Confirmed for {}: {}.", printable(&stop.subject), printable(&stop.found));
    }
    if let Some(later) = stops.latest(target).await? {
        eprintln!("{}", printable(&later.to_string()));
        return Ok(Exit::Stopped);
    }
    print_wrapped!(
        "Actions on target {} may start again. Apply the plan again, or wait for the next scan.",
        printable(target)
    );
    Ok(Exit::Done)
}
