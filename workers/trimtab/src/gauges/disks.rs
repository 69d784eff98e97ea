//! Exports the latest disk report of each bookie as gauges.

use std::time::Duration;

use trimtab_events::DiskSource;
use trimtab_runtime::clock::Clock;
use trimtab_runtime::metrics::{self, Declaration};
use trimtab_runtime::timers;
use trimtab_runtime::worker::Failure;
use trimtab_state::disks::{BookieDisk, Disks};
use trimtab_target_api::Class;

const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// The interval while the bucket or the permission is missing, which is normal if disk reports are not used.
const REFUSED_INTERVAL: Duration = Duration::from_secs(300);

/// A gauge with one series per bookie, and its value if that is known.
type PerBookie = (&'static Declaration, fn(&BookieDisk) -> Option<f64>);

static PER_BOOKIE: [PerBookie; 6] = [
    (&metrics::BOOKIE_FREE, |bookie| Some(bookie.space?.free_bytes as f64)),
    (&metrics::BOOKIE_CAPACITY, |bookie| Some(bookie.space?.capacity_bytes as f64)),
    (&metrics::BOOKIE_USED, |bookie| Some(bookie.space?.used_ratio)),
    (&metrics::BOOKIE_DAMAGED, |bookie| Some(bookie.measured.as_ref()?.damaged_count() as f64)),
    (&metrics::BOOKIE_REPORTED, |bookie| Some(bookie.current.report.measured_ms as f64 / 1000.0)),
    (&metrics::BOOKIE_ESTIMATED, |bookie| Some(f64::from(bookie.current.report.source != DiskSource::Files))),
];

fn labels_of(bookie: &BookieDisk) -> Vec<&str> {
    let report = &bookie.current.report;
    vec![report.instance_id.as_deref().unwrap_or("unknown"), &report.bookie]
}

/// Updates the gauges forever. If the reports cannot be read, the gauges keep their values and the timestamps age.
pub(crate) async fn poll_disks(disks: Disks, clock: Clock) {
    let by_cause = metrics::BOOKIE_BYTES.series_set();
    let per_bookie = PER_BOOKIE.map(|(metric, value)| (metric.series_set(), value));
    let mut was_failing = false;
    loop {
        let listing = disks.list(clock.now_ms()).await;
        let is_refused = matches!(listing, Err(Failure::Failed { class: Class::Refused, .. }));
        match &listing {
            Ok(listing) => {
                by_cause.replace(listing.bookies.iter().flat_map(|bookie| {
                    bookie
                        .current
                        .report
                        .causes
                        .iter()
                        .map(move |part| (part.bytes as f64, [labels_of(bookie), vec![part.cause.name()]].concat()))
                }));
                for (gauge, value) in &per_bookie {
                    gauge
                        .replace(listing.bookies.iter().filter_map(|bookie| Some((value(bookie)?, labels_of(bookie)))));
                }
            }
            Err(_) if was_failing => {}
            Err(error) if is_refused => tracing::info!(%error, "disk reports are not available for the metrics"),
            Err(error) => tracing::warn!(%error, "cannot read the disk reports for the metrics; will retry"),
        }
        was_failing = listing.is_err();
        drop(listing);
        tokio::time::sleep(timers::scaled(if is_refused { REFUSED_INTERVAL } else { POLL_INTERVAL })).await;
    }
}
