//! The broker's lock on a log dir.
//!
//! A running broker holds a POSIX record lock on `LOGDIR/.lock`; `flock(2)` locks are independent of it. Record locks
//! belong to the process, and closing any descriptor of the file releases them, so nothing else in this crate opens it.
//! Locks do not cross hosts.

use std::fs::File;
use std::path::Path;

use rustix::fs::{CWD, FlockOperation, RenameFlags, fcntl_lock, renameat_with};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, fcntl_getlk};

use crate::error::{Error, Result};
use crate::files::{TEMP_SUFFIX, metadata, remove};
use crate::owner::{Owner, check_writable};

const LOCK: &str = ".lock";

/// Holds the lock until it is dropped. The file stays: a broker that starts uses it again.
#[derive(Debug)]
pub(crate) struct DirLock {
    _file: File,
}

impl DirLock {
    /// Fails if [`Self::take`] would lack a permission.
    pub(crate) fn check(dir: &Path, owner: Owner) -> Result<()> {
        let path = dir.join(LOCK);
        if metadata(&path)?.is_some() { check_writable(&path) } else { owner.check_reproducible(dir) }
    }

    /// Takes the lock. The error names the process that holds it.
    pub(crate) fn take(dir: &Path, owner: Owner) -> Result<Self> {
        let path = dir.join(LOCK);
        if metadata(&path)?.is_none() {
            create(&path, owner)?;
        }
        let file = File::options().read(true).write(true).open(&path).map_err(Error::io("open the lock", &path))?;
        match fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self { _file: file }),
            Err(Errno::AGAIN | Errno::ACCESS) => Err(in_use(dir, holder(&file).unwrap_or(0))),
            Err(error) => Err(Error::io("lock", &path)(error.into())),
        }
    }

    /// Fails if another process holds the lock. Does not take it or create the file.
    pub(crate) fn probe(dir: &Path) -> Result<()> {
        let path = dir.join(LOCK);
        let file = match File::open(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(()),
            other => other.map_err(Error::io("open the lock", &path))?,
        };
        match holder(&file) {
            Some(pid) => Err(in_use(dir, pid)),
            None => Ok(()),
        }
    }
}

/// The file gets its owner before its name, so that a kill cannot leave a lock that the broker may not open.
fn create(path: &Path, owner: Owner) -> Result<()> {
    let temporary = path.with_file_name(format!("{LOCK}{TEMP_SUFFIX}"));
    owner.create_for_broker(&temporary)?;
    // Neither call replaces a lock that a broker has just created. NFS lacks the first, and some other file systems the
    // second.
    let named = renameat_with(CWD, &temporary, CWD, path, RenameFlags::NOREPLACE);
    let named = named.or_else(|_| std::fs::hard_link(&temporary, path));
    remove(&temporary)?;
    match named {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        other => other.map_err(Error::io("create the lock", path)),
    }
}

fn in_use(dir: &Path, pid: i32) -> Error {
    Error::InUse { dir: dir.to_path_buf(), pid }
}

/// The process that holds a lock on `file`, 0 when the kernel does not name one.
fn holder(file: &File) -> Option<i32> {
    let lock = fcntl_getlk(file, &Flock::from(FlockType::WriteLock)).ok()??;
    Some(lock.pid.map_or(0, |pid| pid.as_raw_nonzero().get()))
}
