//! Opens the log dirs of a run: finds them, checks permissions, takes the brokers' locks and reads the KRaft metadata.

use std::collections::HashSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::clean::empty_unsafe_marker;
use crate::config::Settings;
use crate::control::Control;
use crate::cut_data::{self, CutPolicy};
use crate::discover::{LogDir, check_not_a_file, check_outside_log_dirs, is_own_directory};
use crate::error::{Error, Result};
use crate::file_names::{META_PROPERTIES, METADATA_DIR};
use crate::files::metadata;
use crate::lock::DirLock;
use crate::metadata::{self, ClusterSettings};
use crate::options::Options;
use crate::owner::{Owner, check_writable};
use crate::report::{DirReport, DirState};

/// A log dir that no broker is using.
#[derive(Debug)]
pub(crate) struct OpenDir {
    pub(crate) dir: LogDir,
    /// The broker's user.
    pub(crate) owner: Owner,
    /// Why a real run could not write. A dry run still reads the log dir, and reports this at the end.
    pub(crate) unwritable: Option<Error>,
    _lock: Option<DirLock>,
}

/// The log dirs that can be recovered, reports on the others, and the settings with the KRaft metadata added.
pub(crate) struct Opened {
    pub(crate) dirs: Vec<OpenDir>,
    pub(crate) reports: Vec<DirReport>,
    pub(crate) settings: Settings,
    /// Why the broker may not start on the metadata in this directory. The partitions are recovered regardless.
    pub(crate) refused_metadata: Option<(PathBuf, Error)>,
}

/// Fails, before it writes anything, if the options cannot be used. Any other error affects only its own log dir.
pub(crate) fn open_all(options: &Options) -> Result<Opened> {
    let paths = distinct_log_dirs(options)?;
    if let CutPolicy::Into(directory) = &options.cut {
        paths.iter().try_for_each(|dir| {
            check_outside_log_dirs("--cut-dir", &cut_data::dir_for_log_dir(directory, dir), &paths)
        })?;
    }
    let mut opened = Opened {
        dirs: Vec::new(),
        reports: Vec::new(),
        settings: options.settings.resolved()?,
        refused_metadata: None,
    };
    for path in &paths {
        let mut warnings = Vec::new();
        match open(path, options, &mut warnings) {
            Ok(Found::Dir(dir)) => opened.dirs.push(*dir),
            Ok(Found::Unused(why)) => opened.reports.push(DirReport::new(path, DirState::Clean, vec![why.to_owned()])),
            Err(error) => opened.reports.push(DirReport::of_error(path, &error, warnings)),
        }
    }
    if !opened.dirs.is_empty() {
        opened.read_metadata(options, &paths);
    }
    if opened.is_before_3_7() {
        opened.settings.allow_for_old_broker();
    }
    Ok(opened)
}

fn distinct_log_dirs(options: &Options) -> Result<Vec<PathBuf>> {
    let mut seen = HashSet::new();
    let mut out = Vec::new();
    let required = options.dirs.iter().map(|dir| (true, dir));
    for (required, dir) in required.chain(options.optional_dirs.iter().map(|dir| (false, dir))) {
        let real = match dir.canonicalize() {
            Err(error) if required && error.kind() == ErrorKind::NotFound => {
                return Err(Error::io("find log dir", dir)(error));
            }
            other => other.unwrap_or_else(|_| dir.clone()),
        };
        if !is_own_directory(dir) && seen.insert(real) {
            out.push(dir.clone());
        }
    }
    if out.is_empty() {
        return Err(Error::setting(
            "an empty list of log dirs",
            "name at least one, or a --properties file with log.dirs",
        ));
    }
    Ok(out)
}

