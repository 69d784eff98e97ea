//! Maps a log directory to its lane on the bus and to its directory of side files.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use trimtab_events::lane_of;
use trimtab_recovery::log_dir_id;

pub(crate) const COMPLETE_SUFFIX: &str = ".images";
pub(crate) const PARTIAL_SUFFIX: &str = ".part";

/// A log directory and its lane, the part of the bus that carries its segments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirLane {
    /// The log directory, as the user named it.
    pub dir: PathBuf,
    /// The name of the lane.
    pub lane: String,
    /// The directory for this lane's side files.
    pub side: PathBuf,
}

impl LogDirLane {
    /// The lane of a log directory. `None` if no broker has used the directory yet.
    ///
    /// `host` is the result of [`this_host`], or a name that all hosts sharing the disk use. Side files go below
    /// `side`, or next to the log directory.
    ///
    /// # Errors
    /// When the log directory cannot be read.
    pub fn of(dir: &Path, host: &str, side: Option<&Path>) -> anyhow::Result<Option<LogDirLane>> {
        let Some(id) = log_dir_id(dir)? else { return Ok(None) };
        let lane = lane_of(host, &id);
        let side = match side {
            Some(side) => side.join(&lane),
            None => {
                let real =
                    dir.canonicalize().with_context(|| format!("cannot resolve log directory {}", dir.display()))?;
                let mut name = real.file_name().unwrap_or_default().to_os_string();
                name.push(".trimtab-images");
                real.with_file_name(name).join(&lane)
            }
        };
        Ok(Some(LogDirLane { dir: dir.to_path_buf(), lane, side }))
    }

    /// Removes leftover side files. Call it only while holding the log directory's lock, which guarantees that no other
    /// run needs them.
    pub fn clean(&self) {
        for entry in std::fs::read_dir(&self.side).into_iter().flatten().flatten() {
            if entry.file_name().to_str().is_some_and(is_side_file_name) {
                let _ = std::fs::remove_file(entry.path());
            }
        }
        // These calls remove only empty directories.
        let _ = std::fs::remove_dir(&self.side);
        if let Some(parent) =
            self.side.parent().filter(|parent| parent.extension().is_some_and(|e| e == "trimtab-images"))
        {
            let _ = std::fs::remove_dir(parent);
        }
    }
}

/// Whether trimtab could have given a side file this name.
pub(crate) fn is_side_file_name(name: &str) -> bool {
    let stem = name.strip_suffix(COMPLETE_SUFFIX).or_else(|| name.strip_suffix(PARTIAL_SUFFIX));
    stem.is_some_and(|stem| !stem.is_empty() && stem.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-'))
}

/// The name of this host in lanes: the kernel's boot id. All containers on a host share it, and processes that share it
/// see the same inode numbers and file times.
///
/// # Errors
/// When the boot id cannot be read.
pub fn this_host() -> anyhow::Result<String> {
    let path = "/proc/sys/kernel/random/boot_id";
    let id = std::fs::read_to_string(path).with_context(|| format!("cannot read {path}; name the host with --host"))?;
    Ok(id.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lane_depends_on_the_host_and_cleanup_keeps_unrelated_files() {
        let top = tempfile::tempdir().unwrap();
        let dir = top.path().join("data");
        std::fs::create_dir(&dir).unwrap();
        assert_eq!(LogDirLane::of(&dir, "h", None).unwrap(), None, "no broker has used the directory");
        std::fs::write(dir.join("meta.properties"), "version=1\ndirectory.id=abc\n").unwrap();
        let lane = LogDirLane::of(&dir, "h", None).unwrap().unwrap();
        assert_ne!(lane.lane, LogDirLane::of(&dir, "g", None).unwrap().unwrap().lane);
        assert_eq!(lane.side.parent(), Some(&*top.path().canonicalize().unwrap().join("data.trimtab-images")));
        std::fs::create_dir_all(&lane.side).unwrap();
        for name in ["x.images", "y.part"] {
            std::fs::write(lane.side.join(name), b"").unwrap();
        }
        lane.clean();
        assert!(!top.path().join("data.trimtab-images").exists());
        std::fs::create_dir_all(&lane.side).unwrap();
        std::fs::write(lane.side.join("notes.txt"), b"").unwrap();
        lane.clean();
        assert!(lane.side.join("notes.txt").exists(), "unrelated files must be kept");
    }
}
