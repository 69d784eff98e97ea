//! `confirm --list`: shows the actions that confirming a scan approves.

use serde_json::json;
use trimtab_events::internal::count;
use trimtab_state::internal::scans::{Confirmation, ListedAction};
use trimtab_state::scans::Scans;

use super::unknown_id;
use crate::cli::args::ConfirmListArgs;
use crate::cli::table::{self, printable};
use crate::cli::{Context, Exit};
use crate::wiring;

pub(crate) async fn list_actions(context: &Context, args: ConfirmListArgs) -> anyhow::Result<Exit> {
    let mut config = context.global.process_config()?;
    args.bus.apply(&mut config);
    let backends = wiring::open_store_only(&config, &wiring::instance_name(), wiring::StoreAccess::ReadOnly).await?;
    let scans = Scans::new(backends.store.clone());
    let gate = scans.gate(args.scan).await?.ok_or_else(|| unknown_id(args.scan))?;
    let id = gate.scan.id;
    let Some(why) = &gate.stopped else { anyhow::bail!("scan {id} was not stopped, so it has nothing to confirm") };
    let Some((record, actions)) = Confirmation::prepare(&scans, &gate).await?.list else {
        anyhow::bail!("scan {id} has no list of actions to approve; review them with `trimtab plan`");
    };
    let unlisted = record.review.map_or(0, |review| review.unlisted);
    if context.json() {
        let row = |one: &ListedAction| json!({ "subject": one.subject, "verdict": one.verdict, "bytes": one.known_bytes(), "extent": one.extent() });
        let actions: Vec<_> = actions.iter().map(row).collect();
        let list =
            json!({ "scan": id, "target": record.target, "stopped": why, "actions": actions, "unlisted": unlisted });
        println!("{list}");
        return Ok(Exit::Done);
    }
    print_wrapped!(
        "{}\n",
        printable(&format!("Scan {id} of target {} ({}) was stopped: {why}.", record.target, record.scope))
    );
    if actions.is_empty() {
        print_wrapped!("The scan lists no action.");
    } else {
        let mut rows = table::table(&["ACTION", "RESOURCE", "SIZE", "EXTENT"], &[2]);
        let row = |one: &ListedAction| [one.verdict.to_string(), one.subject.clone(), one.size(), one.extent()];
        rows.add_rows(actions.iter().map(row));
        table::print(&rows);
    }
    if unlisted > 0 {
        print_wrapped!("Not covered: {}, which a later scan will list.", count(unlisted, "further action"));
    }
    match &gate.confirmed_by {
        Some(by) => print_wrapped!("\n{} has confirmed the scan.", printable(by)),
        None => print_wrapped!("\nTo approve the scan, repeat this command with --by NAME instead of --list."),
    }
    Ok(Exit::Done)
}
