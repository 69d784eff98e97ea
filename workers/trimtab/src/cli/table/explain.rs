//! Prints the reasons for each item of a plan, for `--explain`.

use anyhow::Context as _;
use trimtab_events::internal::FromJson;
use trimtab_events::{Holder, ImpliedReader, PlanItem, STORAGE, STORAGE_AFTER_TRIM, show_ledgers};
use trimtab_policy::internal::load::advice::Advice;
use trimtab_runtime::clock::{ago, timestamp};
use trimtab_runtime::internal::systems::{Profile, Storage};
use trimtab_scanner::plan::Spool;

use super::{Groups, ledger_size, print_text, printable};
use crate::cli::text::strip_code;
use crate::config::show_bytes;
use crate::terminal::layout::Width;

/// The maximum number of items in a truncated listing.
const LISTED: usize = 200;

pub(crate) fn print_explanations(
    spool: &mut Spool,
    now_ms: i64,
    truncate: bool,
    system: &Profile,
) -> anyhow::Result<()> {
    let (count, mut groups) = (spool.count(), Groups::default());
    if count > 0 {
        println!("\nReasons:");
    }
    for (index, line) in spool.lines().context("cannot read the plan's temporary file")?.enumerate() {
        let item = PlanItem::from_json(&line?)?;
        groups.add(&item);
        if !truncate || index < LISTED {
            print_explanation(&item, now_ms, system);
        } else if index == LISTED {
            println!("… and {} more; --explain NAME shows any of them", count - LISTED as u64);
        }
    }
    if truncate {
        groups.print(system);
    }
    Ok(())
}

pub(crate) fn print_explanation(item: &PlanItem, now_ms: i64, system: &Profile) {
    let print_point = |text: String| println!("{}", Width::of_stdout().wrap("  - ", &printable(&text)));
    print_text(&format!("{} {}", item.verdict, item.subject));
    if !item.ledgers.is_empty() {
        let noun = if item.ledgers.len() == 1 { "ledger" } else { "ledgers" };
        print_point(format!("{noun} {}, {}", show_ledgers(&item.ledgers), ledger_size(item.bytes, system)));
    } else if let Some(bytes) = item.reasons.iter().find_map(|reason| reason.inputs.get("size_bytes")) {
        print_point(format!("size: {}", bytes.parse().map_or("unknown".to_owned(), show_bytes)));
    }
    for reason in item.reasons.iter().filter(|reason| ![STORAGE, STORAGE_AFTER_TRIM].contains(&&*reason.rule)) {
        print_point(format!("{}: {}", reason.rule, strip_code(&reason.rule, &reason.says)));
        let script = Advice::of(std::slice::from_ref(reason)).map(|advice| advice.script());
        script.iter().flatten().for_each(|line| println!("    {}", printable(line)));
    }
    for expiry in item.decision.iter().flat_map(|decision| &decision.expire) {
        print_point(format!(
            "discards: the unacknowledged messages of subscription {:?} past the TTL",
            expiry.subscription
        ));
    }
    if let Some(next_step) = trimtab_policy::next_step(&item.subject, &item.reasons) {
        print_point(format!("next step: {next_step}"));
    }
    item.holder.iter().for_each(|holder| print_point(describe_holder(holder, now_ms, system)));
}

fn describe_holder(holder: &Holder, now_ms: i64, system: &Profile) -> String {
    let (name, position, size) = (printable(&holder.cursor), holder.position, show_bytes(holder.bytes));
    let held = match system.storage {
        Storage::Messages if ImpliedReader::parse(&name).is_some() => return format!("held by {name}, about {size}"),
        Storage::Messages => format!("consumer {name} at sequence {}, about {size}", position.entry),
        Storage::UnsizedLedgers => format!("subscriber {name} at message {}, size unknown,", position.entry),
        Storage::Ledgers => format!("cursor {name} in ledger {}, {size}", position.ledger),
    };
    match holder.since_ms {
        ..=0 => format!("held by {held} since an unknown time"),
        since_ms => format!("held by {held} since {} ({} ago)", timestamp(since_ms), ago(now_ms - since_ms)),
    }
}
