//! Checks for read-only bookies and suspended compaction.
//!
//! These are warnings, because scans and trims work without a bookie's HTTP API and while it is read-only.

use futures::stream::{self, StreamExt};
use trimtab_events::internal::count;
use trimtab_target_api::bookie::{Bookie, BookieHttp, Bookies, Registration};
use trimtab_targets::Finding;
use trimtab_targets::bookies::BookieClient;

use crate::config::ProcessConfig;
use crate::error::describe_error;
use crate::wiring::{CONCURRENT_BOOKIES, connect_bookies};

const BOOKIES: &str = "bookies";
const COMPACTION: &str = "bookie compaction";

pub(super) async fn check_bookies(config: &ProcessConfig) -> Vec<Finding> {
    let cluster = match connect_bookies(config).await {
        Ok(cluster) => cluster,
        Err(e) => return vec![Finding::doubtful(BOOKIES, describe_error(&e), "check the section [bookkeeper.http]")],
    };
    let mut bookies = match cluster.list().await {
        Ok(bookies) => bookies,
        Err(e) => {
            return vec![Finding::doubtful(
                BOOKIES,
                e.to_string(),
                "`trimtab disk` needs to read BookKeeper's metadata",
            )];
        }
    };
    let mut found = check_registrations(&bookies);
    bookies.retain(|bookie| bookie.registration != Registration::Stopped);
    let (mut checks, mut without_api, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
    for bookie in &bookies {
        match cluster.client(bookie) {
            Ok(client) => checks.push(check_suspension(&bookie.id, client)),
            Err(error) if bookie.http_address.is_none() => without_api.push(error),
            Err(error) => refusals.push(error),
        }
    }
    let checked: Vec<_> = stream::iter(checks).buffered(CONCURRENT_BOOKIES).collect().await;
    let healthy = checked.iter().filter(|warning| warning.is_none()).count();
    if healthy > 0 {
        found.push(Finding::good(COMPACTION, format!("not suspended on {}", count(healthy, "bookie"))));
    }
    found.extend(checked.into_iter().flatten());
    // One line for each cause, because it usually applies to every bookie.
    for errors in [without_api, refusals] {
        let says = format!("not checked on {}", count(errors.len(), "bookie"));
        found.extend(errors.first().map(|error| Finding::doubtful(COMPACTION, says, error.to_string())));
    }
    found
}

fn check_registrations(bookies: &[Bookie]) -> Vec<Finding> {
    let with = |registration| bookies.iter().filter(move |bookie| bookie.registration == registration);
    let [writable, read_only, stopped] =
        [Registration::Writable, Registration::ReadOnly, Registration::Stopped].map(|mode| with(mode).count());
    let says = format!("{writable} writable, {read_only} read-only, {stopped} stopped");
    let summary = match writable {
        0 => Finding::doubtful(BOOKIES, says, "brokers cannot write without a writable bookie; check the bookies"),
        _ => Finding::good(BOOKIES, says),
    };
    let advice = "unless this is intended, its disk is probably full; run `trimtab disk --ledger-dir DIR` on its host, \
                  and do not force a compaction, which can lose data on a full disk";
    let warn = |bookie: &Bookie| Finding::doubtful(format!("bookie {}", bookie.id), "read-only", advice);
    std::iter::once(summary).chain(with(Registration::ReadOnly).map(warn)).collect()
}

/// A warning, unless compaction is known not to be suspended.
async fn check_suspension(id: &str, client: BookieClient) -> Option<Finding> {
    let warn = |says: &str, advice: &str| Some(Finding::doubtful(format!("compaction on bookie {id}"), says, advice));
    let status = match client.status().await {
        Ok(status) => status,
        Err(error) => return warn("not checked", &error.to_string()),
    };
    let says = match status.major_suspended.zip(status.minor_suspended) {
        Some((false, false)) => return None,
        Some((true, true)) => "major and minor compaction are suspended",
        Some((true, false)) => "major compaction is suspended",
        Some((false, true)) => "minor compaction is suspended",
        None => {
            return warn("not checked", "the bookie did not report suspensions, which needs BookKeeper 4.16 or newer");
        }
    };
    let advice = "a bookie suspends compaction when its disk is nearly full, and may not resume it afterwards; unless \
                  this is intended, run `trimtab disk compact --resume-compaction --apply` with the same --from and \
                  --bookie-host";
    warn(says, advice)
}
