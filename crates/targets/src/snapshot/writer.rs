//! Writes snapshot files.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;

use base64::Engine;
use serde_json::json;

use crate::stores::Stores;
use trimtab_target_api::{Class, Result, TargetError};

/// The counts of a written snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SnapshotTotals {
    /// Lines written.
    pub lines: u64,
    /// Namespaces written.
    pub shards: u64,
    /// Topics written.
    pub topics: u64,
}

/// An output file whose extension selects the compression.
enum Encoder {
    Plain(BufWriter<File>),
    Gzip(Box<flate2::write::GzEncoder<BufWriter<File>>>),
    /// The buffer holds the uncompressed data of the current frame.
    Zstd(BufWriter<File>, Vec<u8>),
}

/// Uncompressed size of one zstd frame.
const FRAME: usize = 4 * 1024 * 1024;

impl Encoder {
    fn create(path: &Path) -> std::io::Result<Encoder> {
        let file = BufWriter::with_capacity(256 * 1024, File::create(path)?);
        Ok(match path.extension().and_then(|ext| ext.to_str()) {
            Some("gz") => Encoder::Gzip(Box::new(flate2::write::GzEncoder::new(file, flate2::Compression::default()))),
            Some("zst") => Encoder::Zstd(file, Vec::with_capacity(FRAME)),
            _ => Encoder::Plain(file),
        })
    }

    fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        match self {
            Encoder::Plain(file) => file.write_all(bytes),
            Encoder::Gzip(file) => file.write_all(bytes),
            Encoder::Zstd(file, frame) => {
                frame.extend_from_slice(bytes);
                if frame.len() >= FRAME { end_frame(file, frame) } else { Ok(()) }
            }
        }
    }

    fn finish(self) -> std::io::Result<()> {
        let file = match self {
            Encoder::Plain(file) => file,
            Encoder::Gzip(file) => file.finish()?,
            Encoder::Zstd(mut file, mut frame) => {
                end_frame(&mut file, &mut frame)?;
                file
            }
        };
        file.into_inner().map_err(std::io::IntoInnerError::into_error)?.sync_all()
    }
}

fn end_frame(file: &mut BufWriter<File>, frame: &mut Vec<u8>) -> std::io::Result<()> {
    let compressed = ruzstd::encoding::compress_to_vec(frame.as_slice(), ruzstd::encoding::CompressionLevel::Fastest);
    frame.clear();
    file.write_all(&compressed)
}

/// A snapshot that is being written.
pub(crate) struct Sink {
    encoder: Encoder,
    path: String,
    pub(crate) totals: SnapshotTotals,
}

impl Sink {
    /// Writes a node of a live cluster, if it exists.
    pub(crate) async fn copy_node(&mut self, stores: &Stores, path: &str) -> Result<()> {
        let read = stores.zookeeper(path)?.get_full(path).await?;
        read.map_or(Ok(()), |(value, stat)| self.line(node(path, &value, &stat), json!({})))
    }

    /// Writes the fields of the objects `value` and `more` as one line.
    pub(crate) fn line(&mut self, mut value: serde_json::Value, more: serde_json::Value) -> Result<()> {
        if let (Some(all), serde_json::Value::Object(more)) = (value.as_object_mut(), more) {
            all.extend(more);
        }
        let mut text = value.to_string();
        text.push('\n');
        self.totals.lines += 1;
        let failed = |e| TargetError::new(Class::Transient, format!("writing snapshot {}", self.path), e);
        self.encoder.write(text.as_bytes()).map_err(failed)
    }
}

/// The JSON form of a node.
pub(crate) fn node(path: &str, value: &[u8], stat: &zookeeper_client::Stat) -> serde_json::Value {
    json!({
        "path": path,
        "data": base64::engine::general_purpose::STANDARD.encode(value),
        "czxid": stat.czxid, "mzxid": stat.mzxid, "ctime": stat.ctime, "mtime": stat.mtime,
        "version": stat.version, "cversion": stat.cversion,
        "ephemeralOwner": stat.ephemeral_owner, "numChildren": stat.num_children,
    })
}

/// Creates a snapshot file with the lines that `write` produces. The file is written under a temporary name and renamed
/// when it is complete.
///
/// # Errors
/// If `write` fails, or the file cannot be written.
pub(crate) async fn to_file(path: &Path, write: impl AsyncFnOnce(&mut Sink) -> Result<()>) -> Result<SnapshotTotals> {
    let failed =
        |e: std::io::Error| TargetError::new(Class::Invalid, format!("writing snapshot {}", path.display()), e);
    let name =
        path.file_name().ok_or_else(|| failed(std::io::Error::other("the path has no file name")))?.to_string_lossy();
    // The extension selects the compression, so the temporary name uses a prefix.
    let partial = path.with_file_name(format!(".partial-{name}"));
    let encoder = Encoder::create(&partial).map_err(failed)?;
    let mut sink = Sink { encoder, path: partial.display().to_string(), totals: SnapshotTotals::default() };
    let written = write(&mut sink).await;
    let totals = sink.totals;
    match written.and_then(|()| sink.encoder.finish().map_err(failed)) {
        Ok(()) => std::fs::rename(&partial, path).map_err(failed).map(|()| totals),
        Err(e) => {
            let _ = std::fs::remove_file(&partial);
            Err(e)
        }
    }
}
