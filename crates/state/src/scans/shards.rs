//! Stores the progress and the shard list of a running scan.

use trimtab_bus::Expect;
use trimtab_events::ScanRef;
use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;
use uuid::Uuid;

use super::{BUCKET, Progress, SHARDS_PAGE, Scans};
use crate::documents::put_if;

impl Scans {
    /// The progress of a running scan.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn progress(&self, scan: Uuid) -> Result<Option<Progress>, Failure> {
        Ok(self.get(&progress_key(scan)).await?.map(|(progress, _)| progress))
    }

    /// Stores the initial progress and the shard list of a scan. Returns `false`, and keeps the stored progress, if the
    /// scan has already started.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn begin(&self, progress: &Progress, shards: &[String]) -> Result<bool, Failure> {
        let ScanRef { id, fence } = progress.report.scan;
        for (page, names) in shards.chunks(SHARDS_PAGE).enumerate() {
            self.put(&shards_key(id, fence, page), &names).await?;
        }
        put_if(self.store.as_ref(), BUCKET, &progress_key(id), progress, Expect::Absent).await
    }

    /// Updates the progress of a scan by compare-and-set. `update` returns whether it changed anything, and a result.
    /// Returns `None` if the scan has not started or has ended.
    ///
    /// # Errors
    /// If the store fails. The update may or may not have been applied.
    pub async fn advance<R>(
        &self,
        scan: Uuid,
        mut update: impl FnMut(&mut Progress) -> (bool, R),
    ) -> Result<Option<R>, Failure> {
        let apply = |stored: Option<Progress>| {
            let Some(mut progress) = stored else { return Ok((None, None)) };
            let (changed, result) = update(&mut progress);
            Ok((changed.then_some(progress), Some(result)))
        };
        self.compare_and_set(&progress_key(scan), apply).await
    }

    /// One page of a scan's shard list.
    ///
    /// # Errors
    /// If the store fails, or the page is missing because the scan has ended.
    pub async fn shards(&self, progress: &Progress, page: usize) -> Result<Vec<String>, Failure> {
        let scan = progress.report.scan.id;
        let found = self.get(&shards_key(scan, progress.list, page)).await?;
        found.map(|(names, _)| names).ok_or_else(|| Failure::new(Class::Gone, format!("scan {scan} has ended")))
    }

    /// Deletes the progress and the shard list of a finished scan.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn forget(&self, scan: Uuid) -> Result<(), Failure> {
        self.store.delete(BUCKET, &progress_key(scan), Expect::Anything).await?;
        loop {
            // Includes lists written by leaders that lost their lease.
            let pages = self.store.list(BUCKET, &format!("shards/{scan}/"), None, 100).await?;
            if pages.is_empty() {
                return Ok(());
            }
            for page in pages {
                self.store.delete(BUCKET, &page.key, Expect::Anything).await?;
            }
        }
    }
}

fn progress_key(scan: Uuid) -> String {
    format!("progress/{scan}")
}

fn shards_key(scan: Uuid, list: u64, page: usize) -> String {
    format!("shards/{scan}/{list}/{page}")
}
