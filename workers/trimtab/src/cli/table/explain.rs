//! Prints the reasons for each item of a plan, for `plan --explain`.

use anyhow::Context as _;
use trimtab_events::internal::FromJson;
use trimtab_events::{Holder, ImpliedReader, PlanItem, show_ledgers};
use trimtab_policy::internal::load::SHARED_CAUSE;
use trimtab_policy::internal::load::advice::Advice;
use trimtab_runtime::clock::{ago, timestamp};
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_scanner::plan::Spool;

use super::{ledger_size, printable};
use crate::cli::text::strip_code;
use crate::config::show_bytes;

/// The maximum number of items in a truncated listing.
const LISTED: usize = 200;

pub(crate) fn print_explanations(
    spool: &mut Spool,
    now_ms: i64,
    truncate: bool,
    system: &Profile,
) -> anyhow::Result<()> {
    let count = spool.count();
    if count > 0 {
        println!();
    }
    for (index, line) in spool.lines().context("cannot read the plan's temporary file")?.enumerate() {
        if truncate && index == LISTED {
            println!("… and {} more; --output json shows all", count - LISTED as u64);
            break;
        }
        let item = PlanItem::from_json(&line?)?;
        println!("{:<16} {}", item.verdict, item.subject);
        if !item.ledgers.is_empty() {
            println!(
                "                 {} {}, {}",
                if item.ledgers.len() == 1 { "ledger" } else { "ledgers" },
                show_ledgers(&item.ledgers),
                ledger_size(item.bytes, system)
            );
        }
        for reason in &item.reasons {
            println!("                 {}: {}", reason.rule, strip_code(&reason.rule, &reason.says));
            let inputs: Vec<_> =
                reason.inputs.iter().filter(|(k, _)| *k != SHARED_CAUSE).map(|(k, v)| format!("{k}={v}")).collect();
            if let Some(advice) = Advice::of(std::slice::from_ref(reason)) {
                advice.script().iter().for_each(|line| println!("                 {}", printable(line)));
            } else if !inputs.is_empty() {
                println!("                 {}", inputs.join(" "));
            }
        }
        if let Some(next_step) = trimtab_policy::next_step(&item.subject, &item.reasons) {
            println!("                 next step: {next_step}");
        }
        if let Some(holder) = &item.holder {
            println!("                 {}", describe_holder(holder, now_ms, system));
        }
    }
    Ok(())
}

fn describe_holder(holder: &Holder, now_ms: i64, system: &Profile) -> String {
    let (name, position, size) = (printable(&holder.cursor), holder.position, show_bytes(holder.bytes));
    let held = match system.storage {
        Storage::Messages if ImpliedReader::parse(&name).is_some() => return format!("held by {name}, about {size}"),
        Storage::Messages => format!("consumer {name} at sequence {}, about {size}", position.entry),
        Storage::UnsizedLedgers => format!("subscriber {name} at message {}, size unknown,", position.entry),
        Storage::Ledgers => format!("cursor {name} at {position}, {size}"),
    };
    match holder.since_ms {
        ..=0 => format!("held by {held} since an unknown time"),
        since_ms => format!("held by {held} since {} ({} ago)", timestamp(since_ms), ago(now_ms - since_ms)),
    }
}
