//! Archives the data that recovery cuts from a log, which a broker would drop.
//!
//! Each piece is flushed and listed before the log is cut. It never has wider permissions than the log.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use serde::Serialize;

use crate::control::Control;
use crate::error::{Error, Result};
use crate::files::{TEMP_SUFFIX, nearest_existing, remove, rename, sync_dir, volume_bytes};
use crate::owner::{Owner, check_writable};
use crate::reader::{BatchReader, Step};
use crate::report::DirReport;
use crate::space::{Demand, Space, format_size};

const LIST_FILE: &str = "cut-list.jsonl";
/// The name prefix of cut data that is kept in the log dir itself.
const IN_LOG_DIR_PREFIX: &str = "trimtab-cut-";
const COPY_BUFFER_BYTES: u64 = 1024 * 1024;
/// The directories and the list that one piece can need, each with an inode and a block.
const OVERHEAD_FILES: u64 = 4;

/// Where cut data goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CutPolicy {
    /// Next to the log dir. If that is another mount or is not writable, in plain files in the log dir.
    #[default]
    Beside,
    /// Below this directory, which may be on another file system.
    Into(PathBuf),
    /// Nowhere: cut data is lost, as it is with a broker.
    Discard,
}

/// A byte range that is removed from a segment.
#[derive(Debug)]
pub(crate) struct CutRange<'a> {
    pub(crate) base: i64,
    pub(crate) bytes: Range<u64>,
    pub(crate) why: &'a str,
}

/// One line of `cut-list.jsonl`.
#[derive(Debug, Serialize)]
struct ListEntry<'a> {
    partition: &'a str,
    segment: i64,
    what: &'static str,
    why: &'a str,
    file: String,
    source: &'a Path,
    from_byte: u64,
    bytes: u64,
    #[serde(flatten)]
    contents: CutContents,
}

/// The batches in the cut data, as far as their length fields can be followed.
#[derive(Debug, Default, Serialize)]
struct CutContents {
    batches: u64,
    intact_batches: u64,
    records: u64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
}

#[derive(Debug)]
enum Destination {
    Nowhere,
    /// A directory for this run.
    Directory(PathBuf),
    /// Files with this name prefix in the log dir. A broker ignores unknown files, but fails on an unknown directory.
    LogDir(String),
}

#[derive(Debug, Default)]
struct ArchiveState {
    list: Option<File>,
    pieces: Vec<Piece>,
    attempts: usize,
    created_dirs: Vec<PathBuf>,
}

impl ArchiveState {
    fn list_bytes(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.line.len() as u64).sum()
    }
}

#[derive(Debug)]
struct Piece {
    source: PathBuf,
    target: PathBuf,
    bytes: u64,
    line: Vec<u8>,
}

/// The cut data of one log dir. Nothing is created until it is needed.
#[derive(Debug)]
pub(crate) struct CutDataArchive {
    destination: Destination,
    log_dir: PathBuf,
    owner: Owner,
    state: Mutex<ArchiveState>,
}

impl CutDataArchive {
    /// `owner` is the broker's, and `run` is unique for each log dir and run.
    pub(crate) fn new(policy: &CutPolicy, log_dir: &Path, owner: Owner, run: &str) -> Self {
        let usable = |directory: &PathBuf| {
            let existing = nearest_existing(directory);
            existing.is_dir() && same_mount(existing, log_dir) && check_writable(existing).is_ok()
        };
        let destination = match policy {
            CutPolicy::Discard => Destination::Nowhere,
            CutPolicy::Into(directory) => Destination::Directory(dir_for_log_dir(directory, log_dir).join(run)),
            CutPolicy::Beside => match sibling_dir(log_dir).filter(usable) {
                Some(directory) => Destination::Directory(directory.join(run)),
                None => Destination::LogDir(format!("{IN_LOG_DIR_PREFIX}{run}-")),
            },
        };
        Self { destination, log_dir: log_dir.to_path_buf(), owner, state: Mutex::default() }
    }

    fn root(&self) -> &Path {
        match &self.destination {
            Destination::Directory(directory) => directory,
            _ => &self.log_dir,
        }
    }

