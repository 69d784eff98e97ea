//! The text checkpoints of a log dir and of a partition, and the leader epochs.
//!
//! Format: the version `0`, the number of entries, then one entry per line with whitespace-separated fields. A file
//! that is empty or has only the version has no entries. Anything else that does not parse is an error, as it is for a
//! broker.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;

use crate::error::{Error, Result};

/// A checkpoint above this size is not read: a hundred million lines would be needed to reach it.
const LIMIT_BYTES: u64 = 1 << 30;

/// A topic name and partition number.
pub(crate) type TopicPartition = (String, i32);

/// Why a checkpoint cannot be parsed.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("the file contains only zero bytes")]
    Zeros,
    #[error("not UTF-8")]
    Encoding(#[from] std::str::Utf8Error),
    #[error("version {0:?} instead of 0")]
    Version(String),
    #[error("{text:?} is not a valid {what}")]
    Number { text: String, what: &'static str },
    #[error("line {line}: expected {expected} fields, found {found}")]
    Fields { line: usize, expected: usize, found: usize },
    #[error("the header's entry count is {expected}, but the file has {found}")]
    Count { expected: i32, found: usize },
}

type Parsed<T> = std::result::Result<T, FormatError>;

/// Splits a checkpoint into the fields of its entries.
pub(crate) fn parse(text: &[u8], fields: usize) -> Parsed<Vec<Vec<&str>>> {
    if !text.is_empty() && text.iter().all(|byte| *byte == 0) {
        return Err(FormatError::Zeros);
    }
    let text = std::str::from_utf8(text)?;
    let mut lines = split_lines(text).into_iter();
    let Some(version) = lines.next() else {
        return Ok(Vec::new());
    };
    if version.parse() != Ok(0_i32) {
        return Err(FormatError::Version(shorten(version)));
    }
    let Some(count) = lines.next() else {
        return Ok(Vec::new());
    };
    let count: i32 = parse_number(count, "entry count")?;
    let rows: Vec<Vec<&str>> = lines.map(|line| line.split_ascii_whitespace().collect()).collect();
    for (i, row) in rows.iter().enumerate() {
        if row.len() != fields {
            return Err(FormatError::Fields { line: i + 3, expected: fields, found: row.len() });
        }
    }
    if usize::try_from(count) != Ok(rows.len()) {
        return Err(FormatError::Count { expected: count, found: rows.len() });
    }
    Ok(rows)
}

/// Splits lines as Java does: at `\n`, `\r\n` or `\r`. The last line needs no terminator.
fn split_lines(text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let end = rest.find(['\n', '\r']).unwrap_or(rest.len());
        lines.push(&rest[..end]);
        let tail = &rest[end..];
        rest = tail.strip_prefix("\r\n").or_else(|| tail.strip_prefix(['\n', '\r'])).unwrap_or("");
    }
    lines
}

fn shorten(text: &str) -> String {
    text.chars().take(40).collect()
}

fn parse_number<T: std::str::FromStr>(text: &str, what: &'static str) -> Parsed<T> {
    text.parse().map_err(|_| FormatError::Number { text: shorten(text), what })
}

/// Parses an offset checkpoint of a log dir.
pub(crate) fn parse_offsets(bytes: &[u8]) -> Parsed<BTreeMap<TopicPartition, i64>> {
    let mut out = BTreeMap::new();
    for row in parse(bytes, 3)? {
        let partition = parse_number(row[1], "partition number")?;
        let offset = parse_number(row[2], "offset")?;
        out.insert((row[0].to_owned(), partition), offset);
    }
    Ok(out)
}

/// Formats an offset checkpoint of a log dir.
pub(crate) fn format_offsets(offsets: &BTreeMap<TopicPartition, i64>) -> String {
    let mut out = format!("0\n{}\n", offsets.len());
    for ((topic, partition), offset) in offsets {
        let _ = writeln!(out, "{topic} {partition} {offset}");
    }
    out
}

