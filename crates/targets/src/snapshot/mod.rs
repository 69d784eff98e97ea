//! The snapshot file format that all systems share: JSON Lines with one node per line, uncompressed, gzip or zstd.
//!
//! A line has the fields `path`, `data` (base64), `czxid`, `mzxid`, `ctime`, `mtime`, `version`, `cversion`,
//! `ephemeralOwner` and `numChildren`; other fields are ignored. In a file in *scan order*, the first line is the root
//! node with `"order":"scan-1"`, and the last line is the root node with the line count in `"end"`.

mod contents;
mod error;
mod file;
mod lines;
mod writer;

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};

pub use self::contents::Contents;
pub(crate) use self::error::{NodeError, NodeResult};
pub(crate) use self::file::{SnapshotFile, TakeNode};
pub use self::lines::Header;
pub(crate) use self::lines::{Line, Lines, Node, header, invalid, parse_line};
pub use self::writer::SnapshotTotals;
pub(crate) use self::writer::{Sink, node, to_file};
use crate::Item;
use trimtab_target_api::Result;

/// Receives each item. Returns false once the consumer has stopped.
pub(crate) type Emit<'a> = &'a mut dyn FnMut(Item) -> bool;

/// Runs `read` on a blocking thread and streams its items, which leave that thread in batches of `size`.
pub(crate) fn items(
    size: usize,
    read: impl FnOnce(Emit<'_>) -> Result<()> + Send + 'static,
) -> BoxStream<'static, Result<Item>> {
    let (sender, mut receiver) = tokio::sync::mpsc::channel(8);
    tokio::task::spawn_blocking(move || {
        let (mut batch, mut wanted) = (Vec::with_capacity(size), true);
        let result = read(&mut |item| {
            batch.push(item);
            if batch.len() == size {
                wanted = sender.blocking_send(Ok(std::mem::replace(&mut batch, Vec::with_capacity(size)))).is_ok();
            }
            wanted
        });
        let _ = sender.blocking_send(result.map(|()| batch));
    });
    let batches = stream::poll_fn(move |context| receiver.poll_recv(context));
    batches.map_ok(|batch| stream::iter(batch).map(Ok)).try_flatten().boxed()
}