    fn list_path(&self) -> PathBuf {
        match &self.destination {
            Destination::LogDir(prefix) => self.log_dir.join(format!("{prefix}{LIST_FILE}")),
            _ => self.root().join(LIST_FILE),
        }
    }

    /// The space for keeping `loss` of a segment in `partition`. Fails if the place for cut data is unusable.
    pub(crate) fn demand(
        &self,
        space: &Space,
        partition: &Path,
        loss: &CutRange<'_>,
        whole: bool,
    ) -> Result<Option<Demand>> {
        if matches!(self.destination, Destination::Nowhere) {
            return Ok(None);
        }
        let existing = nearest_existing(self.root());
        if !existing.is_dir() || check_writable(existing).is_err() {
            return Err(Error::refused(
                partition,
                format!(
                    "data must be cut from this partition, and {} is not a directory that trimtab can write to",
                    existing.display()
                ),
                "give another --cut-dir, or --discard to drop the data",
            ));
        }
        let disk = space.disk(existing)?;
        let copied = if whole && self.can_move_from(partition) { 0 } else { loss.bytes.end - loss.bytes.start };
        let written = disk.round_up(copied) + OVERHEAD_FILES * disk.round_up(1);
        Ok(Some(Demand { disk, written, freed: 0, files: OVERHEAD_FILES + 1, is_cut_data: true }))
    }

    /// Copies the end of a log.
    pub(crate) fn keep_tail(&self, partition: &str, log: &Path, loss: &CutRange<'_>) -> Result<()> {
        let name = format!("{:020}.log.from-{}", loss.base, loss.bytes.start);
        self.keep(partition, log, loss, "tail", &name, false)
    }

    /// Moves a whole log out of its partition.
    pub(crate) fn keep_segment(&self, partition: &str, log: &Path, loss: &CutRange<'_>) -> Result<()> {
        let can_move = log.parent().is_some_and(|partition| self.can_move_from(partition));
        self.keep(partition, log, loss, "segment", &format!("{:020}.log", loss.base), can_move)?;
        remove(log)
    }

    /// A moved segment keeps its mode, so its new directory must not admit users that the partition's directory
    /// excludes.
    fn can_move_from(&self, partition: &Path) -> bool {
        let access = |path: &Path| path.metadata().ok().map(|dir| (dir.uid(), dir.gid(), dir.mode() & 0o111));
        let is_private =
            matches!(self.destination, Destination::Directory(_)) || access(partition) == access(&self.log_dir);
        is_private && same_mount(nearest_existing(self.root()), partition)
    }

    /// Removes the copy of a tail that was not cut after all.
    pub(crate) fn withdraw_tail(&self, log: &Path) -> Result<()> {
        let mut state = self.state.lock();
        let Some(at) = state.pieces.iter().position(|piece| piece.source == log) else { return Ok(()) };
        remove(&state.pieces[at].target)?;
        state.pieces.remove(at);
        let text: Vec<u8> = state.pieces.iter().flat_map(|piece| piece.line.iter().copied()).collect();
        let rewrite = |list: &File| list.write_all_at(&text, 0).and_then(|()| list.set_len(text.len() as u64));
        state.list.as_ref().map_or(Ok(()), rewrite).map_err(Error::io("write the list of cut data", &self.list_path()))
    }

