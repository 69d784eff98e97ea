//! What `run` prints about a scan in addition to its tally.

use serde::{Deserialize, Serialize};
use trimtab_events::{Accounting, ScanReport};
use trimtab_runtime::worker::Failure;
use uuid::Uuid;

use super::Scans;
use super::tally::TALLY_PROBLEMS;

/// The accounting and the read errors of a scan.
#[derive(Serialize, Deserialize)]
pub struct ScanSummary {
    scan: Uuid,
    /// Where the scanned bytes are.
    pub accounting: Accounting,
    /// The first parts that could not be scanned, with the cause.
    pub problems: Vec<String>,
}

impl Scans {
    /// Stores the summary of a target's latest scan.
    pub async fn set_summary(&self, report: &ScanReport, accounting: Accounting) -> Result<(), Failure> {
        let problems = report.failed_shards.iter().take(TALLY_PROBLEMS).map(|(part, why)| format!("{part}: {why}"));
        let summary = ScanSummary { scan: report.scan.id, accounting, problems: problems.collect() };
        self.put(&summary_key(&report.target), &summary).await
    }

    /// The summary of a scan, until a later one of the target replaces it.
    pub async fn summary(&self, target: &str, scan: Uuid) -> Result<Option<ScanSummary>, Failure> {
        let stored = self.get::<ScanSummary>(&summary_key(target)).await?;
        Ok(stored.map(|(summary, _)| summary).filter(|summary| summary.scan == scan))
    }
}

fn summary_key(target: &str) -> String {
    format!("last/summary/{target}")
}
