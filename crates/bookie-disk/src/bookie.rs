//! The ledger directories of one bookie.

use std::path::PathBuf;

use trimtab_target_api::ledger_table::LedgerTable;

use crate::cookie::Cookie;
use crate::directory::Directory;
use crate::{BookieListing, DiskError};

/// The files of one bookie.
pub struct BookieDisk {
    pub(crate) cookie: Cookie,
    pub(crate) directories: Vec<Directory>,
}

impl BookieDisk {
    /// Reads the ledger directories, each given as in `ledgerDirectories` or as its subdirectory `current`.
    ///
    /// # Errors
    /// If a directory or its cookie cannot be read, the directories overlap, or they belong to different bookies.
    pub fn read(roots: &[PathBuf]) -> Result<BookieDisk, DiskError> {
        let BookieListing { cookie, paths } = BookieListing::open(roots)?;
        let directories = paths.iter().map(|(root, current)| Directory::read(root, current));
        let directories = directories.collect::<Result<_, _>>()?;
        Ok(BookieDisk { cookie, directories })
    }

    /// The bookie's id.
    pub fn id(&self) -> &str {
        &self.cookie.bookie
    }

    /// The instance id of the cluster that the bookie belongs to.
    pub fn instance_id(&self) -> Option<&str> {
        self.cookie.instance_id.as_deref()
    }

    /// A table of all ledgers in the entry logs, in which each ledger is still unknown.
    pub fn ledger_table(&self) -> LedgerTable {
        let logs = self.directories.iter().flat_map(|directory| &directory.logs);
        LedgerTable::new(logs.flat_map(|log| log.content.ledgers.iter()).map(|(id, _)| id))
    }
}
