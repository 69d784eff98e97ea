//! Tells an operator whose recovery lacks space what occupies the log dir, and how to free it.

use std::path::Path;

use crate::config::Settings;
use crate::cut_data;
use crate::discover::{FolderKind, LogDir};
use crate::disk::{Broker, Cause, Size, Usage, explain};
use crate::space::format_size;

/// Entries named in each line.
const LARGEST: usize = 10;
const NOTABLE_BYTES: u64 = 1 << 20;

/// Why the space for a start is not enough.
pub(crate) const NEEDS_MORE: &str = "a replica also needs room for all that it has missed, and the broker frees nothing \
     in its first 90 s; `trimtab disk free --properties FILE` plans the removal of expired segments, or of more with a \
     shorter retention";

/// One line for each kind of data that an operator may be able to move or delete.
pub(crate) fn describe(dir: &LogDir, settings: &Settings, now_ms: i64) -> Vec<String> {
    let broker = Broker::of(vec![dir.clone()], settings.clone());
    let entries = match explain(&broker, 0, now_ms) {
        Ok(entries) => entries,
        Err(error) => return vec![format!("disk use: unknown: {error}")],
    };
    let name = |path: &Path| path.strip_prefix(&dir.path).unwrap_or(path).display().to_string();
    let list =
        |bytes: &dyn Fn(&Usage<'_>) -> u64| entries.iter().map(|usage| (bytes(usage), name(&usage.path))).collect();
    let cut_paths = cut_data::earlier_cut_data(&dir.path);
    let cut = cut_paths.iter().map(|path| {
        let mut size = Size::default();
        let _ = size.add_tree(path);
        (size.allocated, path.display().to_string())
    });
    let when = |applies: bool, bytes: u64| if applies { bytes } else { 0 };
    let is_deleted = |usage: &Usage<'_>| usage.directory.is_some_and(|directory| directory.kind == FolderKind::Delete);
    let other = |usage: &Usage<'_>| {
        let bytes = usage.allocated(Cause::Unknown) + usage.allocated(Cause::MetadataLog);
        when(usage.directory.is_none() && bytes >= NOTABLE_BYTES && !cut_paths.contains(&usage.path), bytes)
    };
    let lines = [
        ("partitions, largest first", list(&|usage| when(usage.is_in_service(), usage.log_bytes))),
        (
            "stray directories, each of which can be the last copy of its partition",
            list(&|usage| usage.allocated(Cause::Stray)),
        ),
        (
            "directories that the broker deletes after it starts",
            list(&|usage| when(is_deleted(usage), usage.allocated(Cause::MovingOrDeleted))),
        ),
        ("segments past their topic's retention", list(&|usage| usage.allocated(Cause::Expired))),
        (
            "partitions whose retention is unknown (it needs the KRaft metadata and --properties, and no tiering)",
            list(&|usage| when(usage.is_in_service() && usage.retention.is_none(), usage.log_bytes)),
        ),
        ("cut data that trimtab kept", cut.collect()),
        ("large files that belong to no partition, and the KRaft metadata log, which must stay", list(&other)),
    ];
    let lines = lines.into_iter().filter_map(|(what, entries)| line(what, entries));
    lines.chain([format!("next step: free more than recovery needs, because {NEEDS_MORE}")]).collect()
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
