//! The plan files of several targets.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use crate::error::Usage;

/// Inserts the target's name before the extension: `plan.json` becomes `plan.east.json`.
pub(super) fn file_of(out: &Path, target: &str) -> Result<PathBuf, Usage> {
    let Some(stem) = out.file_stem().filter(|_| !out.is_dir()) else {
        return Err(Usage(format!("-o {} is not a file name; give one such as plan.json", out.display())));
    };
    let parts: Vec<OsString> = [stem, target.as_ref()].into_iter().chain(out.extension()).map(Into::into).collect();
    Ok(out.with_file_name(parts.join(OsStr::new("."))))
}

/// Renames the earlier plan of a target that has no new one, so that it is not applied together with the new plans.
pub(super) fn retire(file: &Path) {
    if !file.is_file() {
        return;
    }
    let mut old = file.as_os_str().to_owned();
    old.push(".old");
    match std::fs::rename(file, &old) {
        Ok(()) => eprintln!("warning: {} is not from this run, and was renamed to {}", file.display(), old.display()),
        Err(e) => eprintln!("warning: {} is not from this run, and cannot be renamed: {e}; remove it", file.display()),
    }
}
