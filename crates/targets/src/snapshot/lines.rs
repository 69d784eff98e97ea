//! Reads the lines of a snapshot file. A separate thread decompresses it.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, sync_channel};

use base64::Engine;
use serde::Deserialize;
use trimtab_events::internal::input::{BYTE_ORDER_MARK, Input};

use crate::zk::Stat;
use trimtab_target_api::{Class, Result, TargetError, Undecodable};

pub(crate) fn invalid(path: &Path, why: impl std::fmt::Display) -> TargetError {
    TargetError::new(Class::Invalid, format!("reading snapshot {}", path.display()), why)
}

/// Size of the blocks that the decompression thread sends. A line can span several.
const BLOCK: usize = 256 * 1024;
/// Maximum line length: a 64 MiB value in base64, plus the other fields.
const MAX_LINE: usize = 96 * 1024 * 1024;

/// A parsed line whose value is still in base64.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Line<'a> {
    #[serde(borrow)]
    pub(crate) path: Cow<'a, str>,
    #[serde(borrow)]
    pub(crate) data: Cow<'a, str>,
    czxid: i64,
    mzxid: i64,
    #[serde(default)]
    pzxid: i64,
    #[serde(default)]
    ctime: i64,
    mtime: i64,
    version: i32,
    #[serde(default)]
    cversion: i32,
    ephemeral_owner: i64,
    num_children: u64,
    #[serde(default, borrow)]
    order: Option<Cow<'a, str>>,
    #[serde(default, borrow)]
    source: Option<Cow<'a, str>>,
    #[serde(default, rename = "taken_ms")]
    taken_ms: Option<i64>,
    #[serde(default)]
    end: Option<u64>,
}

/// A node with its decoded value.
#[derive(Debug)]
pub(crate) struct Node<'a> {
    pub(crate) path: &'a str,
    pub(crate) value: &'a [u8],
    pub(crate) stat: Stat,
}

impl Line<'_> {
    /// Decodes the node's value into `value` and returns its stat.
    pub(crate) fn decoded(&self, value: &mut Vec<u8>) -> std::result::Result<Stat, Undecodable> {
        value.clear();
        base64::engine::general_purpose::STANDARD
            .decode_vec(self.data.as_bytes(), value)
            .map_err(|e| Undecodable(format!("data of {} is not base64: {e}", self.path)))?;
        Ok(self.stat())
    }

    pub(crate) fn stat(&self) -> Stat {
        Stat {
            created_zxid: self.czxid,
            modified_zxid: self.mzxid,
            children_zxid: self.pzxid,
            created_ms: self.ctime,
            modified_ms: self.mtime,
            version: self.version,
            children: self.num_children,
            children_version: self.cversion,
            ephemeral: self.ephemeral_owner != 0,
        }
    }
}

/// The information in the first line of a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Header {
    /// Whether the file is in scan order.
    pub scan_order: bool,
    /// The identity of the cluster that the snapshot was taken from.
    pub source: Option<String>,
    /// When the snapshot was taken, in milliseconds since the Unix epoch.
    pub taken_ms: Option<i64>,
}

pub(crate) fn header(path: &Path) -> Result<Header> {
    let mut reader = BufReader::new(open_decompressed(path)?);
    let mut first = Vec::new();
    let read = reader.by_ref().take(MAX_LINE as u64).read_until(b'\n', &mut first);
    read.map_err(|e| invalid(path, format!("line 1: {e}")))?;
    let line = parse_line(&first).map_err(|why| invalid(path, format!("line 1: {why}")))?;
    if let Some(order) = line.order.as_deref().filter(|order| *order != "scan-1") {
        return Err(invalid(
            path,
            format!("unknown node order {order:?}; read the file with the trimtab version that wrote it"),
        ));
    }
    Ok(Header { scan_order: line.order.is_some(), source: line.source.map(Cow::into_owned), taken_ms: line.taken_ms })
}

pub(crate) fn parse_line(bytes: &[u8]) -> std::result::Result<Line<'_>, Undecodable> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(Undecodable::new("the line is empty"));
    }
    let not_a_node =
        |e: &dyn std::fmt::Display| Undecodable(format!("not a node (a JSON object with path, data and stat): {e}"));
    // Validating UTF-8 once per line is faster than once per string.
    let text = std::str::from_utf8(bytes).map_err(|e| not_a_node(&e))?;
    serde_json::from_str(text).map_err(|e| not_a_node(&e))
}

/// Opens the file, and detects its compression from the magic bytes.
fn open_decompressed(path: &Path) -> Result<Box<dyn Read + Send>> {
    let open = |e: io::Error| TargetError::new(Class::Invalid, format!("opening snapshot {}", path.display()), e);
    let seekable = Input::Snapshot.seekable_file(path).map_err(|error| invalid(path, error.cause))?;
    let mut file = BufReader::with_capacity(BLOCK, File::open(seekable).map_err(open)?);
    let magic = file.fill_buf().map_err(open)?;
    if matches!(magic, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err(invalid(path, "the file is UTF-16; save it as UTF-8"));
    }
    let mut text: Box<dyn Read + Send> = if magic.starts_with(&[0x1f, 0x8b]) {
        Box::new(flate2::bufread::MultiGzDecoder::new(file))
    } else if magic.starts_with(&[0x28, 0xb5, 0x2f, 0xfd]) {
        Box::new(ZstdFrames { source: Some(file), frame: None })
    } else {
        Box::new(file)
    };
    let mut start = Vec::new();
    let read = text.by_ref().take(BYTE_ORDER_MARK.len() as u64).read_to_end(&mut start);
    read.map_err(|e| invalid(path, format!("line 1: {e}")))?;
    Ok(if start == BYTE_ORDER_MARK { text } else { Box::new(io::Cursor::new(start).chain(text)) })
}

