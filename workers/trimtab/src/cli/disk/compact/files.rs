//! Gives the guards access to the files of the bookie on this host.

use std::collections::BTreeMap;
use std::path::PathBuf;

use futures::future::{FutureExt, LocalBoxFuture};
use trimtab_disk::{BookieListing, settings_from};
use trimtab_events::{DiskReport, LedgerDirectory};
use trimtab_executor::compaction::LedgerFiles;
use trimtab_target_api::{Class, Result, TargetError};

use crate::cli::args::BookieFiles;
use crate::cli::disk::measure::{Options, measure};
use crate::config::ProcessConfig;
use crate::error::{Usage, describe_error};

pub(super) struct LocalFiles {
    config: ProcessConfig,
    files: BookieFiles,
    listing: BookieListing,
}

impl LocalFiles {
    pub(super) fn open(config: ProcessConfig, files: BookieFiles) -> std::result::Result<LocalFiles, Usage> {
        let listing = BookieListing::open(&files.ledger_dir).map_err(|e| Usage(e.to_string()))?;
        Ok(LocalFiles { config, files, listing })
    }

    pub(super) fn bookie(&self) -> &str {
        self.listing.id()
    }

    fn error(&self, why: impl std::fmt::Display) -> TargetError {
        TargetError::new(Class::Invalid, format!("cannot measure bookie {}", self.bookie()), why)
    }
}

impl LedgerFiles for LocalFiles {
    fn measure<'a>(&'a self, settings: &'a BTreeMap<String, String>) -> LocalBoxFuture<'a, Result<DiskReport>> {
        async move {
            let settings = settings_from(settings).map_err(|e| self.error(e))?;
            let options = Options { settings: Some(settings), forecast_only: true, ..Options::default() };
            measure(&self.config, &self.files, options).await.map_err(|e| self.error(describe_error(&e)))
        }
        .boxed_local()
    }

    fn directories(&self) -> Result<Vec<LedgerDirectory>> {
        self.listing.space().map_err(|e| self.error(e))
    }

    fn entry_logs(&self) -> Result<BTreeMap<PathBuf, u64>> {
        self.listing.entry_logs().map_err(|e| self.error(e))
    }
}
