//! Makes configured paths absolute, and finds the state directory.

use std::path::{Path, PathBuf};

use trimtab_events::internal::input::expand_home;
use trimtab_runtime::journal;

use super::document::Origin;
use super::{ConfigError, ProcessConfig};

/// Each message continues a sentence that starts with the key.
#[derive(Debug, thiserror::Error)]
pub(super) enum PathError {
    #[error("starts with ~, which needs HOME and the form ~/path; write the absolute path")]
    NoHome,
    #[error("is relative, and the current directory is unknown: {0}; write the absolute path")]
    NoDirectory(#[from] std::io::Error),
}

/// Expands `~`. A relative path starts at the file in which it was written, or else at the current directory.
pub(super) fn resolve(path: &Path, origin: &Origin) -> Result<PathBuf, PathError> {
    // A pipe has no directory, and neither has a file that was passed as a descriptor.
    let is_descriptor = |file: &Path| ["/dev/stdin", "/dev/fd", "/proc"].iter().any(|start| file.starts_with(start));
    let directory = match origin {
        Origin::Line(file, _) if file.is_file() && !is_descriptor(file) => file.parent(),
        _ => None,
    };
    let path = expand_home(path).ok_or(PathError::NoHome)?;
    Ok(std::path::absolute(directory.unwrap_or(Path::new(".")).join(path))?)
}

impl ProcessConfig {
    /// The absolute path of the directory for the audit log and the embedded store.
    pub(crate) fn state_dir(&self) -> Result<PathBuf, ConfigError> {
        let directory = self.state_dir.clone().map_or_else(default_state_dir, Ok)?;
        resolve(&directory, &Origin::Default).map_err(|why| ConfigError(format!("the state directory {why}")))
    }

    /// Applies `--state-dir`, and keeps to the directory of release 0.1.0 if only that has state. Returns a warning.
    ///
    /// That release took every path literally and from the current directory. Leaving its store would lose protections.
    pub(crate) fn choose_state_dir(&mut self, flag: Option<&Path>) -> Result<Option<String>, ConfigError> {
        let written = flag.map(Path::to_owned).or(self.written_state_dir.take());
        self.state_dir = flag.map(Path::to_owned).or(self.state_dir.take());
        let Some(written) = written.or_else(|| default_state_dir().ok()) else { return Ok(None) };
        let current = self.state_dir()?;
        self.state_dir = self.state_dir.is_some().then(|| current.clone());
        let Ok(former) = std::path::absolute(Path::new(".").join(written)) else { return Ok(None) };
        if former.canonicalize().ok() == current.canonicalize().ok() || !has_state(&former) {
            let has_variable = current.to_string_lossy().contains("/$");
            return Ok(has_variable.then(|| {
                format!(
                    "state_dir means {}, because variables are not expanded; write ~/path or the absolute path",
                    current.display()
                )
            }));
        }
        let (old, new) = (former.display(), current.display());
        if has_state(&current) {
            return Err(ConfigError(format!(
                "state_dir means {new}, but trimtab 0.1.0 used {old}, and both contain state; compare them with \
                 `trimtab protect --list --state-dir DIR`, add any missing protections to one, and set state_dir to \
                 its absolute path"
            )));
        }
        let warning = format!(
            "using the state that trimtab 0.1.0 left in {old}; from any other directory, state_dir means {new}, which \
             has none of its protections. Move the state there, or set state_dir = {former:?}"
        );
        self.state_dir = Some(former);
        Ok(Some(warning))
    }
}

pub(crate) fn default_state_dir() -> Result<PathBuf, ConfigError> {
    let from = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    from("STATE_DIRECTORY")
        .or_else(|| from("XDG_STATE_HOME").map(|dir| dir.join("trimtab")))
        .or_else(|| from("HOME").map(|dir| dir.join(".local/state/trimtab")))
        .ok_or_else(|| ConfigError("cannot determine the state directory; set state_dir or --state-dir".to_owned()))
}

/// Whether a directory has an embedded store, a spawned server's store or an audit log. An unreadable one may have.
fn has_state(directory: &Path) -> bool {
    let may_exist = |name: &&str| match directory.join(name).metadata() {
        Ok(_) => true,
        Err(error) => error.kind() == std::io::ErrorKind::PermissionDenied,
    };
    let has_audit_log = || journal::list_files(&directory.join("audit")).is_ok_and(|files| !files.is_empty());
    directory.is_dir() && (["state.db", "nats/lock", "nats/jetstream"].iter().any(may_exist) || has_audit_log())
}
