//! An append-only file for intermediate results that moves away from a disk that is nearly full.
//!
//! It moves from the log dir to an unnamed temporary file, and from there to memory. Positions stay valid.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};

use crate::error::{Error, Result};
use crate::owner::Owner;
use crate::space::{Disk, Space};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Location {
    LogDir,
    Temporary,
    Memory,
}

#[derive(Debug)]
struct State {
    location: Location,
    /// `None` before the first append, so that leftovers are removed before this file takes space.
    file: Option<Arc<File>>,
    /// The disk whose account holds the first `end` bytes.
    disk: Option<Disk>,
    end: u64,
}

#[derive(Debug)]
pub(crate) struct Scratch {
    path: PathBuf,
    owner: Owner,
    space: Arc<Space>,
    state: Mutex<State>,
}

impl Scratch {
    /// Starts empty, at `path` if `in_log_dir`.
    pub(crate) fn new(path: PathBuf, in_log_dir: bool, owner: Owner, space: Arc<Space>) -> Self {
        let location = if in_log_dir { Location::LogDir } else { Location::Temporary };
        Self { path, owner, space, state: Mutex::new(State { location, file: None, disk: None, end: 0 }) }
    }

    /// Continues after the first `end` bytes of the file that an earlier run left in the log dir.
    pub(crate) fn resume(&self, file: File, end: u64) -> Result<()> {
        let disk = self.space.disk(&self.path)?;
        let stays = file.set_len(end).is_ok() && self.space.take_scratch(disk, end);
        let mut state = self.state.lock();
        *state = State { location: Location::LogDir, file: Some(Arc::new(file)), disk: stays.then_some(disk), end };
        if stays { Ok(()) } else { self.relocate(&mut state) }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the content would survive this process.
    pub(crate) fn is_in_log_dir(&self) -> bool {
        self.state.lock().location == Location::LogDir
    }

    /// Appends `bytes`, after `header` if the file is empty, and returns their position.
    pub(crate) fn append(&self, header: &[u8], bytes: &[u8]) -> Result<u64> {
        let mut state = self.state.lock();
        if state.end == 0 {
            self.write_or_relocate(&mut state, header)?;
        }
        let at = state.end;
        self.write_or_relocate(&mut state, bytes)?;
        Ok(at)
    }

    pub(crate) fn read(&self, at: u64, into: &mut [u8]) -> Result<()> {
        let file = self.state.lock().file.clone().ok_or(io::Error::from(io::ErrorKind::UnexpectedEof));
        file.and_then(|file| file.read_exact_at(into, at)).map_err(Error::io("read the journal", &self.path))
    }

    /// Moves the file and frees its space if its disk is nearly full.
    pub(crate) fn leave_full_disk(&self) -> Result<()> {
        let mut state = self.state.lock();
        match state.disk {
            Some(disk) if !self.space.take_scratch(disk, 0) => self.relocate(&mut state),
            _ => Ok(()),
        }
    }

    fn write_or_relocate(&self, state: &mut State, bytes: &[u8]) -> Result<()> {
        loop {
            match self.write(state, bytes) {
                Ok(()) => return Ok(()),
                Err(error) if state.location == Location::Memory => return Err(self.memory_error(error)),
                Err(_) => self.relocate(state)?,
            }
        }
    }

    fn write(&self, state: &mut State, bytes: &[u8]) -> io::Result<()> {
        let file = match &state.file {
            Some(file) => file.clone(),
            None => {
                *state = self.copy_to(state.location, state)?;
                return self.write(state, bytes);
            }
        };
        let length = bytes.len() as u64;
        self.with_reserved_space(state.disk, length, || file.write_all_at(bytes, state.end))?;
        state.end += length;
        Ok(())
    }

    /// Runs `write` if `disk` has room for `length` more bytes.
    fn with_reserved_space<T>(
        &self,
        disk: Option<Disk>,
        length: u64,
        write: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let Some(disk) = disk else { return write() };
        if !self.space.take_scratch(disk, length) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        write().inspect_err(|_| self.space.release_scratch(disk, length))
    }

    /// Moves the content to the next place that can hold it.
    fn relocate(&self, state: &mut State) -> Result<()> {
        let temporary =
            (state.location < Location::Temporary).then(|| self.copy_to(Location::Temporary, state).ok()).flatten();
        let next = temporary.map_or_else(|| self.copy_to(Location::Memory, state), Ok);
        let old = std::mem::replace(state, next.map_err(|error| self.memory_error(error))?);
        if let Some(disk) = old.disk {
            self.space.release_scratch(disk, old.end);
        }
        if old.location == Location::LogDir {
            // A journal that cannot be deleted is still valid up to its last whole frame.
            let _ = std::fs::remove_file(&self.path);
        }
        Ok(())
    }

    fn copy_to(&self, location: Location, from: &State) -> io::Result<State> {
        let directory = match location {
            Location::LogDir => self.path.parent().map(Path::to_path_buf),
            Location::Temporary => Some(std::env::temp_dir()),
            Location::Memory => None,
        };
        let disk = directory.map(|directory| self.space.disk(&directory)).transpose().map_err(io::Error::other)?;
        self.with_reserved_space(disk, from.end, || {
            let mut file = match location {
                Location::LogDir => self.owner.create_file(&self.path).map_err(io::Error::other)?,
                Location::Temporary => tempfile::tempfile()?,
                Location::Memory => memfd_create("trimtab-recovery", MemfdFlags::CLOEXEC)?.into(),
            };
            if let Some(mut old) = from.file.as_deref() {
                old.rewind()?;
                io::copy(&mut old.take(from.end), &mut file)?;
            }
            Ok(State { location, file: Some(Arc::new(file)), disk, end: from.end })
        })
    }

    fn memory_error(&self, error: io::Error) -> Error {
        Error::io("keep in memory the intermediate results of", &self.path)(error)
    }
}
