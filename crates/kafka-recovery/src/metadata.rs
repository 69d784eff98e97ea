//! Reads topics, replicas and settings from a node's copy of the KRaft metadata log.
//!
//! It reads the newest snapshot (`OFFSET-EPOCH.checkpoint`), then the batches of the segments from OFFSET on. As in the
//! broker, reading stops at the first torn or corrupt batch. The last batches may be uncommitted, which the files do not
//! show. Anything that could hide a setting counts as damage, and then no topic's settings are known.

mod records;
mod state_files;

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(crate) use self::records::TopicId;
use self::records::{Record, decode, next_value};
pub(crate) use self::state_files::check_state_files;
use crate::batch::{BatchHeader, Cursor, V2_HEADER};
use crate::control::Control;
use crate::error::{Error, Result};
use crate::file_names::base_offset;
use crate::reader::{BatchReader, Step};
use crate::tail::data_end;

const BROKER_RESOURCE: i8 = 4;
const TOPIC_RESOURCE: i8 = 2;
/// Real metadata batches have at most 8 MiB.
const BATCH_LIMIT: u64 = 64 << 20;

/// The state that the metadata log describes.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterSettings {
    node_id: String,
    settings: HashMap<(i8, String), HashMap<String, String>>,
    names: HashMap<TopicId, String>,
    ids: HashMap<String, TopicId>,
    /// The partitions that are assigned to this node.
    replicas: HashSet<(TopicId, i32)>,
    newest_ms: Option<i64>,
    damage: Option<String>,
}

impl ClusterSettings {
    #[cfg(test)]
    pub(crate) fn with_topic_setting(topic: &str, key: &str, value: &str) -> ClusterSettings {
        let mut cluster = Self::default();
        cluster.apply(Record::Topic { name: topic.to_owned(), id: [0; 16] });
        let (name, key, value) = (topic.to_owned(), key.to_owned(), Some(value.to_owned()));
        cluster.apply(Record::Setting { resource: TOPIC_RESOURCE, name, key, value });
        cluster
    }

    /// The setting of a topic.
    pub(crate) fn topic(&self, topic: &str, key: &str) -> Option<&str> {
        self.get(TOPIC_RESOURCE, topic, key)
    }

