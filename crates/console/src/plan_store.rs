//! The exclusions and the plan files of one target. No plan file contains an excluded action.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use trimtab_runtime::worker::Failure;
use trimtab_target_api::Class;

use crate::pages::percent_encode;
use crate::plan_index::{PlanIndex, Selection};

/// The number of plan files that are kept.
const KEPT_PLANS: usize = 5;

/// The user who excluded each resource, by canonical name.
pub(crate) type Exclusions = BTreeMap<String, String>;

/// A user's change to the selection.
pub(crate) enum Choice {
    Exclude(String),
    Include(String),
}

/// All methods block.
pub(crate) struct PlanStore {
    directory: PathBuf,
    exclusions_file: PathBuf,
}

pub(crate) fn io_failure(path: &Path) -> impl Fn(io::Error) -> Failure + '_ {
    move |e| {
        Failure::new(Class::Transient, format!("{}: {e}; check its permissions and the free space", path.display()))
    }
}

impl PlanStore {
    /// Plans are in `directory`. Exclusions are in `root`, which is the same for one target and for several.
    pub(crate) fn open(root: &Path, directory: &Path, target: &str) -> Result<PlanStore, Failure> {
        std::fs::create_dir_all(directory).map_err(io_failure(directory))?;
        let store = PlanStore {
            directory: std::path::absolute(directory).map_err(io_failure(directory))?,
            exclusions_file: root.join(format!("exclusions-{}.json", percent_encode(target))),
        };
        // A killed process leaves its indexes behind.
        store.files("index")?.iter().for_each(|index| PlanIndex::remove(index));
        Ok(store)
    }

    pub(crate) fn index_path(&self, plan: uuid::Uuid) -> PathBuf {
        self.directory.join(format!("plan-{plan}.index"))
    }

    /// An unreadable file is an error, because ignoring it would select everything.
    pub(crate) fn exclusions(&self) -> Result<Exclusions, Failure> {
        match std::fs::read(&self.exclusions_file).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)) {
            Err(e) if e.kind() == ErrorKind::NotFound => Ok(Exclusions::new()),
            read => read.map_err(|e| {
                let why = format!(
                    "cannot read the exclusions in {}: {e}; restore the file, or delete it, refresh the plan and \
                     exclude the items again",
                    self.exclusions_file.display()
                );
                Failure::new(Class::Transient, why)
            }),
        }
    }

    /// Stores the choices, and returns all exclusions.
    pub(crate) fn choose(&self, choices: Vec<Choice>, user: &str) -> Result<Exclusions, Failure> {
        let before = self.exclusions()?;
        let mut exclusions = before.clone();
        for choice in choices {
            match choice {
                Choice::Exclude(subject) => _ = exclusions.entry(subject).or_insert_with(|| user.to_owned()),
                Choice::Include(subject) => _ = exclusions.remove(&subject),
            }
        }
        if exclusions != before {
            // A command that was copied earlier must fail, instead of executing what is now excluded.
            for file in self.files("json")? {
                std::fs::remove_file(&file).map_err(io_failure(&file))?;
            }
            self.write_whole(&self.exclusions_file, |out| Ok(serde_json::to_writer_pretty(out, &exclusions)?))?;
        }
        Ok(exclusions)
    }

    /// The file with the current selection of `index`. A name never stands for two different selections.
    pub(crate) fn save(&self, index: &PlanIndex, selection: &Selection) -> Result<PathBuf, Failure> {
        let file = self.directory.join(match selection.left_out {
            0 => format!("plan-{}.json", index.scan.id),
            _ => format!("plan-{}-{}.json", index.scan.id, &selection.digest[..12]),
        });
        if !file.is_file() {
            self.write_whole(&file, |out| index.write_selection(selection, out))?;
            // The names contain version 7 UUIDs, which sort by time.
            for old in self.files("json")?.iter().rev().filter(|old| **old != file).skip(KEPT_PLANS - 1) {
                let _ = std::fs::remove_file(old);
            }
        }
        Ok(file)
    }

    /// Replaces `file` durably, so that it is never partial.
    fn write_whole(&self, file: &Path, write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> Result<(), Failure> {
        let partial = self.directory.join("plan.new");
        let written = File::create(&partial).and_then(|out| {
            let mut out = BufWriter::new(out);
            write(&mut out)?;
            out.into_inner()?.sync_all()?;
            std::fs::rename(&partial, file)?;
            File::open(file.with_file_name("."))?.sync_all()
        });
        written.inspect_err(|_| drop(std::fs::remove_file(&partial))).map_err(io_failure(file))
    }

    /// The plans or indexes, sorted by name.
    fn files(&self, extension: &str) -> Result<Vec<PathBuf>, Failure> {
        let listed = std::fs::read_dir(&self.directory).and_then(|all| all.map(|entry| Ok(entry?.path())).collect());
        let mut files: Vec<PathBuf> = listed.map_err(io_failure(&self.directory))?;
        files.retain(|path| {
            path.extension().is_some_and(|found| found == extension)
                && path.file_name().is_some_and(|name| name.to_string_lossy().starts_with("plan-"))
        });
        files.sort();
        Ok(files)
    }
}
