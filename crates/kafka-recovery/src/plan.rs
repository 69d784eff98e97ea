//! Plans the recovery of one partition: the leftover files to delete, the segments, and which of them to verify.
//!
//! Steps 1 to 3 of the broker's log loading (temporary files, unfinished swaps, orphaned and missing indexes) are
//! decided here from file names. Only `repair` changes the disk.

mod epoch_check;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::batch::be;
use crate::checkpoint::{self, Epochs};
use crate::config::{Settings, Tiering, TopicSettings};
use crate::control::Control;
use crate::discover::{FolderKind, LogDir, PartitionFolder};
use crate::error::{Error, Result};
use crate::file_names::{EPOCHS_FILE, LOG_STARTS, METADATA_FILE, base_offset, segment_file};
use crate::files::TEMP_SUFFIX;
use crate::index_check::{IndexFault, check_files};
use crate::producers::ABORTED_ENTRY;
use crate::replay::{OffsetIndex, TrustedSegment};
use crate::segment::SegmentJob;

/// Why a segment is recovered during loading, even if it was flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EarlyReason {
    /// The segment has no offset index.
    NoOffsetIndex,
    /// The segment's transaction index has an offset below its base offset.
    BadTransactionIndex,
}

/// The offset index of a planned segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PlannedIndex {
    Missing,
    File(String),
    /// A swapped-in segment without index gets a preallocated one of zeros.
    Zeros,
}

/// A segment as it will be once leftovers are deleted and swaps are finished.
#[derive(Clone, Debug)]
pub(crate) struct PlannedSegment {
    pub(crate) base: i64,
    /// The current name of the log file, which may still end in `.swap`.
    pub(crate) log: String,
    pub(crate) size: u64,
    pub(crate) index: PlannedIndex,
    pub(crate) has_time_index: bool,
    pub(crate) has_transaction_index: bool,
    pub(crate) early: Option<EarlyReason>,
    /// Whether the segment must be verified: it is recovered early, or is not entirely below the recovery point.
    pub(crate) verify: bool,
    /// Set for a flushed segment that is read only to rebuild its indexes. It is never cut.
    pub(crate) index_fault: Option<IndexFault>,
}

impl PlannedSegment {
    pub(crate) fn needs_report(&self) -> bool {
        self.verify || self.index_fault.is_some()
    }
}

/// The recovery plan of one partition, before any segment is verified.
#[derive(Clone, Debug)]
pub struct PartitionPlan {
    /// The path of the partition directory.
    pub path: PathBuf,
    /// The directory's name, topic, partition number and kind.
    pub folder: PartitionFolder,
    /// The topic's settings.
    pub settings: TopicSettings,
    /// The offset up to which the log is known to be flushed.
    pub recovery_point: i64,
    /// The checkpointed log start offset.
    pub log_start: i64,
    /// The files to delete first, in this order.
    pub(crate) leftovers: Vec<String>,
    /// Files that finished swap files replace.
    pub(crate) superseded: Vec<String>,
    /// Swap files and their final names; logs first.
    pub(crate) renames: Vec<(String, String)>,
    /// Index files without a log.
    pub(crate) orphans: Vec<String>,
    pub(crate) segments: Vec<PlannedSegment>,
    pub(crate) snapshots: BTreeMap<i64, String>,
    /// `None` if the checkpoint is unreadable and must be rebuilt.
    pub(crate) epochs: Option<Epochs>,
    pub(crate) has_epochs_file: bool,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

/// The inputs for planning one partition.
pub(crate) struct PlanInput<'a> {
    pub(crate) log_dir: &'a LogDir,
    pub(crate) directory: &'a PartitionFolder,
    pub(crate) settings: TopicSettings,
    pub(crate) recovery_point: i64,
    pub(crate) log_start: i64,
    /// Whether `log_start` comes from a line in the checkpoint.
    pub(crate) has_log_start: bool,
    pub(crate) all_settings: &'a Settings,
    pub(crate) repair_checkpoints: bool,
}

impl<'a> PlanInput<'a> {
    pub(crate) fn new(
        log_dir: &'a LogDir,
        directory: &'a PartitionFolder,
        all_settings: &'a Settings,
        repair_checkpoints: bool,
    ) -> Result<Self> {
        let key = (directory.topic.clone(), directory.partition);
        let log_start = log_dir.log_starts.get(&key).copied();
        let mut settings = all_settings.topic(&directory.topic)?;
        // A tiered partition needs its checkpointed log start, and the line does no harm to a local one.
        settings.remote_storage |= log_start.is_some() && all_settings.tiering(&directory.topic) == Tiering::Unknown;
        Ok(Self {
            log_dir,
            directory,
            settings,
            recovery_point: log_dir.recovery_points.get(&key).copied().unwrap_or(0),
            log_start: log_start.unwrap_or(0),
            has_log_start: log_start.is_some(),
            all_settings,
            repair_checkpoints,
        })
    }
}

