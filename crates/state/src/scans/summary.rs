//! What `run` prints about a scan in addition to its tally.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trimtab_events::{Accounting, ScanReport};
use uuid::Uuid;

use super::{BUCKET, Scans, TALLY_PROBLEMS, TallyPart, read, tally_of};
use trimtab_runtime::worker::Failure;

#[derive(Serialize, Deserialize)]
pub struct ScanSummary {
    scan: Uuid,
    pub accounting: Accounting,
    /// The first parts that could not be scanned, with the cause.
    pub problems: Vec<String>,
}

impl Scans {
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

    /// The number of skipped actions by reason code.
    pub async fn skipped(&self, scan: Uuid) -> Result<BTreeMap<String, u64>, Failure> {
        let mut all = BTreeMap::new();
        for document in self.store.list(BUCKET, &tally_of(scan), None, 1000).await? {
            for (code, count) in read::<TallyPart>(&document)?.skipped {
                *all.entry(code).or_default() += count;
            }
        }
        Ok(all)
    }
}

fn summary_key(target: &str) -> String {
    format!("last/summary/{target}")
}
