//! Reads topic and broker settings from the KRaft metadata log of a stopped node.
//!
//! It reads the newest snapshot (`OFFSET-EPOCH.checkpoint`), then the batches of all segments from OFFSET on. A
//! record's value has the frame version 1, the record type and the record version as unsigned varints, then fields in
//! Kafka's flexible encoding. The types used are 2 (`TopicRecord`), 9 (`RemoveTopicRecord`) and 4 (`ConfigRecord`). As
//! in the broker, reading stops at the first torn or corrupt batch. The last batches may be uncommitted, which is
//! acceptable for settings.

use std::collections::HashMap;
use std::fs::File;
use std::path::Path;

use crate::batch::{Cursor, V2_HEADER};
use crate::checkpoint::{Epochs, read_if_exists};
use crate::control::Control;
use crate::error::{Error, Result};
use crate::file_names::EPOCHS_FILE;
use crate::reader::{BatchReader, Step};

const BROKER_RESOURCE: i8 = 4;
const TOPIC_RESOURCE: i8 = 2;
/// Larger batches are skipped. Real metadata batches are far smaller.
const BATCH_LIMIT: u64 = 64 << 20;

/// Settings by resource.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterSettings {
    node_id: String,
    settings: HashMap<(i8, String), HashMap<String, String>>,
    topics: HashMap<[u8; 16], String>,
    damage: Option<String>,
}

impl ClusterSettings {
    #[cfg(test)]
    pub(crate) fn with_topic_setting(topic: &str, key: &str, value: &str) -> ClusterSettings {
        let settings = [((TOPIC_RESOURCE, topic.to_owned()), [(key.to_owned(), value.to_owned())].into())].into();
        ClusterSettings { settings, topics: [([0; 16], topic.to_owned())].into(), ..ClusterSettings::default() }
    }

    /// The setting of a topic.
    pub(crate) fn topic(&self, topic: &str, key: &str) -> Option<&str> {
        self.get(TOPIC_RESOURCE, topic, key)
    }

    /// Whether all settings of the topic are known.
    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.damage.is_none() && self.topics.values().any(|name| name == topic)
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

    /// Reads the metadata log. `node_id` selects the broker whose dynamic settings apply.
    pub(crate) fn read(directory: &Path, node_id: &str) -> Result<Self> {
        let mut out = Self { node_id: node_id.to_owned(), ..Self::default() };
        let mut names = Vec::new();
        for entry in std::fs::read_dir(directory).map_err(Error::io("list", directory))? {
            let entry = entry.map_err(Error::io("list", directory))?;
            names.extend(entry.file_name().into_string().ok());
        }
        names.sort();
        let snapshot = names.iter().rfind(|name| is_snapshot(name));
        let start = snapshot.and_then(|name| name[..20].parse().ok()).unwrap_or(0);
        let segments: Vec<&String> = names.iter().filter(|name| is_segment(name)).collect();
        let files = snapshot.map(|name| (name, i64::MIN)).into_iter().chain(segments.iter().map(|name| (*name, start)));
        for (name, from_offset) in files {
            let path = directory.join(name);
            if let Some((at, why)) = out.read_file(&path, from_offset, segments.last() == Some(&name))? {
                out.damage = Some(format!(
                    "{} is damaged at byte {at} ({why}) and was not changed. The broker drops the metadata \
                         after that point; without another controller it can then rename partitions to -stray. Back \
                         up the log dirs first",
                    path.display()
                ));
                break;
            }
        }
        Ok(out)
    }

    /// Returns the position and the kind of damage that ended the reading.
    fn read_file(&mut self, path: &Path, from_offset: i64, is_active: bool) -> Result<Option<(u64, &'static str)>> {
        let file = File::open(path).map_err(Error::io("open metadata", path))?;
        let size = file.metadata().map_err(Error::io("read the metadata of", path))?.len();
        let control = Control::default();
        let mut reader = BatchReader::new(&file, 0, size, true, &control);
        loop {
            let header = match reader.step().map_err(Error::io("read metadata", path))? {
                Step::Batch(header) => header,
                Step::End { torn } => {
                    return Ok((torn && !is_active).then(|| (reader.position(), "an incomplete batch")));
                }
                Step::Corrupt(corruption) => return Ok(Some((reader.position(), corruption.text()))),
            };
            if header.is_control() || header.is_compressed() || header.size > BATCH_LIMIT {
                continue;
            }
            let mut bytes = vec![0; header.size as usize];
            let at = reader.position() - header.size;
            std::os::unix::fs::FileExt::read_exact_at(&file, &mut bytes, at)
                .map_err(Error::io("read metadata", path))?;
            let body = bytes.get(V2_HEADER as usize..).unwrap_or_default();
            let mut cursor = Cursor { bytes: body, at: 0 };
            for _ in 0..header.records {
                let Some((delta, value)) = read_record(&mut cursor) else {
                    break;
                };
                if header.base_offset.saturating_add(i64::from(delta)) >= from_offset {
                    self.apply_record(value);
                }
            }
        }
    }