impl PartitionPlan {
    /// The segments to verify, in offset order.
    #[must_use]
    pub fn jobs(&self) -> Vec<SegmentJob> {
        self.segments.iter().filter(|segment| segment.needs_report()).map(|segment| self.job(segment)).collect()
    }

    fn job(&self, segment: &PlannedSegment) -> SegmentJob {
        SegmentJob {
            path: self.path.join(&segment.log),
            base_offset: segment.base,
            index_interval_bytes: self.settings.index_interval_bytes,
            segment_index_bytes: self.settings.segment_index_bytes,
        }
    }

    pub(crate) fn make(input: &PlanInput<'_>, control: &Control) -> Result<Self> {
        let path = input.log_dir.path.join(&input.directory.name);
        let mut files = list_files(&path)?;
        let mut plan = Self {
            path,
            folder: input.directory.clone(),
            settings: input.settings,
            recovery_point: input.recovery_point,
            log_start: input.log_start,
            leftovers: Vec::new(),
            superseded: Vec::new(),
            renames: Vec::new(),
            orphans: Vec::new(),
            segments: Vec::new(),
            snapshots: BTreeMap::new(),
            epochs: None,
            has_epochs_file: files.contains(EPOCHS_FILE),
            warnings: Vec::new(),
        };
        plan.check_metadata(input.log_dir.is_kraft)?;
        plan.find_leftovers(&mut files)?;
        let swapped = plan.plan_swaps(&mut files, control)?;
        plan.load_segments(&files, &swapped)?;
        plan.load_epochs(input)?;
        plan.check_log_start(input)?;
        Ok(plan)
    }

    /// Marks the flushed segments whose indexes must be rebuilt.
    pub(crate) fn check_flushed_indexes(&mut self, control: &Control) -> Result<()> {
        for at in 0..self.segments.len() {
            let PlannedSegment { base, ref index, verify: false, .. } = self.segments[at] else { continue };
            let files = ["log", "index", "timeindex"]
                .map(|suffix| self.path.join(self.current_name(&segment_file(base, suffix))));
            self.segments[at].index_fault = match index {
                PlannedIndex::Zeros => Some(IndexFault::PaddedOffsets),
                _ => check_files(&files, base, control)?.fault(),
            };
        }
        Ok(())
    }

    fn refuse(&self, name: &str, why: impl Into<String>, hint: &str) -> Error {
        Error::refused(&self.path.join(name), why, hint)
    }

    /// A KRaft broker renames a partition without this file to `-stray`. Any broker fails on one that does not parse.
    fn check_metadata(&mut self, is_kraft: bool) -> Result<()> {
        let Some(bytes) = checkpoint::read_if_exists(&self.path.join(METADATA_FILE))? else {
            if is_kraft {
                self.warnings
                    .push(format!("{METADATA_FILE} is missing: the broker will treat this partition as a stray"));
            }
            return Ok(());
        };
        let text = String::from_utf8_lossy(&bytes);
        let mut lines = text.lines();
        let version = lines.next().and_then(|line| line.strip_prefix("version:")).map(str::trim);
        let id = lines.next().and_then(|line| line.strip_prefix("topic_id:")).map(str::trim);
        if version != Some("0") || id.is_none_or(|id| id.len() != 22) {
            return Err(self.refuse(
                METADATA_FILE,
                "not of the form `version: 0`, `topic_id: …`, and a broker does not start on it",
                "restore it from another replica of the topic; it is the same for all of them",
            ));
        }
        Ok(())
    }

    /// Step 1: deletes the `.deleted` files, the swap files at or after the first `.cleaned` file, and then the
    /// `.cleaned` files.
    fn find_leftovers(&mut self, files: &mut BTreeSet<String>) -> Result<()> {
        let mut cleaned = Vec::new();
        let mut lowest = i64::MAX;
        for name in files.iter() {
            if name.ends_with(TEMP_SUFFIX) || (name.ends_with(".deleted") && !name.ends_with(".checkpoint.deleted")) {
                self.leftovers.push(name.clone());
            } else if name.ends_with(".cleaned") {
                lowest = lowest.min(self.leading_number(name)?);
                cleaned.push(name.clone());
            }
        }
        for name in files.iter().filter(|name| name.ends_with(".swap")) {
            if self.leading_number(name)? >= lowest {
                self.leftovers.push(name.clone());
            }
        }
        self.leftovers.append(&mut cleaned);
        for name in &self.leftovers {
            files.remove(name);
        }
        Ok(())
    }