/// Reads a small file. Returns `None` if it does not exist.
pub(crate) fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.len() > LIMIT_BYTES => Err(Error::refused(
            path,
            format!("the file has {} bytes, which is too large for a checkpoint", metadata.len()),
            "remove or restore the file",
        )),
        _ => match std::fs::read(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            other => other.map(Some).map_err(Error::io("read", path)),
        },
    }
}

/// The leader epochs of a partition: (epoch, start offset), both ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    pub(crate) entries: Vec<(i32, i64)>,
    /// The entries have changed since they were read, so the file must be written.
    pub(crate) dirty: bool,
}

impl Epochs {
    /// Reads `leader-epoch-checkpoint`; each line is applied like an assignment, as the broker does.
    pub(crate) fn parse(bytes: &[u8]) -> Parsed<Self> {
        let mut epochs = Self::default();
        for row in parse(bytes, 2)? {
            let epoch = parse_number(row[0], "epoch")?;
            let start = parse_number(row[1], "offset")?;
            epochs.assign(epoch, start);
        }
        epochs.dirty = false;
        Ok(epochs)
    }

    /// Records a batch with `epoch` at `offset`. Only an epoch above the last entry adds one.
    pub(crate) fn observe(&mut self, epoch: i32, offset: i64) {
        if epoch >= 0 && self.entries.last().is_none_or(|last| epoch > last.0) {
            self.assign(epoch, offset);
        }
    }

    fn assign(&mut self, epoch: i32, start: i64) {
        if self.entries.last().is_some_and(|last| epoch == last.0 && start >= last.1) {
            return;
        }
        while self.entries.last().is_some_and(|last| last.0 >= epoch || last.1 >= start) {
            self.entries.pop();
        }
        self.entries.push((epoch, start));
        self.dirty = true;
    }

    /// Drops the entries that start at or after the log end.
    pub(crate) fn cut_end(&mut self, end: i64) {
        while self.entries.last().is_some_and(|last| last.1 >= end) {
            self.entries.pop();
            self.dirty = true;
        }
    }

    /// Collapses entries at or before the log start into one that starts there.
    pub(crate) fn cut_start(&mut self, start: i64) {
        let below = self.entries.iter().take_while(|entry| entry.1 <= start).count();
        let Some(last) = below.checked_sub(1).and_then(|i| self.entries.get(i)).copied() else {
            return;
        };
        if below > 1 || last.1 != start {
            self.entries.splice(..below, [(last.0, start)]);
            self.dirty = true;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
        self.dirty = true;
    }

    pub(crate) fn format(&self) -> String {
        let mut out = format!("0\n{}\n", self.entries.len());
        for (epoch, start) in &self.entries {
            let _ = writeln!(out, "{epoch} {start}");
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_or_version_only_file_has_no_entries() {
        for text in ["", "0", "0\n"] {
            assert_eq!(parse(text.as_bytes(), 2), Ok(Vec::new()), "{text:?}");
        }
        assert_eq!(parse(b"0\n1\na  1\t2\n", 3).map(|rows| rows.len()), Ok(1));
    }

    #[test]
    fn malformed_checkpoints_are_rejected() {
        for text in [
            "\0\0\0",
            "\n",
            "1\n0\n",
            "0\nx\n",
            "0\n2\n1 2\n",
            "0\n1\n1\n",
            "0\n1\n1 2 3\n",
            "0\n-1\n",
            "0\n1\n1 2\n\n",
        ] {
            assert!(parse(text.as_bytes(), 2).is_err(), "{text:?}");
        }
        assert!(parse(&[0xFF, 0xFE], 2).is_err());
        assert!(parse_offsets(b"0\n1\nt x 3\n").is_err());
    }

    #[test]
    fn epochs_follow_the_brokers_rules() {
        let mut epochs = Epochs::parse(b"0\n2\n0 0\n2 287\n").expect("valid");
        epochs.observe(2, 300);
        assert!(!epochs.dirty);
        epochs.observe(5, 100);
        assert_eq!(epochs.entries, [(0, 0), (5, 100)]);
        epochs.cut_start(100);
        assert_eq!(epochs.entries, [(5, 100)]);
        epochs.cut_end(100);
        assert_eq!(epochs.format(), "0\n0\n");
    }
}
