//! `confirm`: approves a scan that exceeded a safety limit, or resumes a target that an unplanned change has stopped.

use serde_json::{Value, json};
use trimtab_events::internal::count;
use trimtab_runtime::journal::{Entry, Journal, RecordKind};
use trimtab_state::internal::Stops;
use trimtab_state::scans::{Gate, Scans};
use uuid::Uuid;

use super::args::ConfirmArgs;
use super::table::printable;
use super::{Context, Exit};
use crate::error::Usage;
use crate::process::Process;
use crate::wiring;

pub(crate) async fn confirm(context: &Context, args: ConfirmArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.process_config()?;
    args.bus.apply(&mut config);
    let process = Process::open_store(config, wiring::StoreAccess::Shared).await?;
    let journal = process.open_forwarded_log("confirm")?;
    let exit = match process.scans.gate(args.scan).await? {
        Some(gate) => confirm_scan(&process.scans, &journal, &gate, &args.by).await,
        None => resume_target(Stops(&process.scans), &journal, args.scan, &args.by).await,
    };
    process.shut_down().await;
    exit
}

fn entry(id: Uuid, subject: &str, body: Value) -> Entry {
    Entry { kind: RecordKind::Confirm, id: id.to_string(), subject: subject.to_owned(), trace_id: String::new(), body }
}

async fn confirm_scan(scans: &Scans, journal: &Journal, stopped: &Gate, by: &str) -> anyhow::Result<Exit> {
    let scan = stopped.scan.id;
    journal.write(entry(scan, "", json!({ "scan": scan, "by": by, "why": stopped.stopped }))).await?;
    let gate = scans.confirm(stopped, by).await?;
    println!("Confirmed: {} of scan {scan} may be executed.", count(gate.proposed.acts, "action"));
    Ok(Exit::Done)
}

async fn resume_target(stops: Stops<'_>, journal: &Journal, id: Uuid, by: &str) -> anyhow::Result<Exit> {
    let reviewed = stops.through(id).await?;
    let Some(target) = reviewed.first().map(|stop| &stop.target) else {
        anyhow::bail!(
            "cannot confirm {id}: the store has no finished scan with this ID, and no such action has stopped a \
             target; check the ID with `trimtab status`, and --nats or --state-dir"
        );
    };
    if by.trim().is_empty() {
        anyhow::bail!(Usage("--by is empty; give the name for the audit log".to_owned()));
    }
    for stop in &reviewed {
        let body = json!({ "target": target, "by": by, "why": stop.found });
        journal.write(entry(stop.decision, &stop.subject, body)).await?;
    }
    stops.confirm(&reviewed).await?;
    for stop in &reviewed {
        println!("Confirmed for {}: {}.", printable(&stop.subject), printable(&stop.found));
    }
    if let Some(later) = stops.latest(target).await? {
        eprintln!("{}", printable(&later.to_string()));
        return Ok(Exit::Stopped);
    }
    println!(
        "Actions on target {} may start again. Apply the plan again, or wait for the next scan.",
        printable(target)
    );
    Ok(Exit::Done)
}