    /// Lists a piece and then gives it its name, so that a named piece is complete. After a failure, the entry is withdrawn.
    fn keep(
        &self,
        partition: &str,
        log: &Path,
        loss: &CutRange<'_>,
        what: &'static str,
        name: &str,
        can_move: bool,
    ) -> Result<()> {
        let mut state = self.state.lock();
        state.attempts += 1;
        let file = match &self.destination {
            Destination::Nowhere => return Ok(()),
            Destination::Directory(_) => format!("{partition}/{name}"),
            // The name of a partition can be too long to be a part of a file name.
            Destination::LogDir(prefix) => format!("{prefix}{}-{name}", state.attempts),
        };
        let target = self.root().join(&file);
        let directory = target.parent().unwrap_or(self.root());
        self.create_dirs(directory, &mut state)?;
        let source = File::open(log).map_err(Error::io("open segment", log))?;
        let Range { start, end } = loss.bytes;
        let contents = summarize_batches(&source, log, start, end)?;
        let (segment, why) = (loss.base, loss.why);
        let entry = ListEntry {
            partition,
            segment,
            what,
            why,
            file,
            source: log,
            from_byte: start,
            bytes: end - start,
            contents,
        };
        let temporary = self.root().join(format!("{}{TEMP_SUFFIX}", entry.file));
        let copy = || copy(&source, log, &loss.bytes, &temporary);
        if can_move { source.sync_all().map_err(Error::io("flush segment", log)) } else { copy() }?;
        let store = || match can_move.then(|| std::fs::rename(log, &target)) {
            None => rename(&temporary, &target),
            // An old kernel does not reveal a bind mount.
            Some(Err(error)) if error.kind() == ErrorKind::CrossesDevices => {
                copy().and_then(|()| rename(&temporary, &target))
            }
            Some(other) => other.map_err(Error::io("move to the cut data directory", log)),
        };
        match self.append_to_list(&mut state, &entry).and_then(|line| store().map(|()| line)) {
            Ok(line) => {
                state.pieces.push(Piece {
                    source: log.to_path_buf(),
                    target: target.clone(),
                    bytes: end - start,
                    line,
                });
                sync_dir(directory)
            }
            Err(error) => {
                let _ = state.list.as_ref().map(|list| list.set_len(state.list_bytes()));
                let _ = remove(&temporary);
                Err(error)
            }
        }
    }

    fn append_to_list(&self, state: &mut ArchiveState, entry: &ListEntry<'_>) -> Result<Vec<u8>> {
        let (path, end) = (self.list_path(), state.list_bytes());
        let list = match &mut state.list {
            Some(list) => list,
            empty => {
                let list = empty.insert(self.owner.private().create_file(&path)?);
                sync_dir(self.root())?;
                list
            }
        };
        let mut line =
            serde_json::to_vec(entry).map_err(|error| Error::io("describe cut data in", &path)(error.into()))?;
        line.push(b'\n');
        list.write_all_at(&line, end).map_err(Error::io("write the list of cut data", &path))?;
        list.sync_all().map_err(Error::io("flush the list of cut data", &path))?;
        Ok(line)
    }

    /// The directory of a run is private. Its parents get the log dir's owner and mode, so that the broker's user can
    /// run the next recovery.
    fn create_dirs(&self, directory: &Path, state: &mut ArchiveState) -> Result<()> {
        let existing = nearest_existing(directory);
        let missing: Vec<&Path> = directory.ancestors().take_while(|path| *path != existing).collect();
        for path in missing.into_iter().rev() {
            let owner =
                if path.starts_with(self.root()) { self.owner.private() } else { Owner::of_path(&self.log_dir)? };
            match owner.create_dir(path) {
                // Another log dir of this run has just created it.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                other => other.map_err(Error::io("create the directory for cut data", path))?,
            }
            state.created_dirs.push(path.to_path_buf());
            sync_dir(path.parent().unwrap_or(path))?;
        }
        Ok(())
    }

    /// Removes what a failure left empty, and adds to `report` where the cut data is.
    pub(crate) fn finish(&self, report: &mut DirReport) {
        let mut state = self.state.lock();
        if state.pieces.is_empty() && state.list.take().is_some() {
            let _ = remove(&self.list_path());
        }
        for directory in state.created_dirs.drain(..).rev() {
            let _ = std::fs::remove_dir(directory);
        }
        match &self.destination {
            Destination::Directory(dir) if !state.pieces.is_empty() => report.cut_folder = Some(dir.clone()),
            // Never reported as `cut_folder`: a script that deletes that directory would delete the log dir.
            Destination::LogDir(prefix) if !state.pieces.is_empty() => {
                let files = self.log_dir.join(prefix);
                let why = "the parent directory is another mount or is not writable; --cut-dir chooses another place";
                report.warnings.push(format!("the cut data is in the files {}* ({why})", files.display()));
            }
            _ => return,
        }
        let bytes: u64 = state.pieces.iter().map(|piece| piece.bytes).sum();
        let free = volume_bytes(&self.log_dir).map_or(u64::MAX, |(free, _)| free);
        if bytes > free && same_mount(self.root(), &self.log_dir) {
            report.warnings.push(format!(
                "the cut data takes {}, and only {} is free; move it to another disk before the broker fetches \
                     those records again",
                format_size(bytes),
                format_size(free)
            ));
        }
    }
}

