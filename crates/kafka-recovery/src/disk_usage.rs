//! Reports what occupies a full log dir. It deletes nothing: a stray directory can be the last copy of a partition.

use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use crate::batch::be;
use crate::config::{Retention, Settings};
use crate::cut_data;
use crate::discover::{FolderKind, LogDir};
use crate::file_names::METADATA_DIR;
use crate::files::allocated;
use crate::space::format_size;

/// Entries named in each line.
const LARGEST: usize = 10;
const NOTABLE_BYTES: u64 = 1 << 20;
const TIME_ENTRY: u64 = 12;

/// One line for each kind of data that an operator may be able to move or delete.
pub(crate) fn describe(dir: &LogDir, settings: &Settings, now_ms: i64) -> Vec<String> {
    let (mut stray, mut deleted, mut expired, mut unknown) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for directory in &dir.folders {
        let path = dir.path.join(&directory.name);
        let (list, bytes) = match directory.kind {
            FolderKind::Stray => (&mut stray, disk_use(&path)),
            FolderKind::Delete => (&mut deleted, disk_use(&path)),
            FolderKind::Current | FolderKind::Future => {
                match settings.retention(&directory.topic).and_then(|limits| past_retention(&path, limits, now_ms).ok())
                {
                    Some(bytes) => (&mut expired, bytes),
                    None => (&mut unknown, disk_use(&path)),
                }
            }
        };
        list.push((bytes, directory.name.clone()));
    }
    let cut =
        cut_data::earlier_cut_data(&dir.path).into_iter().map(|path| (disk_use(&path), path.display().to_string()));
    let cut: Vec<_> = cut.collect();
    let files = std::fs::read_dir(&dir.path).into_iter().flatten().flatten().map(|entry| entry.path());
    let other = files.filter(|path| path.is_file() || path.ends_with(METADATA_DIR));
    let other = other.map(|path| (disk_use(&path), path.display().to_string()));
    let other = other.filter(|entry| entry.0 >= NOTABLE_BYTES && !cut.contains(entry)).collect();
    let lines = [
        ("stray directories, each of which can be the last copy of its partition", stray),
        ("directories that the broker deletes after it starts", deleted),
        ("segments past their topic's retention, which the broker deletes after it starts", expired),
        (
            "partitions whose retention is unknown (it needs the KRaft metadata and --properties, and no tiering)",
            unknown,
        ),
        ("cut data that trimtab kept", cut),
        ("large files that belong to no partition, and the KRaft metadata log, which must stay", other),
    ];
    let lines: Vec<String> = lines.into_iter().filter_map(|(what, entries)| line(what, entries)).collect();
    if lines.is_empty() {
        return vec!["disk use: no stray directories, -delete directories or segments past their retention".to_owned()];
    }
    lines
}

fn line(what: &str, mut entries: Vec<(u64, String)>) -> Option<String> {
    entries.retain(|entry| entry.0 > 0);
    entries.sort_by_key(|entry| std::cmp::Reverse(entry.0));
    let total: u64 = entries.iter().map(|entry| entry.0).sum();
    let mut names: Vec<String> =
        entries.iter().take(LARGEST).map(|(bytes, name)| format!("{name} ({})", format_size(*bytes))).collect();
    if entries.len() > LARGEST {
        names.push(format!("and {} more", entries.len() - LARGEST));
    }
    (total > 0).then(|| format!("disk use: {} in {what}: {}", format_size(total), names.join(", ")))
}

fn disk_use(path: &Path) -> u64 {
    match path.symlink_metadata() {
        Ok(metadata) if metadata.is_dir() => {
            std::fs::read_dir(path).into_iter().flatten().flatten().map(|entry| disk_use(&entry.path())).sum()
        }
        other => other.map_or(0, |metadata| allocated(&metadata)),
    }
}

/// The size of the oldest segments that exceed a limit. The active segment does not count.
fn past_retention(partition: &Path, limits: Retention, now_ms: i64) -> io::Result<u64> {
    let mut segments: Vec<(PathBuf, Metadata)> = Vec::new();
    for entry in std::fs::read_dir(partition)? {
        let path = entry?.path();
        if path.extension().is_some_and(|suffix| suffix == "log") {
            let metadata = path.metadata()?;
            segments.push((path, metadata));
        }
    }
    segments.sort_by(|a, b| a.0.cmp(&b.0));
    let size = |metadata: &Metadata| metadata.len().min(allocated(metadata));
    let mut remaining: u64 = segments.iter().map(|segment| size(&segment.1)).sum();
    segments.pop();
    let mut expired = 0;
    for (path, metadata) in &segments {
        remaining -= size(metadata);
        let newest_ms = last_timestamp(path).unwrap_or(metadata.mtime().saturating_mul(1000));
        let too_old = limits.ms.is_some_and(|ms| now_ms.saturating_sub(newest_ms) > ms);
        if !too_old && limits.bytes.is_none_or(|bytes| remaining < bytes) {
            break;
        }
        expired += allocated(metadata);
    }
    Ok(expired)
}

/// The last entry of a rolled segment's time index holds its largest timestamp.
fn last_timestamp(log: &Path) -> Option<i64> {
    let index = File::open(log.with_extension("timeindex")).ok()?;
    let last = (index.metadata().ok()?.len() / TIME_ENTRY).checked_sub(1)?;
    let mut entry = [0; 8];
    index.read_exact_at(&mut entry, last * TIME_ENTRY).ok()?;
    Some(be!(i64, entry, 0)).filter(|timestamp| *timestamp > 0)
}
