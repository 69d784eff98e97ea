//! Writes the console's files.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

pub(crate) fn io_failure(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |e| {
        Failure::new(Class::Transient, format!("{}: {e}; check its permissions and the free space", path.display()))
    }
}

/// Replaces `file` durably, by way of `partial`, so that it is never incomplete.
pub(crate) fn write_whole(
    file: &Path,
    partial: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), Failure> {
    let written = File::create(partial).and_then(|out| {
        let mut out = BufWriter::new(out);
        write(&mut out)?;
        out.into_inner()?.sync_all()?;
        std::fs::rename(partial, file)?;
        File::open(file.with_file_name("."))?.sync_all()
    });
    written.inspect_err(|_| drop(std::fs::remove_file(partial))).map_err(io_failure(file))
}