    /// Step 2: finished swap files replace the segments in their offset range. Returns the base offsets of the swapped
    /// segments.
    fn plan_swaps(&mut self, files: &mut BTreeSet<String>, control: &Control) -> Result<BTreeSet<i64>> {
        let swaps: Vec<String> = files.iter().filter(|name| name.ends_with(".swap")).cloned().collect();
        let (mut low, mut high) = (i64::MAX, i64::MIN);
        let mut swapped = BTreeSet::new();
        for name in swaps.iter().filter(|name| name.ends_with(".log.swap")) {
            let base = self.leading_number(name)?;
            let index = format!("{base:020}.index.swap");
            let segment = TrustedSegment {
                path: self.path.join(name),
                base,
                size: self.file_size(name)?,
                index: if files.contains(&index) {
                    OffsetIndex::File(self.path.join(&index))
                } else {
                    OffsetIndex::Empty
                },
            };
            low = low.min(base);
            high = high.max(segment.next_offset(control)?);
            swapped.insert(base);
        }
        let between = |name: &str| {
            let number = name.split_once('.').and_then(|parts| parts.0.parse::<i64>().ok());
            !name.ends_with(".swap") && number.is_some_and(|n| n >= low && n < high)
        };
        self.superseded = files.iter().filter(|name| between(name)).cloned().collect();
        for name in &self.superseded {
            files.remove(name);
        }
        // Logs are renamed first: after that, a repeated run finds no swap and deletes nothing more.
        let (logs, others): (Vec<_>, Vec<_>) = swaps.into_iter().partition(|name| name.ends_with(".log.swap"));
        for name in logs.into_iter().chain(others) {
            let target = name.trim_end_matches(".swap").to_owned();
            files.remove(&name);
            files.insert(target.clone());
            self.renames.push((name, target));
        }
        Ok(swapped)
    }

    /// The log start of a tiered partition lies in remote storage, so the local segments cannot replace a lost one.
    fn check_log_start(&self, input: &PlanInput<'_>) -> Result<()> {
        if self.folder.kind == FolderKind::Delete || !input.log_dir.unreadable.contains(&LOG_STARTS) {
            return Ok(());
        }
        let may_be_tiered = match input.all_settings.tiering(&self.folder.topic) {
            Tiering::Enabled => true,
            Tiering::Unknown => self.segments.first().is_some_and(|segment| segment.base > 0),
            Tiering::Off | Tiering::DeclaredOff => false,
        };
        if !may_be_tiered {
            return Ok(());
        }
        Err(Error::refused(
            &input.log_dir.path.join(LOG_STARTS),
            format!(
                "the file is unreadable, and {} is or may be tiered, so its log start cannot be rebuilt",
                self.folder.name
            ),
            "restore the file, or write it with the earliest offsets that another replica reports; \
             if no topic uses tiered storage, add --default remote.storage.enable=false",
        ))
    }

    fn load_epochs(&mut self, input: &PlanInput<'_>) -> Result<()> {
        let path = self.path.join(EPOCHS_FILE);
        match Epochs::parse(&checkpoint::read_if_exists(&path)?.unwrap_or_default()) {
            Ok(epochs) => self.epochs = Some(epochs),
            Err(why) if self.folder.kind == FolderKind::Delete => {
                if !input.repair_checkpoints {
                    let why = format!("an unreadable checkpoint ({why}), which takes the log dir offline in a broker");
                    return Err(self.refuse(EPOCHS_FILE, why, "--repair-checkpoints empties it"));
                }
                self.warnings.push(format!("{EPOCHS_FILE} is unreadable ({why}); emptying it"));
            }
            Err(why) => {
                let first = self.segments.first().map(|segment| segment.base);
                epoch_check::check_allowed(input, first, &path, &why.to_string())?;
                self.warnings.push(format!("{EPOCHS_FILE} is unreadable ({why}); rebuilding it from all segments"));
            }
        }
        Ok(())
    }

    /// Step 3: logs in ascending order; indexes without a log are orphans.
    fn load_segments(&mut self, files: &BTreeSet<String>, swapped: &BTreeSet<i64>) -> Result<()> {
        for name in files {
            let Some((_, suffix)) = name.rsplit_once('.') else {
                continue;
            };
            match suffix {
                "log" => {
                    let segment = self.plan_segment(self.exact_number(name)?, files, swapped)?;
                    self.segments.push(segment);
                }
                "index" | "timeindex" | "txnindex" => {
                    let base = self.exact_number(name)?;
                    if !files.contains(&format!("{base:020}.log")) {
                        self.orphans.push(name.clone());
                    }
                }
                "snapshot" => {
                    self.snapshots.insert(self.exact_number(name)?, name.clone());
                }
                _ => {}
            }
        }
        let first = self.segments.iter().rposition(|segment| segment.base <= self.recovery_point).unwrap_or(0);
        for (i, segment) in self.segments.iter_mut().enumerate() {
            segment.verify = i >= first || segment.early.is_some();
        }
        Ok(())
    }

