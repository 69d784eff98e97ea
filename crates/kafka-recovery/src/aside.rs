//! Keeps the data that recovery cuts from a log. A broker drops it.
//!
//! Each piece is flushed and listed before the log is cut. It is never more readable than the log.

use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use serde::Serialize;

use crate::control::Control;
use crate::error::{Error, Result};
use crate::files::{remove, sync_folder};
use crate::owner::{Owner, check_writable};
use crate::reader::{BatchReader, Step};
use crate::report::DirReport;
use crate::space::{Demand, Space, size_text};

const LIST: &str = "cut-list.jsonl";
/// Starts the names of cut data that is kept in the log dir itself.
const IN_LOG_DIR: &str = "trimtab-cut-";
const COPY: u64 = 1024 * 1024;
/// The folders and the list that one piece can need, each with an inode and a block.
const OVERHEAD_FILES: u64 = 4;

/// Where cut data goes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CutPolicy {
    /// Beside the log dir. If that is another mount or is not writable, into plain files in the log dir.
    #[default]
    Beside,
    /// Below this folder, which may be on another file system.
    Into(PathBuf),
    /// Nowhere: cut data is lost, as it is with a broker.
    Discard,
}

/// The bytes that are taken out of a segment.
#[derive(Debug)]
pub(crate) struct Loss<'a> {
    pub(crate) base: i64,
    pub(crate) bytes: Range<u64>,
    pub(crate) why: &'a str,
}

/// One line of the list.
#[derive(Debug, Serialize)]
struct Entry<'a> {
    partition: &'a str,
    segment: i64,
    what: &'static str,
    why: &'a str,
    file: String,
    source: &'a Path,
    from_byte: u64,
    bytes: u64,
    #[serde(flatten)]
    held: Held,
}

/// What the bytes held, as far as batches can be followed by their length fields.
#[derive(Debug, Default, Serialize)]
struct Held {
    batches: u64,
    intact_batches: u64,
    records: u64,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
}

#[derive(Debug)]
enum Place {
    Nowhere,
    /// A folder for this run.
    Folder(PathBuf),
    /// Files in the log dir whose names start with this. A broker ignores unknown files, but fails on an unknown folder.
    LogDir(String),
}

#[derive(Debug, Default)]
struct Kept {
    list: Option<File>,
    pieces: Vec<Piece>,
    attempts: usize,
    created_folders: Vec<PathBuf>,
}