enum Found {
    Dir(Box<OpenDir>),
    Unused(&'static str),
}

fn open(path: &Path, options: &Options, warnings: &mut Vec<String>) -> Result<Found> {
    check_not_a_file(path)?;
    if metadata(path)?.is_none() {
        // A new broker has an empty volume, and an init container must not keep it from starting.
        if std::path::absolute(path).is_ok_and(|path| path.parent().is_some_and(Path::is_dir)) {
            return Ok(Found::Unused(
                "the log dir does not exist; unless the broker is new, check the mount and log.dirs",
            ));
        }
        let hint = "mount the volume or correct log.dirs; for a new broker, create the directory";
        return Err(Error::refused(path, "the log dir and its parent do not exist", hint));
    }
    if metadata(&path.join(META_PROPERTIES))?.is_none() {
        LogDir::open(path, options.repair_checkpoints)?;
        return Ok(Found::Unused(
            "the log dir has no meta.properties and no partitions: no broker has used it, or it is not mounted",
        ));
    }
    DirLock::probe(path)?;
    let owner = Owner::of_log_dir(path)?;
    let unwritable = check_writable(path).and_then(|()| DirLock::check(path, owner)).err();
    let (unwritable, lock) = match unwritable {
        unwritable if options.check => (unwritable, None),
        Some(error) => return Err(error),
        None => (None, Some(DirLock::take(path, owner)?)),
    };
    // Before anything else can fail, because the broker may start regardless.
    warnings.extend(empty_unsafe_marker(path, owner, options.check)?);
    let mut dir = LogDir::open(path, options.repair_checkpoints)?;
    dir.warnings.append(warnings);
    Ok(Found::Dir(Box::new(OpenDir { dir, owner, unwritable, _lock: lock })))
}

impl Opened {
    fn read_metadata(&mut self, options: &Options, paths: &[PathBuf]) {
        if let Some(missing) = options.metadata_dir.as_ref().filter(|dir| matches!(metadata(dir), Ok(None))) {
            self.warn(missing, format!("metadata.log.dir {} does not exist", missing.display()));
        }
        let mut candidates = options.metadata_dir.iter().chain(paths);
        let Some(holder) = candidates.find(|dir| dir.join(METADATA_DIR).is_dir()) else { return };
        let directory = holder.join(METADATA_DIR);
        let node_id = self.dirs.iter().map(|open| open.dir.node_id.as_str()).find(|id| !id.is_empty());
        match ClusterSettings::read(&directory, node_id.unwrap_or_default(), &Control::default()) {
            Ok(cluster) => {
                cluster.damage().into_iter().for_each(|damage| self.warn(holder, damage.to_owned()));
                self.settings.set_cluster(cluster);
                match metadata::check_state_files(&directory, self.is_before_3_7()) {
                    Ok(warning) => warning.into_iter().for_each(|warning| self.warn(holder, warning)),
                    Err(error) => self.refused_metadata = Some((holder.clone(), error)),
                }
            }
            Err(error) => {
                let dropped = self.dirs.extract_if(.., |open| is_same(&open.dir.path, holder));
                add_error(&mut self.reports, holder, &error, dropped.flat_map(|open| open.dir.warnings).collect());
            }
        }
    }

    fn is_before_3_7(&self) -> bool {
        !self.dirs.iter().any(|open| open.dir.has_directory_id)
    }

    /// Adds a warning to the log dir `path`, or to the first one if `path` is not among them.
    fn warn(&mut self, path: &Path, warning: String) {
        let at = self.dirs.iter().position(|open| is_same(&open.dir.path, path)).unwrap_or(0);
        if let Some(open) = self.dirs.get_mut(at) {
            open.dir.warnings.push(warning);
        }
    }
}

/// Adds an error to the report of `path`, which need not be a log dir.
pub(crate) fn add_error(reports: &mut Vec<DirReport>, path: &Path, error: &Error, warnings: Vec<String>) {
    let failed = DirReport::of_error(path, error, warnings);
    let Some(report) = reports.iter_mut().find(|report| is_same(&report.path, path)) else {
        return reports.push(failed);
    };
    if matches!(report.state, DirState::Clean | DirState::Recovered | DirState::WouldRecover) {
        report.state = failed.state;
    }
    report.errors.extend(failed.errors);
}

pub(crate) fn is_same(a: &Path, b: &Path) -> bool {
    a == b || a.canonicalize().is_ok_and(|a| b.canonicalize().is_ok_and(|b| a == b))
}
