//! The names of the broker's files in a log dir and its partitions.

pub(crate) const META_PROPERTIES: &str = "meta.properties";
/// The clean-shutdown marker. Only its existence decides whether a broker recovers the log dir.
pub(crate) const CLEAN_MARKER: &str = ".kafka_cleanshutdown";
pub(crate) const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
pub(crate) const LOG_STARTS: &str = "log-start-offset-checkpoint";
pub(crate) const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
pub(crate) const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";
/// Not a partition: the cache of tiered storage.
pub(crate) const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";
/// The directory of the metadata log.
pub(crate) const METADATA_DIR: &str = "__cluster_metadata-0";
pub(crate) const EPOCHS_FILE: &str = "leader-epoch-checkpoint";
pub(crate) const METADATA_FILE: &str = "partition.metadata";

pub(crate) fn segment_file(base: i64, suffix: &str) -> String {
    format!("{base:020}.{suffix}")
}

/// The offset in a name of exactly 20 digits and `suffix`.
pub(crate) fn base_offset(name: &str, suffix: &str) -> Option<i64> {
    let stem = name.strip_suffix(suffix)?.strip_suffix('.')?;
    (stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit())).then(|| stem.parse().ok())?
}
