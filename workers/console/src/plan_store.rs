//! The plan files of one target. None of them contains an excluded action.

use std::path::{Path, PathBuf};

use trimtab_runtime::worker::Failure;

use crate::exclusion_store::{Choice, ExclusionStore, Exclusions};
use crate::files::{io_failure, write_whole};
use crate::plan_index::{PlanIndex, Selection};

/// The number of plan files that are kept.
const KEPT_PLANS: usize = 5;

/// All methods block.
pub(crate) struct PlanStore {
    directory: PathBuf,
    pub(crate) exclusions: ExclusionStore,
}

impl PlanStore {
    pub(crate) fn open(directory: &Path, exclusions: ExclusionStore) -> Result<PlanStore, Failure> {
        std::fs::create_dir_all(directory).map_err(io_failure(directory))?;
        let store = PlanStore { directory: std::path::absolute(directory).map_err(io_failure(directory))?, exclusions };
        // A killed process leaves its indexes behind.
        store.files("index")?.iter().for_each(|index| PlanIndex::remove(index));
        Ok(store)
    }

    pub(crate) fn index_path(&self, plan: uuid::Uuid) -> PathBuf {
        self.directory.join(format!("plan-{plan}.index"))
    }

    /// Stores the choices, and returns all exclusions.
    pub(crate) fn choose(&self, choices: Vec<Choice>, user: &str) -> Result<Exclusions, Failure> {
        // A command that was copied earlier must fail, instead of executing what is now excluded.
        self.exclusions.choose(choices, user, || {
            self.files("json")?.iter().try_for_each(|file| std::fs::remove_file(file).map_err(io_failure(file)))
        })
    }

    /// The file with the current selection of `index`. A name never stands for two different selections.
    pub(crate) fn save(&self, index: &PlanIndex, selection: &Selection) -> Result<PathBuf, Failure> {
        let file = self.directory.join(match selection.left_out {
            0 => format!("plan-{}.json", index.scan.id),
            _ => format!("plan-{}-{}.json", index.scan.id, &selection.digest[..12]),
        });
        if !file.is_file() {
            write_whole(&file, &self.directory.join("plan.new"), |out| index.write_selection(selection, out))?;
            // The names contain version 7 UUIDs, which sort by time.
            for old in self.files("json")?.iter().rev().filter(|old| **old != file).skip(KEPT_PLANS - 1) {
                let _ = std::fs::remove_file(old);
            }
        }
        Ok(file)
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
