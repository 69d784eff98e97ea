//! Estimates a bookie's disk usage from its metrics.

use std::collections::BTreeMap;

use trimtab_events::{CauseBytes, DiskCause, DiskReport};
use trimtab_target_api::bookie::Bookie;
use trimtab_target_api::internal::EntryLogUsage;

/// The next step when an estimate is not enough.
pub const MEASURE: &str = "run `trimtab disk --ledger-dir DIR` on the bookie's host";

type Settings = BTreeMap<String, String>;

/// Why an estimate is incomplete. The first field is the bookie's id.
#[derive(Debug, thiserror::Error)]
pub enum EstimateError {
    #[error(
        "the metrics of bookie {0} do not include its entry logs; set statsProviderClass in bookkeeper.conf to the \
         Prometheus provider, or {MEASURE}"
    )]
    NoMetrics(String),
    #[error(
        "the usage of bookie {0} is unknown until a garbage collection has found a full entry log; wait for \
         gcWaitTime (15 minutes in Pulsar), or {MEASURE}"
    )]
    NoFullLog(String),
    #[error("the dead bytes of bookie {0} cannot be estimated: {1}; {MEASURE}")]
    Settings(String, #[source] crate::DiskError),
    #[error("the dead bytes of bookie {0} cannot be estimated: it writes one entry log per ledger; {MEASURE}")]
    LogPerLedger(String),
    #[error(
        "the estimate for bookie {0} covers {1} of its {2} ledger directories; wait for the next garbage collection, \
         or {MEASURE}"
    )]
    Partial(String, usize, usize),
}

/// Adds the live and the dead bytes. `settings` is `None` if the bookie serves only metrics.
pub fn add_causes(
    report: &mut DiskReport,
    bookie: &Bookie,
    usage: Option<EntryLogUsage>,
    settings: Option<&Settings>,
) -> Result<(), EstimateError> {
    let id = &bookie.id;
    let usage = usage.ok_or_else(|| EstimateError::NoMetrics(id.clone()))?;
    if usage.logs == 0 {
        return Err(EstimateError::NoFullLog(id.clone()));
    }
    let mut add =
        |cause, bytes, next_step| report.causes.extend((bytes > 0).then_some(CauseBytes { cause, bytes, next_step }));
    add(
        DiskCause::Live,
        usage.live_bytes,
        format!("`trimtab plan` shows what can be trimmed; for the topics, {MEASURE}"),
    );
    let total = match usage.total_bytes {
        Some(total) => total,
        None => {
            let parsed = settings.map(crate::settings_from).transpose();
            let parsed = parsed.map_err(|e| EstimateError::Settings(id.clone(), e))?.unwrap_or_default();
            if parsed.log_per_ledger {
                return Err(EstimateError::LogPerLedger(id.clone()));
            }
            if settings.is_none() {
                let assumption = "has no HTTP API, so the estimate assumes Pulsar's logSizeLimit of 1 GiB";
                report.warnings.push(format!("bookie {id} {assumption}"));
            }
            // Logs that were sealed early, as at a restart, inflate this product.
            let used = report.status.as_ref().and_then(|status| status.capacity_bytes?.checked_sub(status.free_bytes?));
            usage.logs.saturating_mul(parsed.log_size_limit).min(used.unwrap_or(u64::MAX))
        }
    };
    let dead = total.saturating_sub(usage.live_bytes);
    add(DiskCause::Dead, dead, format!("compaction frees only logs below its thresholds; for a forecast, {MEASURE}"));
    report.total_bytes = Some(usage.live_bytes + dead);
    let directories = bookie.ledger_directories.as_ref().map_or(0, Vec::len);
    if usage.directories < directories {
        return Err(EstimateError::Partial(id.clone(), usage.directories, directories));
    }
    report.complete = true;
    Ok(())
}

#[cfg(test)]
mod tests {
    use trimtab_events::BookieStatus;

    use super::*;

    const USAGE: EntryLogUsage = EntryLogUsage { logs: 10, live_bytes: 300, total_bytes: None, directories: 1 };

    /// The total, the dead bytes and whether the report is complete, for a bookie with 1 directory and 5,000 used bytes.
    fn summarize(usage: EntryLogUsage, settings: &[(&str, &str)]) -> (Option<u64>, u64, bool) {
        let mut report = DiskReport::default();
        report.status = Some(BookieStatus { free_bytes: Some(1000), capacity_bytes: Some(6000), ..Default::default() });
        let bookie = Bookie { ledger_directories: Some(vec!["/a".to_owned()]), ..Bookie::default() };
        let settings = settings.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        assert_eq!(add_causes(&mut report, &bookie, Some(usage), Some(&settings)).is_ok(), report.complete);
        (report.total_bytes, report.bytes_of(DiskCause::Dead), report.complete)
    }

    #[test]
    fn dead_bytes_stay_between_zero_and_the_used_space() {
        assert_eq!(summarize(USAGE, &[("logSizeLimit", "100")]), (Some(1000), 700, true));
        assert_eq!(summarize(USAGE, &[("logSizeLimit", "10")]), (Some(300), 0, true));
        assert_eq!(summarize(USAGE, &[]), (Some(5000), 4700, true));
    }

    #[test]
    fn logs_without_a_typical_size_need_the_reported_total() {
        for setting in [("entryLogPerLedgerEnabled", "true"), ("logSizeLimit", "1g")] {
            assert_eq!(summarize(USAGE, &[setting]), (None, 0, false));
            assert_eq!(
                summarize(EntryLogUsage { total_bytes: Some(450), ..USAGE }, &[setting]),
                (Some(450), 150, true)
            );
        }
    }
}
