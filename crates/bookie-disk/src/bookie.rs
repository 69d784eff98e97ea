//! The ledger directories of one bookie.

use std::path::{Path, PathBuf};

use trimtab_target_api::ledger_table::LedgerTable;

use crate::DiskError;
use crate::cookie::Cookie;
use crate::directory::Directory;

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
        let mut checked: Vec<(&Path, PathBuf, PathBuf, Cookie)> = Vec::new();
        for root in roots {
            let is_current = root.ends_with("current") && !root.join("current").exists();
            let current = if is_current { root.clone() } else { root.join("current") };
            let cookie = Cookie::read(&current)?;
            let real = root.canonicalize().map_err(|e| DiskError::unreadable(root, e))?;
            for (other, _, other_real, other_cookie) in &checked {
                let why = if real.starts_with(other_real) || other_real.starts_with(&real) {
                    format!("overlaps {}; give each ledger directory once", other.display())
                } else if (&cookie.bookie, &cookie.instance_id) != (&other_cookie.bookie, &other_cookie.instance_id) {
                    format!("and {} belong to different bookies; report on one bookie at a time", other.display())
                } else {
                    continue;
                };
                return Err(DiskError::WrongDirectory { path: root.clone(), why });
            }
            checked.push((root, current, real, cookie));
        }
        let directories = checked.iter().map(|(root, current, ..)| Directory::read(root, current));
        let directories = directories.collect::<Result<_, _>>()?;
        let (.., cookie) = checked.pop().ok_or_else(|| DiskError::WrongDirectory {
            path: "--ledger-dir".into(),
            why: "is missing; give the bookie's ledgerDirectories".to_owned(),
        })?;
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