    /// Applies one metadata record. A record that cannot be parsed, such as one of an unknown version, is skipped.
    fn apply_record(&mut self, value: &[u8]) -> Option<()> {
        let mut cursor = Cursor { bytes: value, at: 0 };
        if cursor.uvarint()? != 1 {
            return None;
        }
        let kind = cursor.uvarint()?;
        cursor.uvarint()?;
        match kind {
            2 => {
                let name = read_string(&mut cursor)??;
                self.topics.insert(read_uuid(&mut cursor)?, name);
            }
            9 => {
                if let Some(name) = self.topics.remove(&read_uuid(&mut cursor)?) {
                    self.settings.remove(&(TOPIC_RESOURCE, name));
                }
            }
            4 => {
                let resource = i8::from_be_bytes([*cursor.take(1)?.first()?]);
                let name = read_string(&mut cursor)??;
                let key = read_string(&mut cursor)??;
                let settings = self.settings.entry((resource, name)).or_default();
                match read_string(&mut cursor)? {
                    Some(value) => settings.insert(key, value),
                    None => settings.remove(&key),
                };
            }
            _ => {}
        }
        Some(())
    }
}

/// Refuses a metadata directory on which a broker does not start.
pub(crate) fn check_state_files(directory: &Path) -> Result<()> {
    check_file(&directory.join(EPOCHS_FILE), |bytes| Epochs::parse(bytes).map(drop))?;
    check_file(&directory.join("quorum-state"), |bytes| {
        let line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        serde_json::from_slice::<serde_json::Map<_, _>>(line).map(drop)
    })
}

fn check_file<E: std::error::Error>(path: &Path, parse: fn(&[u8]) -> std::result::Result<(), E>) -> Result<()> {
    let hint = "trimtab never writes the KRaft metadata: restore the file, or replace this node's copy from the quorum";
    read_if_exists(path)?.map_or(Ok(()), |bytes| parse(&bytes)).map_err(|why| {
        Error::refused(path, format!("the file is unreadable ({why}), and a broker does not start on it"), hint)
    })
}

fn is_segment(name: &str) -> bool {
    name.len() == 24 && name.ends_with(".log") && name.as_bytes()[..20].iter().all(u8::is_ascii_digit)
}

/// 20 digits, a dash, 10 digits, `.checkpoint`.
fn is_snapshot(name: &str) -> bool {
    let digits = |part: Option<&str>, n| part.is_some_and(|p| p.len() == n && p.bytes().all(|b| b.is_ascii_digit()));
    let Some(stem) = name.strip_suffix(".checkpoint") else {
        return false;
    };
    let mut parts = stem.split('-');
    digits(parts.next(), 20) && digits(parts.next(), 10) && parts.next().is_none()
}

fn read_record<'a>(cursor: &mut Cursor<'a>) -> Option<(i32, &'a [u8])> {
    let length = usize::try_from(cursor.varint()?).ok()?;
    let mut inner = Cursor { bytes: cursor.take(length)?, at: 0 };
    inner.take(1)?;
    inner.varlong()?;
    let delta = inner.varint()?;
    inner.nullable()?;
    Some((delta, inner.nullable()?.unwrap_or_default()))
}

/// A compact nullable string: unsigned varint of its length + 1, 0 for null.
fn read_string(cursor: &mut Cursor<'_>) -> Option<Option<String>> {
    match cursor.uvarint()?.checked_sub(1) {
        None => Some(None),
        Some(n) => Some(Some(String::from_utf8_lossy(cursor.take(n as usize)?).into_owned())),
    }
}

fn read_uuid(cursor: &mut Cursor<'_>) -> Option<[u8; 16]> {
    cursor.take(16)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_records_do_not_panic() {
        let mut settings = ClusterSettings::default();
        settings.apply_record(&[1, 4, 0, 2, 2, b't', 2, b'k', 2, b'v', 0]);
        assert_eq!(settings.topic("t", "k"), Some("v"));
        settings.apply_record(&[1, 4, 0, 2, 2, b't', 2, b'k', 0, 0]);
        assert_eq!(settings.topic("t", "k"), None);
        let mut state = 1_u64;
        for _ in 0..50_000 {
            let bytes: Vec<u8> = (0..state % 40)
                .map(|i| {
                    state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(i);
                    (state >> 57) as u8 % 20
                })
                .collect();
            state = state.wrapping_add(1);
            settings.apply_record(&bytes);
        }
    }
}
