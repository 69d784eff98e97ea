//! `disk --tiered`: reports the objects in tiered storage that no topic references.

use trimtab_events::internal::count;
use trimtab_runtime::internal::systems::PULSAR;
use trimtab_targets::pulsar::internal::{BucketReport, ObjectTotal, TieredReport, scan_tiered_storage};

use crate::cli::table::{print, printable, size, table};
use crate::cli::{Context, Exit};
use crate::config::ProcessConfig;
use crate::error::Usage;
use crate::wiring::connect_admin;

pub(super) async fn report(
    context: &Context,
    config: &ProcessConfig,
    namespaces: &[String],
    top: usize,
) -> anyhow::Result<Exit> {
    if config.system.cluster() != PULSAR {
        anyhow::bail!(Usage("--tiered needs a Pulsar cluster; give --from with a broker's URL or zk://".to_owned()));
    }
    let (admin, store) = connect_admin(config).await?;
    let report = scan_tiered_storage(&admin, store.as_deref(), namespaces, top).await?;
    if context.json() {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        print_report(&report);
    }
    report.problems.iter().for_each(|problem| eprintln!("warning: {}", printable(problem)));
    Ok(if report.complete { Exit::Done } else { Exit::Partial })
}

fn print_report(report: &TieredReport) {
    report.buckets.iter().for_each(print_bucket);
    if !report.complete {
        print_wrapped!("The report is incomplete; see the warnings.");
    } else if report.buckets.is_empty() {
        print_wrapped!("No selected namespace has an offloader, so no bucket was scanned.");
    }
    if report.buckets.iter().any(|bucket| bucket.leftover.objects > 0) {
        print_wrapped!(
            "trimtab deletes no object. Before you delete one, find it again a day later, and make sure that the \
             metadata was not restored and that no other cluster of this name uses the bucket."
        );
    }
}

fn describe(total: &ObjectTotal) -> String {
    let bound = if total.size.complete { "" } else { "at least " };
    let bytes = total.size.bytes.map_or_else(|| "size unknown".to_owned(), |bytes| format!("{bound}{}", size(bytes)));
    format!("{} ({bytes})", count(total.objects, "object"))
}

fn print_bucket(bucket: &BucketReport) {
    let name = bucket.bucket.as_ref().map_or_else(|| "The default bucket".to_owned(), |name| format!("Bucket {name}"));
    let leftovers = match (bucket.complete, bucket.leftover.objects) {
        (false, 0) => "leftovers unknown, because the scan is incomplete".to_owned(),
        (false, _) => format!("at least {} left over; the scan is incomplete", describe(&bucket.leftover)),
        (true, 0) if bucket.unknown.objects > 0 => "no known leftovers".to_owned(),
        (true, 0) => "no leftovers".to_owned(),
        (true, _) => format!("{} left over", describe(&bucket.leftover)),
    };
    print_wrapped!("{}: {leftovers}.", printable(&format!("{name} (namespace {})", bucket.namespace)));
    for (label, total) in [("In use", &bucket.referenced), ("Of other clusters or unknown", &bucket.unknown)] {
        if total.objects > 0 {
            print_wrapped!("{label}: {}.", describe(total));
        }
    }
    let mut rows = table(&["OBJECT", "SIZE", "STATUS", "MANAGED LEDGER"], &[1]);
    for object in &bucket.largest {
        let bytes = object.bytes.map_or_else(|| "unknown".to_owned(), size);
        rows.add_row([&object.name, &bytes, &object.status, &object.managed_ledger].map(|text| printable(text)));
    }
    if !rows.is_empty() {
        print(&rows);
    }
    if bucket.leftover.objects > bucket.largest.len() as u64 {
        print_wrapped!("Give --top {} to list all leftovers.", bucket.leftover.objects);
    }
    println!();
}