/// Reads the concatenated frames of a zstd file.
struct ZstdFrames<R: BufRead> {
    source: Option<R>,
    frame: Option<ruzstd::decoding::StreamingDecoder<R, ruzstd::decoding::FrameDecoder>>,
}

impl<R: BufRead> Read for ZstdFrames<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(frame) = &mut self.frame {
                let read = frame.read(buffer)?;
                if read > 0 || buffer.is_empty() {
                    return Ok(read);
                }
                self.source = self.frame.take().map(|frame| frame.into_inner());
            }
            let Some(mut source) = self.source.take() else { return Ok(0) };
            if source.fill_buf()?.is_empty() {
                return Ok(0);
            }
            let frame = ruzstd::decoding::StreamingDecoder::new(source);
            self.frame = Some(frame.map_err(|e| io::Error::new(io::ErrorKind::InvalidData, e.to_string()))?);
        }
    }
}

/// A reader of the lines of a snapshot.
pub(crate) struct Lines {
    path: PathBuf,
    blocks: Receiver<io::Result<Vec<u8>>>,
    block: Vec<u8>,
    offset: usize,
    /// The current line within `block`. `None` if the line began in an earlier block and is in `joined`.
    line_in_block: Option<Range<usize>>,
    joined: Vec<u8>,
    node_path: String,
    value: Vec<u8>,
    line_number: u64,
    end: Option<u64>,
}

impl Lines {
    pub(crate) fn open(path: &Path) -> Result<Lines> {
        let mut bytes = open_decompressed(path)?;
        let (sender, blocks) = sync_channel(4);
        std::thread::spawn(move || {
            loop {
                let mut block = Vec::with_capacity(BLOCK);
                let read = bytes.by_ref().take(BLOCK as u64).read_to_end(&mut block);
                let last = matches!(read, Ok(0) | Err(_));
                // Send the data before an error too, so that the error names the right line.
                if !block.is_empty() && sender.send(Ok(block)).is_err() {
                    return;
                }
                if let Err(e) = read {
                    let _ = sender.send(Err(e));
                }
                if last {
                    return;
                }
            }
        });
        Ok(Lines {
            path: path.to_owned(),
            blocks,
            block: Vec::new(),
            offset: 0,
            line_in_block: None,
            joined: Vec::new(),
            node_path: String::new(),
            value: Vec::new(),
            line_number: 0,
            end: None,
        })
    }

    /// An error that names the current line.
    pub(crate) fn error(&self, why: impl std::fmt::Display) -> TargetError {
        invalid(&self.path, format!("line {}: {why}", self.line_number))
    }

    /// Reads the next line as a node. `None` at the end of the file.
    pub(crate) fn next_node(&mut self) -> Result<Option<Node<'_>>> {
        if !self.next_line()? {
            return Ok(None);
        }
        if self.end.is_some() {
            return Err(self.error("unexpected data after the snapshot's closing line"));
        }
        let mut value = std::mem::take(&mut self.value);
        let mut path = std::mem::take(&mut self.node_path);
        let line = parse_line(self.bytes()).map_err(|why| self.error(why))?;
        let stat = line.decoded(&mut value).map_err(|why| self.error(why))?;
        path.clear();
        path.push_str(&line.path);
        self.end = line.end;
        (self.value, self.node_path) = (value, path);
        Ok(Some(Node { path: &self.node_path, value: &self.value, stat }))
    }

    /// Advances to the next line, which [`Lines::bytes`] then returns. False at the end of the file.
    pub(crate) fn next_line(&mut self) -> Result<bool> {
        self.line_in_block = None;
        self.joined.clear();
        loop {
            if self.offset == self.block.len() && !self.next_block()? {
                if self.joined.is_empty() {
                    return Ok(false);
                }
                self.line_number += 1;
                return Err(self.error("the file is truncated in the middle of this line"));
            }
            let from = self.offset;
            let end = memchr::memchr(b'\n', &self.block[from..]).map(|length| from + length);
            self.offset = end.map_or(self.block.len(), |end| end + 1);
            let part = from..end.unwrap_or(self.block.len());
            if end.is_some() && self.joined.is_empty() {
                self.line_in_block = Some(part);
            } else {
                self.joined.extend_from_slice(&self.block[part]);
            }
            if end.is_some() {
                self.line_number += 1;
                return Ok(true);
            }
            if self.joined.len() > MAX_LINE {
                self.line_number += 1;
                return Err(self.error(format!("the line is longer than {MAX_LINE} bytes")));
            }
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.line_in_block.clone().map_or(&self.joined, |line_in_block| &self.block[line_in_block])
    }

    fn next_block(&mut self) -> Result<bool> {
        match self.blocks.recv() {
            Ok(Ok(block)) => {
                (self.block, self.offset) = (block, 0);
                Ok(true)
            }
            Ok(Err(e)) => {
                self.line_number += 1;
                Err(self.error(format!("{e}: the file is truncated or damaged from here on")))
            }
            Err(_) => Ok(false),
        }
    }

    /// Checks that a file in scan order ended with its closing line and has the stated number of lines.
    pub(crate) fn finish(&self) -> Result<()> {
        match self.end {
            Some(lines) if lines == self.line_number => Ok(()),
            Some(lines) => {
                Err(self
                    .error(format!("the closing line specifies {lines} lines, but the file has {}", self.line_number)))
            }
            None => Err(self.error("the file is truncated: its closing line is missing; take the snapshot again")),
        }
    }
}
