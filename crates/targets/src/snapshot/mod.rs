//! The snapshot file format that all systems share: JSON Lines with one node per line, uncompressed, gzip or zstd.
//!
//! A line has the fields `path`, `data` (base64), `czxid`, `mzxid`, `ctime`, `mtime`, `version`, `cversion`,
//! `ephemeralOwner` and `numChildren`; other fields are ignored. In a file in *scan order*, the first line is the root
//! node with `"order":"scan-1"`, and the last line is the root node with the line count in `"end"`.

mod contents;
mod lines;
mod writer;

use futures::stream::{self, BoxStream, StreamExt};

pub use self::contents::Contents;
pub use self::lines::Header;
pub(crate) use self::lines::{Line, Lines, Node, header, invalid, parse_line};
pub use self::writer::SnapshotTotals;
pub(crate) use self::writer::{Sink, node, to_file};
use crate::Item;
use trimtab_target_api::Result;

/// Receives batches of items. Returns false to stop the reader.
pub(crate) type Batches<'a> = &'a mut dyn FnMut(Vec<Item>) -> bool;

/// Runs `read` on a blocking thread and streams the items that it produces.
pub(crate) fn items(read: impl FnOnce(Batches<'_>) -> Result<()> + Send + 'static) -> BoxStream<'static, Result<Item>> {
    let (sender, receiver) = tokio::sync::mpsc::channel::<Result<Vec<Item>>>(8);
    tokio::task::spawn_blocking(move || {
        if let Err(e) = read(&mut |batch| sender.blocking_send(Ok(batch)).is_ok()) {
            let _ = sender.blocking_send(Err(e));
        }
    });
    let batches = stream::unfold(receiver, |mut receiver| async { receiver.recv().await.map(|got| (got, receiver)) });
    batches
        .flat_map(|got| match got {
            Ok(items) => stream::iter(items.into_iter().map(Ok)).left_stream(),
            Err(e) => stream::once(futures::future::ready(Err(e))).right_stream(),
        })
        .boxed()
}
