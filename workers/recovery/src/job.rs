//! Converts between events and the types of the recovery library.

use std::path::Path;

use trimtab_events::{FileSeen, RecoverySegment};
use trimtab_recovery::{FileIdentity, SegmentJob};

/// A file's identity as events carry it. `None` if its time does not fit (before 1678 or after 2262).
pub(crate) fn file_seen(identity: FileIdentity) -> Option<FileSeen> {
    let modified_ns = i64::try_from(identity.modified_ns).ok()?;
    Some(FileSeen { inode: identity.inode, size: identity.size, modified_ns })
}

/// Converts an offered segment into a job for the recovery library. `None` unless it names a segment file in a
/// partition directory of `dir`.
pub(crate) fn segment_job(dir: &Path, job: &RecoverySegment) -> Option<SegmentJob> {
    let plain = |name: &str| !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\0']);
    let name = job.file.strip_suffix(".swap").unwrap_or(&job.file);
    let digits = name.strip_suffix(".log").filter(|digits| digits.len() == 20)?;
    let is_base = digits.bytes().all(|b| b.is_ascii_digit()) && digits.parse() == Ok(job.base_offset);
    (plain(&job.folder) && plain(&job.file) && is_base).then(|| SegmentJob {
        path: dir.join(&job.folder).join(&job.file),
        base_offset: job.base_offset,
        index_interval_bytes: job.index_interval_bytes,
        segment_index_bytes: job.segment_index_bytes,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(folder: &str, file: &str, base_offset: i64) -> RecoverySegment {
        RecoverySegment {
            id: uuid::Uuid::nil(),
            lane: "l".into(),
            folder: folder.into(),
            file: file.into(),
            base_offset,
            index_interval_bytes: 4096,
            segment_index_bytes: 10_485_760,
            seen: FileSeen { inode: 1, size: 1, modified_ns: 1 },
            void_after_ms: 0,
        }
    }

    #[test]
    fn job_is_rejected_unless_it_names_a_segment_in_the_log_directory() {
        let dir = Path::new("/d");
        let good = segment_job(dir, &job("t-0", "00000000000000000402.log", 402)).unwrap();
        assert_eq!(good.path, Path::new("/d/t-0/00000000000000000402.log"));
        assert!(segment_job(dir, &job("t-0", "00000000000000000402.log.swap", 402)).is_some());
        for (folder, file, base) in [
            ("..", "00000000000000000402.log", 402),
            ("../x", "00000000000000000402.log", 402),
            ("", "00000000000000000402.log", 402),
            ("t-0", "../00000000000000000402.log", 402),
            ("t-0", "00000000000000000402.log", 401),
            ("t-0", "402.log", 402),
            ("t-0", "00000000000000000402.index", 402),
            ("t-0", "meta.properties", 0),
            ("t-0", "+0000000000000000402.log", 402),
        ] {
            assert_eq!(segment_job(dir, &job(folder, file, base)), None, "{folder} {file}");
        }
    }
}