    /// The first segment that counts as unflushed: the one that holds the recovery point, or the first of all.
    pub(crate) fn first_unflushed(&self) -> i64 {
        let holds = self.segments.iter().rfind(|segment| segment.base <= self.recovery_point);
        holds.or(self.segments.first()).map_or(i64::MAX, |segment| segment.base)
    }

    fn plan_segment(&self, base: i64, files: &BTreeSet<String>, swapped: &BTreeSet<i64>) -> Result<PlannedSegment> {
        let name = |suffix: &str| format!("{base:020}.{suffix}");
        let log = self.current_name(&name("log"));
        let present = self.current_name(&name("index"));
        // The broker creates an index for a swap file that has none, and it replaces the old segment's index.
        let index = if swapped.contains(&base) && !present.ends_with(".swap") {
            PlannedIndex::Zeros
        } else if files.contains(&name("index")) {
            PlannedIndex::File(present)
        } else {
            PlannedIndex::Missing
        };
        let has_transaction_index = files.contains(&name("txnindex"));
        let early = if index == PlannedIndex::Missing {
            Some(EarlyReason::NoOffsetIndex)
        } else if has_transaction_index && self.transaction_index_is_bad(&self.current_name(&name("txnindex")), base)? {
            Some(EarlyReason::BadTransactionIndex)
        } else {
            None
        };
        Ok(PlannedSegment {
            base,
            size: self.file_size(&log)?,
            log,
            index,
            has_time_index: files.contains(&name("timeindex")),
            has_transaction_index,
            early,
            verify: false,
            index_fault: None,
        })
    }

    /// The name a file has now, before swap files are renamed.
    pub(crate) fn current_name(&self, name: &str) -> String {
        self.renames.iter().find(|pair| pair.1 == name).map_or_else(|| name.to_owned(), |pair| pair.0.clone())
    }

    fn file_size(&self, name: &str) -> Result<u64> {
        let path = self.path.join(name);
        Ok(std::fs::metadata(&path).map_err(Error::io("read the metadata of", &path))?.len())
    }

    /// Whether the transaction index has an entry below the segment's base offset. Reading stops at the first such
    /// entry, and a version other than 0 before it is refused. A partial entry at the end is ignored.
    fn transaction_index_is_bad(&self, name: &str, base: i64) -> Result<bool> {
        let path = self.path.join(name);
        let file = File::open(&path).map_err(Error::io("open transaction index", &path))?;
        let mut file = std::io::BufReader::new(file);
        let mut entry = [0; ABORTED_ENTRY];
        loop {
            match file.read_exact(&mut entry) {
                Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                    return Ok(false);
                }
                other => other.map_err(Error::io("read transaction index", &path))?,
            }
            let version = be!(i16, entry, 0);
            if version != 0 {
                return Err(self.refuse(
                    name,
                    format!("an aborted transaction of version {version}, on which a broker does not start"),
                    "move the transaction index away: it is rebuilt unless the segment is below the recovery \
                         point, in which case readers no longer see its transactions as aborted",
                ));
            }
            if be!(i64, entry, 18) < base {
                return Ok(true);
            }
        }
    }

    /// The offset before the first dot of a temporary file's name.
    fn leading_number(&self, name: &str) -> Result<i64> {
        let number = name.split_once('.').and_then(|parts| parts.0.parse().ok());
        number.ok_or_else(|| self.invalid_name(name))
    }

    /// The offset in a name of exactly 20 digits and one suffix. A broker parses other spellings of the number too, but
    /// then opens or creates the 20-digit file instead.
    fn exact_number(&self, name: &str) -> Result<i64> {
        name.rsplit_once('.').and_then(|(_, suffix)| base_offset(name, suffix)).ok_or_else(|| self.invalid_name(name))
    }

    fn invalid_name(&self, name: &str) -> Error {
        self.refuse(
            name,
            "the file has a segment suffix, but its name is not a 20-digit offset, so a broker does not start",
            "move the file out of the partition directory",
        )
    }
}

fn list_files(path: &Path) -> Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    for entry in std::fs::read_dir(path).map_err(Error::io("list partition", path))? {
        let entry = entry.map_err(Error::io("list partition", path))?;
        let at = entry.path();
        let kind = entry.file_type().map_err(Error::io("read the metadata of", &at))?;
        let is_file = if kind.is_symlink() {
            match std::fs::metadata(&at) {
                // The broker also ignores a dangling link.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
                other => other.map_err(Error::io("read the metadata of", &at))?.is_file(),
            }
        } else {
            kind.is_file()
        };
        if is_file {
            // Neither trimtab nor the broker creates names that are not UTF-8.
            files.extend(entry.file_name().into_string().ok());
        }
    }
    Ok(files)
}
