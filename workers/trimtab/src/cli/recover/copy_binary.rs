//! `recover --copy-binary`: copies the program out of its image, which has neither a shell nor `cp`.

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::{Context as _, Result};

use crate::cli::Exit;

pub(crate) fn copy_binary(destination: &Path) -> Result<Exit> {
    let file = if destination.is_dir() { destination.join("trimtab") } else { destination.to_owned() };
    let program = std::env::current_exe().context("cannot find the trimtab binary; check that /proc is mounted")?;
    replace_executable(&program, &file).with_context(|| {
        let (program, file) = (program.display(), file.display());
        format!("cannot copy {program} to {file}; check that its directory exists, is writable and has space")
    })?;
    eprintln!("Copied trimtab {} to {}.", env!("CARGO_PKG_VERSION"), file.display());
    Ok(Exit::Done)
}

/// Renames a complete copy into place, so a broker never starts through a partial one, and a running one is no obstacle.
fn replace_executable(source: &Path, destination: &Path) -> io::Result<()> {
    let directory = destination.parent().unwrap_or(Path::new("."));
    let mut copy = tempfile::Builder::new().prefix(".trimtab-").tempfile_in(directory)?;
    io::copy(&mut File::open(source)?, copy.as_file_mut())?;
    // The broker's container usually has another user.
    copy.as_file().set_permissions(Permissions::from_mode(0o755))?;
    copy.as_file().sync_all()?;
    Ok(copy.into_temp_path().persist(destination)?)
}