    /// Whether all settings of the topic are known.
    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.damage.is_none() && self.ids.contains_key(topic)
    }

    /// The id of `topic`, if its partition is assigned to this node.
    pub(crate) fn assigned_id(&self, topic: &str, partition: i32) -> Option<TopicId> {
        self.ids.get(topic).copied().filter(|id| self.replicas.contains(&(*id, partition)))
    }

    /// When the last record was written. Later changes have not reached this node.
    pub(crate) fn newest_ms(&self) -> Option<i64> {
        self.newest_ms
    }

    /// A warning if the log is damaged by more than an unfinished last write.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// The dynamic setting of this node, else that of the cluster.
    pub(crate) fn broker(&self, key: &str) -> Option<&str> {
        self.get(BROKER_RESOURCE, &self.node_id, key).or_else(|| self.get(BROKER_RESOURCE, "", key))
    }

    fn get(&self, kind: i8, name: &str, key: &str) -> Option<&str> {
        self.settings.get(&(kind, name.to_owned()))?.get(key).map(String::as_str)
    }

    /// Reads the metadata log. `node_id` selects the broker whose dynamic settings and replicas apply.
    pub(crate) fn read(directory: &Path, node_id: &str, control: &Control) -> Result<Self> {
        let mut names = Vec::new();
        for entry in std::fs::read_dir(directory).map_err(Error::io("list", directory))? {
            names.extend(entry.map_err(Error::io("list", directory))?.file_name().into_string().ok());
        }
        names.sort();
        let snapshot = names.iter().rev().find_map(|name| Some((snapshot_offset(name)?, name)));
        let start = snapshot.map_or(0, |(offset, _)| offset);
        let segments: Vec<_> = names.iter().filter_map(|name| Some((base_offset(name, "log")?, name))).collect();
        let first = segments.iter().rposition(|(base, _)| *base <= start).unwrap_or(0);
        let roles =
            segments.iter().enumerate().skip(first).map(|(at, (base, name))| {
                (*name, FileRole::Segment { base: *base, is_active: at + 1 == segments.len() })
            });
        let cluster = Self { node_id: node_id.to_owned(), ..Self::default() };
        let mut log = LogReader { cluster, next_offset: start, transaction: None, control };
        for (name, role) in snapshot.map(|(_, name)| (name, FileRole::Snapshot)).into_iter().chain(roles) {
            let path = directory.join(name);
            if let Some((at, why)) = log.read_file(&path, role)? {
                log.cluster.damage = Some(format!(
                    "{} is damaged at byte {at} ({why}) and was not changed. The broker drops the metadata \
                         after that point; without another controller it can then rename partitions to -stray. Back \
                         up the log dirs first",
                    path.display()
                ));
                break;
            }
        }
        Ok(log.cluster)
    }

    fn apply(&mut self, record: Record) {
        match record {
            Record::Topic { name, id } => {
                self.ids.insert(name.clone(), id);
                self.names.insert(id, name);
            }
            Record::RemoveTopic { id } => {
                if let Some(name) = self.names.remove(&id) {
                    self.ids.remove(&name);
                    self.settings.remove(&(TOPIC_RESOURCE, name));
                }
            }
            Record::Replicas { id, partition, brokers } => {
                if self.node_id.parse().is_ok_and(|node| brokers.contains(&node)) {
                    self.replicas.insert((id, partition));
                } else {
                    self.replicas.remove(&(id, partition));
                }
            }
            Record::Setting { resource, name, key, value } => {
                let settings = self.settings.entry((resource, name)).or_default();
                match value {
                    Some(value) => settings.insert(key, value),
                    None => settings.remove(&key),
                };
            }
            Record::BeginTransaction | Record::EndTransaction | Record::AbortTransaction | Record::Other => {}
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FileRole {
    Snapshot,
    Segment { base: i64, is_active: bool },
}

struct LogReader<'a> {
    cluster: ClusterSettings,
    /// Earlier records are in the snapshot, or have been read.
    next_offset: i64,
    /// The records of an open metadata transaction, which count only if it ends.
    transaction: Option<Vec<Record>>,
    control: &'a Control,
}

const MISSING_RECORDS: &str = "earlier records are missing";

impl LogReader<'_> {
    /// Returns the position and the kind of damage that ended the reading.
    fn read_file(&mut self, path: &Path, role: FileRole) -> Result<Option<(u64, &'static str)>> {
        if matches!(role, FileRole::Segment { base, .. } if base > self.next_offset) {
            return Ok(Some((0, MISSING_RECORDS)));
        }
        let file = File::open(path).map_err(Error::io("open metadata", path))?;
        let size = file.metadata().map_err(Error::io("read the metadata of", path))?.len();
        let read = |at: u64, length: u64| {
            let mut bytes = vec![0; length.min(BATCH_LIMIT) as usize];
            file.read_exact_at(&mut bytes, at).map(|()| bytes).map_err(Error::io("read metadata", path))
        };
        let mut reader = BatchReader::new(&file, 0, size, true, self.control);
        let is_active = matches!(role, FileRole::Segment { is_active: true, .. });
        // A snapshot starts and ends with a control batch.
        let mut has_footer = false;
        loop {
            let at = reader.position();
            let damage = match reader.step().map_err(Error::io("read metadata", path))? {
                Step::Batch(header) => {
                    has_footer = header.is_control() && at > 0;
                    let bytes = reader.bytes_of(&header).map_err(Error::io("read metadata", path))?;
                    match self.add_batch(&header, &bytes.map_or_else(|| read(at, header.size), Ok)?, role) {
                        Ok(()) => continue,
                        Err(why) => Some(why),
                    }
                }
                Step::End { torn: false } => (role == FileRole::Snapshot && !has_footer).then_some("no footer"),
                Step::End { torn: true } if is_active => {
                    has_all_records(&read(at, size - at)?).then_some("a wrong length field")
                }
                Step::End { torn: true } => Some("an incomplete batch"),
                // After a power failure, an unfinished write can read as zeros.
                Step::Corrupt(_) if is_active && data_end(path, at, self.control)? == at => None,
                Step::Corrupt(corruption) => Some(corruption.text()),
            };
            return Ok(damage.map(|why| (at, why)));
        }
    }

    fn add_batch(
        &mut self,
        header: &BatchHeader,
        bytes: &[u8],
        role: FileRole,
    ) -> std::result::Result<(), &'static str> {
        let from_offset = if role == FileRole::Snapshot { i64::MIN } else { self.next_offset };
        if role != FileRole::Snapshot {
            if header.base_offset > self.next_offset {
                return Err(MISSING_RECORDS);
            }
            self.next_offset = self.next_offset.max(header.last_offset().saturating_add(1));
        }
        self.cluster.newest_ms = self.cluster.newest_ms.max(Some(header.max_timestamp));
        if header.is_control() {
            return Ok(());
        }
        let mut cursor = Cursor { bytes: bytes.get(V2_HEADER as usize..).unwrap_or_default(), at: 0 };
        for _ in 0..header.records {
            let record = next_value(&mut cursor).filter(|_| !header.is_compressed());
            let record = record.and_then(|(delta, value)| Some((delta, decode(value)?)));
            let (delta, record) = record.ok_or("a record that trimtab cannot read")?;
            if header.base_offset.saturating_add(i64::from(delta)) >= from_offset {
                self.add_record(record);
            }
        }
        Ok(())
    }

    fn add_record(&mut self, record: Record) {
        match (record, &mut self.transaction) {
            (Record::BeginTransaction, open) => *open = Some(Vec::new()),
            (Record::AbortTransaction, open) => *open = None,
            (Record::EndTransaction, open) => {
                open.take().into_iter().flatten().for_each(|record| self.cluster.apply(record))
            }
            (record, Some(open)) => open.push(record),
            (record, None) => self.cluster.apply(record),
        }
    }
}

/// Whether a batch that seems to be torn is complete. Its length field, which no checksum covers, then hides later ones.
fn has_all_records(rest: &[u8]) -> bool {
    let Some(header) = BatchHeader::parse(rest) else { return false };
    let mut cursor = Cursor { bytes: rest.get(V2_HEADER as usize..).unwrap_or_default(), at: 0 };
    (0..header.records).all(|_| next_value(&mut cursor).is_some())
}

/// The offset in a name of 20 digits, a dash, 10 digits and `.checkpoint`.
fn snapshot_offset(name: &str) -> Option<i64> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    let digits = |part: &str, n| part.len() == n && part.bytes().all(|byte| byte.is_ascii_digit());
    (digits(offset, 20) && digits(epoch, 10)).then(|| offset.parse().ok())?
}