impl Kept {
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
pub(crate) struct Aside {
    place: Place,
    log_dir: PathBuf,
    owner: Owner,
    kept: Mutex<Kept>,
}

impl Aside {
    /// `owner` is the broker's, and `run` is unique for each log dir and run.
    pub(crate) fn new(policy: &CutPolicy, log_dir: &Path, owner: Owner, run: &str) -> Self {
        let usable = |folder: &PathBuf| {
            let existing = nearest_existing(folder);
            existing.is_dir() && same_mount(existing, log_dir) && check_writable(existing).is_ok()
        };
        let place = match policy {
            CutPolicy::Discard => Place::Nowhere,
            CutPolicy::Into(folder) => Place::Folder(below(folder, log_dir).join(run)),
            CutPolicy::Beside => match beside(log_dir).filter(usable) {
                Some(folder) => Place::Folder(folder.join(run)),
                None => Place::LogDir(format!("{IN_LOG_DIR}{run}-")),
            },
        };
        Self { place, log_dir: log_dir.to_path_buf(), owner, kept: Mutex::default() }
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn root(&self) -> &Path {
        match &self.place {
            Place::Folder(folder) => folder,
            _ => &self.log_dir,
        }
    }

    fn list_path(&self) -> PathBuf {
        match &self.place {
            Place::LogDir(prefix) => self.log_dir.join(format!("{prefix}{LIST}")),
            _ => self.root().join(LIST),
        }
    }

    /// The space for keeping `loss` of a segment in `partition`. Fails if the place for cut data is unusable.
    pub(crate) fn demand(
        &self,
        space: &Space,
        partition: &Path,
        loss: &Loss<'_>,
        whole: bool,
    ) -> Result<Option<Demand>> {
        if matches!(self.place, Place::Nowhere) {
            return Ok(None);
        }
        let existing = nearest_existing(self.root());
        if !existing.is_dir() || check_writable(existing).is_err() {
            return Err(Error::refused(
                partition,
                format!(
                    "data must be cut from it, and {} is not a directory that trimtab can write to",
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
    pub(crate) fn keep_tail(&self, partition: &str, log: &Path, loss: &Loss<'_>) -> Result<()> {
        let name = format!("{:020}.log.from-{}", loss.base, loss.bytes.start);
        self.keep(partition, log, loss, "tail", &name, |source, target| copy(source, log, &loss.bytes, target))
    }

    /// Moves a whole log out of its partition.
    pub(crate) fn keep_segment(&self, partition: &str, log: &Path, loss: &Loss<'_>) -> Result<()> {
        self.keep(partition, log, loss, "segment", &format!("{:020}.log", loss.base), |source, target| {
            if !log.parent().is_some_and(|partition| self.can_move_from(partition)) {
                return copy(source, log, &loss.bytes, target);
            }
            source.sync_all().map_err(Error::io("flush segment", log))?;
            match std::fs::rename(log, target) {
                // An old kernel does not reveal a bind mount.
                Err(error) if error.kind() == ErrorKind::CrossesDevices => copy(source, log, &loss.bytes, target),
                other => other.map_err(Error::io("move aside", log)),
            }
        })?;
        remove(log)
    }

    /// A moved segment keeps its mode, so its new folder must admit nobody that the partition's folder does not.
    fn can_move_from(&self, partition: &Path) -> bool {
        let access =
            |path: &Path| path.metadata().ok().map(|folder| (folder.uid(), folder.gid(), folder.mode() & 0o111));
        let is_private = matches!(self.place, Place::Folder(_)) || access(partition) == access(&self.log_dir);
        is_private && same_mount(nearest_existing(self.root()), partition)
    }

    /// Removes the copy of a tail that was not cut after all.
    pub(crate) fn withdraw_tail(&self, log: &Path) -> Result<()> {
        let mut kept = self.lock();
        let Some(at) = kept.pieces.iter().position(|piece| piece.source == log) else { return Ok(()) };
        remove(&kept.pieces[at].target)?;
        kept.pieces.remove(at);
        let text: Vec<u8> = kept.pieces.iter().flat_map(|piece| piece.line.iter().copied()).collect();
        let rewrite = |list: &File| list.write_all_at(&text, 0).and_then(|()| list.set_len(text.len() as u64));
        kept.list.as_ref().map_or(Ok(()), rewrite).map_err(Error::io("write the list of cut data", &self.list_path()))
    }

    /// Lists a piece and stores it. If it cannot be stored, the entry is withdrawn.
    fn keep(
        &self,
        partition: &str,
        log: &Path,
        loss: &Loss<'_>,
        what: &'static str,
        name: &str,
        store: impl FnOnce(&File, &Path) -> Result<()>,
    ) -> Result<()> {
        let mut kept = self.lock();
        kept.attempts += 1;
        let file = match &self.place {
            Place::Nowhere => return Ok(()),
            Place::Folder(_) => format!("{partition}/{name}"),
            // The name of a partition can be too long to be a part of a file name.
            Place::LogDir(prefix) => format!("{prefix}{}-{name}", kept.attempts),
        };
        let target = self.root().join(&file);
        let folder = target.parent().unwrap_or(self.root());
        self.create_folders(folder, &mut kept)?;
        let source = File::open(log).map_err(Error::io("open segment", log))?;
        let Range { start, end } = loss.bytes;
        let held = describe(&source, log, start, end)?;
        let (segment, why) = (loss.base, loss.why);
        let entry =
            Entry { partition, segment, what, why, file, source: log, from_byte: start, bytes: end - start, held };
        match self.append_to_list(&mut kept, &entry).and_then(|line| store(&source, &target).map(|()| line)) {
            Ok(line) => {
                kept.pieces.push(Piece { source: log.to_path_buf(), target: target.clone(), bytes: end - start, line });
                sync_folder(folder)
            }
            Err(error) => {
                let _ = kept.list.as_ref().map(|list| list.set_len(kept.list_bytes()));
                Err(error)
            }
        }
    }

    fn append_to_list(&self, kept: &mut Kept, entry: &Entry<'_>) -> Result<Vec<u8>> {
        let (path, end) = (self.list_path(), kept.list_bytes());
        let list = match &mut kept.list {
            Some(list) => list,
            empty => {
                let list = empty.insert(self.owner.private().create_file(&path)?);
                sync_folder(self.root())?;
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

    /// The folder of a run is private. Those above it are like the log dir, so that the broker's user can run next.
    fn create_folders(&self, folder: &Path, kept: &mut Kept) -> Result<()> {
        let existing = nearest_existing(folder);
        let missing: Vec<&Path> = folder.ancestors().take_while(|path| *path != existing).collect();
        for path in missing.into_iter().rev() {
            let owner =
                if path.starts_with(self.root()) { self.owner.private() } else { Owner::of_path(&self.log_dir)? };
            match owner.create_folder(path) {
                // Another log dir of this run was faster.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => continue,
                other => other.map_err(Error::io("create the folder for cut data", path))?,
            }
            kept.created_folders.push(path.to_path_buf());
            sync_folder(path.parent().unwrap_or(path))?;
        }
        Ok(())
    }

    /// Removes what a failure left empty, and adds to `report` where the cut data is.
    pub(crate) fn finish(&self, report: &mut DirReport) {
        let mut kept = self.lock();
        if kept.pieces.is_empty() && kept.list.take().is_some() {
            let _ = remove(&self.list_path());
        }
        for folder in kept.created_folders.drain(..).rev() {
            let _ = std::fs::remove_dir(folder);
        }
        match &self.place {
            Place::Folder(folder) if !kept.pieces.is_empty() => report.cut_folder = Some(folder.clone()),
            // Never reported as the folder: a script that deletes that folder would delete the log dir.
            Place::LogDir(prefix) if !kept.pieces.is_empty() => {
                let files = self.log_dir.join(prefix);
                let why = "the parent directory is another mount or is not writable; --cut-dir chooses another place";
                report.warnings.push(format!("what was cut is in the files {}* ({why})", files.display()));
            }
            _ => return,
        }
        let bytes: u64 = kept.pieces.iter().map(|piece| piece.bytes).sum();
        let free =
            rustix::fs::statvfs(&self.log_dir).map_or(u64::MAX, |stat| stat.f_bavail.saturating_mul(stat.f_frsize));
        if bytes > free && same_mount(self.root(), &self.log_dir) {
            report.warnings.push(format!(
                "the cut data takes {}, and only {} is free; move it to another disk before the broker fetches those records again",
                size_text(bytes),
                size_text(free)
            ));
        }
    }
}

/// The folder below `--cut-dir` for a log dir.
pub(crate) fn below(cut_dir: &Path, log_dir: &Path) -> PathBuf {
    std::path::absolute(cut_dir).unwrap_or_else(|_| cut_dir.to_path_buf()).join(name_of(log_dir))
}

fn beside(log_dir: &Path) -> Option<PathBuf> {
    Some(log_dir.canonicalize().ok()?.parent()?.join(format!("{}.trimtab-cut", name_of(log_dir))))
}

fn name_of(log_dir: &Path) -> String {
    let real = log_dir.canonicalize().unwrap_or_default();
    log_dir.file_name().or(real.file_name()).unwrap_or_default().to_string_lossy().into_owned()
}

/// The cut data in the default places on the disk of `log_dir`.
pub(crate) fn earlier_cut_data(log_dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(log_dir).into_iter().flatten().flatten().filter(|entry| entry.path().is_file());
    let files = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(IN_LOG_DIR));
    files.map(|entry| entry.path()).chain(beside(log_dir).filter(|folder| same_mount(folder, log_dir))).collect()
}

fn nearest_existing(path: &Path) -> &Path {
    path.ancestors().find(|ancestor| ancestor.symlink_metadata().is_ok()).unwrap_or(path)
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
        for at in bytes.clone().step_by(COPY as usize) {
            buffer.resize((bytes.end - at).min(COPY) as usize, 0);
            source.read_exact_at(&mut buffer, at).map_err(Error::io("read segment", path))?;
            out.write_all_at(&buffer, at - bytes.start).map_err(Error::io("write the copy of cut data", target))?;
        }
        out.sync_all().map_err(Error::io("flush the copy of cut data", target))
    };
    fill().inspect_err(|_| drop(remove(target)))
}

fn describe(file: &File, path: &Path, from: u64, size: u64) -> Result<Held> {
    // The limit of the run does not apply any more: what was decided is carried out.
    let control = Control::default();
    let mut reader = BatchReader::new(file, from, size, false, &control);
    let mut held = Held::default();
    loop {
        let at = reader.position();
        let step = reader.step().map_err(Error::io("read segment", path))?;
        let Step::Batch(header) = step else {
            return Ok(held);
        };
        held.batches += 1;
        if reader.checksum_fits(at, &header).map_err(Error::io("read segment", path))? {
            held.intact_batches += 1;
            held.records += u64::try_from(header.records).unwrap_or(0);
            held.first_offset = Some(held.first_offset.unwrap_or(header.base_offset));
            held.last_offset = Some(header.last_offset());
        }
    }
}
