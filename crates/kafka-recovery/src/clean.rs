//! Checks a log dir that has a clean-shutdown marker. The broker reads its checkpoints regardless of the marker.

mod indexes;

use std::collections::BTreeMap;
use std::path::Path;

use crate::checkpoint::{Epochs, format_offsets, read_if_exists};
use crate::config::Settings;
use crate::control::Control;
use crate::discover::{FolderKind, LogDir};
use crate::epoch_repair::read_epochs;
use crate::error::Result;
use crate::file_names::{CLEAN_MARKER, EPOCHS_FILE, LOG_STARTS};
use crate::files::{TEMP_SUFFIX, remove};
use crate::finish::write_marker;
use crate::journal::JOURNAL;
use crate::open::OpenDir;
use crate::options::Options;
use crate::owner::{Owner, check_writable};
use crate::plan::{PartitionPlan, PlanInput};
use crate::repair::replace;
use crate::report::{DirReport, DirState};

/// What trimtab 0.1.0 wrote. With several log dirs, it makes the broker report the next dir's epoch as clean.
const UNSAFE_MARKER: &[u8] = br#"{"version":0,"brokerEpoch":-1}"#;

/// Empties a marker with epoch -1, and returns a warning if there was one.
pub(crate) fn empty_unsafe_marker(dir: &Path, owner: Owner, dry_run: bool) -> Result<Option<String>> {
    if read_if_exists(&dir.join(CLEAN_MARKER))?.is_none_or(|text| text.trim_ascii() != UNSAFE_MARKER) {
        return Ok(None);
    }
    owner.check_reproducible(dir)?;
    if !dry_run {
        write_marker(dir, owner)?;
    }
    let verb = if dry_run { "would be" } else { "was" };
    Ok(Some(format!("{CLEAN_MARKER} held the broker epoch -1, which is unsafe; it {verb} emptied")))
}

/// Rewrites the unreadable checkpoints, or none if one repair is refused, and then rebuilds faulty indexes.
pub(crate) fn check(
    open: &mut OpenDir,
    settings: &Settings,
    options: &Options,
    control: &Control,
) -> Result<DirReport> {
    if let Some(error) = open.unwritable.take() {
        return Err(error);
    }
    let dir = &open.dir;
    let mut report = DirReport::new(&dir.path, DirState::Clean, dir.warnings.clone());
    let empty = format_offsets(&BTreeMap::new());
    let mut repairs: Vec<_> = dir.unreadable.iter().map(|name| (dir.path.clone(), *name, empty.clone())).collect();
    for directory in &dir.folders {
        let text = read_if_exists(&dir.path.join(&directory.name).join(EPOCHS_FILE))?;
        if Epochs::parse(&text.unwrap_or_default()).is_err() || dir.unreadable.contains(&LOG_STARTS) {
            // Planning refuses a repair that is unsafe or was not requested.
            let input = PlanInput::new(dir, directory, settings, options.repair_checkpoints)?;
            let plan = PartitionPlan::make(&input, &Control::default())?;
            if plan.epochs.is_none() {
                repairs.push((plan.path.clone(), EPOCHS_FILE, rebuild_epochs(&plan)?));
                report.warnings.extend(plan.warnings.iter().map(|warning| format!("{}: {warning}", directory.name)));
            }
        }
    }
    for (directory, ..) in &repairs {
        check_writable(directory).and_then(|()| open.owner.check_reproducible(directory))?;
    }
    if !repairs.is_empty() {
        report.state = if options.check { DirState::WouldRecover } else { DirState::Recovered };
        report.warnings.push("after a repair, the broker reports its shutdown to the controller as unclean".to_owned());
    }
    if !options.check {
        remove_own_files(dir)?;
        if !repairs.is_empty() {
            write_marker(&dir.path, open.owner)?;
        }
        repairs.iter().try_for_each(|(directory, name, text)| replace(directory, name, text, open.owner))?;
    }
    indexes::rebuild_indexes(open, settings, options.check, control, &mut report);
    Ok(report)
}

fn rebuild_epochs(plan: &PartitionPlan) -> Result<String> {
    let mut epochs = Epochs::default();
    if plan.folder.kind != FolderKind::Delete {
        for segment in &plan.segments {
            read_epochs(&plan.path.join(&segment.log), segment.size, &mut epochs, &Control::default())?;
        }
    }
    epochs.cut_start(plan.log_start);
    Ok(epochs.format())
}

/// Removes the files of an interrupted run, after which the broker recovered the log dir itself.
fn remove_own_files(dir: &LogDir) -> Result<()> {
    let remove_temporary = |directory: &Path| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let mut ours = entries.filter(|entry| entry.file_name().to_string_lossy().ends_with(TEMP_SUFFIX));
        ours.try_for_each(|entry| remove(&entry.path()))
    };
    dir.folders.iter().try_for_each(|directory| remove_temporary(&dir.path.join(&directory.name)))?;
    remove_temporary(&dir.path)?;
    remove(&dir.path.join(JOURNAL))
}