/// The directory below `--cut-dir` for a log dir.
pub(crate) fn dir_for_log_dir(cut_dir: &Path, log_dir: &Path) -> PathBuf {
    std::path::absolute(cut_dir).unwrap_or_else(|_| cut_dir.to_path_buf()).join(name_of(log_dir))
}

fn sibling_dir(log_dir: &Path) -> Option<PathBuf> {
    Some(log_dir.canonicalize().ok()?.parent()?.join(format!("{}.trimtab-cut", name_of(log_dir))))
}

fn name_of(log_dir: &Path) -> String {
    let real = log_dir.canonicalize().unwrap_or_default();
    log_dir.file_name().or(real.file_name()).unwrap_or_default().to_string_lossy().into_owned()
}

/// The cut data in the default places on the disk of `log_dir`.
pub(crate) fn earlier_cut_data(log_dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(log_dir).into_iter().flatten().flatten().filter(|entry| entry.path().is_file());
    let files = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(IN_LOG_DIR_PREFIX));
    files.map(|entry| entry.path()).chain(sibling_dir(log_dir).filter(|dir| same_mount(dir, log_dir))).collect()
}

/// The copies that a killed run left unfinished in those places. Their originals were not cut.
pub(crate) fn unfinished_copies(log_dir: &Path) -> Vec<PathBuf> {
    let (mut paths, mut copies) = (earlier_cut_data(log_dir), Vec::new());
    while let Some(path) = paths.pop() {
        if path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
            paths.extend(std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| entry.path()));
        } else if path.to_string_lossy().ends_with(TEMP_SUFFIX) {
            copies.push(path);
        }
    }
    copies
}

/// A bind mount shares its device with its parent, so the mount id is compared too where the kernel reports it.
fn same_mount(a: &Path, b: &Path) -> bool {
    let mount = |path: &Path| {
        let id = statx(CWD, path, AtFlags::empty(), StatxFlags::MNT_ID).map_or(0, |stat| stat.stx_mnt_id);
        path.metadata().ok().map(|metadata| (metadata.dev(), id))
    };
    mount(a).is_some_and(|found| Some(found) == mount(b))
}

/// Copies and flushes `bytes` of `source`. A failed copy is removed.
fn copy(source: &File, path: &Path, bytes: &Range<u64>, target: &Path) -> Result<()> {
    let out = Owner::of_path(path)?.private().create_file(target)?;
    let fill = || {
        let mut buffer = Vec::new();
        for at in bytes.clone().step_by(COPY_BUFFER_BYTES as usize) {
            buffer.resize((bytes.end - at).min(COPY_BUFFER_BYTES) as usize, 0);
            source.read_exact_at(&mut buffer, at).map_err(Error::io("read segment", path))?;
            out.write_all_at(&buffer, at - bytes.start).map_err(Error::io("write the copy of cut data", target))?;
        }
        out.sync_all().map_err(Error::io("flush the copy of cut data", target))
    };
    fill().inspect_err(|_| drop(remove(target)))
}

fn summarize_batches(file: &File, path: &Path, from: u64, size: u64) -> Result<CutContents> {
    // The run's time limit no longer applies: a repair that has started is completed.
    let control = Control::default();
    let mut reader = BatchReader::new(file, from, size, false, &control);
    let mut contents = CutContents::default();
    loop {
        let at = reader.position();
        let step = reader.step().map_err(Error::io("read segment", path))?;
        let Step::Batch(header) = step else {
            return Ok(contents);
        };
        contents.batches += 1;
        if reader.checksum_matches(at, &header).map_err(Error::io("read segment", path))? {
            contents.intact_batches += 1;
            contents.records += u64::try_from(header.records).unwrap_or(0);
            contents.first_offset = Some(contents.first_offset.unwrap_or(header.base_offset));
            contents.last_offset = Some(header.last_offset());
        }
    }
}
