//! Checks a log dir that has a clean-shutdown marker. The broker reads its checkpoints regardless of the marker.

use std::path::Path;

use crate::checkpoint::{Epochs, read_if_there};
use crate::config::Settings;
use crate::control::Control;
use crate::discover::{CLEAN_MARKER, LogDir};
use crate::error::Result;
use crate::files::{TEMPORARY, remove, sync_folder};
use crate::journal::JOURNAL;
use crate::open::OpenDir;
use crate::plan::{EPOCHS_FILE, PartitionPlan, PlanInput};
use crate::run::Options;

/// What trimtab 0.1.0 wrote. With several log dirs, it makes the broker report the next dir's epoch as clean.
const UNSAFE_MARKER: &[u8] = br#"{"version":0,"brokerEpoch":-1}"#;

/// Returns whether the log dir stays clean. If a checkpoint must be repaired, the marker is removed and the log dir is
/// recovered like an unclean one. If the repair is refused, the marker stays.
pub(crate) fn stays_clean(open: &mut OpenDir, settings: &Settings, options: &Options) -> Result<bool> {
    if let Some(error) = open.unwritable.take() {
        return Err(error);
    }
    let dir = &mut open.dir;
    let marker = dir.path.join(CLEAN_MARKER);
    if read_if_there(&marker)?.is_some_and(|text| text.trim_ascii() == UNSAFE_MARKER) {
        if !options.check {
            crate::finish::write_marker(&dir.path, open.owner)?;
        }
        let verb = if options.check { "would be" } else { "was" };
        dir.warnings.push(format!("{CLEAN_MARKER} held the broker epoch -1, which is unsafe; it {verb} emptied"));
    }
    if !needs_repair(dir, settings, options)? {
        if !options.check {
            remove_own_files(dir)?;
        }
        return Ok(true);
    }
    if !options.check {
        remove(&marker)?;
        sync_folder(&dir.path)?;
    }
    dir.warnings.push("a checkpoint is unreadable, so the shutdown no longer counts as clean".to_owned());
    Ok(false)
}

fn needs_repair(dir: &LogDir, settings: &Settings, options: &Options) -> Result<bool> {
    let mut damaged = !dir.unreadable.is_empty();
    for folder in &dir.folders {
        let text = read_if_there(&dir.path.join(&folder.name).join(EPOCHS_FILE))?;
        if Epochs::parse(&text.unwrap_or_default()).is_err() {
            // Planning refuses a repair that is unsafe or was not requested.
            let input = PlanInput::new(dir, folder, settings, options.repair_checkpoints)?;
            PartitionPlan::make(&input, &Control::default())?;
            damaged = true;
        }
    }
    Ok(damaged)
}

/// Removes what an interrupted run left before the broker recovered the log dir itself.
fn remove_own_files(dir: &LogDir) -> Result<()> {
    let remove_temporary = |folder: &Path| {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let mut ours = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(TEMPORARY));
        ours.try_for_each(|entry| remove(&entry.path()))
    };
    dir.folders.iter().try_for_each(|folder| remove_temporary(&dir.path.join(&folder.name)))?;
    remove_temporary(&dir.path)?;
    remove(&dir.path.join(JOURNAL))
}
