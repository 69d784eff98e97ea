//! Replaces the active segment with a new one.
//!
//! The log's path always names a complete, locked file. The old segment first gets its sealed name as a second link,
//! and one rename then puts the new segment in place. A crash before that rename leaves only files that readers ignore
//! and that the next rotation replaces.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::segments::{directory_of, segment_path, starts_with, sync_parent};

/// The name of the new segment until it becomes the active one.
const NEXT_SEGMENT: &str = "next.tmp";

/// Whether `path` still names the open `file`.
pub(super) fn is_same_file(path: &Path, file: &File) -> io::Result<bool> {
    let (named, open) = (fs::metadata(path)?, file.metadata()?);
    Ok((named.dev(), named.ino()) == (open.dev(), open.ino()))
}

/// Seals `active`, which starts at `offset`, and returns two handles of the new, locked segment, whose first line is
/// `header`. The caller must sync the log's directory before it relies on that segment. After an error, `active` stays
/// in place.
pub(super) fn rotate(path: &Path, active: &File, offset: u64, header: &[u8]) -> io::Result<[File; 2]> {
    if !is_same_file(path, active)? {
        return Err(io::Error::other("another program replaced the file"));
    }
    // The rollback of a failed write is not synced.
    active.sync_data()?;
    let directory = directory_of(path);
    fs::create_dir_all(&directory)?;
    sync_parent(&directory)?;
    let next = directory.join(NEXT_SEGMENT);
    let rotated = create_segment(&next, active, header).and_then(|file| {
        let handles = [file.try_clone()?, file];
        link_sealed_name(path, &segment_path(&directory, offset))?;
        fs::rename(&next, path)?;
        Ok(handles)
    });
    if rotated.is_err() {
        let _ = fs::remove_file(&next);
    }
    rotated
}

fn create_segment(path: &Path, previous: &File, header: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new().create(true).read(true).append(true).open(path)?;
    file.try_lock()?;
    file.set_len(0)?;
    file.set_permissions(previous.metadata()?.permissions())?;
    file.write_all(header)?;
    file.sync_all()?;
    Ok(file)
}

fn link_sealed_name(path: &Path, sealed: &Path) -> io::Result<()> {
    match fs::hard_link(path, sealed) {
        // An interrupted rotation left it. It is no longer a link if the state directory has been copied since.
        Err(e) if e.kind() == ErrorKind::AlreadyExists && starts_with(path, sealed)? => {
            fs::remove_file(sealed)?;
            fs::hard_link(path, sealed)?;
        }
        linked => linked.map_err(|e| io::Error::new(e.kind(), format!("cannot create {}: {e}", sealed.display())))?,
    }
    sync_parent(sealed)
}
